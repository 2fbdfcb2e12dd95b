//! `backup verify`: checks a backup without a cluster.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use riftmesh_api::dates::rfc3339;
use riftmesh_transport::ClusterAuthority;
use serde::Serialize;

use super::drill::{ChampionGame, drill};
use super::folder::ChosenBackup;
use crate::cli::Exit;
use crate::cli::common::remote::progress_bar;
use crate::cli::common::units::megabytes;
use crate::cli::snapshot::SavedState;
use crate::output::{count, eprint_line, print_answer, print_line};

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
    print_line(&format!(
        "backup {}, {games} games: {files}, {size}",
        answer.backup
    ));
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
