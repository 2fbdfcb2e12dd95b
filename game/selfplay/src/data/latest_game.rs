//! Takes one game out of a file of games, in the notation that `/play` reads.

use anyhow::bail;
use riftmesh_base::{BlobHash, JobId};
use riftmesh_learning::games::segment::{Segment, split};
use riftmesh_rules::{Action, Configuration, Position, RuleOptions, notation};
use schemars::JsonSchema;
use serde::Serialize;

/// A game of self-play.
#[derive(Debug, Serialize, JsonSchema)]
pub struct GameAnswer {
    /// The job that played it.
    job: JobId,
    /// The model that played all seats, if a trained one did.
    model: Option<BlobHash>,
    /// The moves from the start.
    moves: Vec<String>,
}

/// Returns the last game of the file's last segment in which no seats were swapped, because `/play` has no pie rule.
pub fn latest_game(file: &[u8]) -> anyhow::Result<Option<GameAnswer>> {
    let last = split(file)?.pop().unwrap_or_default();
    let Segment { header, games, .. } = Segment::from_bytes(last)?;
    let Some(game) = games.iter().rfind(|it| !it.moves.contains(&Action::Swap)) else {
        return Ok(None);
    };
    let configuration = Configuration::try_from(&header.configuration)?;
    let mut position = Position::start(configuration, RuleOptions::default());
    let (mut moves, mut legal) = (Vec::new(), Vec::new());
    for action in &game.moves {
        legal.clear();
        position.legal(&mut legal);
        let turn = moves.len() + 1;
        if !legal.contains(action) {
            bail!("move {turn} of game {} is not legal", game.number);
        }
        moves.push(notation::format(&position, *action));
        position.apply(*action);
    }
    let (job, model) = (header.job, header.model);
    Ok(Some(GameAnswer { job, model, moves }))
}
