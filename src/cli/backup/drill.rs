//! The drill of `backup verify`: a real restore into a scratch folder, whose results are then fetched and whose
//! champions play.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicBool;

use anyhow::Context;
use riftmesh_base::{BlobHash, ConfigurationName, Engine, EngineMix, JobId};
use riftmesh_learning::device::choice::Backend;
use riftmesh_learning::matches::arena::{MatchEntrant, MatchSettings, play_match_on};
use riftmesh_learning::net::checkpoint::Checkpoint;
use riftmesh_learning::net::compatibility::check_compatible;
use riftmesh_learning::players::engine::Play;
use riftmesh_raft::{RaftStore, inspect};
use riftmesh_rules::Configuration;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::StoredJob;
use riftmesh_statemachine::models::StoredModel;
use riftmesh_statemachine::task::{EndingLog, TaskEnding, decode_page};
use riftmesh_storage::BlobStore;
use riftmesh_tasks::folder::{FolderManifest, FolderPiece, copy_file};
use riftmesh_tasks::log::TaskLog;
use serde::Serialize;

use super::folder::BackupFolder;
use crate::cli::snapshot::{RestoredNode, SavedState};

/// The simulations per decision. The drill shows that a champion plays, not how well.
const SIMULATIONS: u32 = 2;

#[derive(Debug, Serialize)]
pub struct ChampionGame {
    pub configuration: ConfigurationName,
    pub champion: u32,
    pub games: u32,
    pub wins: u32,
}

fn champions(state: &State) -> impl Iterator<Item = (&ConfigurationName, &StoredModel)> {
    state
        .configurations()
        .filter_map(|name| Some((name, state.model(name, state.champion(name)?)?)))
}

/// Returns the champions' games and the number of results. It restores only the champions' files and reads the others
/// in place, because the scratch folder may be too small for them.
pub fn drill(folder: &BackupFolder, saved: SavedState) -> anyhow::Result<(Vec<ChampionGame>, u64)> {
    let scratch = tempfile::tempdir().context("cannot make a scratch folder")?;
    let node = RestoredNode::begin(&scratch.path().join("node"))?;
    let (blobs, raft) = (BlobStore::open(&node.home.blobs())?, node.home.raft());
    for (_, model) in champions(&saved.state) {
        for file in [model.record.manifest, model.record.hash] {
            blobs.put(&folder.read(file)?)?;
        }
    }
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 7_700));
    node.finish(saved, address, |state, record| {
        state.restart_on(record, |file| blobs.contains(&file))
    })?;
    let snapshot = RaftStore::on_disk(&raft, None)?.snapshots.load()?;
    let state = inspect::snapshot(&snapshot.context("the restored node has no state")?)?.state;
    let games = champions(&state).map(|(name, model)| {
        let read = |file: BlobHash| blobs.read(&file);
        let checkpoint =
            Checkpoint::from_bytes(&read(model.record.manifest)?, &read(model.record.hash)?)?;
        play(name, model.number, &checkpoint).with_context(|| format!("the champion of {name}"))
    });
    let mut fetch = ResultFetch {
        folder,
        outputs: BTreeSet::new(),
        results: 0,
    };
    for job in state.kept_tasks(JobId(u64::MAX)) {
        let fetched = fetch.job(&state, job);
        fetched.with_context(|| format!("the results of {}", job.id))?;
    }
    Ok((games.collect::<anyhow::Result<_>>()?, fetch.results))
}

/// Reads results as `job results`, `job fetch` and `job logs` do.
struct ResultFetch<'a> {
    folder: &'a BackupFolder,
    /// The output folders that have been read. Many members of an array may have the same.
    outputs: BTreeSet<BlobHash>,
    results: u64,
}

impl ResultFetch<'_> {
    fn job(&mut self, state: &State, job: &StoredJob) -> anyhow::Result<()> {
        let Some(array) = state.array(job.id) else {
            return job.ending.iter().try_for_each(|ending| self.ending(ending));
        };
        for page in &array.pages {
            for member in decode_page(&self.folder.read(page.file)?)? {
                self.ending(&member.ending)?;
            }
        }
        let mut newest = array.unpaged.iter();
        newest.try_for_each(|member| self.ending(&member.ending))
    }

    fn ending(&mut self, ending: &TaskEnding) -> anyhow::Result<()> {
        if let Some(output) = ending.output.filter(|output| self.outputs.insert(*output)) {
            let manifest = FolderManifest::decode(&self.folder.read(output)?)?;
            let open = |piece: &FolderPiece| File::open(self.folder.path(piece.hash));
            for file in manifest.files() {
                copy_file(&manifest, file, open, &mut std::io::sink())?;
            }
        }
        if let Some(EndingLog::File(log)) = ending.log {
            TaskLog::decode(&self.folder.read(log)?).map_err(anyhow::Error::msg)?;
        }
        self.results += 1;
        Ok(())
    }
}

fn play(
    name: &ConfigurationName,
    champion: u32,
    checkpoint: &Checkpoint,
) -> anyhow::Result<ChampionGame> {
    let configuration = Configuration::try_from(name)?;
    check_compatible(checkpoint, configuration)?;
    let play = Play::Mix {
        engines: EngineMix::default(),
        simulations: SIMULATIONS,
    };
    let settings = MatchSettings {
        games: 2,
        ..MatchSettings::default()
    };
    let weights = checkpoint.weights.clone();
    let entrants = [
        MatchEntrant::Network { weights, play },
        MatchEntrant::Fixed(Engine::Random),
    ];
    let stop = AtomicBool::new(false);
    let score = play_match_on(
        Backend::Cpu,
        1,
        configuration,
        &entrants,
        &settings,
        &mut |_| (),
        &stop,
    );
    Ok(ChampionGame {
        configuration: name.clone(),
        champion,
        games: score.games(),
        wins: score.wins,
    })
}
