//! Reads the webhook's address, has a voter encrypt it, and tests it.

use std::time::Duration;

use anyhow::{bail, ensure};
use riftmesh_api::client::AskError;
use riftmesh_api::problem::{SealAnswer, SealRequest};
use riftmesh_userio::text::read_text;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};
use crate::cli::common::secret::SecretOrFile;

/// Far more than any address.
const FILE_BYTES_MAX: u64 = 16 << 10;
/// Longer than a voter waits for the webhook, so that its explanation arrives.
const TEST_DEADLINE: Duration = Duration::from_secs(30);

/// Reads the address from `@FILE` or `@-`. The address itself is refused, because other users can see command lines.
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

pub fn seal(address: String, ask: &AskArgs) -> Result<String, AskError> {
    let request = SealRequest { address };
    let answer: SealAnswer = ask.client().post("/v1/webhook/seal", &request)?.answer;
    Ok(answer.sealed)
}

pub fn test(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = ask
        .client()
        .post_within::<String>("/v1/webhook/test", &(), TEST_DEADLINE)?;
    print_done(ask, &envelope, &envelope.answer)
}
