//! `model lineage`: lists a model's ancestors.

use riftmesh_api::answers::ModelAnswer;

use super::list::print_models;
use super::resolve::model_path;
use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};

pub fn run(model: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    let place = model_path(&ask.client(), model)?;
    ask_and_print(
        ask,
        &format!("{place}/lineage"),
        |models: &Vec<ModelAnswer>| print_models(models),
    )
}
