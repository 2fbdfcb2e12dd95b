//! `report --cluster`: draws the learning curves that a cluster has recorded.

use std::path::{Path, PathBuf};

use riftmesh_api::data::{CurveAnswer, CurvePointAnswer};
use riftmesh_rules::VictoryRule;
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::tensorboard::{EVENTS, record};
use crate::cli::ratings::{win_rate, with_margin};
use crate::output::{Table, count, json, or_dash, print_line};
use super::{PageData, ReportArgs, axes, write_charts, write_page};
use super::charts::{ReportChart, Series};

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
        "there are no curves yet: they begin with the first games, or in an older cluster after `riftmesh cluster upgrade`"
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
        drawings.extend(write_charts(
            out,
            curve.configuration.as_str(),
            CurveCharts(curve).all(),
        )?);
        write_events(&out.join(curve.configuration.as_str()), curve)?;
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
        .whole("GAMES/S", |(_, now)| or_dash(now.games_per_second.map(speed)))
        .whole("MODELS", |(_, now)| now.model.unwrap_or(0))
        .whole("CHAMPION", |(_, now)| or_dash(now.champion.map(number)))
        .whole("ELO", |(_, now)| or_dash(now.elo.zip(now.elo_error).map(with_margin)))
        .whole("BEATS TWO-TURN", |(curve, _)| two_turn(curve))
        .print();
}

/// Draws each rate over the time before its point, of which it is the mean. A slope would show a pause as a decline.
fn in_steps(mut series: Series) -> Series {
    for line in &mut series.lines {
        let steps = line
            .windows(2)
            .flat_map(|two| [(two[0].0, two[1].1), two[1]]);
        *line = line.first().copied().into_iter().chain(steps).collect();
    }
    series
}

struct CurveCharts<'a>(&'a CurveAnswer);

impl CurveCharts<'_> {
    /// Returns the charts that have data, by the name of their file.
    fn all(&self) -> [(&'static str, Vec<ReportChart>); 5] {
        let speed = [
            self.chart(
                "games accepted",
                "per second",
                [self
                    .series("games", |point| point.games_per_second)
                    .map(in_steps)],
            ),
            self.chart(
                "rows accepted",
                "per second",
                [self
                    .series("rows", |point| point.rows_per_second)
                    .map(in_steps)],
            ),
        ];
        let length = self.chart(
            "length of recent games",
            "moves",
            [self.series("mean", |point| point.moves_per_game)],
        );
        let files = [
            ("strength", self.strength()),
            ("loss", [self.loss("policy"), self.loss("value")]),
            ("speed", speed),
            ("length", [length, None]),
            ("outcome", self.outcome()),
        ];
        files.map(|(kind, charts)| (kind, charts.into_iter().flatten().collect()))
    }

    fn strength(&self) -> [Option<ReportChart>; 2] {
        let wins = [
            self.by_champion("against random", |point| point.against_random.percent()),
            self.by_champion("against two-turn", |point| point.against_two_turn.percent()),
        ];
        [
            self.chart(
                "the champion's rating",
                "Elo over the first champion",
                [self.by_champion("champion", |point| point.elo)],
            ),
            self.chart("the champion's wins", "% of games", wins),
        ]
    }

    fn loss(&self, head: &str) -> Option<ReportChart> {
        let series = ["training", "validation"].map(|set| {
            self.series(set, |point| {
                point.losses.get(&format!("{set}_{head}")).copied()
            })
        });
        self.chart(
            &format!("{head} loss of the latest model"),
            "cross-entropy (nats)",
            series,
        )
    }

    fn outcome(&self) -> [Option<ReportChart>; 2] {
        let points = &self.0.points;
        let percent = |point: &CurvePointAnswer, games: Option<&u32>| {
            let games = f64::from(games.copied().unwrap_or(0));
            (point.sampled_games > 0).then(|| 100.0 * games / f64::from(point.sampled_games))
        };
        let seats = (0..points.first().map_or(0, |point| point.wins_by_seat.len())).map(|seat| {
            self.series(&format!("player {}", seat + 1), |point| {
                percent(point, point.wins_by_seat.get(seat))
            })
        });
        let rules = VictoryRule::ALL.map(VictoryRule::name).into_iter();
        let rules = rules
            .filter(|rule| points.iter().any(|point| point.endings.contains_key(*rule)))
            .map(|rule| self.series(rule, |point| percent(point, point.endings.get(rule))));
        [
            self.chart("winners of recent games", "% of games", seats),
            self.chart("endings of recent games", "% of games", rules),
        ]
    }

    /// Returns the unit of the time axis and its length in milliseconds.
    fn time_unit(&self) -> (&'static str, f64) {
        const HOUR_MS: u64 = 3_600_000;
        match self.0.points.last() {
            Some(last) if last.at_ms > 3 * HOUR_MS => ("hours of cluster time", HOUR_MS as f64),
            Some(_) | None => ("minutes of cluster time", 60_000.0),
        }
    }

    fn series(
        &self,
        name: &str,
        mut value: impl FnMut(&CurvePointAnswer) -> Option<f64>,
    ) -> Option<Series> {
        let (points, (_, unit)) = (self.0.points.iter(), self.time_unit());
        let line: Vec<_> = points
            .filter_map(|point| Some((point.at_ms as f64 / unit, value(point)?)))
            .collect();
        (!line.is_empty()).then(|| Series {
            name: name.to_owned(),
            lines: vec![line],
        })
    }

    /// Draws one step for each reign, at its last value, as `curves.js` does.
    fn by_champion(
        &self,
        name: &str,
        value: impl Fn(&CurvePointAnswer) -> Option<f64>,
    ) -> Option<Series> {
        let reigns = self.0.points.chunk_by(|a, b| a.champion == b.champion);
        let mut lasts = reigns.flat_map(|reign| reign.iter().map(|_| &reign[reign.len() - 1]));
        let mut series = self.series(name, |_| lasts.next().and_then(&value))?;
        for line in &mut series.lines {
            let steps = line
                .windows(2)
                .flat_map(|two| [two[0], (two[1].0, two[0].1)]);
            *line = steps.chain(line.last().copied()).collect();
        }
        Some(series)
    }

    fn chart(
        &self,
        title: &str,
        y: &'static str,
        series: impl IntoIterator<Item = Option<Series>>,
    ) -> Option<ReportChart> {
        let series: Vec<_> = series.into_iter().flatten().collect();
        let axes = axes(
            format!("{}: {title}", self.0.configuration),
            self.time_unit().0,
            y,
        );
        (!series.is_empty()).then_some(ReportChart::Lines {
            axes,
            series,
            diagonal: false,
        })
    }
}
