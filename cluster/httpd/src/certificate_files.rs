//! Reads the files of `--api-cert` and `--api-cert-key`, and explains what is wrong with them.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use riftmesh_base::Millis;
use riftmesh_userio::text::read_decoded;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::{ASN1Time, X509Certificate, X509Version};

const FILE_BYTES_MAX: u64 = 1 << 20;
/// The warning comes when a quarter of the lifetime is left, at which point automatic renewals are overdue. That lead
/// time is clamped to these bounds.
const WARNING_MIN: Millis = Millis::from_secs(42 * 3_600);
const WARNING_MAX: Millis = Millis::from_secs(14 * 24 * 3_600);

/// The period in which all certificates of a chain are valid, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainValidity {
    pub begins: Millis,
    pub expires: Millis,
}

impl ChainValidity {
    /// Returns words such as `expires in 3h`, if clients refuse the chain now or soon.
    pub fn warning(self, now: Millis) -> Option<String> {
        let lead = Millis(self.expires.since(self.begins).0 / 4).clamp(WARNING_MIN, WARNING_MAX);
        if now >= self.expires {
            let ago = now.since(self.expires);
            Some(format!("expired {ago} ago, so clients refuse it"))
        } else if now < self.begins {
            let wait = self.begins.since(now);
            Some(format!(
                "becomes valid only in {wait}, so clients refuse it"
            ))
        } else {
            let left = self.expires.since(now);
            (left < lead).then(|| format!("expires in {left}"))
        }
    }

    /// Leaves out a root at the end of the chain, because clients use their own copy.
    fn of(leaf: &X509Certificate<'_>, issuers: &[X509Certificate<'_>]) -> Self {
        let millis = |time: ASN1Time| Millis::from_secs(time.timestamp().try_into().unwrap_or(0));
        let own = |one: &X509Certificate<'_>| Self {
            begins: millis(one.validity().not_before),
            expires: millis(one.validity().not_after),
        };
        let intermediates = issuers.iter().filter(|one| one.subject() != one.issuer());
        intermediates.map(own).fold(own(leaf), |all, one| Self {
            begins: all.begins.max(one.begins),
            expires: all.expires.min(one.expires),
        })
    }
}

/// A certificate chain with the key of its first certificate.
pub(crate) struct ServerChain {
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
    pub validity: ChainValidity,
}

impl ServerChain {
    /// Parses and checks the text of the two files. Their paths are for the messages.
    pub fn parse(
        (chain_path, chain_pem): (&Path, &str),
        (key_path, key_pem): (&Path, &str),
    ) -> anyhow::Result<Self> {
        let (chain_path, key_path) = (chain_path.display(), key_path.display());
        let damaged = || format!("{chain_path} is damaged");
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(chain_pem.as_bytes()).collect();
        let chain = chain.with_context(damaged)?;
        let parse = |der| Some(parse_x509_certificate(der).ok()?.1);
        let parsed: Option<Vec<_>> = chain.iter().map(|der| parse(der)).collect();
        let parsed = parsed.with_context(damaged)?;
        let [leaf, issuers @ ..] = parsed.as_slice() else {
            bail!("{chain_path} holds no PEM certificate");
        };
        ensure!(
            leaf.version() == X509Version::V3,
            "{chain_path} is a version 1 certificate, which cannot name its host; sign it again with a subjectAltName, \
             for example with `openssl x509 -req -extfile FILE`, where FILE holds `subjectAltName=DNS:HOST`"
        );
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).ok();
        let key =
            key.with_context(|| format!("{key_path} holds no unencrypted PEM private key"))?;
        let provider = riftmesh_transport::crypto_provider().key_provider;
        let Ok(signer) = provider.load_private_key(key.clone_key()) else {
            bail!(
                "the key in {key_path} is damaged or of an unsupported kind; make a certificate for a key that is \
                 ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits"
            );
        };
        let fits = |one: &CertificateDer<'static>| {
            CertifiedKey::new(vec![one.clone()], Arc::clone(&signer)).keys_match()
        };
        let fitting = chain.iter().position(|one| fits(one).is_ok());
        match (fits(&chain[0]), fitting) {
            (Ok(()), _) => {}
            (Err(_), Some(at)) => bail!(
                "{chain_path} is in the wrong order: the key belongs to its certificate number {}; put that one first, \
                 and its issuers after it",
                at + 1
            ),
            (Err(rustls::Error::InconsistentKeys(_)), None) => bail!(
                "the key in {key_path} belongs to no certificate in {chain_path}; give the key for which the \
                 certificate was issued"
            ),
            (Err(error), None) => {
                return Err(error).with_context(|| format!("cannot use {chain_path}"));
            }
        }
        let validity = ChainValidity::of(leaf, issuers);
        Ok(Self {
            chain,
            key,
            validity,
        })
    }
}

/// Reads a PEM file. The error for another format says how to convert it.
pub fn read_pem(path: &Path) -> anyhow::Result<String> {
    let (bytes, name) = (read_decoded(path, FILE_BYTES_MAX)?, path.display());
    let text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
    match bytes.as_slice() {
        _ if text.contains("-----BEGIN") => Ok(text),
        // An ASN.1 sequence with a long or indefinite length, whose first member is the version 3.
        [0x30, 0x80, 2, 1, 3, ..] | [0x30, 0x82, _, _, 2, 1, 3, ..] => bail!(
            "{name} is PKCS#12, not PEM; `openssl pkcs12 -in {name} -nodes -out both.pem` makes one file that serves \
             as certificate and as key"
        ),
        der if parse_x509_certificate(der).is_ok() => bail!(
            "{name} is DER, not PEM; convert it with `openssl x509 -inform der -in {name} -out certificate.pem`"
        ),
        der if PrivateKeyDer::try_from(der).is_ok() => bail!(
            "{name} is DER, not PEM; convert it with `openssl pkey -inform der -in {name} -out key.pem`"
        ),
        _ => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{ClusterId, encode};
    use riftmesh_transport::{ClusterAuthority, NodeKey};

    use super::*;
    use crate::tls::certify_server;

    fn pem(label: &str, der: &[u8]) -> Vec<u8> {
        let base64 = data_encoding::BASE64_MIME.encode(der);
        format!("-----BEGIN {label}-----\n{base64}-----END {label}-----\n").into_bytes()
    }

    #[test]
    fn each_mistake_is_named_with_its_cure() {
        let folder = tempfile::tempdir().unwrap();
        let load = |chain: &[u8], key: &[u8]| {
            let [chain_path, key_path] = ["chain", "key"].map(|name| folder.path().join(name));
            std::fs::write(&chain_path, chain).unwrap();
            std::fs::write(&key_path, key).unwrap();
            ServerChain::parse(
                (&chain_path, &read_pem(&chain_path)?),
                (&key_path, &read_pem(&key_path)?),
            )
        };
        let authority = ClusterAuthority::create(ClusterId([1; 16]), Millis(1 << 33)).unwrap();
        let key = NodeKey::generate().unwrap();
        let names = ["localhost".to_owned()];
        let der = certify_server(&authority, &key.request().unwrap(), &names).unwrap();
        let leaf = pem("CERTIFICATE", &der);
        let root = pem("CERTIFICATE", authority.certificate());
        let key_der = key.to_der().secret_der().to_vec();
        let key = pem("PRIVATE KEY", &key_der);
        let validity = load(&[&leaf[..], &root].concat(), &key).unwrap().validity;
        // The root has expired.
        assert_eq!(validity.warning(validity.begins), None);

        let units = leaf.iter().flat_map(|byte| [*byte, 0]);
        let wide = Vec::from_iter([0xff, 0xfe].into_iter().chain(units));
        load(&wide, &key).unwrap();

        let mut old = der.clone();
        let version = old.windows(5).position(|at| at == [0xa0, 3, 2, 1, 2]);
        old[version.unwrap() + 4] = 0;
        let reversed = [&root[..], &leaf].concat();
        let pkcs12 = vec![0x30, 0x82, 4, 0, 2, 1, 3, 0x30];
        for (chain, key, cure) in [
            (&pem("CERTIFICATE", &old), &key, "subjectAltName"),
            (&leaf, &pem("PRIVATE KEY", &key_der[..40]), "P-256 or P-384"),
            (&reversed, &key, "number 2; put that one first"),
            (&root, &key, "belongs to no certificate"),
            (&der, &key, "openssl x509 -inform der"),
            (&leaf, &key_der, "openssl pkey -inform der"),
            (&pkcs12, &key, "openssl pkcs12"),
        ] {
            let error = load(chain, key).err().unwrap().to_string();
            assert!(error.contains(cure), "{cure}: {error}");
        }
    }

    #[test]
    fn the_warning_comes_after_a_renewal_was_due() {
        let day = |days: u64| Millis::from_secs(days * 24 * 3_600);
        let warns = |lifetime: u64, now| {
            let (begins, expires) = (day(1), day(1 + lifetime));
            ChainValidity { begins, expires }
                .warning(day(now))
                .is_some()
        };
        assert_eq!(
            [0, 1, 77, 78, 99].map(|now| warns(90, now)),
            [true, false, false, true, true]
        );
        assert_eq!([warns(6, 5), warns(6, 6), warns(1, 1)], [false, true, true]);
    }

    #[test]
    fn golden_bytes() {
        let (begins, expires) = (Millis(2), Millis(3));
        assert_eq!(encode(&ChainValidity { begins, expires }), [2, 3]);
    }
}
