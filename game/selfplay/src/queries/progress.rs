//! The progress of learning, as an answer and as metrics. The only I/O is reading the latest model's manifest from the
//! local disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use riftmesh_api::answers::{ChampionAnswer, ProgressAnswer, RunningAnswer, VerdictAnswer};
use riftmesh_base::limits::MANIFEST_BYTES_MAX;
use riftmesh_base::{ConfigurationName, Millis};
use riftmesh_httpd::metrics::exposition::Exposition;
use riftmesh_node::files::BlobAccess;
use riftmesh_node::monitoring::workload_view::VoterServices;
use riftmesh_statemachine::job::{JobKind, JobPhase, Output, Player, StoredJob};
use riftmesh_statemachine::models::{ModelState, RejectReason, StoredModel};
use riftmesh_statemachine::query::JobFilter;

use crate::data::queries::configurations;
use crate::data::ratings::{RatingCache, Ratings, milli};
use crate::planner::overview::overview;
use crate::planner::round::RoundInput;

/// The prefix of the manifest metrics to show: each head's mean loss over the last training steps.
const LOSS_PREFIX: &str = "training_";

/// Describes each configuration with the scheduler's view of it, also a listed one that has had no job yet.
pub fn all(voter: &VoterServices, ratings: &RatingCache) -> Vec<ProgressAnswer> {
    let raft = &voter.raft;
    let newest = |phase, kind, limit| {
        let filter = JobFilter {
            phase: Some(phase),
            kind,
            limit,
            ..JobFilter::default()
        };
        raft.read(|_, state| Vec::from_iter(state.shared_jobs(&filter)))
    };
    let now = raft.read(|_, state| state.now()) + Millis::from(raft.time_since_entry());
    let running = newest(JobPhase::Leased, None, 64);
    let matches = newest(JobPhase::Done, Some(JobKind::Evaluate), 16);
    let mut answers = BTreeMap::new();
    for name in configurations(raft) {
        let (models, ledger): (Vec<_>, _) =
            raft.read(|_, it| (it.models_with_holders(&name).collect(), it.ledger(&name)));
        let ratings = ratings.get(raft, &name);
        let is_own = |job: &&Arc<StoredJob>| job.spec.configuration() == Some(&name);
        let running = Vec::from_iter(running.iter().filter(is_own).map(Arc::as_ref));
        let latest = models.last();
        let champion = models.iter().find(|it| it.state == ModelState::Promoted);
        let answer = ProgressAnswer {
            phase: phase(&running),
            games: ledger.games,
            rows: ledger.rows,
            running: Vec::from_iter(running.iter().filter_map(|job| running_answer(job, voter))),
            champion: champion.map(|model| champion_answer(model, &ratings)),
            verdicts: models.iter().filter_map(verdict).collect(),
            last_match: matches.iter().find(is_own).and_then(|job| last_match(job)),
            losses: latest.map_or_default(|model| losses(model, &voter.blobs)),
            ..not_started(name.clone(), now.0)
        };
        answers.insert(name, answer);
    }
    let (round, now) = raft.read(|_, state| (RoundInput::of(state, &BTreeSet::new()), state.now()));
    for (name, learning) in overview(&round) {
        let new = not_started(name.clone(), now.0);
        answers.entry(name).or_insert(new).learning = Some(learning);
    }
    for (name, answer) in &mut answers {
        let input = round.loops.iter().find(|input| input.effort.name == *name);
        answer.trained = input.and_then(|input| input.usage.trained_share());
    }
    answers.into_values().collect()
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

/// Describes the kinds of running jobs, in loop order.
fn phase(running: &[&StoredJob]) -> String {
    let kinds = [JobKind::Selfplay, JobKind::Train, JobKind::Evaluate];
    let runs = |kind: &&JobKind| running.iter().any(|job| job.spec.kind() == Some(**kind));
    let running = Vec::from_iter(kinds.iter().filter(runs).map(ToString::to_string));
    if running.is_empty() {
        "idle".to_owned()
    } else {
        running.join(" + ")
    }
}

fn running_answer(job: &StoredJob, voter: &VoterServices) -> Option<RunningAnswer> {
    let lease = job.state.lease()?;
    let (done, total) = voter.progress.of(job);
    Some(RunningAnswer {
        job: job.id,
        kind: job.spec.kind()?,
        node: lease.node,
        done,
        total,
    })
}

fn champion_answer(model: &StoredModel, ratings: &Ratings) -> ChampionAnswer {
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
        Output::Match(it) => {
            let (candidate, opponent) = (player(&it.candidate), player(&it.opponent));
            let (wins, losses) = (it.wins, it.losses);
            Some(format!("{candidate} against {opponent}: {wins}-{losses}"))
        }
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
    let metrics = manifest["metrics"].as_object().into_iter().flatten();
    Vec::from_iter(metrics.filter_map(|(name, value)| {
        Some((name.strip_prefix(LOSS_PREFIX)?.to_owned(), value.as_f64()?))
    }))
}

/// Returns a sample for each configuration that has the value.
fn each(
    all: &[ProgressAnswer],
    read: fn(&ProgressAnswer) -> Option<f64>,
) -> impl Iterator<Item = (String, f64)> {
    all.iter()
        .filter_map(move |of| Some((of.configuration.to_string(), read(of)?)))
}

pub fn write_learning(out: &mut Exposition, all: &[ProgressAnswer]) {
    out.counter("riftmesh_games_total", "Accepted self-play games.")
        .by("configuration", each(all, |of| Some(of.games as f64)));
    out.counter("riftmesh_rows_total", "Accepted training rows.")
        .by("configuration", each(all, |of| Some(of.rows as f64)));
    let mut family = out.gauge("riftmesh_training_loss", "Losses of the newest network.");
    for progress in all {
        let name = progress.configuration.to_string();
        for (head, loss) in &progress.losses {
            family.sample(&[("configuration", &name), ("head", head)], *loss);
        }
    }
    let numbers = each(all, |of| Some(f64::from(of.champion.as_ref()?.number)));
    out.gauge("riftmesh_champion_number", "The champion's model number.")
        .by("configuration", numbers);
    let ratings = each(all, |of| {
        Some(of.champion.as_ref()?.rating_milli_elo? as f64 / 1e3)
    });
    out.gauge("riftmesh_champion_elo", "Elo over the first champion.")
        .by("configuration", ratings);
    let errors = each(all, |of| {
        Some(of.champion.as_ref()?.standard_error_milli_elo? as f64 / 1e3)
    });
    out.gauge(
        "riftmesh_champion_error_elo",
        "The rating's standard error.",
    )
    .by("configuration", errors);
}
