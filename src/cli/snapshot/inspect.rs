//! `snapshot inspect`: checks and summarizes a saved snapshot.

use std::path::Path;

use super::file::{FileAnswer, read};
use crate::cli::Exit;

pub fn run(file: &Path, as_json: bool) -> anyhow::Result<Exit> {
    FileAnswer::of(file, &read(file)?)?.print(as_json)?;
    Ok(Exit::Ok)
}
