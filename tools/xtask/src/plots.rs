//! Plots the newest results from `tools/bench/history.ndjson` for the documentation.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, ensure};
use plotters::prelude::*;
use serde_json::{Map, Value};

const MESH: &str = "docs/reference/mesh";
/// The width and height of a plot, in pixels.
const SIZE: (u32, u32) = (860, 420);

type Figures = Map<String, Value>;

struct Line {
    name: String,
    points: Vec<(f64, f64)>,
}

/// A plot with a logarithmic x axis.
struct Plot {
    file: &'static str,
    title: &'static str,
    x: &'static str,
    y: &'static str,
    lines: Vec<Line>,
}

pub fn run(root: &Path) -> anyhow::Result<()> {
    let path = root.join(crate::bench::HISTORY);
    let text = std::fs::read_to_string(&path)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let figures = newest(&text).with_context(|| format!("in {}", path.display()))?;
    let folder = root.join(MESH);
    std::fs::create_dir_all(&folder)
        .with_context(|| format!("cannot make {}", folder.display()))?;
    for plot in mesh(&figures) {
        let path = folder.join(plot.file);
        let svg = plot.draw()?;
        std::fs::write(&path, svg).with_context(|| format!("cannot write {}", path.display()))?;
        eprintln!("drew {}", path.display());
    }
    Ok(())
}

/// Returns the newest record for each combination of program and parameters.
fn newest(history: &str) -> anyhow::Result<Vec<Figures>> {
    let conditions = ["experiment", "nodes", "agents", "slow", "pause_ms", "seed"];
    let mut newest = BTreeMap::new();
    for (number, line) in history.lines().enumerate() {
        let record: Value =
            serde_json::from_str(line).with_context(|| format!("line {}", number + 1))?;
        let program = record["program"].as_str().unwrap_or_default();
        let is_drawn = program.contains("mesh");
        if let (true, Some(figures)) = (is_drawn, record["figures"].as_object()) {
            let key = conditions.map(|name| figures.get(name).map(Value::to_string));
            newest.insert((program.to_owned(), key), figures.clone());
        }
    }
    Ok(newest.into_values().collect())
}

fn mesh(figures: &[Figures]) -> Vec<Plot> {
    let by_nodes = |name: &str, experiment: &str, y: &str, unit: f64| {
        line(
            figures,
            name,
            &[("experiment", experiment.into())],
            "nodes",
            y,
            unit,
        )
    };
    let slow = |agents: &str, slow: u64| {
        let conditions = [("agents", agents.into()), ("slow", slow.into())];
        let name = format!("{agents}, {slow} slow");
        line(figures, &name, &conditions, "pause_ms", "wrong", 1.0)
    };
    vec![
        Plot {
            file: "detection.svg",
            title: "From an end until everybody has noticed, simulated",
            x: "members",
            y: "seconds",
            lines: vec![
                by_nodes("host silent, median", "silent", "everywhere_p50_ms", 1e3),
                by_nodes("host silent, worst", "silent", "everywhere_max_ms", 1e3),
                by_nodes("process killed, median", "killed", "everywhere_p50_ms", 1e3),
                by_nodes("process killed, worst", "killed", "everywhere_max_ms", 1e3),
            ],
        },
        Plot {
            file: "convergence.svg",
            title: "All start at once: until everybody knows everybody, simulated",
            x: "members",
            y: "seconds",
            lines: vec![by_nodes(
                "all known everywhere",
                "storm",
                "complete_ms",
                1e3,
            )],
        },
        Plot {
            file: "bytes.svg",
            title: "Bytes a second that an idle member sends",
            x: "members",
            y: "bytes a second",
            lines: vec![by_nodes(
                "gossip, simulated",
                "idle",
                "bytes_per_second_per_node",
                1.0,
            )],
        },
        Plot {
            file: "lifeguard.svg",
            title: "Verdicts about members that lived, some of 128 being slow",
            x: "milliseconds of each pause",
            y: "verdicts",
            lines: vec![
                slow("ours", 4),
                slow("ours", 16),
                slow("plain foca", 4),
                slow("plain foca", 16),
            ],
        },
    ]
}

/// Returns a line through the records that match `conditions`, sorted by x.
fn line(
    figures: &[Figures],
    name: &str,
    conditions: &[(&str, Value)],
    x: &str,
    y: &str,
    unit: f64,
) -> Line {
    let is_meant = |figures: &&Figures| {
        let mut conditions = conditions.iter();
        conditions.all(|(name, value)| figures.get(*name) == Some(value))
    };
    let meant = figures.iter().filter(is_meant);
    let points =
        meant.filter_map(|figures| Some((number(figures, x)?, number(figures, y)? / unit)));
    let mut points: Vec<_> = points.collect();
    points.sort_by(|a, b| a.0.total_cmp(&b.0));
    Line {
        name: name.to_owned(),
        points,
    }
}

fn number(figures: &Figures, name: &str) -> Option<f64> {
    figures.get(name)?.as_f64()
}

impl Plot {
    fn draw(&self) -> anyhow::Result<String> {
        let points = || self.lines.iter().flat_map(|line| &line.points);
        let least = points().map(|point| point.0).fold(f64::INFINITY, f64::min);
        let most = points().map(|point| point.0).fold(0.0, f64::max);
        ensure!(
            least > 0.0 && least.is_finite(),
            "{} has no figures; `cargo xtask bench mesh` makes them",
            self.file
        );
        let highest = points().map(|point| point.1).fold(0.0, f64::max);
        let mut svg = String::new();
        {
            let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
            area.fill(&WHITE)?;
            let mut chart = ChartBuilder::on(&area)
                .caption(self.title, ("sans-serif", 20))
                .margin(12)
                .x_label_area_size(42)
                .y_label_area_size(64)
                .build_cartesian_2d(
                    (least / 1.2..most * 1.2).log_scale(),
                    0.0..1.15 * highest.max(1.0),
                )?;
            chart
                .configure_mesh()
                .x_desc(self.x)
                .y_desc(self.y)
                .x_label_formatter(&|x| format!("{x:.0}"))
                .draw()?;
            for (number, line) in self.lines.iter().enumerate() {
                let colour = Palette99::pick(number).to_rgba();
                let points = line.points.iter().copied();
                chart
                    .draw_series(LineSeries::new(points, colour.stroke_width(2)).point_size(4))?
                    .label(&line.name)
                    .legend(move |(x, y)| {
                        PathElement::new([(x, y), (x + 18, y)], colour.stroke_width(2))
                    });
            }
            chart
                .configure_series_labels()
                .background_style(WHITE.mix(0.8))
                .border_style(BLACK.mix(0.3))
                .draw()?;
            area.present()?;
        }
        svg.push('\n');
        Ok(svg)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HISTORY: &str = r#"{"program":"tests/mesh_simulation","figures":{"experiment":"idle","nodes":36,"bytes_per_second_per_node":99}}
{"program":"tests/mesh_simulation","figures":{"experiment":"idle","nodes":200,"bytes_per_second_per_node":68}}
{"program":"raft/voters","figures":{"experiment":"idle","nodes":36,"bytes_per_second_per_node":5}}
{"program":"tests/mesh_simulation","figures":{"experiment":"idle","nodes":36,"bytes_per_second_per_node":67}}"#;

    #[test]
    fn the_newest_figures_are_drawn() {
        let figures = newest(HISTORY).unwrap();
        let plots = mesh(&figures);
        let bytes = plots.iter().find(|d| d.file == "bytes.svg").unwrap();
        assert_eq!(bytes.lines[0].points, [(36.0, 67.0), (200.0, 68.0)]);
        let svg = bytes.draw().unwrap();
        assert!(svg.contains("gossip, simulated") && svg.trim_end().ends_with("</svg>"));
        assert!(!svg.contains("NaN") && !svg.contains("inf"));
    }

    #[test]
    fn missing_data_is_an_error() {
        for plot in mesh(&[]) {
            let error = plot.draw().unwrap_err().to_string();
            assert!(error.contains("cargo xtask bench mesh"), "{error}");
        }
        assert!(newest("junk").is_err());
    }
}
