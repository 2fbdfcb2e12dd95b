//! Reads the webhook's address and has a voter encrypt it.

use anyhow::{bail, ensure};
use riftmesh_api::client::AskError;
use riftmesh_api::problem::{SealAnswer, SealRequest};
use riftmesh_userio::text::read_text;

use crate::cli::common::query::AskArgs;
use crate::cli::common::secret::SecretOrFile;

/// Far more than any address.
const FILE_BYTES_MAX: u64 = 16 << 10;

/// Reads the address from `@FILE` or `@-`.
///
/// # Errors
/// Fails if the file cannot be read, or if `source` is the address itself.
pub fn read(source: &SecretOrFile) -> anyhow::Result<String> {
    let path = match source {
        SecretOrFile::File(path) if !path.to_string_lossy().contains("://") => path,
        _ => bail!(
            "the address is a secret, and other users can see command lines: give it as @FILE, or as @- on stdin"
        ),
    };
    let address = read_text(path, FILE_BYTES_MAX)?;
    ensure!(
        !address.trim().is_empty(),
        "@{} is empty; it should hold the webhook's address",
        path.display()
    );
    Ok(address)
}

/// Returns the value to store.
///
/// # Errors
/// Fails if the address is invalid or no voter answers.
pub fn seal(address: String, ask: &AskArgs) -> Result<String, AskError> {
    let envelope = ask
        .asker()
        .post::<SealAnswer>("/v1/webhook/seal", &SealRequest { address })?;
    Ok(envelope.answer.sealed)
}
