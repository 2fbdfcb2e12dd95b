//! The drill of `backup verify`: a real restore into a scratch folder, whose champions then play.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicBool;

use anyhow::Context;
use riftmesh_base::{BlobHash, ConfigurationName, EngineMix};
use riftmesh_learning::matches::arena::{MatchPlayer, MatchSettings, play_match};
use riftmesh_learning::matches::engine::Play;
use riftmesh_learning::net::checkpoint::Checkpoint;
use riftmesh_learning::net::device::Backend;
use riftmesh_learning::net::evaluator::NetEvaluator;
use riftmesh_raft::{RaftStore, inspect};
use riftmesh_rules::Configuration;
use riftmesh_statemachine::State;
use riftmesh_statemachine::models::StoredModel;
use riftmesh_storage::BlobStore;
use serde::Serialize;

use super::folder::BackupFolder;
use crate::cli::snapshot::{RestoredNode, SavedState};

/// The simulations per decision. The drill shows that a champion plays, not how well.
const SIMULATIONS: u32 = 2;

/// The games of one champion.
#[derive(Debug, Serialize)]
pub struct ChampionGame {
    pub configuration: ConfigurationName,
    /// The champion's number.
    pub champion: u32,
    pub games: u32,
    pub wins: u32,
}

fn champions(state: &State) -> impl Iterator<Item = (&ConfigurationName, &StoredModel)> {
    state
        .configurations()
        .filter_map(|name| Some((name, state.model(name, state.champion(name)?)?)))
}

/// Restores only the champions' files, because the scratch folder may be too small for the games.
pub fn drill(folder: &BackupFolder, saved: SavedState) -> anyhow::Result<Vec<ChampionGame>> {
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
    games.collect()
}

fn play(
    name: &ConfigurationName,
    champion: u32,
    checkpoint: &Checkpoint,
) -> anyhow::Result<ChampionGame> {
    let configuration = Configuration::try_from(name)?;
    let evaluator = &mut NetEvaluator::from_checkpoint(checkpoint, configuration, Backend::Cpu)?;
    let play = Play::Mix {
        engines: EngineMix::default(),
        simulations: SIMULATIONS,
    };
    let settings = MatchSettings {
        games: 2,
        ..MatchSettings::default()
    };
    let (player, stop) = (
        MatchPlayer::Network { evaluator, play },
        AtomicBool::new(false),
    );
    let score = play_match(
        configuration,
        player,
        MatchPlayer::Random,
        &settings,
        &mut |_| (),
        &stop,
    )
    .score;
    Ok(ChampionGame {
        configuration: name.clone(),
        champion,
        games: score.games(),
        wins: score.wins,
    })
}
