//! `model export` and `model inspect`: write a model as a folder or an ONNX file, and describe a model's files.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use riftmesh_api::answers::ModelAnswer;
use riftmesh_api::model_bundle::{BUNDLE_BYTES_MAX, unpack};
use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_learning::net::checkpoint::{Checkpoint, Manifest};
use riftmesh_learning::net::compatibility::check_compatible;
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
use crate::output::{Table, print_answer, print_line, shown_or};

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

pub fn export(args: &ExportArgs) -> anyhow::Result<Exit> {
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

#[derive(Debug, Args)]
pub struct InspectArgs {
    /// The model's folder or manifest
    path: PathBuf,
    /// Weights file [default: next to the manifest]
    #[arg(long, value_name = "FILE")]
    weights: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct TensorLine {
    name: String,
    shape: Vec<usize>,
    rms: f64,
    largest: f32,
}

#[derive(Debug, Serialize)]
struct Inspection {
    #[serde(serialize_with = "ShownPaths::serialize")]
    manifest_file: PathBuf,
    #[serde(serialize_with = "ShownPaths::serialize")]
    weights_file: PathBuf,
    manifest: Manifest,
    parameters: usize,
    /// The reason this build cannot use the model, if any.
    unfit: Option<String>,
    tensors: Vec<TensorLine>,
}

/// Validates and describes a model. Fails if a file is damaged or this build cannot use the model.
pub fn inspect(args: &InspectArgs) -> anyhow::Result<Exit> {
    let files = ModelFiles::find(&args.path, args.weights.as_deref())?;
    let checkpoint = files.read()?;
    let fit = || {
        let configuration = (&checkpoint.manifest.configuration).try_into()?;
        anyhow::Ok(check_compatible(&checkpoint, configuration)?)
    };
    let found = Inspection {
        parameters: checkpoint.parameters(),
        unfit: fit().err().map(|error| error.to_string()),
        tensors: tensors(&checkpoint),
        manifest_file: files.manifest,
        weights_file: files.weights,
        manifest: checkpoint.manifest,
    };
    print_answer(args.json, &found, || found.print())?;
    Ok(Exit::of(found.unfit.is_none()))
}

fn tensors(checkpoint: &Checkpoint) -> Vec<TensorLine> {
    let line = |tensor: &riftmesh_learning::net::weights::TensorSpec| {
        let values = &checkpoint.weights.values[tensor.range.clone()];
        let squares: f64 = values.iter().map(|value| f64::from(*value).powi(2)).sum();
        TensorLine {
            name: tensor.name.clone(),
            shape: tensor.shape.clone(),
            rms: (squares / values.len().max(1) as f64).sqrt(),
            largest: values.iter().map(|it| it.abs()).fold(0.0, f32::max),
        }
    };
    checkpoint.stored_tensors().iter().map(line).collect()
}

impl Inspection {
    fn print(&self) {
        let manifest = &self.manifest;
        Table::of(&self.tensors)
            .whole("TENSOR", |it| &it.name)
            .whole("SHAPE", |it| format!("{:?}", it.shape))
            .whole("RMS", |it| format!("{:.4}", it.rms))
            .whole("LARGEST", |it| format!("{:.4}", it.largest))
            .print();
        let (hash, name, shape) = (manifest.weights, &manifest.configuration, manifest.shape);
        let (parameters, steps) = (self.parameters, manifest.steps);
        let (rows, seed) = (manifest.rows, manifest.seed);
        print_line(&format!(
            "{hash} of {name}: {shape}, {parameters} parameters, {steps} steps on {rows} rows, seed {seed}"
        ));
        let parent = shown_or(manifest.parent, "none");
        print_line(&format!(
            "  network   version {}, {} channels x {} block(s)",
            manifest.version, manifest.dims.channels, manifest.dims.blocks
        ));
        print_line(&format!("  parent    {parent}"));
        print_line(&format!(
            "  window    {} segments, {} games, {} rows",
            manifest.data.segments, manifest.data.games, manifest.data.rows
        ));
        print_line(&format!(
            "  made by   {}; codec {}, encoder {}",
            manifest.revision, manifest.codec, manifest.encoder
        ));
        for (name, value) in &manifest.metrics {
            print_line(&format!("  {name:<26} {value:.4}"));
        }
        if let Some(unfit) = &self.unfit {
            print_line(&format!("  cannot be played by this build: {unfit}"));
        }
    }
}
