//! `model lineage`: lists a model's ancestors.

use super::list::print_models;
use super::model_path;
use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};

pub fn run(model: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    let path = format!("{}/lineage", model_path(model));
    ask_and_print(ask, &path, |models: &Vec<_>| print_models(models))
}
