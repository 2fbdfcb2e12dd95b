//! Sends the orders of `model promote`, `model reject` and `model rollback`.

use anyhow::ensure;
use riftmesh_api::answers::ModelAnswer;
use riftmesh_api::orders::Order;
use riftmesh_base::BlobHash;

use super::resolve::model_path;
use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order, outcome_text, report_failure};
use crate::output::eprint_line;

pub const DECIDE_EXAMPLES: &str = "\
Examples:
  riftmesh model promote 7
  riftmesh model reject 1aaf6028 --reason 'trained on damaged games'
  riftmesh model rollback 5 --reason 'loses to the heuristic player'
Exit codes: 0 done, 1 refused: the match results are insufficient, or the champion has changed, 3 no node answered, 4 outcome unknown";

/// Looks up the model and its configuration's champion, then sends the order built by `make`. The order names both by
/// hash, so the cluster refuses it if the champion has changed meanwhile.
pub fn decide(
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
    let found = model_path(&client, wanted)
        .and_then(|place| client.get::<ModelAnswer>(&place))
        .and_then(|model| Ok((model, client.get::<Vec<ModelAnswer>>("/v1/models")?)));
    let (model, models) = match found {
        Ok((model, models)) => (model.answer, models.answer),
        Err(error) => return Ok(report_failure(&error)),
    };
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
