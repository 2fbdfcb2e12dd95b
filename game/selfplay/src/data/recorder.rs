//! Records the learning curves while this voter leads.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use riftmesh_api::data::WinCount;
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_learning::games::replay::replay;
use riftmesh_learning::games::segment::SegmentIndex;
use riftmesh_learning::net::checkpoint::{Manifest, read_manifest_bytes};
use riftmesh_node::files::BorrowedBlob;
use riftmesh_node::monitoring::workload_view::VoterServices;
use riftmesh_node::peers::client::NodeClient;
use riftmesh_node::runtime::background::Leadership;
use riftmesh_rules::{Configuration, RuleOptions, VictoryRule};
use riftmesh_statemachine::State;
use riftmesh_statemachine::curves::{CURVE_LOSSES, CurveSample, GameTally};
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::models::StoredModel;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::fetch::change;
use super::ratings::{RatingInput, Ratings};

/// A new model or champion gets a point after at most this time.
const INTERVAL: Duration = Duration::from_secs(3);
/// New games and matches get a point after at most this time.
const SLOW_INTERVAL: Duration = Duration::from_secs(30);
/// The time for downloading the files of one point. Without them it lacks losses or game statistics.
const FETCH_MAX: Duration = Duration::from_secs(10);
/// Larger files are not downloaded for a sample.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// A sample is taken from this many of the newest files, until it has [`SAMPLE_GAMES`] games.
const SAMPLE_FILES: usize = 4;
const SAMPLE_GAMES: usize = 64;

/// The values whose change makes a point due.
#[derive(Clone, Copy, PartialEq)]
struct Marks {
    models: [Option<BlobHash>; 2],
    games: u64,
    matches: u64,
}

impl Marks {
    fn of(state: &State, name: &ConfigurationName) -> Self {
        Self {
            models: [state.latest(name), state.champion(name)],
            games: state.ledger(name).games,
            matches: state.matches_counted(name),
        }
    }

    fn is_due(&self, last: Option<&(Self, Instant)>) -> bool {
        match last {
            Some((last, at)) => {
                last.models != self.models || (last != self && at.elapsed() >= SLOW_INTERVAL)
            }
            None => self.games > 0 || self.models != [None, None],
        }
    }
}

pub struct CurveRecorder {
    pub voter: VoterServices,
    pub client: NodeClient,
}

impl CurveRecorder {
    pub async fn run(self) {
        let mut leadership = Leadership::new(self.voter.raft.clone());
        let mut recorded = BTreeMap::new();
        loop {
            leadership.while_leading(self.rounds(&mut recorded)).await;
        }
    }

    async fn rounds(&self, recorded: &mut BTreeMap<ConfigurationName, (Marks, Instant)>) {
        loop {
            sleep(INTERVAL).await;
            let marks = self.voter.raft.read(|_, state| {
                let names = state.configurations();
                Vec::from_iter(names.map(|name| (name.clone(), Marks::of(state, name))))
            });
            for (name, marks) in marks {
                if !marks.is_due(recorded.get(&name)) {
                    continue;
                }
                match self.record(name.clone()).await {
                    Ok(()) => recorded.extend([(name, (marks, Instant::now()))]),
                    Err(error) => {
                        tracing::info!(%name, "cannot extend the curves; retrying: {error:#}")
                    }
                }
            }
        }
    }

    async fn record(&self, configuration: ConfigurationName) -> anyhow::Result<()> {
        let name = &configuration;
        let (latest, champion, input) = self.voter.raft.read(|_, state| {
            let champion = state.champion(name).and_then(|it| state.model(name, it));
            let latest = state.models_with_holders(name).last();
            let input = RatingInput::of(state, name);
            (latest, champion.map(|entry| entry.number), input)
        });
        let ratings = spawn_blocking(move || input.fit()).await?;
        let mut sample = strength(latest.as_ref(), champion, &ratings);
        sample.losses = if_available("losses", self.losses(latest.as_ref())).await;
        sample.recent = if_available("game statistics", self.recent_games(name)).await;
        let verb = DataVerb::Record(Box::new(sample));
        Ok(change(&self.client, configuration, verb).await?)
    }

    /// Fetches a file from those of its `holders` that are up.
    async fn borrow(&self, file: BlobHash, holders: &[NodeId]) -> anyhow::Result<BorrowedBlob> {
        let members = self.voter.mesh.running().into_iter().map(|it| it.holder());
        let up: Vec<_> = members.filter(|it| holders.contains(&it.node)).collect();
        self.voter.blobs.borrow_blob(file, &up).await
    }

    async fn losses(&self, latest: Option<&StoredModel>) -> anyhow::Result<[Option<u32>; 4]> {
        let Some(latest) = latest else {
            return Ok([None; 4]);
        };
        let blob = self.borrow(latest.record.manifest, &latest.holders).await?;
        let manifest: Manifest = serde_json::from_slice(&read_manifest_bytes(blob.path())?)?;
        Ok(CURVE_LOSSES.map(|name| manifest.metrics.get(name).map(|loss| (loss * 1e6) as u32)))
    }

    async fn recent_games(&self, name: &ConfigurationName) -> anyhow::Result<GameTally> {
        let raft = &self.voter.raft;
        let newest =
            raft.read(|_, it| Vec::from_iter(it.segments(name).take(SAMPLE_FILES).cloned()));
        let (configuration, mut tally) = (Configuration::try_from(name)?, GameTally::default());
        for entry in newest {
            if entry.record.bytes > FILE_BYTES_MAX || tally.games as usize >= SAMPLE_GAMES {
                continue;
            }
            let holders = raft.read(|_, state| state.holders(entry.record.hash));
            let blob = self.borrow(entry.record.hash, &holders).await?;
            tally = spawn_blocking(move || add_games(tally, blob.path(), configuration)).await??;
        }
        Ok(tally)
    }
}

/// Returns a part of a sample, or its empty value if the files for it cannot be had in time.
async fn if_available<T: Default>(
    part: &str,
    reading: impl Future<Output = anyhow::Result<T>>,
) -> T {
    let read = timeout(FETCH_MAX, reading).await;
    let read = read.unwrap_or_else(|late| Err(late.into()));
    read.unwrap_or_else(|error| {
        tracing::info!("a point of the curves has no {part}: {error:#}");
        T::default()
    })
}

/// Returns the part of a sample that follows from the state.
fn strength(latest: Option<&StoredModel>, champion: Option<u32>, ratings: &Ratings) -> CurveSample {
    let row = champion.and_then(|number| ratings.of_model(number));
    let stored = |count: WinCount| (count.wins, count.games);
    CurveSample {
        model: latest.map(|entry| entry.number),
        steps: latest.map_or(0, |entry| entry.record.steps),
        champion,
        rating: row.map(|row| ratings.to_record(row)),
        against_random: row.map_or((0, 0), |row| stored(row.against_random)),
        against_heuristic: row.map_or((0, 0), |row| stored(row.against_heuristic)),
        against_two_turn: row.map_or((0, 0), |row| stored(row.against_two_turn)),
        ..CurveSample::default()
    }
}

/// Adds games of a file's newest segment. They are spread over it, because short games finish first.
fn add_games(
    mut tally: GameTally,
    path: &Path,
    configuration: Configuration,
) -> anyhow::Result<GameTally> {
    // The size in the ledger comes from a worker.
    if path.metadata()?.len() > FILE_BYTES_MAX {
        anyhow::bail!("the file is larger than its record says");
    }
    let newest = SegmentIndex::of_file(path)?.pop();
    let segment = newest.context("the file is empty")?;
    let swap = segment.header.swap;
    let stride = segment.games().div_ceil(SAMPLE_GAMES);
    for game in segment.read_games(|position| position.is_multiple_of(stride))? {
        let game = game?;
        let outcome = replay(configuration, RuleOptions { swap }, &game)?.outcome;
        tally.games += 1;
        tally.moves += game.moves.len() as u64;
        tally.wins[outcome.winner.index()] += 1;
        for (games, rule) in tally.endings.iter_mut().zip(VictoryRule::ALL) {
            *games += u32::from(rule == outcome.rule);
        }
    }
    Ok(tally)
}
