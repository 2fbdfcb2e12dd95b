//! `report --cluster`: draws the learning curves that a cluster has recorded.

use std::path::{Path, PathBuf};

use riftmesh_api::data::{CurveAnswer, CurvePointAnswer};
use riftmesh_rules::VictoryRule;
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::charts::{Axis, Chart, Mark, Series};
use super::{PageData, ReportArgs, write_charts, write_page};
use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::tensorboard::{EVENTS, record};
use crate::cli::ratings::{win_rate, with_margin};
use crate::output::{Table, count, json, or_dash, print_line};

#[derive(Serialize)]
struct ClusterReport {
    configurations: Vec<CurveAnswer>,
    #[serde(serialize_with = "ShownPaths::serialize")]
    drawings: Vec<PathBuf>,
}

pub fn run(args: &ReportArgs) -> anyhow::Result<Exit> {
    let filter = args
        .configuration
        .as_ref()
        .map(|name| format!("?configuration={name}"));
    let path = format!("/v1/curves{}", filter.unwrap_or_default());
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
    let mut drawings = Vec::new();
    for curve in &configurations {
        let name = curve.configuration.as_str();
        drawings.extend(write_charts(out, name, &mut charts(&curve.points))?);
        write_events(&out.join(name), curve)?;
    }
    let index = write_page(out, &PageData::Cluster(&configurations))?;
    if args.ask.json {
        json(&ClusterReport {
            configurations,
            drawings,
        })?;
    } else {
        print_latest(&configurations);
        print_line("Elo is over the first champion, with 95 % intervals");
        print_line(&format!(
            "{} and curves.json in {}",
            count(drawings.len(), "chart"),
            out.display()
        ));
        if let Some(index) = index {
            print_line(&index.display().to_string());
        }
    }
    Ok(Exit::Ok)
}

/// Writes the curves for TensorBoard, with the games as their steps.
fn write_events(folder: &Path, curve: &CurveAnswer) -> anyhow::Result<()> {
    let mut events = Vec::new();
    for point in &curve.points {
        events.extend(record(
            point.at_ms as f64 / 1e3,
            point.games,
            &serde_json::to_value(point)?,
        ));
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

/// Returns the charts by the name of their file. The page makes its own in `curves.js`, as the dashboard does.
fn charts(points: &[CurvePointAnswer]) -> [(&'static str, Vec<Chart>); 5] {
    const HOUR_MS: u64 = 3_600_000;
    let (x, unit) = match points.last() {
        Some(last) if last.at_ms > 3 * HOUR_MS => ("hours of cluster time", HOUR_MS as f64),
        Some(_) | None => ("minutes of cluster time", 60_000.0),
    };
    let chart = |title: &str, y, series: Vec<Series>| Chart {
        title: title.to_owned(),
        x: Axis::named(x),
        y: Axis::named(y),
        series: Vec::from_iter(series.into_iter().filter(|it| !it.points.is_empty())),
    };
    // A champion's step has the last value of its reign, because the first ones rest on few games.
    let series = |name: &str, mark, value: &dyn Fn(&CurvePointAnswer) -> Option<f64>| {
        let runs = points.chunk_by(|a, b| mark == Mark::Steps && a.champion == b.champion);
        let placed = runs.flat_map(|run| {
            let last = run.last().and_then(value);
            run.iter()
                .filter_map(move |it| Some((it.at_ms as f64 / unit, last?)))
        });
        Series::new(name, mark, placed)
    };
    let loss = |head: &str| {
        let lines = ["training", "validation"].map(|set| {
            let key = format!("{set}_{head}");
            series(set, Mark::Line, &|it| it.losses.get(&key).copied())
        });
        let title = format!("{head} loss of the latest model");
        chart(&title, "cross-entropy (nats)", lines.into())
    };
    let elo = vec![series("champion", Mark::Steps, &|it| it.elo)];
    let wins = vec![
        series("against random", Mark::Steps, &|it| {
            it.against_random.percent()
        }),
        series("against two-turn", Mark::Steps, &|it| {
            it.against_two_turn.percent()
        }),
    ];
    let games = vec![series("games", Mark::Rates, &|it| it.games_per_second)];
    let rows = vec![series("rows", Mark::Rates, &|it| it.rows_per_second)];
    let moves = vec![series("mean", Mark::Line, &|it| it.moves_per_game)];
    let seats = (0..points.first().map_or(0, |it| it.wins_by_seat.len())).map(|seat| {
        let name = format!("player {}", seat + 1);
        series(&name, Mark::Line, &|it| {
            share(it, it.wins_by_seat.get(seat))
        })
    });
    let rules = VictoryRule::ALL.map(VictoryRule::name).into_iter();
    let rules = rules
        .filter(|rule| points.iter().any(|it| it.endings.contains_key(*rule)))
        .map(|rule| series(rule, Mark::Line, &|it| share(it, it.endings.get(rule))));
    let strength = vec![
        chart("the champion's rating", "Elo over the first champion", elo),
        chart("the champion's wins", "% of games", wins),
    ];
    let speed = vec![
        chart("games accepted", "per second", games),
        chart("rows accepted", "per second", rows),
    ];
    let length = vec![chart("length of recent games", "moves", moves)];
    let outcome = vec![
        chart("winners of recent games", "% of games", seats.collect()),
        chart("endings of recent games", "% of games", rules.collect()),
    ];
    [
        ("strength", strength),
        ("loss", vec![loss("policy"), loss("value")]),
        ("speed", speed),
        ("length", length),
        ("outcome", outcome),
    ]
}

fn share(point: &CurvePointAnswer, games: Option<&u32>) -> Option<f64> {
    let games = f64::from(games.copied().unwrap_or(0));
    (point.sampled_games > 0).then(|| 100.0 * games / f64::from(point.sampled_games))
}
