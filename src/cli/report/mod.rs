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
use riftmesh_learning::matches::stats::Z_95;
use riftmesh_selfplay::report_page::{PAGE_START, page};
use riftmesh_userio::output::{Replace, check_output, write_file};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use self::charts::{Axis, Chart, Mark, Series};
use self::collect::{Collected, ConfigurationFacts};
use self::losses::{HEAD_TITLES, HEADS, curve};
use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::parse_configuration;
use crate::cli::ratings::{RatedPlayer, print_rated, reference_of};
use crate::output::{eprint_line, print_answer, print_line, shown_or};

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
    Folder(Vec<FolderSection<'a>>),
    Cluster(&'a [CurveAnswer]),
}

#[derive(Serialize)]
struct FolderSection<'a> {
    #[serde(flatten)]
    facts: &'a ConfigurationFacts,
    charts: Vec<Chart>,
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
    let (mut drawings, mut sections) = (Vec::new(), Vec::new());
    for facts in &configurations {
        let mut files = [
            ("loss", loss_charts(facts)),
            ("rating", vec![rating_chart(&facts.ratings)]),
            ("length", vec![length_chart(facts)]),
            ("calibration", vec![calibration_chart(facts)]),
        ];
        drawings.extend(write_charts(&out, &facts.configuration, &mut files)?);
        // The page has a table of the ratings.
        let shown = files.into_iter().filter(|(kind, _)| *kind != "rating");
        let charts = shown.flat_map(|(_, charts)| charts).collect();
        sections.push(FolderSection { facts, charts });
    }
    let index = write_page(&out, &PageData::Folder(sections))?;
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

const EARLIER_CHART: Replace = Replace::SameKind {
    name: "a chart",
    recognises: |start| start.starts_with(b"<svg"),
};

/// Drops the charts without points, writes one file for each kind that still has some, and returns the paths.
fn write_charts(
    out: &Path,
    configuration: &str,
    kinds: &mut [(&str, Vec<Chart>)],
) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for (kind, charts) in kinds {
        charts.retain(Chart::has_points);
        if !charts.is_empty() {
            let path = out.join(format!("{kind}-{configuration}.svg"));
            let drawing = charts::draw(configuration, charts);
            let drawing = drawing.with_context(|| path.display().to_string())?;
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

/// Returns a chart for each head in training and in validation, with one colour per training run.
fn loss_charts(facts: &ConfigurationFacts) -> Vec<Chart> {
    let mut charts = Vec::new();
    for (set, is_held_out) in [("training", false), ("validation", true)] {
        for (head, title) in HEADS.into_iter().zip(HEAD_TITLES) {
            let series = facts.losses.iter().map(|run| {
                let heads = if is_held_out {
                    &run.validation
                } else {
                    &run.training
                };
                Series::new(&run.name, Mark::Line, curve(heads, head))
            });
            charts.push(Chart {
                title: format!("{title} in {set}"),
                x: Axis::named("step"),
                y: Axis::named("cross-entropy (nats)"),
                series: series.collect(),
            });
        }
    }
    charts
}

fn rating_chart(ratings: &[RatedPlayer]) -> Chart {
    let rows = ratings.iter().zip(1_u32..).map(|(rated, row)| {
        let (elo, margin) = (rated.elo, Z_95 * rated.standard_error);
        let margin = Some(margin).filter(|margin| margin.is_finite());
        let text = shown_or(margin.map(f64::round), "unknown");
        let name = format!("{}  {elo:.0} \u{b1} {text}", rated.player);
        let point = |side: f64| (elo + side * margin.unwrap_or(0.0), -f64::from(row));
        Series::new(&name, Mark::Interval, [-1.0, 0.0, 1.0].map(point))
    });
    Chart {
        title: format!("Elo over {}, with 95 % intervals", reference_of(ratings)),
        x: Axis::named("Elo"),
        y: Axis {
            range: Some((-0.5 - ratings.len() as f64, 0.0)),
            ..Axis::default()
        },
        series: rows.collect(),
    }
}

fn length_chart(facts: &ConfigurationFacts) -> Chart {
    let bins = &facts.lengths;
    let range = bins.first().zip(bins.last()).map(|(a, b)| (a.0, b.1));
    let bar = |&(start, end, games): &(f64, f64, u64)| (start.midpoint(end), games as f64);
    Chart {
        title: "Length of games".to_owned(),
        x: Axis {
            range,
            ..Axis::named("moves")
        },
        y: Axis {
            has_zero: true,
            ..Axis::named("games")
        },
        series: vec![Series::new("games", Mark::Bars, bins.iter().map(bar))],
    }
}

fn calibration_chart(facts: &ConfigurationFacts) -> Chart {
    let bins = facts.calibration.iter();
    let won = bins.map(|bin| ((100.0 * bin.expected).round(), 100.0 * bin.won));
    let percent = |name| Axis {
        range: Some((0.0, 100.0)),
        unit: "%",
        ..Axis::named(name)
    };
    Chart {
        title: "Calibration".to_owned(),
        x: percent("expected chance"),
        y: percent("% won"),
        series: vec![
            Series::new("won", Mark::Dots, won.clone()),
            Series::new("expected", Mark::Line, won.map(|(x, _)| (x, x))),
        ],
    }
}
