//! The planner's input: a copy of the relevant state, and the facts derived from it.
//!
//! A round copies what it needs, which is little however long the queue is, and derives the facts from that copy.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, ConfigurationName, Engine, JobId, Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase, ModelRecord, Player};
use riftmesh_statemachine::models::{Evidence, ModelState, StoredModel};
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::query::{LedgerTotals, PairView};

use super::plan::{LoopFacts, ModelFact, SegmentFact};
use super::settings::LoopSettings;
use super::sizing::Sizing;
use crate::data::window::{TrainingInputs, UsableFiles, keepers, training_inputs};
use crate::promotion::baseline::{BaselineStatus, score};
use crate::promotion::gate::regression;
use crate::promotion::lineage::{self, Lineage};

/// An unfinished job that the scheduler submitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnJob {
    pub job: JobId,
    pub purpose: JobPurpose,
    pub phase: JobPhase,
    pub kind: JobKind,
    pub device: DeviceNeed,
    pub gpu_memory_mib: u32,
    pub labels: Vec<String>,
    pub submitted: Millis,
    /// The time at which it entered its phase.
    pub changed: Millis,
    pub has_checkpoint: bool,
    /// The network from which a training goes on.
    pub parent: Option<BlobHash>,
}

#[derive(Debug, Clone)]
pub struct LoopSnapshot {
    /// The loop's unfinished jobs, newest first.
    pub own_jobs: Vec<OwnJob>,
    /// All games ever accepted, including lost ones.
    pub ledger: LedgerTotals,
    /// The newest available segments that fill the window, oldest first.
    pub segments: Vec<SegmentFact>,
    /// The games that a training would read now.
    pub window: TrainingInputs,
    /// The registered models, oldest first.
    pub models: Vec<StoredModel>,
    /// Candidates that a verdict would promote now.
    pub favoured: BTreeSet<BlobHash>,
    /// Voters, stores, and workers with a session. Blobs on these nodes are not lost.
    pub keepers: BTreeSet<NodeId>,
    /// The cluster time at which the newest voter was admitted. After a restore, its files are not listed at once.
    pub voter_since: Millis,
    pub pairs: Vec<PairView>,
    pub champion: Option<BlobHash>,
    pub previous_champion: Option<BlobHash>,
    /// The number of consecutive dead jobs among the most recently finished, by kind.
    pub deaths: BTreeMap<JobKind, u32>,
    pub now: Millis,
    /// The last entry applied.
    pub serial: u64,
    pub has_level_10: bool,
}

impl LoopSnapshot {
    /// Copies the inputs of the loop with these settings. Segments held only by nodes in `gone`, which gossip reports
    /// as down or left, are skipped.
    pub fn of(state: &State, settings: &LoopSettings, gone: &BTreeSet<NodeId>) -> Self {
        let name = &settings.configuration;
        let rows = state.ledger(name).rows;
        let wanted = settings.rows_needed(rows);
        let segments = segments(state, name, wanted, &UsableFiles::of(state, gone));
        let candidates = state.candidates(name).map(|model| model.record.hash);
        let favoured = candidates.filter(|model| state.passes_promotion_test(name, *model));
        let deaths = JobKind::ALL.map(|kind| {
            let deaths = state.deaths_in_a_row(name, kind);
            (kind, u32::try_from(deaths).unwrap_or(u32::MAX))
        });
        let voters = state.nodes().filter(|node| state.is_voter(node.record.id));
        Self {
            own_jobs: own_jobs(state, name),
            ledger: state.ledger(name),
            window: training_inputs(state, name, settings.window(rows), gone),
            segments,
            models: state.models_with_holders(name).collect(),
            favoured: favoured.collect(),
            pairs: state.pairs(name),
            champion: state.champion(name),
            previous_champion: state.previous_champion(name),
            deaths: deaths.into(),
            now: state.now(),
            serial: state.applied().0,
            has_level_10: state.has_level_10(),
            keepers: keepers(state).collect(),
            voter_since: voters.map(|voter| voter.admitted).max().unwrap_or_default(),
        }
    }

    /// Returns the records of the models, oldest first.
    pub fn records(&self) -> impl DoubleEndedIterator<Item = &ModelRecord> {
        self.models.iter().map(|model| &model.record)
    }
}

/// Returns the newest segments with an available holder, up to `window` rows, oldest first.
fn segments(
    state: &State,
    name: &ConfigurationName,
    window: u64,
    usable: &UsableFiles<'_>,
) -> Vec<SegmentFact> {
    let (mut end, mut covered) = (state.ledger(name).rows, 0);
    let mut segments = Vec::new();
    for entry in state.segments(name) {
        if covered >= window {
            break;
        }
        let rows = entry.record.rows;
        if usable.contains(entry) {
            covered += u64::from(rows);
            segments.push(SegmentFact { rows, end });
        }
        end = end.saturating_sub(u64::from(rows));
    }
    segments.reverse();
    segments
}

fn own_jobs(state: &State, name: &ConfigurationName) -> Vec<OwnJob> {
    let jobs = state.scheduled_jobs();
    let own = jobs.filter(|(job, _)| job.spec.configuration() == Some(name));
    let jobs = own.filter_map(|(job, purpose)| {
        let payload =
            (purpose == JobPurpose::Training).then(|| Payload::from_json(&job.spec.payload));
        Some(OwnJob {
            parent: match payload {
                Some(Ok(Payload::Train(order))) => order.parent,
                _ => None,
            },
            job: job.id,
            purpose,
            phase: job.state.phase(),
            kind: job.spec.kind()?,
            device: job.spec.needs.device,
            gpu_memory_mib: job.terms.gpu_memory_mib,
            labels: job.terms.labels.clone(),
            submitted: job.submitted,
            changed: job.changed,
            has_checkpoint: state.checkpoint(job.id).is_some(),
        })
    });
    let mut jobs: Vec<_> = jobs.collect();
    jobs.sort_unstable_by_key(|job| std::cmp::Reverse(job.job));
    jobs
}

/// A model older than this with no live holder is lost, because voters normally copy it within seconds.
const LOST_AFTER: Millis = Millis::from_secs(60);

pub fn of(copy: &LoopSnapshot, sizing: &Sizing<'_>) -> LoopFacts {
    let (settings, fleet) = (sizing.settings, sizing.fleet);
    let judges = fleet.available(JobKind::Evaluate, sizing.device(JobKind::Evaluate));
    let lineages = lineage::lineages(&copy.models);
    let models = copy.models.iter().filter_map(|entry| {
        let lineage = *lineages.get(&entry.record.hash)?;
        Some(model(copy, settings, entry, lineage))
    });
    LoopFacts {
        // Without a suitable worker, operators should see a job that waits for one.
        slots: judges.max(u32::from(!fleet.is_empty())),
        match_games: sizing.match_games(),
        verdict_rows: sizing.verdict_rows(),
        draws_in_time: sizing.draws_in_time(),
        live: Vec::from_iter(copy.own_jobs.iter().map(|job| job.purpose.clone())),
        rows: copy.ledger.rows,
        segments: copy.segments.clone(),
        window: copy.window.clone(),
        models: models.collect(),
        champion: copy.champion,
        now: copy.now,
        deaths: copy.deaths.clone(),
        serial: copy.serial,
        judging: Vec::new(),
        unmeasured_rows: unmeasured_rows(copy),
    }
}

fn unmeasured_rows(copy: &LoopSnapshot) -> u64 {
    let two_turn = Player::from(Engine::TwoTurn);
    let pairs = copy.pairs.iter().map(|pair| [&pair.first, &pair.second]);
    let met = pairs.filter(|pair| pair.contains(&&two_turn)).flatten();
    let met: BTreeSet<_> = met.filter_map(Player::model).collect();
    let last = copy.records().rfind(|model| met.contains(&model.hash));
    if !copy.has_level_10 || copy.champion.is_some_and(|it| met.contains(&it)) {
        return 0;
    }
    let then = last.map_or(0, |model| model.rows);
    copy.ledger.rows.saturating_sub(then)
}

fn model(
    copy: &LoopSnapshot,
    settings: &LoopSettings,
    entry: &StoredModel,
    lineage: Lineage,
) -> ModelFact {
    let (hash, champion) = (entry.record.hash, copy.champion);
    let evidence = match &entry.evidence {
        current if current.opponent == champion => current.clone(),
        // Discard games against a former champion, but keep the budget: games with a smaller one do not count.
        past => Evidence {
            opponent: champion,
            simulations: past.simulations,
            ..Evidence::default()
        },
    };
    let passes_promotion_test = copy.favoured.contains(&hash);
    let beaten_champion = champion.filter(|_| passes_promotion_test);
    // Only the champion and candidates need baseline results, and each lookup scans all pairs.
    let is_candidate = entry.state == ModelState::Candidate;
    let is_measured = is_candidate || champion == Some(hash);
    let simulations = settings.match_simulations;
    let baselines = settings.baselines.iter().filter(|_| is_measured);
    let baselines = baselines.map(|baseline| {
        let score = score(hash, simulations, &baseline.against, &copy.pairs);
        // Jobs may be short, but the regression check needs a full match.
        match score.games() < settings.games_per_match.min(baseline.games_max) {
            true => BaselineStatus::Open,
            false => baseline.status(&score),
        }
    });
    let bare_match = is_measured && score(hash, 0, &Player::Random, &copy.pairs).games() > 0;
    let has_live_holder = entry.holders.iter().any(|node| copy.keepers.contains(node));
    ModelFact {
        hash,
        is_candidate,
        is_lost: !has_live_holder
            && copy.now.since(entry.registered.max(copy.voter_since)) > LOST_AFTER,
        was_promoted: matches!(entry.state, ModelState::Promoted | ModelState::Superseded),
        shape: entry.record.shape.clone(),
        rows: entry.record.rows,
        lineage,
        evidence,
        bare_match,
        passes_promotion_test,
        baselines: baselines.collect(),
        regression: beaten_champion.and_then(|it| regression(hash, it, simulations, &copy.pairs)),
    }
}

/// Returns the facts as they are before any speed is known.
#[cfg(test)]
pub fn unmeasured(state: &State, copy: &LoopSnapshot, settings: &LoopSettings) -> LoopFacts {
    let fleet = &super::fleet::Fleet::of(state, &BTreeSet::new(), &BTreeMap::new());
    let usage = &super::usage::LoopUsage::default();
    let sizing = Sizing {
        settings,
        share: 1.0,
        usage,
        ledger: copy.ledger,
        fleet,
    };
    of(copy, &sizing)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use riftmesh_base::{ConfigurationName, NodeId, Seed};
    use riftmesh_statemachine::script::Script;

    use super::*;
    use crate::planner::settings::Preset;

    fn settings() -> LoopSettings {
        let name: ConfigurationName = "hex8_2p".parse().unwrap();
        LoopSettings::preset(Preset::Tiny, name, Seed(7))
    }

    /// Games whose worker is gone cannot be trained on. A network that only such a worker has is lost after a while.
    #[test]
    fn blobs_without_a_live_holder_are_unavailable() {
        let settings = settings();
        let mut script = Script::new();
        let mut after = |line: &str| {
            script.line(line).unwrap();
            let copy = LoopSnapshot::of(script.state(), &settings, &BTreeSet::new());
            let facts = unmeasured(script.state(), &copy, &settings);
            let lost = facts.models.iter().filter(|model| model.is_lost).count();
            (facts.segments.len(), lost)
        };
        after("admit n1 worker ; open n1 slots=2");
        after("submit self-play hex8_2p ; submit train hex8_2p");
        after("claim s1 2");
        assert_eq!(after("complete j1 3.0 segment=aa:2:90"), (1, 0));
        assert_eq!(after("complete j2 3.1 model=bb"), (1, 0));
        after("at 20000s");
        assert_eq!(after("tick"), (1, 0));
        assert_eq!(after("expire s1 silent"), (0, 1));
        assert_eq!(after("open n1 slots=1"), (1, 0));
    }

    /// Row offsets include lost segments. A node that is down serves no segments, even while its session is open.
    #[test]
    fn row_offsets_include_lost_segments() {
        let settings = settings();
        let mut script = Script::new();
        for line in [
            "admit n1 worker ; open n1 slots=2 ; admit n2 worker ; open n2 slots=1",
            "submit self-play hex8_2p x=3",
            "claim s1 2 ; claim s2 1",
            "complete j1 3.0 segment=aa:2:90",
            "complete j3 3.2 segment=bb:2:50",
            "complete j2 3.1 segment=cc:2:70",
            "holder bb n2",
        ] {
            script.line(line).unwrap();
        }
        let ends = |script: &Script, gone: &[u64]| {
            let gone = gone.iter().map(|node| NodeId(*node)).collect();
            let copy = LoopSnapshot::of(script.state(), &settings, &gone);
            let segments = copy.segments.iter();
            segments.map(|segment| segment.end).collect::<Vec<_>>()
        };
        assert_eq!(ends(&script, &[]), [90, 140, 210]);
        assert_eq!(ends(&script, &[1]), [140]);
        script.line("expire s1 silent").unwrap();
        assert_eq!(ends(&script, &[]), [140]);
    }
}
