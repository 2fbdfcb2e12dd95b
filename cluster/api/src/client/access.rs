//! The key that a client shows and the certificate authorities that it trusts.

use std::path::Path;

use riftmesh_userio::text::{named_file, read_ascii};
use rustls::pki_types::CertificateDer;
use ureq::tls::{PemItem, parse_pem};

use crate::keys::ApiKey;

/// The environment variable that holds an API key, or `@FILE`.
pub const KEY_VARIABLE: &str = "RIFTMESH_KEY";
/// The environment variable that names a PEM file of trusted certificate authorities.
pub const CA_VARIABLE: &str = "RIFTMESH_CA";
/// The size limit for a file of keys or certificates. A system's whole bundle has a fifth of it.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The certificates that a client trusts instead of the system's and the public ones: authorities, or a server's own.
#[derive(Debug, Clone)]
pub struct TrustRoots(pub(super) Vec<CertificateDer<'static>>);

impl TrustRoots {
    /// Reads the certificates in a PEM file.
    ///
    /// # Errors
    /// Fails if the file is unreadable or holds no certificate.
    pub fn read(path: &Path) -> Result<Self, String> {
        Self::from_pem(&read_file(path)?, path.display())
    }

    /// Parses PEM certificates. Errors call the text `name`.
    ///
    /// # Errors
    /// Fails if the text holds no certificate.
    pub fn from_pem(text: &str, name: impl std::fmt::Display) -> Result<Self, String> {
        let mut certificates = Vec::new();
        for item in parse_pem(text.as_bytes()) {
            let item = item.map_err(|error| format!("{name}: {error}"))?;
            if let PemItem::Certificate(certificate) = item {
                certificates.push(certificate.der().to_vec().into());
            }
        }
        if certificates.is_empty() {
            return Err(format!(
                "{name} holds no PEM certificate; `riftmesh cert authority` prints the cluster's"
            ));
        }
        Ok(Self(certificates))
    }

    /// Returns the certificates as PEM, without anything else that their file held.
    pub fn to_pem(&self) -> String {
        let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        self.0
            .iter()
            .map(|der| pem::encode_config(&pem::Pem::new("CERTIFICATE", der.to_vec()), config))
            .collect()
    }
}

/// Parses a key, or reads it from a file if `text` is `@FILE`.
///
/// # Errors
/// Fails if the file is unreadable or the key is malformed. The message never contains the key.
pub fn read_key(text: &str) -> Result<ApiKey, String> {
    match named_file(text)? {
        Some(path) => read_file(&path)?
            .parse()
            .map_err(|error| format!("{}: {error}", path.display())),
        None => text.parse().map_err(|error| format!("{error}, or @FILE")),
    }
}

fn read_file(path: &Path) -> Result<String, String> {
    read_ascii(path, FILE_BYTES_MAX).map_err(|error| error.to_string())
}

/// Parses an environment variable. A blank one counts as unset.
pub(super) fn from_variable<T>(
    name: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let value = std::env::var_os(name).unwrap_or_default();
    match value.to_string_lossy().trim() {
        "" => Ok(None),
        text => parse(text)
            .map(Some)
            .map_err(|error| format!("{name}: {error}")),
    }
}
