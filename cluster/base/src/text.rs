//! Escapes untrusted text for display in a terminal.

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
        if is_printable(c) {
            shown.push(c);
        } else {
            shown.extend(c.escape_default());
        }
    }
    Cow::Owned(shown)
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
