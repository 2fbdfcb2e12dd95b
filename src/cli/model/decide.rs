//! Sends the orders of `model promote`, `model reject` and `model rollback`.

use anyhow::ensure;
use riftmesh_api::answers::ModelAnswer;
use riftmesh_api::orders::Order;
use riftmesh_base::BlobHash;

use super::model_path;
use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order, outcome_text};
use crate::output::eprint_line;

pub const DECIDE_EXAMPLES: &str = "\
Examples:
  riftmesh model promote 7
  riftmesh model reject 1aaf6028 --reason 'trained on damaged games'
  riftmesh model rollback 5 --reason 'loses to the heuristic player'
Exit codes: 0 done, 1 refused: the match results are insufficient, or the champion has changed, 3 no node answered, 4 outcome unknown";

/// Looks up the model and its configuration's champion, then sends the order built by `make`. The order names both by
/// hash, so the cluster refuses it if the champion has changed meanwhile.
fn decide(
    ask: &OrderArgs,
    wanted: &str,
    make: impl FnOnce(&ModelAnswer, Option<BlobHash>) -> Order,
) -> anyhow::Result<Exit> {
    let is_alias = matches!(wanted.split(':').next(), Some("champion" | "latest"));
    ensure!(
        ask.repeat.is_none() || !is_alias,
        "`{wanted}` may be another model by now: with --repeat, name it by its hash"
    );
    let client = ask.ask.client();
    let model: ModelAnswer = client.get(&model_path(wanted))?.answer;
    let models: Vec<ModelAnswer> = client.get("/v1/models")?.answer;
    let mut champions = models
        .iter()
        .filter(|other| other.configuration == model.configuration && other.champion);
    let expected = champions.next().map(|champion| champion.entry.record.hash);
    let exit = order(ask, make(&model, expected), outcome_text)?;
    if exit == Exit::NotKnown && is_alias {
        eprint_line(&format!(
            "`{wanted}` was {}: use that hash with --repeat",
            model.entry.record.hash.short()
        ));
    }
    Ok(exit)
}

pub fn promote(model: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, expected| Order::JudgeModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        expected,
    })
}

pub fn reject(model: &str, reason: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, _| Order::RejectModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        reason: reason.to_owned(),
    })
}

pub fn rollback(model: &str, reason: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, expected| Order::RollBackModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        expected,
        reason: reason.to_owned(),
    })
}
