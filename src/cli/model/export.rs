//! `model export`: writes a model as a folder with manifest and weights, or as an ONNX file.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use riftmesh_api::answers::ModelAnswer;
use riftmesh_api::model_bundle::{BUNDLE_BYTES_MAX, unpack};
use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_learning::Checkpoint;
use riftmesh_learning::onnx::to_onnx;
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::model_path;
use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::model_files::ModelFiles;
use crate::cli::common::query::{AskArgs, print_done};
use crate::cli::local::output_dir::write_network;

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Hash prefix, model number, `champion`, `latest` or `champion:hex8_2p`; for ONNX also a path with a `/`
    model: PathBuf,
    /// Folder, or file for ONNX; an existing network is not overwritten [default for ONNX: CONFIGURATION-HASH.onnx]
    #[arg(
        long,
        value_name = "PATH",
        required_unless_present = "format",
        required_if_eq("format", "riftmesh")
    )]
    out: Option<PathBuf>,
    /// Format to write [default: riftmesh]
    #[arg(long, value_enum, ignore_case = true)]
    format: Option<Format>,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Riftmesh,
    Onnx,
}

#[derive(Debug, Serialize)]
struct Exported {
    model: BlobHash,
    configuration: ConfigurationName,
    #[serde(serialize_with = "ShownPaths::serialize")]
    folder: PathBuf,
}

pub fn run(args: &ExportArgs) -> anyhow::Result<Exit> {
    let (ask, wanted) = (&args.ask, &*args.model.to_string_lossy());
    let is_onnx = args.format == Some(Format::Onnx);
    if is_onnx && wanted.contains('/') {
        return write_onnx(&ModelFiles::find(&args.model, None)?.read()?, args);
    }
    let client = ask.client();
    let found = client.get::<ModelAnswer>(&model_path(wanted))?;
    let record = &found.answer.entry.record;
    let path = format!("/v1/models/{}/parcel", record.hash);
    let parcel = client.download(&path, BUNDLE_BYTES_MAX as u64)?;
    let (manifest, weights) = unpack(&parcel).map_err(anyhow::Error::msg)?;
    for (file, expected) in [(manifest, record.manifest), (weights, record.hash)] {
        let came = BlobHash::of(file);
        ensure!(
            came == expected,
            "received {came} instead of {expected}, and nothing was written: ask another node with --addr"
        );
    }
    if is_onnx {
        return write_onnx(&Checkpoint::from_bytes(manifest, weights)?, args);
    }
    let out = args.out.as_deref().context("name a folder with --out")?;
    make_folder(out)?;
    write_network(out, weights, manifest, Replace::Nothing)?;
    let exported = Exported {
        model: record.hash,
        configuration: found.answer.configuration.clone(),
        folder: out.to_owned(),
    };
    let (number, model) = (found.answer.entry.number, exported.model.short());
    let (configuration, folder) = (&exported.configuration, out.display());
    let line = format!("#{number} {model} of {configuration} is in {folder}");
    print_done(ask, &found.with(exported), &line)
}

fn write_onnx(model: &Checkpoint, args: &ExportArgs) -> anyhow::Result<Exit> {
    let (hash, configuration) = (model.manifest.weights, &model.manifest.configuration);
    let default = || format!("{configuration}-{}.onnx", hash.short()).into();
    let file = args.out.clone().unwrap_or_else(default);
    let bytes = to_onnx(model, configuration.as_str().parse()?);
    write_file(&file, &bytes, Replace::Nothing)?;
    let file = file.display().to_string();
    let line = format!("{} of {configuration} is in {file}", hash.short());
    let written = serde_json::json!({"model": hash, "configuration": configuration, "file": file});
    print_done(&args.ask, &written, &line)
}
