//! The charts of a report, and their SVG files. The page's `chart.js` draws the same values from their JSON.

use std::ops::Range;

use plotters::coord::Shift;
use plotters::prelude::*;
use serde::Serialize;

const SIZE: (u32, u32) = (900, 520);

/// The colour of grid lines, pale enough to stay behind the data.
const GRID: RGBColor = RGBColor(228, 228, 228);

/// The maximum number of series with their own colour and legend entry. More would be indistinguishable.
const NAMED_MAX: usize = 10;

/// The maximum number of points per line. Longer lines are downsampled.
const POINTS_MAX: usize = 2_000;

#[derive(Serialize)]
pub(super) struct Chart {
    pub title: String,
    pub x: Axis,
    pub y: Axis,
    /// The most important ones come first.
    pub series: Vec<Series>,
}

/// An axis without a range is fitted to the points, and one without a name has no labels.
#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Axis {
    pub name: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub range: Option<(f64, f64)>,
    pub has_zero: bool,
    pub unit: &'static str,
}

#[derive(Serialize)]
pub(super) struct Series {
    name: String,
    mark: Mark,
    /// From left to right.
    pub points: Vec<Point>,
}

#[derive(Clone, Copy, Serialize)]
pub(super) struct Point {
    x: f64,
    y: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Mark {
    Line,
    Dots,
    /// Each value holds until the next point.
    Steps,
    /// Each value is the mean since the previous point. A slope would show a pause as a decline.
    Rates,
    /// Bars that divide the horizontal axis evenly.
    Bars,
    /// A line with its name above it, and not in the legend. Only the files have it; the page has a table.
    Interval,
}

impl Chart {
    pub fn has_points(&self) -> bool {
        self.series.iter().any(|series| !series.points.is_empty())
    }

    fn extent(&self) -> (Range<f64>, Range<f64>) {
        let points = || self.series.iter().flat_map(|series| &series.points);
        // An axis from zero would flatten a loss, which moves by a few percent.
        let y = self.y.covering(points().map(|point| point.y), 0.1);
        (self.x.covering(points().map(|point| point.x), 1.0), y)
    }
}

impl Axis {
    pub fn named(name: &'static str) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    fn covering(self, values: impl Iterator<Item = f64>, least: f64) -> Range<f64> {
        match self.range {
            Some((start, end)) => start..end,
            None if self.has_zero => 0.0..range(values, least).end,
            None => range(values, least),
        }
    }
}

impl Series {
    pub fn new(name: &str, mark: Mark, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        let points = points.into_iter().map(|(x, y)| Point { x, y }).collect();
        let name = name.to_owned();
        Self { name, mark, points }
    }

    /// Returns the corners of the line.
    fn path(&self) -> Vec<(f64, f64)> {
        let every = self.points.len().div_ceil(POINTS_MAX).max(1);
        let mut path = Vec::new();
        for &Point { x, y } in self.points.iter().step_by(every) {
            match (self.mark, path.last().copied()) {
                (Mark::Steps, Some((_, before))) => path.push((x, before)),
                (Mark::Rates, Some((before, _))) => path.push((before, y)),
                _ => {}
            }
            path.push((x, y));
        }
        path
    }
}

/// Returns an axis range that covers the finite `values` with a margin and is at least `least` wide.
fn range(values: impl Iterator<Item = f64>, least: f64) -> Range<f64> {
    let finite = values.filter(|value| value.is_finite());
    let (low, high) = finite.fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), value| {
        (low.min(value), high.max(value))
    });
    if low > high {
        return 0.0..least;
    }
    let room = (0.05 * (high - low))
        .max(0.5 * least - 0.5 * (high - low))
        .max(0.0);
    low - room..high + room
}

/// Renders a configuration's charts into one SVG, stacked vertically.
pub(super) fn draw(configuration: &str, charts: &[Chart]) -> anyhow::Result<String> {
    let mut svg = String::new();
    {
        let size = (SIZE.0, SIZE.1 * charts.len() as u32);
        let area = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        area.fill(&WHITE)?;
        for (chart, area) in charts.iter().zip(area.split_evenly((charts.len(), 1))) {
            draw_one(&area, &format!("{configuration}: {}", chart.title), chart)?;
        }
        area.present()?;
    }
    Ok(svg)
}

fn draw_one(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    title: &str,
    chart: &Chart,
) -> anyhow::Result<()> {
    let (x, y) = chart.extent();
    let (width, middle) = (x.end - x.start, y.start.midpoint(y.end));
    let mut plot = ChartBuilder::on(area)
        .caption(title, ("sans-serif", 22))
        .margin(12)
        .x_label_area_size(42)
        .y_label_area_size(if chart.y.name.is_empty() { 0 } else { 56 })
        .build_cartesian_2d(x, y)?;
    plot.configure_mesh()
        .max_light_lines(0)
        .bold_line_style(GRID)
        .x_desc(chart.x.name)
        .y_desc(chart.y.name)
        .draw()?;
    let style = |number| match number {
        0..NAMED_MAX => Palette99::pick(number).stroke_width(2),
        _ => BLACK.mix(0.2).stroke_width(1),
    };
    // Draw in reverse, so that the first series end up on top.
    for (number, series) in chart.series.iter().enumerate().rev() {
        let (path, style) = (series.path(), style(number));
        if let (Mark::Interval, Some(&start)) = (series.mark, path.first()) {
            let name = Text::new(series.name.clone(), (0, -20), ("sans-serif", 15));
            plot.draw_series([EmptyElement::at(start) + name])?;
        }
        if series.mark == Mark::Bars {
            let half = width / path.len() as f64 / 2.0;
            let bar = |(x, y): (f64, f64)| {
                Rectangle::new([(x - half, 0.0), (x + half, y)], style.filled())
            };
            plot.draw_series(path.into_iter().map(bar))?;
        } else if series.mark == Mark::Dots || path.len() == 1 {
            let dot = |place| Circle::new(place, 4, style.filled());
            plot.draw_series(path.into_iter().map(dot))?;
        } else {
            plot.draw_series(LineSeries::new(path, style).point_size(2))?;
        }
    }
    if chart.series.iter().all(|it| it.mark == Mark::Interval) {
        return Ok(());
    }
    let names = chart
        .series
        .iter()
        .take(NAMED_MAX)
        .map(|it| it.name.clone());
    let more = chart.series.len().saturating_sub(NAMED_MAX);
    let more = (more > 0).then(|| format!("{more} more"));
    for (number, name) in names.chain(more).enumerate() {
        let style = style(number);
        plot.draw_series(LineSeries::new(Vec::<(f64, f64)>::new(), style))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], style));
    }
    // The legend must not hide the newest values.
    let mut ends = chart.series.iter().filter_map(|it| it.points.last());
    plot.configure_series_labels()
        .position(if ends.any(|end| end.y > middle) {
            SeriesLabelPosition::LowerRight
        } else {
            SeriesLabelPosition::UpperRight
        })
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK.mix(0.3))
        .draw()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(series: Vec<Series>) -> Chart {
        let (title, x, y) = ("a <title>".to_owned(), Axis::named("x"), Axis::named("y"));
        Chart {
            title,
            x,
            y,
            series,
        }
    }

    /// Every mark gives a complete SVG with escaped text and finite coordinates, even with one point or none.
    #[test]
    fn degenerate_charts_render() {
        use Mark::{Bars, Dots, Interval, Line, Rates, Steps};
        let points = [(0.0, 1.0), (10.0, 0.5)];
        for mark in [Line, Dots, Steps, Rates, Bars, Interval] {
            let series = |count: usize| Series::new("a & b", mark, points[..count].to_vec());
            let mut charts = [0, 1, 2].map(|count| chart(vec![series(count)]));
            charts[1].y = Axis::default();
            let svg = draw("hex8_2p", &charts).unwrap();
            assert!(svg.starts_with("<svg") && svg.trim_end().ends_with("</svg>"));
            assert!(svg.contains("a &lt;title&gt;") && svg.contains("a &amp; b"));
            assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
        }
    }

    #[test]
    fn a_small_change_fills_the_vertical_axis() {
        let loss = Series::new("training", Mark::Line, [(0.0, 2.9), (9.0, 2.7)]);
        let (_, y) = chart(vec![loss]).extent();
        assert!(
            (2.6..2.7).contains(&y.start) && (2.9..3.0).contains(&y.end),
            "{y:?}"
        );
    }

    /// Only the first series get legend entries; the rest are drawn unnamed.
    #[test]
    fn many_lines_stay_legible() {
        let series = |number: usize| {
            let points = [(0.0, 3.0), (9.0, number as f64)];
            Series::new(&format!("net-{number}."), Mark::Line, points)
        };
        let many = chart((0..NAMED_MAX + 30).map(series).collect());
        let svg = draw("hex8_2p", &[many]).unwrap();
        assert_eq!(svg.matches("net-").count(), NAMED_MAX);
        assert!(svg.contains("net-0.") && svg.contains("30 more"));
    }
}
