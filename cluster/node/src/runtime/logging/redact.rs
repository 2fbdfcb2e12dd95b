//! Removes secrets from text that leaves a node.
//!
//! Nodes do not log their own secrets. This catches those that people paste into reasons, labels and job payloads.

pub const REDACTED: &str = "[redacted]";
/// The starts of join tokens, API keys and URLs. Any part of a webhook's URL may be its secret.
const PREFIXES: [&str; 4] = ["riftmesh-join-", "rmk_", "http://", "https://"];

/// Replaces join tokens, API keys, URLs and PEM blocks. JSON stays valid.
pub fn redact(text: &str) -> String {
    let text = replace(text, "-----BEGIN ", pem_length);
    let redact_words = |text: String, prefix| replace(&text, prefix, word_length);
    PREFIXES.into_iter().fold(text, redact_words)
}

/// `length` measures the rest of a secret in the text after its `prefix`.
fn replace(mut text: &str, prefix: &str, length: fn(&str) -> usize) -> String {
    let mut clean = String::with_capacity(text.len());
    while let Some((before, after)) = text.split_once(prefix) {
        // In JSON, the prefix may start inside the escape `\r`, whose backslash must go too.
        let backslashes = before.len() - before.trim_end_matches('\\').len();
        clean.extend([&before[..before.len() - backslashes % 2], REDACTED]);
        text = &after[length(after)..];
    }
    clean + text
}

fn word_length(text: &str) -> usize {
    let ends = |c: char| c.is_whitespace() || matches!(c, '"' | '\\' | '`');
    text.find(ends).unwrap_or(text.len())
}

/// A block without an end line, which may have been cut off, reaches to the end of its quoted string.
fn pem_length(text: &str) -> usize {
    let quoted = text.split('"').next().unwrap_or(text);
    let quoted = quoted.trim_end_matches('\\');
    let end_line = quoted.split_once("-----END ");
    let after = end_line.and_then(|(_, rest)| rest.split_once("-----"));
    quoted.len() - after.map_or(0, |(_, after)| after.len())
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const SECRETS: [&str; 4] = [
        "riftmesh-join-SECRET",
        "rmk_01_SECRET",
        "https://SECRET.example/SECRET?x=SECRET",
        "-----BEGIN X-----\nSECRET\n-----END X-----",
    ];

    #[test]
    fn text_around_a_secret_stays() {
        for secret in SECRETS {
            assert_eq!(redact(&format!("a={secret} b")), "a=[redacted] b");
        }
        assert_eq!(redact("a -----BEGIN X-----\nSECRET"), "a [redacted]");
    }

    #[test]
    fn random_json_stays_valid_and_loses_its_secrets() {
        let noise = ["\"", "\\", "\r", "mk_", " ", "é", "-----BEGIN ", "http://"];
        let pieces = [&SECRETS[..], &noise].concat();
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let text: String = (0..6)
                .map(|_| pieces[rng.random_range(0..pieces.len())])
                .collect();
            let clean = redact(&serde_json::to_string(&[&text, "next"]).unwrap());
            let [first, next]: [String; 2] = serde_json::from_str(&clean).expect(&text);
            assert!(!first.contains("SECRET") && next == "next", "{text}");
        }
    }
}
