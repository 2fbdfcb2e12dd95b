//! Plans the learning loop's next jobs, as a pure function of [`LoopFacts`].

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, Engine, Millis, NetShape};
use riftmesh_rules::Configuration;
use riftmesh_statemachine::job::{JobKind, Player};
use riftmesh_statemachine::models::Evidence;
use riftmesh_statemachine::note::Regression;
use riftmesh_statemachine::purpose::JobPurpose;

use super::jobs::{PlannedJob, match_payload};
use super::settings::LoopSettings;
use crate::data::window::TrainingInputs;
use crate::promotion::baseline::BaselineStatus;
use crate::promotion::lineage::{Ancestry, Lineage, NetworkOrigin};
use riftmesh_api::payload::{Payload, TrainParameters};

/// Training runs first, because all self-play is better after it.
const PRIORITY_TRAIN: u8 = 170;
/// Matches that decide a promotion run before baseline matches and self-play.
const PRIORITY_MATCH: u8 = 150;
/// The champion's baseline matches run before self-play, but after jobs that the loop waits for.
const PRIORITY_BASELINE: u8 = 120;
/// Self-play fills whatever is left.
const PRIORITY_SELFPLAY: u8 = 100;

/// The time limit leaves a training this many times its usual steps, because games arrive in whole jobs.
const LATE_TRAINING_FACTOR: u64 = 2;
/// The number of games after which the promotion rule always reaches a verdict.
pub const EVIDENCE_GAMES_MAX: u32 = 400;

const DEATHS_BEFORE_BACKOFF: u32 = 3;
const BACKOFF_MAX: Millis = Millis::from_secs(60);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoopFacts {
    /// Evaluation jobs that can run at once. Zero only without workers.
    pub slots: u32,
    pub match_games: u32,
    pub verdict_rows: u64,
    /// The rows that a training can draw in the time of one job, or `None` for no limit.
    pub draws_in_time: Option<u64>,
    /// The purposes of this configuration's unfinished jobs.
    pub live: Vec<JobPurpose>,
    /// Rows accepted so far.
    pub rows: u64,
    /// The newest available segments that fill the window, oldest first.
    pub segments: Vec<SegmentFact>,
    /// The games that a training would read now.
    pub window: TrainingInputs,
    /// Models, oldest first.
    pub models: Vec<ModelFact>,
    pub champion: Option<BlobHash>,
    pub now: Millis,
    /// The number of consecutive dead jobs among the most recently finished, by kind.
    pub deaths: BTreeMap<JobKind, u32>,
    /// The applied index, which makes the keys of repeated jobs unique.
    pub serial: u64,
    /// Candidates with a pending verdict. They get no new matches, because the verdict may be final.
    pub judging: Vec<BlobHash>,
    /// Rows since the newest network that has met `two-turn`. Zero if the champion has, and below level 10.
    pub unmeasured_rows: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentFact {
    pub rows: u32,
    /// The ledger's row count after this segment, including lost segments, as in [`ModelFact::rows`].
    pub end: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelFact {
    pub hash: BlobHash,
    pub is_candidate: bool,
    /// True if no live node holds the weights.
    pub is_lost: bool,
    /// True if the model is or was the champion.
    pub was_promoted: bool,
    pub shape: String,
    /// Ledger rows when its training was planned.
    pub rows: u64,
    pub lineage: Lineage,
    /// Results against the current champion. Games with a smaller budget do not count.
    pub evidence: Evidence,
    /// True if the model has played against random without search.
    pub bare_match: bool,
    /// True if the model has beaten the champion.
    pub passes_promotion_test: bool,
    pub baselines: Vec<BaselineStatus>,
    /// The scores, if the model beats the champion but does clearly worse against a baseline.
    pub regression: Option<Box<Regression>>,
}

impl ModelFact {
    pub fn evidence_games(&self) -> u32 {
        self.evidence.wins.saturating_add(self.evidence.losses)
    }

    /// True if more games against the champion are needed for a verdict.
    fn is_contested(&self) -> bool {
        self.is_candidate && !self.passes_promotion_test
    }

    /// True if a promotion match has been submitted or played.
    fn was_tried(&self, facts: &LoopFacts) -> bool {
        let is_tested = |purpose: &JobPurpose| matches!(purpose, JobPurpose::Promotion { candidate, .. } if *candidate == self.hash);
        self.evidence.simulations > 0 || facts.live.iter().any(is_tested)
    }
}

/// Returns the trainings and matches that are due.
pub fn plan(facts: &LoopFacts, settings: &LoopSettings) -> Vec<PlannedJob> {
    if facts.slots == 0 {
        return Vec::new();
    }
    let mut jobs = match_jobs(facts, settings);
    jobs.extend(train_job(facts, settings));
    jobs.extend(bare_job(facts, settings));
    jobs.extend(two_turn_job(facts, settings));
    jobs.extend(baseline_jobs(facts, settings));
    for job in &mut jobs {
        job.spec.not_before = backoff_until(&facts.deaths, facts.now, job.spec.kind);
    }
    jobs
}

/// Returns the earliest start time for a new job. A kind that keeps dying gets exponential backoff, which avoids a
/// flood but still notices a fix.
pub fn backoff_until(deaths: &BTreeMap<JobKind, u32>, now: Millis, kind: JobKind) -> Millis {
    let deaths = deaths.get(&kind).copied().unwrap_or(0);
    if deaths < DEATHS_BEFORE_BACKOFF {
        return Millis(0);
    }
    let doublings = (deaths - DEATHS_BEFORE_BACKOFF).min(10);
    Millis(now.0 + (1_000u64 << doublings).min(BACKOFF_MAX.0))
}

/// Returns a self-play job. `serial` makes its key unique.
pub fn selfplay_job(settings: &LoopSettings, games: u32, budget: u32, serial: &str) -> PlannedJob {
    let (purpose, payload) = (JobPurpose::Selfplay, settings.selfplay(games, budget));
    PlannedJob::new(settings, purpose, &payload, PRIORITY_SELFPLAY, serial)
}

/// Returns the rows that are missing for the next training. For the first network of a shape, all rows count as new.
pub fn rows_to_training(facts: &LoopFacts, settings: &LoopSettings) -> u64 {
    let last = of_shape(facts, settings.shape).next_back();
    let needed = last.map_or(settings.rows_first, |_| settings.rows_step);
    needed.saturating_sub(rows_since(facts, last))
}

/// Returns the next training job, once enough new rows have arrived.
fn train_job(facts: &LoopFacts, settings: &LoopSettings) -> Option<PlannedJob> {
    if facts.live.contains(&JobPurpose::Training) || rows_to_training(facts, settings) > 0 {
        return None;
    }
    let own = parent(facts, settings.shape);
    // An older parent has not seen the rows that later networks were trained on, and new channels have seen none.
    let unseen = rows_since(facts, own);
    let parent = own.or_else(|| smaller_champion(facts, settings.shape));
    // A network from random weights needs all its steps.
    let in_time = parent.and(steps_in_time(facts, settings));
    let steps = (unseen * settings.reuse_percent / 100 / u64::from(settings.batch))
        .min(in_time.unwrap_or(u64::MAX))
        .clamp(1, steps_max(facts, settings, parent.is_some()));
    let order = TrainParameters {
        parent: parent.map(|model| model.hash),
        segments: facts.window.segments.clone(),
        list: facts.window.list,
        ..settings.training(steps, facts.rows)
    };
    let (purpose, payload) = (JobPurpose::Training, Payload::Train(order));
    let serial = facts.models.len();
    let job = PlannedJob::new(settings, purpose, &payload, PRIORITY_TRAIN, serial);
    Some(job)
}

/// Returns the most steps of a training. Without a parent, it draws the window's rows as often as new ones.
fn steps_max(facts: &LoopFacts, settings: &LoopSettings, has_parent: bool) -> u64 {
    let (window, batch) = (settings.window(facts.rows), u64::from(settings.batch));
    let percent = if has_parent {
        100
    } else {
        settings.reuse_percent
    };
    settings.steps_max.max(window * percent / 100 / batch)
}

/// Returns the steps with which a trainer that is behind still ends in time, so that self-play gets its network.
fn steps_in_time(facts: &LoopFacts, settings: &LoopSettings) -> Option<u64> {
    let least = LATE_TRAINING_FACTOR * settings.rows_step * settings.reuse_percent / 100;
    let draws = facts.draws_in_time?.max(least);
    Some(draws.div_ceil(settings.batch.into()))
}

/// Returns the available rows added since `model`'s training was planned, or all of them for `None`. Lost segments do
/// not count, because training cannot use them.
fn rows_since(facts: &LoopFacts, model: Option<&ModelFact>) -> u64 {
    let begin = model.map_or(0, |model| model.rows);
    let unseen = |segment: &SegmentFact| segment.end.saturating_sub(begin).min(segment.rows.into());
    facts.segments.iter().map(unseen).sum()
}

/// Returns the models of this shape, oldest first.
fn of_shape(facts: &LoopFacts, shape: NetShape) -> impl DoubleEndedIterator<Item = &ModelFact> {
    let models = facts.models.iter();
    models.filter(move |model| model.shape == shape.name())
}

/// Returns the model to continue training from: the latest available model of this shape whose ancestry is not
/// rejected. A foreign model must have won its match before it replaces any training.
fn parent(facts: &LoopFacts, shape: NetShape) -> Option<&ModelFact> {
    let usable = || {
        of_shape(facts, shape)
            .filter(|model| !model.is_lost && model.lineage.ancestry != Ancestry::Rejected)
    };
    usable()
        .rfind(|model| model.was_promoted || model.lineage.origin != NetworkOrigin::Foreign)
        .or_else(|| usable().rfind(|model| model.is_candidate))
}

/// Returns the champion, if a network of `shape` can grow from it.
fn smaller_champion(facts: &LoopFacts, shape: NetShape) -> Option<&ModelFact> {
    let is_smaller = |model: &ModelFact| model.shape.parse().is_ok_and(|own: NetShape| own < shape);
    champion(facts).filter(|model| !model.is_lost && is_smaller(model))
}

fn champion(facts: &LoopFacts) -> Option<&ModelFact> {
    let mut models = facts.models.iter();
    models.find(|model| Some(model.hash) == facts.champion)
}

/// True if the champion clears the baseline requirement at index `at`, which makes it binding for candidates.
pub fn is_binding(facts: &LoopFacts, at: usize) -> bool {
    champion(facts).is_some_and(|model| model.baselines.get(at) == Some(&BaselineStatus::Clear))
}

/// Returns baseline matches for the champion, and for a candidate that has beaten it.
fn baseline_jobs(facts: &LoopFacts, settings: &LoopSettings) -> Vec<PlannedJob> {
    let mut models = facts.models.iter();
    let winner = models.find(|model| model.is_candidate && model.passes_promotion_test);
    let mut jobs = Vec::new();
    for (at, baseline) in settings.baselines.iter().enumerate() {
        let winner = winner.filter(|_| is_binding(facts, at));
        let asked = [
            (champion(facts), PRIORITY_BASELINE),
            (winner, PRIORITY_MATCH),
        ];
        for (model, priority) in asked {
            let Some(model) = model.filter(|m| m.baselines.get(at) == Some(&BaselineStatus::Open))
            else {
                continue;
            };
            let (model, opponent) = (model.hash, baseline.against.clone());
            let simulations = settings.match_simulations;
            let player = Player::Model { model, simulations };
            let payload = match_payload(settings, player, opponent.clone(), facts.match_games);
            let purpose = JobPurpose::Baseline { model, opponent };
            jobs.extend(unless_live(facts, settings, purpose, &payload, priority));
        }
    }
    jobs
}

/// Returns the candidate to evaluate: the oldest that has started its match or starts a new lineage, or else the newest
/// once enough rows have arrived since the last evaluation. Not all are evaluated, because a verdict costs
/// hundreds of games that yield no training data.
fn next_candidate(facts: &LoopFacts) -> Option<&ModelFact> {
    let candidates = || facts.models.iter().filter(|model| model.is_candidate);
    let first =
        candidates().find(|model| !model.lineage.continues_parent || model.was_tried(facts));
    let tried = || facts.models.iter().filter(|model| model.was_tried(facts));
    let seen = tried().map(|model| model.rows).max().unwrap_or(0);
    let due = seen.saturating_add(facts.verdict_rows);
    let is_due = |model: &&ModelFact| facts.champion.is_none() || model.rows >= due;
    first.or_else(|| candidates().next_back().filter(is_due))
}

/// True if this candidate will never be evaluated, because a newer network was already trained from it or an ancestor
/// was rejected.
pub fn is_passed_over(facts: &LoopFacts, model: &ModelFact) -> bool {
    let is_over = model.lineage.has_successor || model.lineage.ancestry == Ancestry::Rejected;
    model.is_candidate && model.lineage.continues_parent && is_over && !model.was_tried(facts)
}

/// Returns the next chunks of the promotion match. They use half of the slots, so that self-play continues, and no more
/// games than the promotion rule considers.
fn match_jobs(facts: &LoopFacts, settings: &LoopSettings) -> Vec<PlannedJob> {
    let is_open = |model: &&ModelFact| model.is_contested() && !facts.judging.contains(&model.hash);
    let Some(candidate) = next_candidate(facts).filter(is_open) else {
        return Vec::new();
    };
    // A started match keeps its budget, even if the setting has changed.
    let games = candidate.evidence_games();
    let (usual, earlier) = (settings.match_simulations, candidate.evidence.simulations);
    let simulations = match games {
        0 => usual.max(earlier),
        _ => earlier,
    };
    let opponent = match facts.champion {
        Some(model) => Player::Model { model, simulations },
        None => Player::Untrained { simulations },
    };
    let purpose = JobPurpose::Promotion {
        candidate: candidate.hash,
        champion: facts.champion,
    };
    let live = facts.live.iter().filter(|live| **live == purpose).count();
    let missing = EVIDENCE_GAMES_MAX.saturating_sub(games);
    let missing = missing.div_ceil(facts.match_games.max(1));
    // At least one, because a verdict is requested only after new results.
    let wanted = (facts.slots / 2).min(missing).max(1) as usize;
    let model = candidate.hash;
    let player = Player::Model { model, simulations };
    let payload = match_payload(settings, player, opponent, facts.match_games);
    let jobs = (0..wanted.saturating_sub(live)).map(|i| {
        let serial = format!("{}.{i}", facts.serial);
        PlannedJob::new(settings, purpose.clone(), &payload, PRIORITY_MATCH, serial)
    });
    jobs.collect()
}

/// True for a promotion match whose candidate has a verdict or has already won, or whose champion was replaced.
pub fn is_settled(facts: &LoopFacts, purpose: &JobPurpose) -> bool {
    let JobPurpose::Promotion {
        candidate,
        champion,
    } = purpose
    else {
        return false;
    };
    let candidate = facts.models.iter().find(|model| model.hash == *candidate);
    candidate.is_some_and(|model| !model.is_contested() || *champion != facts.champion)
}

/// Returns a match of the champion, without search, against random play.
fn bare_job(facts: &LoopFacts, settings: &LoopSettings) -> Option<PlannedJob> {
    let model = champion(facts).filter(|model| !model.bare_match)?.hash;
    let (purpose, simulations) = (JobPurpose::PolicyRating { model }, 0);
    let player = Player::Model { model, simulations };
    let payload = match_payload(settings, player, Player::Random, settings.bare_games);
    unless_live(facts, settings, purpose, &payload, PRIORITY_BASELINE)
}

/// Returns a match of the champion against `two-turn`, seldom enough to take a few percent of the time.
fn two_turn_job(facts: &LoopFacts, settings: &LoopSettings) -> Option<PlannedJob> {
    const ROWS_PER_OPPONENT: u64 = 250_000;
    let configuration = Configuration::try_from(&settings.configuration).ok()?;
    let opponents = configuration.players() as u64 - 1;
    let (model, opponent) = (facts.champion?, Player::from(Engine::TwoTurn));
    let player = Player::new(Some(model), Default::default(), settings.match_simulations);
    let payload = match_payload(settings, player, opponent.clone(), 24);
    let purpose = JobPurpose::Baseline { model, opponent };
    let is_due = facts.unmeasured_rows >= ROWS_PER_OPPONENT * opponents;
    unless_live(facts, settings, purpose, &payload, PRIORITY_BASELINE).filter(|_| is_due)
}

/// Returns a job, unless one with this purpose is unfinished.
fn unless_live(
    facts: &LoopFacts,
    settings: &LoopSettings,
    purpose: JobPurpose,
    payload: &Payload,
    priority: u8,
) -> Option<PlannedJob> {
    let is_live = facts.live.contains(&purpose);
    (!is_live).then(|| PlannedJob::new(settings, purpose, payload, priority, facts.serial))
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
