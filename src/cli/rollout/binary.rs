//! Signs the binary of a rollout, and hands it to a voter.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use riftmesh_api::answers::CertificateAnswer;
use riftmesh_api::client::ApiClient;
use riftmesh_api::restart::{BUILD_BYTES_MAX, SignedBuild};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Millis};
use riftmesh_transport::ClusterAuthority;

use crate::cli::common::credential::CredentialArgs;

/// Each batch gets a new signature, so this only allows for wrong clocks. Later, nobody can use it for a downgrade.
const SIGNATURE_LIFE: Millis = Millis::from_secs(3_600);
/// The longest transfer of a binary.
pub const TRANSFER_MAX: Duration = Duration::from_secs(3_600);
/// The first bytes of programs for Linux and macOS, and of scripts.
const PROGRAM_STARTS: [&[u8]; 4] = [b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe", b"#!"];

/// The file of `--binary`, with the authority that signs it.
pub(super) struct Binary {
    pub hash: BlobHash,
    bytes: Vec<u8>,
    authority: ClusterAuthority,
}

impl Binary {
    pub fn read(
        file: &Path,
        credential: &CredentialArgs,
        client: &ApiClient,
    ) -> anyhow::Result<Self> {
        let (mut bytes, name) = (Vec::new(), file.display());
        File::open(file)
            .and_then(|it| it.take(BUILD_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
            .with_context(|| format!("--binary: cannot read {name}"))?;
        ensure!(
            bytes.len() <= BUILD_BYTES_MAX,
            "--binary: {name} is over 1 GiB"
        );
        ensure!(
            PROGRAM_STARTS.iter().any(|start| bytes.starts_with(start)),
            "--binary: {name} is no program; unpack a package first, and give its bin/riftmesh"
        );
        let known = client.get::<CertificateAnswer>("/v1/certificate")?.answer;
        Ok(Self {
            hash: BlobHash::of(&bytes),
            bytes,
            authority: credential.read(known.authority)?,
        })
    }

    pub fn sign(&self) -> anyhow::Result<SignedBuild> {
        let (hash, expires) = (self.hash, wall_clock() + SIGNATURE_LIFE);
        Ok(SignedBuild {
            hash,
            expires,
            signature: self.authority.sign_build(hash, expires)?,
        })
    }

    pub fn upload(&self, client: &ApiClient) -> anyhow::Result<()> {
        let signed = self.sign()?;
        let (hash, expires, signature) = (signed.hash, signed.expires.0, signed.signature);
        let path = format!("/v1/builds?hash={hash}&expires={expires}&signature={signature}");
        client.upload_within::<BlobHash>(&path, &self.bytes, TRANSFER_MAX)?;
        Ok(())
    }
}
