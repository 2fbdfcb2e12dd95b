//! `report`: summarizes a cluster, or a folder of games, networks and matches, in numbers and charts.

mod charts;
mod cluster;
mod collect;
mod losses;

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use riftmesh_api::data::CurveAnswer;
use riftmesh_base::ConfigurationName;
use riftmesh_selfplay::report_page::{PAGE_START, page};
use riftmesh_userio::output::{Replace, check_output, write_file};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::parse_configuration;
use crate::cli::ratings::{RatedPlayer, print_rated, reference_of};
use crate::output::{eprint_line, print_answer, print_line};
use self::charts::{Axes, ReportChart, Series, Spread};
use self::collect::{Collected, ConfigurationFacts};
use self::losses::HEADS;

/// Options of `report`.
#[derive(Debug, Args)]
#[command(after_help = "\
Segments and manifests are recognized by their contents, so a cluster's folder (`riftmesh up`) works as well as the
output of `riftmesh selfplay`, `train` and `match`. Games are not validated; `riftmesh data inspect` checks them
against the rules.

With --cluster it draws a running cluster's curves of strength, losses, speed, game length and outcome.
`tensorboard --logdir DIR` shows them too.

It writes `index.html`, one file with all charts that needs no server, and each chart as SVG.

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
struct Report {
    configurations: Vec<ConfigurationFacts>,
    /// Files that look like riftmesh files but cannot be read.
    unreadable: Vec<String>,
    #[serde(serialize_with = "ShownPaths::serialize")]
    drawings: Vec<PathBuf>,
}

/// The data in `index.html`.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum PageData<'a> {
    Folder(&'a [ConfigurationFacts]),
    Cluster(&'a [CurveAnswer]),
}

pub fn run(args: &ReportArgs) -> anyhow::Result<Exit> {
    match &args.folder {
        Some(folder) => report_folder(args, folder),
        None => cluster::run(args),
    }
}

fn report_folder(args: &ReportArgs, folder: &Path) -> anyhow::Result<Exit> {
    anyhow::ensure!(folder.is_dir(), "there is no folder {}", folder.display());
    let out = args.out.clone().unwrap_or_else(|| folder.join("report"));
    let Collected {
        mut configurations,
        unreadable,
    } = collect::collect(folder)?;
    anyhow::ensure!(
        !configurations.is_empty(),
        "{} has no segment, no manifest and no journal{}",
        folder.display(),
        if unreadable.is_empty() {
            ""
        } else {
            " that can be read"
        }
    );
    if let Some(name) = &args.configuration {
        configurations.retain(|facts| facts.configuration == name.as_str());
        anyhow::ensure!(
            !configurations.is_empty(),
            "{} has nothing of {name}",
            folder.display()
        );
    }
    make_folder(&out)?;
    let mut drawings = Vec::new();
    for facts in &configurations {
        drawings.extend(draw(facts, &out)?);
    }
    let index = write_page(&out, &PageData::Folder(&configurations))?;
    for problem in &unreadable {
        eprint_line(&format!("left out: {problem}"));
    }
    let report = Report {
        configurations,
        unreadable,
        drawings,
    };
    print_answer(args.ask.json, &report, || {
        report.configurations.iter().for_each(print);
        for drawing in report.drawings.iter().chain(&index) {
            print_line(&drawing.display().to_string());
        }
    })?;
    Ok(Exit::of(report.unreadable.is_empty()))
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

/// Writes each chart that has data, and returns the paths.
fn draw(facts: &ConfigurationFacts, out: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let name = &facts.configuration;
    let charts = [
        ("loss", loss_charts(facts)),
        ("rating", Vec::from_iter(rating_chart(&facts.ratings, name))),
        ("length", Vec::from_iter(length_chart(facts))),
        ("calibration", Vec::from_iter(calibration_chart(facts))),
    ];
    write_charts(out, name, charts)
}

const EARLIER_CHART: Replace = Replace::SameKind {
    name: "a chart",
    recognises: |start| start.starts_with(b"<svg"),
};

/// Writes one file for each kind that has charts, and returns the paths.
fn write_charts(
    out: &Path,
    name: &str,
    charts: impl IntoIterator<Item = (&'static str, Vec<ReportChart>)>,
) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for (kind, charts) in charts {
        if !charts.is_empty() {
            let path = out.join(format!("{kind}-{name}.svg"));
            let drawing = charts::draw(&charts).with_context(|| path.display().to_string())?;
            write_file(&path, drawing.as_bytes(), EARLIER_CHART)?;
            files.push(path);
        }
    }
    Ok(files)
}

/// Writes `index.html` and returns its path. One that is not a report stays, and is no reason to fail: charts may
/// go into the folder of a web site.
fn write_page(out: &Path, data: &PageData<'_>) -> anyhow::Result<Option<PathBuf>> {
    let path = out.join("index.html");
    let earlier = Replace::SameKind {
        name: "a report",
        recognises: |start| start.starts_with(PAGE_START.as_bytes()),
    };
    if path.exists()
        && let Err(error) = check_output(&path, earlier)
    {
        eprint_line(&format!("left out: {error}"));
        return Ok(None);
    }
    write_file(&path, page(data)?.as_bytes(), earlier)?;
    Ok(Some(path))
}

fn axes(title: String, x: &'static str, y: &'static str) -> Axes {
    Axes { title, x, y }
}

/// Returns one chart per head, with one colour per training run.
fn loss_charts(facts: &ConfigurationFacts) -> Vec<ReportChart> {
    let chart = |head: &str| {
        let series = facts.losses.iter().map(|training| Series {
            name: training.name.clone(),
            lines: training.lines(head),
        });
        let title = format!(
            "{}: {head} by training; dots: its networks, on held-out games",
            facts.configuration
        );
        ReportChart::Lines {
            axes: axes(title, "optimiser steps", "cross-entropy (nats)"),
            series: series.collect(),
            diagonal: false,
        }
    };
    let heads = HEADS.into_iter().filter(|_| !facts.losses.is_empty());
    heads.map(chart).collect()
}

fn rating_chart(ratings: &[RatedPlayer], configuration: &str) -> Option<ReportChart> {
    let reference = reference_of(ratings);
    let title = format!("{configuration}: Elo over {reference}, with 95 % intervals");
    let spread = |rated: &RatedPlayer| Spread {
        name: rated.player.clone(),
        centre: rated.elo,
        half_width: riftmesh_learning::matches::stats::Z_95 * rated.standard_error,
    };
    (!ratings.is_empty()).then(|| ReportChart::Spreads {
        axes: axes(title, "Elo", ""),
        spreads: ratings.iter().map(spread).collect(),
    })
}

fn length_chart(facts: &ConfigurationFacts) -> Option<ReportChart> {
    let title = format!("{}: length of {} games", facts.configuration, facts.games);
    (!facts.lengths.is_empty()).then(|| ReportChart::Bars {
        axes: axes(title, "moves", "games"),
        bars: facts.lengths.clone(),
    })
}

fn calibration_chart(facts: &ConfigurationFacts) -> Option<ReportChart> {
    let points = facts
        .calibration
        .iter()
        .map(|bin| (bin.expected, bin.won))
        .collect();
    let title = format!(
        "{}: what searches expect, and what happens",
        facts.configuration
    );
    (!facts.calibration.is_empty()).then(|| ReportChart::Lines {
        axes: axes(title, "expected chance to win", "share won"),
        series: vec![Series {
            name: "games".to_owned(),
            lines: vec![points],
        }],
        diagonal: true,
    })
}
