//! Answers the `progress` query. The only I/O is reading the latest model's manifest from the local disk.

use std::collections::BTreeSet;
use std::sync::Arc;

use riftmesh_base::ConfigurationName;
use riftmesh_base::limits::MANIFEST_BYTES_MAX;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::job::{JobKind, MatchRecord, Output, Player, StoredJob};
use riftmesh_statemachine::models::{ModelState, RejectReason, StoredModel};

use super::facts::{RatedConfiguration, StateFacts};
use crate::data::ratings::{Ratings, milli};
use crate::planner::overview::overview;
use crate::planner::round::RoundInput;
use riftmesh_api::answers::{ChampionAnswer, ProgressAnswer, RunningAnswer, VerdictAnswer};
use riftmesh_node::files::BlobAccess;

/// The prefix of the manifest metrics to show: each head's mean loss over the last training steps.
const LOSS_PREFIX: &str = "training_";

/// Describes each configuration with the scheduler's view of it, also a listed one that has had no job yet.
pub fn all(facts: &StateFacts, blobs: &BlobAccess, raft: &RaftNode) -> Vec<ProgressAnswer> {
    let views = facts.configurations.iter();
    let mut answers = Vec::from_iter(views.map(|view| one(facts, view, blobs)));
    let (round, now) = raft.read(|_, state| (RoundInput::of(state, &BTreeSet::new()), state.now()));
    for (name, learning) in overview(&round) {
        let learning = Some(learning);
        match answers
            .iter_mut()
            .find(|answer| answer.configuration == name)
        {
            Some(answer) => answer.learning = learning,
            None => answers.push(ProgressAnswer {
                learning,
                ..not_started(name, now.0)
            }),
        }
    }
    answers.sort_by(|a, b| a.configuration.cmp(&b.configuration));
    for answer in &mut answers {
        let input = (round.loops.iter()).find(|input| input.effort.name == answer.configuration);
        answer.trained = input.and_then(|input| input.usage.trained_share());
    }
    answers
}

fn not_started(configuration: ConfigurationName, now_ms: u64) -> ProgressAnswer {
    ProgressAnswer {
        configuration,
        learning: None,
        trained: None,
        phase: phase(&[]),
        games: 0,
        rows: 0,
        now_ms,
        running: Vec::new(),
        champion: None,
        verdicts: Vec::new(),
        last_match: None,
        losses: Vec::new(),
    }
}

fn one(facts: &StateFacts, view: &RatedConfiguration, blobs: &BlobAccess) -> ProgressAnswer {
    let running = facts.running.iter().map(Arc::as_ref);
    let running: Vec<&StoredJob> = running
        .filter(|job| job.spec.configuration() == Some(&view.name))
        .collect();
    ProgressAnswer {
        configuration: view.name.clone(),
        learning: None,
        trained: None,
        phase: phase(&running),
        games: view.ledger.games,
        rows: view.ledger.rows,
        now_ms: facts.now.0,
        running: running
            .iter()
            .filter_map(|job| running_answer(job))
            .collect(),
        champion: view
            .models
            .iter()
            .find(|model| model.state == ModelState::Promoted)
            .map(|model| champion(model, &view.ratings)),
        verdicts: view.models.iter().filter_map(verdict).collect(),
        last_match: facts
            .matches
            .iter()
            .find(|job| job.spec.configuration() == Some(&view.name))
            .and_then(|job| last_match(job)),
        losses: view
            .models
            .last()
            .map(|model| losses(model, blobs))
            .unwrap_or_default(),
    }
}

/// Describes the kinds of running jobs, in loop order.
fn phase(running: &[&StoredJob]) -> String {
    let kinds = [JobKind::Selfplay, JobKind::Train, JobKind::Evaluate];
    let running: Vec<_> = kinds
        .into_iter()
        .filter(|kind| running.iter().any(|job| job.spec.kind() == Some(*kind)))
        .map(|kind| kind.to_string())
        .collect();
    if running.is_empty() {
        "idle".to_owned()
    } else {
        running.join(" + ")
    }
}

fn running_answer(job: &StoredJob) -> Option<RunningAnswer> {
    let lease = job.state.lease()?;
    let (done, total) = job.progress;
    Some(RunningAnswer {
        job: job.id,
        kind: job.spec.kind()?,
        node: lease.node,
        done,
        total,
    })
}

fn champion(model: &StoredModel, ratings: &Ratings) -> ChampionAnswer {
    let rating = ratings.of_champion(model.number);
    ChampionAnswer {
        number: model.number,
        model: model.record.hash,
        rating_milli_elo: rating.map(|(elo, _)| milli(elo)),
        standard_error_milli_elo: rating.map(|(_, error)| milli(error).unsigned_abs()),
        holders: model.holders.len(),
    }
}

/// True if a newer model took this one's place before it was judged.
pub fn is_skipped(model: &StoredModel) -> bool {
    matches!(
        model.rejected_for(),
        Some(RejectReason::PassedOver | RejectReason::Overtaken)
    )
}

fn verdict(model: &StoredModel) -> Option<VerdictAnswer> {
    (model.state != ModelState::Candidate && !is_skipped(model)).then(|| VerdictAnswer {
        number: model.number,
        model: model.record.hash,
        promoted: model.rejected_for().is_none(),
        reason: model.verdict.to_string(),
    })
}

fn last_match(job: &StoredJob) -> Option<String> {
    job.outputs.iter().find_map(|output| match output {
        Output::Match(MatchRecord {
            candidate,
            opponent,
            wins,
            losses,
            ..
        }) => Some(format!(
            "{} against {}: {wins}-{losses}",
            player(candidate),
            player(opponent)
        )),
        Output::Segment(_) | Output::Model(_) => None,
    })
}

fn player(player: &Player) -> String {
    match player {
        Player::Random => "random".to_owned(),
        Player::Heuristic => "the heuristic".to_owned(),
        Player::Untrained { simulations } => format!("untrained at n = {simulations}"),
        Player::Model {
            model,
            simulations: 0,
        } => format!("{} bare", model.short()),
        Player::Model { model, simulations } => format!("{} at n = {simulations}", model.short()),
        Player::Engine { .. } if player.fixed().is_some() => player.to_string(),
        Player::Engine {
            engines,
            model,
            simulations,
        } => {
            let name = model.map_or_else(|| "untrained".to_owned(), |model| model.short());
            format!("{name} by {engines} at n = {simulations}")
        }
    }
}

fn losses(model: &StoredModel, blobs: &BlobAccess) -> Vec<(String, f64)> {
    let manifest = &model.record.manifest;
    let bytes = blobs.read(manifest, MANIFEST_BYTES_MAX as u64);
    let manifest: serde_json::Value =
        serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
    let metrics = manifest["metrics"].as_object();
    metrics
        .into_iter()
        .flatten()
        .filter_map(|(name, value)| {
            Some((name.strip_prefix(LOSS_PREFIX)?.to_owned(), value.as_f64()?))
        })
        .collect()
}
