//! `report`: summarizes a cluster, or a folder of games, networks and matches, in numbers and charts.

mod cluster;
mod collect;
mod losses;

use std::path::{Path, PathBuf};

use clap::Args;
use riftmesh_api::data::CurveAnswer;
use riftmesh_base::ConfigurationName;
use riftmesh_selfplay::report_page::{PAGE_START, page};
use riftmesh_userio::output::{Replace, check_output, write_file};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use self::collect::ConfigurationFacts;
use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::parse_configuration;
use crate::cli::ratings::print_rated;
use crate::output::{eprint_line, print_answer, print_line};

#[derive(Debug, Args)]
#[command(after_help = "\
Segments and manifests are recognized by their contents, so a cluster's folder (`riftmesh up`) works as well as the
output of `riftmesh selfplay`, `train` and `match`. Games are not validated; `riftmesh data inspect` checks them
against the rules.

With --cluster it draws a running cluster's curves of strength, losses, speed, game length and outcome.
`tensorboard --logdir DIR` shows them too.

It writes `index.html`, one file with all charts that needs no server.

Examples:
  riftmesh report runs
  riftmesh report --cluster --out curves")]
pub struct ReportArgs {
    /// Folder to summarize
    #[arg(required_unless_present = "cluster", conflicts_with = "cluster")]
    folder: Option<PathBuf>,
    /// Report on a running cluster instead of a folder
    #[arg(long)]
    cluster: bool,
    /// Report only on this configuration, such as `hex8_2p`
    #[arg(long, value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    /// Folder for the charts [default: `report`, inside FOLDER if one is given]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Serialize)]
struct Report<T> {
    configurations: Vec<T>,
    /// Files that look like riftmesh files but cannot be read. A cluster's report reads no files.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreadable: Option<Vec<String>>,
    #[serde(serialize_with = "ShownPaths::serialize")]
    drawings: Vec<PathBuf>,
}

/// The data in `index.html`. The modules in `game/selfplay/pages` make the charts of it.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum PageData<'a> {
    Folder(&'a [ConfigurationFacts]),
    Cluster(&'a [CurveAnswer]),
}

pub fn run(args: &ReportArgs) -> anyhow::Result<Exit> {
    let Some(folder) = &args.folder else {
        return cluster::run(args);
    };
    let place = folder.display();
    anyhow::ensure!(folder.is_dir(), "there is no folder {place}");
    let out = args.out.clone().unwrap_or_else(|| folder.join("report"));
    let (mut configurations, unreadable) = collect::collect(folder)?;
    let readable = unreadable.first().map_or("", |_| " that can be read");
    anyhow::ensure!(
        !configurations.is_empty(),
        "{place} has no segment, no manifest and no journal{readable}"
    );
    if let Some(name) = &args.configuration {
        configurations.retain(|facts| facts.configuration == name.as_str());
        anyhow::ensure!(!configurations.is_empty(), "{place} has nothing of {name}");
    }
    make_folder(&out)?;
    let drawings = write_page(&out, &PageData::Folder(&configurations))?;
    for problem in &unreadable {
        eprint_line(&format!("left out: {problem}"));
    }
    let exit = Exit::of(unreadable.is_empty());
    let report = Report {
        configurations,
        unreadable: Some(unreadable),
        drawings,
    };
    print_answer(args.ask.json, &report, || {
        report.configurations.iter().for_each(print);
        for drawing in &report.drawings {
            print_line(&drawing.display().to_string());
        }
    })?;
    Ok(exit)
}

fn print(facts: &ConfigurationFacts) {
    print_line(&format!(
        "{}: {} games, {:.1} moves on average, {} networks, {} matches",
        facts.configuration, facts.games, facts.moves_mean, facts.networks, facts.matches
    ));
    if !facts.calibration.is_empty() {
        print_line(&format!(
            "  values are off by {:.3} on average (how often a player won, against what its search expected)",
            facts.calibration_error
        ));
    }
    print_rated(&facts.ratings);
}

/// Writes `index.html` and returns its path. One that is not a report stays, and is no reason to fail, because the
/// numbers are printed all the same.
fn write_page(out: &Path, data: &PageData<'_>) -> anyhow::Result<Vec<PathBuf>> {
    let path = out.join("index.html");
    let earlier = Replace::SameKind {
        name: "a report",
        recognises: |start| start.starts_with(PAGE_START.as_bytes()),
    };
    if path.exists()
        && let Err(error) = check_output(&path, earlier)
    {
        eprint_line(&format!("left out: {error}"));
        return Ok(Vec::new());
    }
    write_file(&path, page(data)?.as_bytes(), earlier)?;
    Ok(vec![path])
}
