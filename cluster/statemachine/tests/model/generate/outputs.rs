//! The models, match results and segments in generated commands.

use super::*;

pub fn model(number: u8) -> ModelRecord {
    ModelRecord {
        hash: BlobHash([number; 32]),
        bytes: 10,
        manifest: BlobHash([0xee; 32]),
        parent: None,
        shape: "tiny".to_owned(),
        rows: 1,
        steps: 1,
        holder: NodeId(1),
    }
}

pub fn result(
    number: u8,
    opponent: u8,
    wins: u32,
    losses: u32,
    reference: &Reference,
) -> MatchRecord {
    let player = |model| Player::Model {
        model,
        simulations: BUDGET,
    };
    let candidate = player(BlobHash([number; 32]));
    let untrained = Player::Untrained {
        simulations: BUDGET,
    };
    let opponent = match opponent {
        0..6 => reference.champion().map_or(untrained, player),
        6 => untrained,
        7 => Player::Random,
        other => player(BlobHash([other; 32])),
    };
    // A valid match has two different players and at least one game.
    let opponent = if opponent == candidate {
        Player::Heuristic
    } else {
        opponent
    };
    MatchRecord {
        candidate,
        opponent,
        wins: wins + u32::from(losses == 0),
        losses,
        openings: Default::default(),
    }
}

pub fn output(kind: JobKind, odd: bool, hash: u8, reference: &Reference) -> Output {
    let segment = SegmentRecord {
        hash: BlobHash([hash; 32]),
        bytes: 100,
        games: 1 + u32::from(hash),
        rows: 50,
        model: None,
        holder: NodeId(1),
    };
    match (kind, odd) {
        (JobKind::Selfplay, false) | (JobKind::Train, true) => Output::Segment(segment),
        (JobKind::Train, false) | (JobKind::Evaluate, true) => Output::Model(model(hash % 8)),
        (JobKind::Evaluate, false) | (JobKind::Selfplay, true) => {
            Output::Match(result(hash % 8, 0, 20, 10, reference))
        }
    }
}
