//! Encrypts the webhook's address for the settings, which workers, snapshots and read-only keys can all see.
//!
//! The key is derived from the certificate authority's, which every voter has and which is never in the state. A value
//! is `sealed1:` and then, in Base64, the authority's fingerprint, a nonce and the ChaCha20-Poly1305 ciphertext.

use data_encoding::BASE64URL_NOPAD;
use riftmesh_base::BlobHash;
use riftmesh_transport::ClusterAuthority;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;

use super::webhook::Webhook;
use crate::trust::AuthorityRing;

const PREFIX: &str = "sealed1:";

fn derive(purpose: &str, authority: &ClusterAuthority) -> Zeroizing<[u8; 32]> {
    let secret = Zeroizing::new(authority.to_pem());
    Zeroizing::new(blake3::derive_key(purpose, secret.as_bytes()))
}

fn cipher(authority: &ClusterAuthority) -> Option<LessSafeKey> {
    let key = derive("riftmesh webhook key 1", authority);
    let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_slice());
    key.ok().map(LessSafeKey::new)
}

/// Encrypts an address. The nonce is a keyed hash of the address, so that `config set --repeat` sends the same order.
pub fn seal(authority: &ClusterAuthority, webhook: &Webhook) -> Option<String> {
    let mut text = webhook.address().as_bytes().to_vec();
    let hash = blake3::keyed_hash(&derive("riftmesh webhook nonce 1", authority), &text);
    let nonce: [u8; NONCE_LEN] = *hash.as_bytes().first_chunk()?;
    cipher(authority)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text)
        .ok()?;
    let bytes = [&authority.fingerprint().0[..], &nonce, &text].concat();
    Some(format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes)))
}

fn split(value: &str) -> Option<(BlobHash, Nonce, Vec<u8>)> {
    let encoded = value.strip_prefix(PREFIX)?.as_bytes();
    let bytes = BASE64URL_NOPAD.decode(encoded).ok()?;
    let (fingerprint, rest) = bytes.split_first_chunk()?;
    let (nonce, text) = rest.split_first_chunk()?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    Some((BlobHash(*fingerprint), nonce, text.to_vec()))
}

pub fn is_sealed(value: &str) -> bool {
    split(value).is_some()
}

/// Fails if the value is damaged, or the ring lacks the authority that sealed it.
pub fn open(ring: Option<&AuthorityRing>, value: &str) -> Result<Webhook, String> {
    let opened = split(value).and_then(|(fingerprint, nonce, text)| {
        let (authority, mut text) = (ring?.get(fingerprint)?, Zeroizing::new(text));
        let address = cipher(&authority)?
            .open_in_place(nonce, Aad::empty(), &mut text)
            .ok()?;
        Webhook::parse(str::from_utf8(address).ok()?)
    });
    opened.ok_or_else(|| "this voter's credential does not decrypt its address".to_owned())
}

#[cfg(test)]
mod tests {
    use riftmesh_base::time::wall_clock;
    use riftmesh_base::{ClusterId, Seed};

    use super::*;

    #[test]
    fn only_the_authority_opens_an_undamaged_value() {
        let folder = tempfile::tempdir().unwrap();
        let [ring, other] = [(); 2].map(|()| {
            let authority = ClusterAuthority::create(ClusterId([7; 16]), wall_clock()).unwrap();
            AuthorityRing::open(authority, folder.path(), None).unwrap()
        });
        let webhook = Webhook::parse("http://127.0.0.1:1/s3cret").unwrap();
        let copy = ClusterAuthority::from_pem(&ring.present().to_pem()).unwrap();
        let sealed = seal(&copy, &webhook).unwrap();
        assert_eq!(open(Some(&ring), &sealed), Ok(webhook));
        assert!(open(Some(&other), &sealed).is_err() && open(None, &sealed).is_err());
        for round in 0..1_000 {
            let (mut bytes, random) = (
                sealed.clone().into_bytes(),
                Seed(1).derive("damage", round).0.to_le_bytes(),
            );
            let at = usize::from(random[0]) % bytes.len();
            bytes[at] ^= random[1].max(1);
            assert!(open(Some(&ring), &String::from_utf8_lossy(&bytes)).is_err());
            assert!(open(Some(&ring), &sealed[..at]).is_err());
        }
    }
}
