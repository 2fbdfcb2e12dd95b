//! `report`: summarizes a cluster, or a folder of games, networks and matches, in numbers and charts.

mod collect;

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
use crate::cli::common::tensorboard::{EVENTS, record};
use crate::cli::common::values::parse_configuration;
use crate::cli::ratings::{print_rated, win_rate, with_margin};
use crate::output::{Table, eprint_line, or_dash, print_answer, print_line};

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
        return of_cluster(args);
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

fn of_cluster(args: &ReportArgs) -> anyhow::Result<Exit> {
    let path = match &args.configuration {
        Some(name) => format!("/v1/curves?configuration={name}"),
        None => "/v1/curves".to_owned(),
    };
    let mut configurations: Vec<CurveAnswer> = args.ask.client().get(&path)?.answer;
    configurations.retain(|curve| !curve.points.is_empty());
    anyhow::ensure!(
        !configurations.is_empty(),
        "there are no curves yet: they begin with the first games"
    );
    let out = args.out.as_deref().unwrap_or(Path::new("report"));
    make_folder(out)?;
    let numbers = out.join("curves.json");
    let earlier = Replace::SameKind {
        name: "the curves of a report",
        recognises: |start| start.starts_with(b"[{\"configuration\":"),
    };
    write_file(&numbers, &serde_json::to_vec(&configurations)?, earlier)?;
    for curve in &configurations {
        write_events(&out.join(curve.configuration.as_str()), curve)?;
    }
    let report = Report {
        unreadable: None,
        drawings: write_page(out, &PageData::Cluster(&configurations))?,
        configurations,
    };
    print_answer(args.ask.json, &report, || {
        print_latest(&report.configurations);
        print_line("Elo is over the first champion, with 95 % intervals");
        for file in [&numbers].into_iter().chain(&report.drawings) {
            print_line(&file.display().to_string());
        }
    })
}

/// Writes the curves for TensorBoard, with the games as their steps.
fn write_events(folder: &Path, curve: &CurveAnswer) -> anyhow::Result<()> {
    let mut events = Vec::new();
    for point in &curve.points {
        let (seconds, figures) = (point.at_ms as f64 / 1e3, serde_json::to_value(point)?);
        events.extend(record(seconds, point.games, &figures));
    }
    make_folder(folder)?;
    // The file's name says that it is ours.
    let earlier = Replace::SameKind {
        name: "curves",
        recognises: |_| true,
    };
    Ok(write_file(&folder.join(EVENTS), &events, earlier)?)
}

fn print_latest(curves: &[CurveAnswer]) {
    let speed = |rate| format!("{rate:.2}");
    let number = |number| format!("#{number}");
    // Not every champion meets the search of two turns.
    let two_turn = |curve: &CurveAnswer| {
        let mut measured = curve.points.iter().rev().map(|it| it.against_two_turn);
        win_rate(measured.find(|wins| wins.games > 0).unwrap_or_default())
    };
    Table::of(curves.iter().filter_map(|it| Some((it, it.points.last()?))))
        .whole("CONFIGURATION", |(curve, _)| &curve.configuration)
        .whole("GAMES", |(_, now)| now.games)
        .whole("GAMES/S", |(_, now)| {
            or_dash(now.games_per_second.map(speed))
        })
        .whole("MODELS", |(_, now)| now.model.unwrap_or(0))
        .whole("CHAMPION", |(_, now)| or_dash(now.champion.map(number)))
        .whole("ELO", |(_, now)| {
            or_dash(now.elo.zip(now.elo_error).map(with_margin))
        })
        .whole("BEATS TWO-TURN", |(curve, _)| two_turn(curve))
        .print();
}
