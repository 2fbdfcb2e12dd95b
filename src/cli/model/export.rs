//! `model export`: downloads a model's manifest and weights from the cluster.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use riftmesh_api::answers::{Envelope, ModelAnswer};
use riftmesh_api::client::{AskError, Asker};
use riftmesh_api::model_bundle::{BUNDLE_BYTES_MAX, unpack};
use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_storage::disk::HostDisk;
use riftmesh_storage::durable::replace_file;
use serde::Serialize;

use super::resolve::model_path;
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::{json, print_line};

/// The output of `model export --json`.
#[derive(Debug, Serialize)]
struct Exported {
    model: BlobHash,
    configuration: ConfigurationName,
    folder: PathBuf,
}

/// Downloads the model `wanted` into the folder `out`.
pub fn run(ask: &AskArgs, wanted: &str, out: &Path) -> anyhow::Result<Exit> {
    let (manifest_path, weights_path) = (out.join("manifest"), out.join("weights"));
    for path in [&manifest_path, &weights_path] {
        ensure!(
            !path.exists(),
            "{} exists, and is not overwritten: name another folder with --out",
            path.display()
        );
    }
    let (found, parcel) = match fetch(&ask.asker(), wanted) {
        Ok(fetched) => fetched,
        Err(error) => return Ok(report_failure(&error)),
    };
    let (manifest, weights) = unpack(&parcel).map_err(anyhow::Error::msg)?;
    let record = &found.answer.entry.record;
    for (file, expected) in [(manifest, record.manifest), (weights, record.hash)] {
        let came = BlobHash::of(file);
        ensure!(
            came == expected,
            "received {came} instead of {expected}, and nothing was written: ask another node with --addr"
        );
    }
    std::fs::create_dir_all(out)
        .map_err(|error| anyhow::anyhow!("cannot make the folder {}: {error}", out.display()))?;
    // Write the manifest last, so that a folder with a manifest is complete.
    replace_file(&HostDisk, &weights_path, &[weights])?;
    replace_file(&HostDisk, &manifest_path, &[manifest])?;
    let exported = Exported {
        model: record.hash,
        configuration: found.answer.configuration.clone(),
        folder: out.to_owned(),
    };
    if ask.json {
        json(&found.with(exported))?;
    } else {
        let (number, model) = (found.answer.entry.number, exported.model.short());
        let (configuration, folder) = (&exported.configuration, out.display());
        print_line(&format!(
            "#{number} {model} of {configuration} is in {folder}"
        ));
    }
    Ok(Exit::Ok)
}

fn fetch(asker: &Asker, wanted: &str) -> Result<(Envelope<ModelAnswer>, Vec<u8>), AskError> {
    let found: Envelope<ModelAnswer> = asker.get(&model_path(asker, wanted)?)?;
    let path = format!("/v1/models/{}/parcel", found.answer.entry.record.hash);
    let parcel = asker.download(&path, BUNDLE_BYTES_MAX as u64)?;
    Ok((found, parcel))
}
