//! `report --cluster`: draws the learning curves that a cluster has recorded.

use std::path::Path;

use riftmesh_api::data::CurveAnswer;
use riftmesh_userio::output::{Replace, write_file};

use super::{PageData, Report, ReportArgs, write_page};
use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::tensorboard::{EVENTS, record};
use crate::cli::ratings::{win_rate, with_margin};
use crate::output::{Table, or_dash, print_answer, print_line};

pub fn run(args: &ReportArgs) -> anyhow::Result<Exit> {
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
    })?;
    Ok(Exit::Ok)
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
