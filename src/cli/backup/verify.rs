//! `backup verify`: checks a backup without a cluster. Its drill is a real restore, whose results are then fetched
//! and whose champions play.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use anyhow::Context;
use clap::Args;
use riftmesh_api::dates::rfc3339;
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
use riftmesh_transport::ClusterAuthority;
use serde::Serialize;

use super::folder::{BackupFolder, ChosenBackup};
use crate::cli::Exit;
use crate::cli::snapshot::{RestoredNode, SavedState};
use crate::output::{count, eprint_line, megabytes, print_answer, print_line, progress_bar};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh backup verify /var/backups/riftmesh
  riftmesh backup verify /var/backups/riftmesh --drill --credential cluster.credential
Exit codes: 0 the backup is whole, 1 it is not")]
pub struct VerifyArgs {
    #[command(flatten)]
    chosen: ChosenBackup,
    /// Also restore the state into a scratch folder, fetch every task's results, and let each champion play
    #[arg(long)]
    drill: bool,
    /// Also check that a restored cluster would accept this credential file
    #[arg(long, value_name = "FILE")]
    credential: Option<PathBuf>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Default, Serialize)]
struct VerifyAnswer {
    backup: String,
    created: Option<String>,
    has_games: bool,
    /// The number and size of the intact files.
    files: usize,
    bytes: u64,
    /// The games of the drill.
    games: Vec<ChampionGame>,
    /// The tasks and members of arrays whose results, outputs and logs the drill has fetched.
    results: u64,
    faults: Vec<String>,
}

pub fn run(args: &VerifyArgs) -> anyhow::Result<Exit> {
    let (folder, backup, manifest) = args.chosen.open()?;

    let mut answer = VerifyAnswer {
        backup,
        created: rfc3339(manifest.created),
        has_games: manifest.has_games,
        ..VerifyAnswer::default()
    };
    let bar = progress_bar(manifest.files.len() as u64 + 1, "files")?;
    for file in bar.wrap_iter(manifest.files.iter().chain([&manifest.snapshot])) {
        match folder.read(*file) {
            Ok(bytes) => {
                (answer.files, answer.bytes) = (answer.files + 1, answer.bytes + bytes.len() as u64)
            }
            Err(error) => answer.faults.push(error.to_string()),
        }
    }
    bar.finish_and_clear();
    let has_damage = !answer.faults.is_empty();
    if let Ok(snapshot) = folder.read(manifest.snapshot) {
        let saved = SavedState::read(&snapshot)?;
        answer.faults.extend(manifest.faults(&saved.state));
        if let Some(path) = &args.credential {
            let authority = ClusterAuthority::read(path).context("--credential")?;
            if let Some(fault) = credential_fault(&authority, &saved) {
                answer.faults.push(format!("{} {fault}", path.display()));
            }
        }
        if args.drill {
            match drill(&folder, saved) {
                Ok(done) => (answer.games, answer.results) = done,
                Err(error) => answer.faults.push(format!("the drill failed: {error:#}")),
            }
        }
    }
    print_answer(args.json, &answer, || {
        print(&answer, args.drill, has_damage)
    })?;
    Ok(Exit::of(answer.faults.is_empty()))
}

fn credential_fault(authority: &ClusterAuthority, saved: &SavedState) -> Option<&'static str> {
    let trusted = riftmesh_node::trust::authority_state(&saved.state).trusted;
    if Some(authority.cluster()) != saved.file.origin.cluster {
        Some("is the credential of another cluster")
    } else if !trusted.is_empty() && !trusted.iter().any(|known| known == authority.certificate()) {
        Some(
            "has an authority that the backup does not trust, because of a rotation; `riftmesh cert rotate-ca --help`",
        )
    } else {
        None
    }
}

fn print(answer: &VerifyAnswer, is_drill: bool, has_damage: bool) {
    let games = if answer.has_games { "with" } else { "without" };
    let (files, size) = (count(answer.files, "intact file"), megabytes(answer.bytes));
    let name = &answer.backup;
    print_line(&format!("backup {name}, {games} games: {files}, {size}"));
    if answer.results > 0 {
        let results = count(answer.results as usize, "result");
        print_line(&format!(
            "fetched {results} of tasks, with outputs and logs"
        ));
    }
    for game in &answer.games {
        print_line(&format!(
            "{}: network {} won {} of {} games against random play",
            game.configuration, game.champion, game.wins, game.games
        ));
    }
    for fault in &answer.faults {
        eprint_line(&format!("error: {fault}"));
    }
    if has_damage {
        eprint_line(
            "`riftmesh backup create` copies these files again, if the cluster still has them",
        );
    } else if is_drill && answer.games.is_empty() && answer.faults.is_empty() {
        print_line("the state was restored; it has no champion yet");
    }
}

/// The simulations per decision. The drill shows that a champion plays, not how well.
const SIMULATIONS: u32 = 2;

#[derive(Debug, Serialize)]
struct ChampionGame {
    configuration: ConfigurationName,
    champion: u32,
    games: u32,
    wins: u32,
}

fn champions(state: &State) -> impl Iterator<Item = (&ConfigurationName, &StoredModel)> {
    state
        .configurations()
        .filter_map(|name| Some((name, state.model(name, state.champion(name)?)?)))
}

/// Restores into a scratch folder, and returns the champions' games and the number of results. It restores only the
/// champions' files and reads the others in place, because the scratch folder may be too small for them.
fn drill(folder: &BackupFolder, saved: SavedState) -> anyhow::Result<(Vec<ChampionGame>, u64)> {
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
