//! Tests of the text format of join tokens.

use crate::{JoinToken, TokenError};
use riftmesh_base::codec::{open, seal};
use riftmesh_base::{BlobHash, ClusterId, JoinTokenId, Millis, Role, decode};

const PREFIX: &str = "riftmesh-join-";
const PINNED: &str = "riftmesh-join-Uk1qdAEAWQAAAPKNwHEBAQEBAQEBAQEBAQEBAQEBAgMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAYDwzIamNwQFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQ";

fn token() -> JoinToken {
    JoinToken {
        cluster: ClusterId([1; 16]),
        id: JoinTokenId(2),
        secret: decode(&[3; 32]).unwrap(),
        role: Role::Worker,
        expires: Millis(1_900_000_000_000),
        uses: 4,
        authority: BlobHash([5; 32]),
        seeds: Vec::new(),
    }
}

/// The text format and the secret's hash must not change, because they are stored in scripts and in the replicated
/// state.
#[test]
fn the_text_is_pinned() {
    assert_eq!(*token().to_text(), PINNED);
    assert_eq!(PINNED.parse::<JoinToken>().unwrap(), token());
    assert_eq!(token().secret.hash().short(), "8d855408");
}

#[test]
fn the_text_with_seeds_is_pinned() {
    let pinned = "riftmesh-join-Uk1qdAIAcQAAADF2HtsBAQEBAQEBAQEBAQEBAQEBAgMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAYDwzIamNwQFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQINMTAuMC4wLjE6NzcwMAhub2RlLWI6OQ";
    let seeds = ["10.0.0.1", "node-b:9"]
        .map(|seed| seed.parse().unwrap())
        .into();
    let token = JoinToken { seeds, ..token() };
    assert_eq!(*token.to_text(), pinned);
    assert_eq!(pinned.parse(), Ok(token));
}

/// Every truncation and changed character is rejected, and no error message includes the secret.
#[test]
fn damaged_tokens_are_rejected_without_leaking() {
    let changed = (0..PINNED.len()).map(|at| {
        let other = if PINNED.as_bytes()[at] == b'x' {
            "y"
        } else {
            "x"
        };
        format!("{}{other}{}", &PINNED[..at], &PINNED[at + 1..])
    });
    let cut = (0..PINNED.len()).map(|end| PINNED[..end].to_owned());
    let others = [
        format!("{PREFIX}{}", "A".repeat(20_000)),
        format!("{PINNED}AAAA"),
        "Bearer 1234".to_owned(),
    ];
    for wrong in changed.chain(cut).chain(others) {
        let error = wrong.parse::<JoinToken>().unwrap_err().to_string();
        assert!(!error.contains("AwMDAwMD"), "{error}");
    }
}

#[test]
fn newer_token_versions_are_rejected() {
    let text = |sealed: &[u8]| {
        let body = data_encoding::BASE64URL_NOPAD.encode(sealed);
        format!("{PREFIX}{body}")
    };
    let body = PINNED.strip_prefix(PREFIX).unwrap();
    let sealed = data_encoding::BASE64URL_NOPAD
        .decode(body.as_bytes())
        .unwrap();
    let (payload, _) = open(*b"RMjt", 1, &sealed).unwrap();
    let later = text(&seal(*b"RMjt", 3, payload)).parse::<JoinToken>();
    assert_eq!(later.unwrap_err(), TokenError::Version { found: 3 });
    assert_eq!(text(&seal(*b"RMjt", 1, payload)), PINNED);
}

#[test]
fn secrets_are_not_printed() {
    let text = format!("{:?}", token());
    assert!(
        text.contains("not shown") && !text.contains("3, 3"),
        "{text}"
    );
}
