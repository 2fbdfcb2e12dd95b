//! Reads the webhook's address and has a voter encrypt it.

use std::fs::File;
use std::io::{self, Read};

use anyhow::{Context, ensure};
use riftmesh_api::client::AskError;
use riftmesh_api::problem::{SealAnswer, SealRequest};
use riftmesh_userio::text::decode_text;

use crate::cli::common::query::AskArgs;

/// Far more than any address.
const FILE_BYTES_MAX: u64 = 16 << 10;

/// Reads the address from `@FILE` or `@-`.
///
/// # Errors
/// Fails if the file cannot be read, or if `source` is the address itself.
pub fn read(source: &str) -> anyhow::Result<String> {
    let path = source.strip_prefix('@').filter(|path| !path.contains("://")).context(
        "the address is a secret, and other users can see command lines: give it as @FILE, or as @- on stdin",
    )?;
    let text = match path {
        "-" => decode_text(io::stdin()),
        path => File::open(path).and_then(decode_text),
    };
    let address = text.and_then(|text| io::read_to_string(text.take(FILE_BYTES_MAX)));
    let address = address.with_context(|| format!("cannot read {path}"))?;
    ensure!(
        !address.trim().is_empty(),
        "{source} is empty; it should hold the webhook's address"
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
