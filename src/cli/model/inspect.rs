//! `model inspect`: describes the files of a model.

use std::path::PathBuf;

use clap::Args;
use riftmesh_learning::net::checkpoint::{Checkpoint, Manifest};
use riftmesh_learning::net::compatibility::check_compatible;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::model_files::ModelFiles;
use crate::output::{Table, print_answer, print_line, shown_or};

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
pub fn run(args: &InspectArgs) -> anyhow::Result<Exit> {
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
        print_line(&format!(
            "{} of {}: {}, {} parameters, {} steps on {} rows, seed {}",
            manifest.weights,
            manifest.configuration,
            manifest.shape,
            self.parameters,
            manifest.steps,
            manifest.rows,
            manifest.seed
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
