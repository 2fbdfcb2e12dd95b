//! `model rollback`: reinstates a former champion.

use riftmesh_api::orders::Order;

use super::decide::decide;
use crate::cli::Exit;
use crate::cli::common::order::OrderArgs;

pub fn run(model: &str, reason: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, expected| Order::RollBackModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        expected,
        reason: reason.to_owned(),
    })
}
