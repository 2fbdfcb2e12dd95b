//! `model import`: uploads a locally trained network to the cluster.

use std::path::Path;

use anyhow::Context;
use riftmesh_api::answers::ModelEnteredAnswer;
use riftmesh_api::model_bundle::pack;
use riftmesh_learning::net::checkpoint::read_manifest_bytes;

use crate::cli::Exit;
use crate::cli::common::model_files::ModelFiles;
use crate::cli::common::query::{AskArgs, print_done};

/// Validates the model locally, so that errors are reported early, then uploads it.
pub fn run(ask: &AskArgs, path: &Path, weights: Option<&Path>) -> anyhow::Result<Exit> {
    let files = ModelFiles::find(path, weights)?;
    files.read()?;
    let weights = std::fs::read(&files.weights)
        .with_context(|| format!("cannot read {}", files.weights.display()))?;
    let parcel = pack(&read_manifest_bytes(&files.manifest)?, &weights);
    let envelope = ask
        .client()
        .upload::<ModelEnteredAnswer>("/v1/models", &parcel)?;
    print_done(ask, &envelope, &format_result(&envelope.answer))
}

fn format_result(entered: &ModelEnteredAnswer) -> String {
    let (model, configuration) = (entered.model.short(), &entered.configuration);
    match entered.is_new {
        true => format!(
            "{model} is a candidate for {configuration}: matches decide. `riftmesh model show {model}` shows its results"
        ),
        false => format!("the cluster knows {model} already: `riftmesh model show {model}`"),
    }
}
