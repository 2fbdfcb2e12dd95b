//! `model reject`: rejects a candidate.

use riftmesh_api::orders::Order;

use super::decide::decide;
use crate::cli::Exit;
use crate::cli::common::order::OrderArgs;

pub fn run(model: &str, reason: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, _| Order::RejectModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        reason: reason.to_owned(),
    })
}
