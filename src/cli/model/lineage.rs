//! `model lineage`: lists a model's ancestors.

use riftmesh_api::answers::ModelAnswer;

use super::list::print_models;
use super::resolve::model_path;
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::{AskArgs, ask_and_print};

pub fn run(model: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    match model_path(&ask.client(), model) {
        Ok(place) => ask_and_print(
            ask,
            &format!("{place}/lineage"),
            |models: &Vec<ModelAnswer>| print_models(models),
            |_| Exit::Ok,
        ),
        Err(error) => Ok(report_failure(&error)),
    }
}
