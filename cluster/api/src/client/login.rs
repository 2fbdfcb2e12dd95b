//! Login tokens, which carry all that a client needs to use a cluster.

use std::str::FromStr;

use data_encoding::BASE64URL_NOPAD;
use riftmesh_base::codec::{open, seal};
use riftmesh_base::{DecodeError, decode, encode};

use super::{TrustRoots, parse_addresses};
use crate::keys::ApiKey;

/// The start of every login token, by which people and secret scanners recognize it.
pub const LOGIN_PREFIX: &str = "riftmesh-login-";
const MAGIC: [u8; 4] = *b"RMlt";
const VERSION: u16 = 1;

/// The way into a cluster. Its text is as secret as its key.
#[derive(Debug, Clone)]
pub struct LoginToken {
    /// The `--api` addresses of the voters.
    pub addresses: Vec<String>,
    /// The API key.
    pub key: ApiKey,
    /// The certificates to trust. Without them, the system's and the public ones are trusted.
    pub authority: Option<TrustRoots>,
}

impl LoginToken {
    /// Returns the text for `riftmesh login`.
    pub fn to_text(&self) -> String {
        let roots = self.authority.iter().flat_map(|roots| &roots.0);
        let roots = Vec::from_iter(roots.map(|der| der.to_vec()));
        let payload = encode(&(&self.addresses, &self.key, roots));
        let sealed = seal(MAGIC, VERSION, &payload);
        format!("{LOGIN_PREFIX}{}", BASE64URL_NOPAD.encode(&sealed))
    }
}

impl FromStr for LoginToken {
    /// It never quotes the text.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let damaged = || "the login token is damaged; copy it again, all of it".to_owned();
        let body = text.trim().strip_prefix(LOGIN_PREFIX);
        let body = body.ok_or_else(|| format!("a login token begins with `{LOGIN_PREFIX}`"))?;
        let sealed = BASE64URL_NOPAD
            .decode(body.as_bytes())
            .map_err(|_| damaged())?;
        let payload = match open(MAGIC, VERSION, &sealed) {
            Ok((payload, [])) => payload,
            Err(DecodeError::Version { found, .. }) => {
                return Err(format!(
                    "the login token has version {found}; install a newer riftmesh"
                ));
            }
            _ => return Err(damaged()),
        };
        let (addresses, key, roots): (Vec<String>, _, Vec<Vec<u8>>) =
            decode(payload).map_err(|_| damaged())?;
        let roots = Vec::from_iter(roots.into_iter().map(Into::into));
        Ok(Self {
            addresses: parse_addresses(&addresses.join(","))?,
            key,
            authority: (!roots.is_empty()).then_some(TrustRoots(roots)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = "riftmesh-login-Uk1sdAEAMwAAAJsu2wgBC2h0dHBzOi8vYToxBwEBAQEBAQEBAQEBAQE\
        BAQEBAQEBAQEBAQEBAQEBAQEBAQNkZXI";

    #[test]
    fn golden_bytes() {
        let token: LoginToken = GOLDEN.parse().unwrap();
        assert_eq!(token.addresses, ["https://a:1"]);
        let key = format!("rmk_{:016x}_{}", 7, "01".repeat(32));
        assert_eq!(token.key.to_text(), key);
        assert_eq!(token.authority.as_ref().unwrap().0[0].to_vec(), b"der");
        assert_eq!(token.to_text(), GOLDEN);
        assert!((0..GOLDEN.len()).all(|end| GOLDEN[..end].parse::<LoginToken>().is_err()));
        let later = LOGIN_PREFIX.to_owned() + &BASE64URL_NOPAD.encode(&seal(MAGIC, 2, b""));
        let error = later.parse::<LoginToken>().unwrap_err();
        assert!(error.contains("version 2"), "{error}");
    }
}
