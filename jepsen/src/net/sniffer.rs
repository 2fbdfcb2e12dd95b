//! Inspects all frames between nodes to check that the traffic is encrypted QUIC.

use std::collections::BTreeMap;
use std::fmt;

use super::frame::{self, Datagram};

/// The longest allowed run of printable characters. Longer runs are practically impossible in ciphertext.
const READABLE_MAX: usize = 32;
const FOUND_MAX: usize = 20;
/// The one-byte datagram with which nodes probe for a closed port.
const PORT_PROBE: &[u8] = &[0];
/// The size of the hash that a voter sends from a new port, to show a starting worker that it can be dialled.
const DIAL_BACK_BYTES: usize = 32;
/// QUIC version 1 (RFC 9000), as it appears in long headers.
const QUIC_VERSION: [u8; 4] = [0, 0, 0, 1];

/// Classifies frames and records plaintext or unexpected protocols.
#[derive(Debug, Default)]
pub struct Sniffer {
    port: u16,
    words: Vec<(String, Vec<u8>)>,
    frames: BTreeMap<&'static str, u64>,
    found: Vec<String>,
}

impl Sniffer {
    /// Expects QUIC on `port`. `words` are `(description, bytes)` pairs that must not appear in any payload.
    pub fn new(port: u16, words: impl IntoIterator<Item = (String, Vec<u8>)>) -> Self {
        Self {
            port,
            words: words.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Adds a byte string that must not appear in later payloads.
    pub fn seek(&mut self, what: &str, word: &[u8]) {
        self.words.push((what.to_owned(), word.to_vec()));
    }

    pub fn look(&mut self, frame: &[u8]) {
        let mut frame = frame.to_vec();
        let (kind, problem) = self.judge(&mut frame);
        *self.frames.entry(kind).or_insert(0) += 1;
        if let Some(problem) = problem
            && self.found.len() < FOUND_MAX
        {
            self.found.push(problem);
        }
    }

    pub fn found(&self) -> &[String] {
        &self.found
    }

    pub fn quic(&self) -> u64 {
        self.frames.get("QUIC").copied().unwrap_or(0)
    }

    fn judge(&self, frame: &mut [u8]) -> (&'static str, Option<String>) {
        if frame::is_housekeeping(frame) {
            return ("address resolution and ICMP", None);
        }
        let Some(datagram) = Datagram::of(frame) else {
            let head = &frame[..frame.len().min(40)];
            return ("other", Some(format!("a non-UDP frame: {head:02x?}")));
        };
        let (from, to) = (datagram.source(), datagram.destination());
        let payload = datagram.payload();
        let complaint = |what: &str| Some(format!("{from:?} -> {to:?}: {what}"));
        if payload == PORT_PROBE {
            return ("closed-port probes", None);
        }
        if from.1 != self.port && to.1 != self.port {
            return ("other", complaint("UDP on another port"));
        }
        let leak = self.words.iter().find(|(_, word)| contains(payload, word));
        if from.1 != self.port && payload.len() == DIAL_BACK_BYTES && leak.is_none() {
            return ("dial-back probes", None);
        }
        // Only long headers can be checked. In short headers even the fixed bit is greased (RFC 9287).
        let is_long = payload.first().is_some_and(|first| first & 0x80 != 0);
        if is_long && payload.get(1..5) != Some(&QUIC_VERSION) {
            let what = "a long header of another version than QUIC 1";
            return ("other", complaint(what));
        }
        if let Some((what, _)) = leak {
            return ("QUIC", complaint(&format!("{what} can be read")));
        }
        let readable = longest_readable(payload);
        let problem = (readable > READABLE_MAX).then(|| format!("{readable} readable characters"));
        ("QUIC", problem.as_deref().and_then(complaint))
    }
}

impl fmt::Display for Sniffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = self.frames.iter();
        let kinds: Vec<_> = kinds
            .map(|(kind, count)| format!("{count} {kind}"))
            .collect();
        write!(f, "{}", kinds.join(", "))
    }
}

fn contains(payload: &[u8], word: &[u8]) -> bool {
    payload
        .windows(word.len().max(1))
        .any(|window| window == word)
}

fn longest_readable(payload: &[u8]) -> usize {
    let runs = payload.split(|byte| !(0x20..0x7f).contains(byte));
    runs.map(<[u8]>::len).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::super::frame::tests::udp;
    use super::*;

    /// QUIC is accepted. Secrets, plaintext, other ports and other protocols are reported.
    #[test]
    fn plaintext_is_detected() {
        let ends = |port| [1, 2].map(|host| (Ipv4Addr::new(10, 0, 0, host), port));
        let look = |port, payload: &[u8]| {
            let mut sniffer = Sniffer::new(7_700, [("the name".to_owned(), b"node-w5".to_vec())]);
            let [from, to] = ends(port);
            sniffer.look(&udp(from, to, payload));
            sniffer.found().len()
        };
        assert_eq!(look(7_700, b"\x40\x01\x02\x03"), 0);
        assert_eq!(look(7_700, b"\xc0\x00\x00\x00\x01\x08"), 0);
        assert_eq!(look(7_700, PORT_PROBE), 0);
        assert_eq!(look(7_700, b"\xc0\x00\x00\x00\x02\x08"), 1);
        assert_eq!(look(7_700, b"\x40\x01node-w5\x02"), 1);
        assert_eq!(look(7_700, &[b'a'; READABLE_MAX + 1]), 1);
        assert_eq!(look(53, b"\x40\x01\x02\x03"), 1);
        let mut sniffer = Sniffer::new(7_700, []);
        let mut tcp = udp(ends(1)[0], ends(1)[1], b"");
        tcp[23] = 6;
        sniffer.look(&tcp);
        assert_eq!(sniffer.found().len(), 1);
        assert_eq!(sniffer.quic(), 0);
    }
}
