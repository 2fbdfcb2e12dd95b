//! `model promote`: applies the promotion rule to a candidate.

use riftmesh_api::orders::Order;

use super::decide::decide;
use crate::cli::Exit;
use crate::cli::common::order::OrderArgs;

pub fn run(model: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, expected| Order::JudgeModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        expected,
    })
}
