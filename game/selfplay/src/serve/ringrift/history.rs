//! Drops `game_state.history` from a request while it arrives.
//!
//! That list has two summaries of the board for every move, so it can be a hundred times the size of the rest. A parser
//! would need all of it in memory, or a thread of its own to wait for it.

/// The depth of the fields of `game_state`.
const FIELD_DEPTH: usize = 2;

/// Copies JSON in pieces, and leaves out the items of the history. It does not check the syntax.
#[derive(Default)]
pub struct HistoryFilter {
    /// The number of open lists and objects.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    is_in_history: bool,
}

impl HistoryFilter {
    /// Appends the next `piece` to `kept`, which has all that was kept before.
    pub fn append(&mut self, kept: &mut Vec<u8>, piece: &[u8]) {
        for &byte in piece {
            let was_in_history = self.is_in_history;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => self.is_escaped = byte == b'\\',
                b'[' | b'{' => {
                    self.is_in_history |= self.depth == FIELD_DEPTH && ends_with_key(kept);
                    self.depth += 1;
                }
                b']' | b'}' => {
                    self.depth = self.depth.saturating_sub(1);
                    self.is_in_history &= self.depth > FIELD_DEPTH;
                }
                _ => {}
            }
            // The history's own brackets stay.
            if !(was_in_history && self.is_in_history) {
                kept.push(byte);
            }
        }
    }
}

fn ends_with_key(text: &[u8]) -> bool {
    let before_colon = text.trim_ascii_end().strip_suffix(b":");
    before_colon.is_some_and(|text| text.trim_ascii_end().ends_with(br#""history""#))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_history_is_dropped_wherever_the_pieces_end() {
        let around = |items| {
            format!(
                r#"{{"history":[1],"game_state":{{"id":"\"history\":[\\","history" : [{items}],"moveHistory":[2],
                "board":{{"history":[3]}}}}}}"#
            )
        };
        let text = around(r#"{"a":"]}\"]","b":[[],"\\"]},4"#);
        for size in 1..=text.len() {
            let (mut filter, mut kept) = (HistoryFilter::default(), Vec::new());
            for piece in text.as_bytes().chunks(size) {
                filter.append(&mut kept, piece);
            }
            assert_eq!(String::from_utf8(kept).unwrap(), around(""));
        }
    }
}
