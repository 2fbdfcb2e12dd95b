//! Answers the `progress` query. The only I/O is reading the latest model's manifest from the local disk.

use std::collections::BTreeSet;
use std::sync::Arc;

use riftmesh_base::ConfigurationName;
use riftmesh_base::limits::MANIFEST_BYTES_MAX;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::job::{JobKind, MatchRecord, Output, Player, StoredJob};
use riftmesh_statemachine::models::{ModelState, RejectReason};
use riftmesh_statemachine::query::{ConfigurationView, ModelView};

use super::facts::StateFacts;
use crate::planner::overview::overview;
use crate::planner::round::RoundInput;
use riftmesh_api::answers::{
    ChampionAnswer, ProgressAnswer, ProgressDetails, RunningAnswer, VerdictAnswer,
};
use riftmesh_node::blobs::BlobAccess;

/// The prefix of the manifest metrics to show: each head's mean loss over the last training steps.
const LOSS_PREFIX: &str = "training_";

/// One answer per configuration.
pub fn all(facts: &StateFacts, blobs: &BlobAccess) -> Vec<ProgressAnswer> {
    facts
        .configurations
        .iter()
        .map(|view| one(facts, view, blobs))
        .collect()
}

/// Adds the scheduler's view to `answers`, and an answer for each listed configuration that has had no job yet.
pub fn with_learning(mut answers: Vec<ProgressAnswer>, raft: &RaftNode) -> Vec<ProgressDetails> {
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
    let detailed = |answer: ProgressAnswer| {
        let input = (round.loops.iter()).find(|input| input.effort.name == answer.configuration);
        let mut details = ProgressDetails::from(answer);
        details.trained = input.and_then(|input| input.usage.trained_share());
        details
    };
    answers.into_iter().map(detailed).collect()
}

fn not_started(configuration: ConfigurationName, now_ms: u64) -> ProgressAnswer {
    ProgressAnswer {
        configuration,
        learning: None,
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

fn one(facts: &StateFacts, view: &ConfigurationView, blobs: &BlobAccess) -> ProgressAnswer {
    let running = facts.running.iter().map(Arc::as_ref);
    let running: Vec<&StoredJob> = running
        .filter(|job| job.spec.configuration() == Some(&view.name))
        .collect();
    ProgressAnswer {
        configuration: view.name.clone(),
        learning: None,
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
            .find(|model| model.champion)
            .map(champion),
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

fn champion(model: &ModelView) -> ChampionAnswer {
    ChampionAnswer {
        number: model.entry.number,
        model: model.entry.record.hash,
        rating_milli_elo: model.rating.as_ref().map(|rated| rated.rating.milli_elo),
        standard_error_milli_elo: model
            .rating
            .as_ref()
            .map(|rated| rated.rating.standard_error),
        holders: model.entry.holders.len(),
    }
}

fn verdict(model: &ModelView) -> Option<VerdictAnswer> {
    let promoted = match &model.entry.state {
        ModelState::Candidate => return None,
        // A skipped candidate was never evaluated.
        ModelState::Rejected { .. } => {
            if model.rejected_for == Some(RejectReason::PassedOver) {
                return None;
            }
            false
        }
        ModelState::Promoted | ModelState::Superseded | ModelState::RolledBack { .. } => true,
    };
    Some(VerdictAnswer {
        number: model.entry.number,
        model: model.entry.record.hash,
        promoted,
        reason: model.entry.verdict.clone(),
    })
}

fn last_match(job: &StoredJob) -> Option<String> {
    job.outputs.iter().find_map(|output| match output {
        Output::Match(MatchRecord {
            candidate,
            opponent,
            wins,
            losses,
        }) => Some(format!(
            "{} against {}: {wins}-{losses}",
            player(candidate),
            player(opponent)
        )),
        Output::Segment(_) | Output::Model(_) => None,
    })
}

/// Formats a player for display.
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

fn losses(model: &ModelView, blobs: &BlobAccess) -> Vec<(String, f64)> {
    let manifest = &model.entry.record.manifest;
    let Some(bytes) = blobs.read(manifest, MANIFEST_BYTES_MAX as u64) else {
        return Vec::new();
    };
    let Ok(manifest) = serde_json::from_slice::<serde_json::Value>(&bytes) else {
        return Vec::new();
    };
    let metrics = manifest
        .get("metrics")
        .and_then(|metrics| metrics.as_object());
    metrics
        .into_iter()
        .flatten()
        .filter_map(|(name, value)| {
            Some((name.strip_prefix(LOSS_PREFIX)?.to_owned(), value.as_f64()?))
        })
        .collect()
}
