//! Escapes untrusted text for display in a terminal, and decodes UTF-16 files.

use std::borrow::Cow;

/// Returns true if a terminal displays `c` without side effects. False for line breaks, control codes and invisible
/// characters such as bidirectional overrides.
pub fn is_printable(c: char) -> bool {
    let is_invisible = matches!(
        c,
        '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
    );
    !c.is_control() && !is_invisible
}

/// Escapes the unprintable characters of untrusted text, such as a node name, so that it displays safely on one line.
pub fn printable(text: &str) -> Cow<'_, str> {
    if text.chars().all(is_printable) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        match is_printable(c) {
            true => shown.push(c),
            false => shown.extend(c.escape_default()),
        }
    }
    Cow::Owned(shown)
}

/// Returns the function that reads one UTF-16 code unit, if a file that begins with `start` is UTF-16.
pub fn utf16_byte_order(start: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    // Without a byte order mark, zero bytes identify UTF-16: no other valid input contains them.
    match start {
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// Decodes a UTF-16 file and drops its byte order mark. Returns `None` if `bytes` are not valid UTF-16.
pub fn from_utf16(bytes: &[u8]) -> Option<String> {
    let unit = utf16_byte_order(bytes)?;
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<_> = pairs.iter().map(|pair| unit(*pair)).collect();
    let text = String::from_utf16(&units)
        .ok()
        .filter(|_| rest.is_empty())?;
    Some(text.trim_start_matches('\u{feff}').to_owned())
}

/// Converts a UTF-16 file to UTF-8, and returns any other file unchanged.
pub fn to_utf8(bytes: Vec<u8>) -> Vec<u8> {
    from_utf16(&bytes).map_or(bytes, String::into_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        for harmless in ["gpu-1", "計算機 一号", "Zoë's \\ 👩‍🔬", ""] {
            assert_eq!(printable(harmless), harmless);
        }
        assert_eq!(
            printable("two\nlines\t\x1b[31mred"),
            r"two\nlines\t\u{1b}[31mred"
        );
        assert_eq!(printable("a\u{202e}b\u{9b}c"), r"a\u{202e}b\u{9b}c");
    }
}
