//! Renders charts as SVG.

use std::ops::Range;

use plotters::prelude::*;

/// Width and height of a chart, in pixels.
const SIZE: (u32, u32) = (900, 520);

/// The colour of grid lines, pale enough to stay behind the data.
const GRID: RGBColor = RGBColor(228, 228, 228);

/// The maximum number of series with their own colour and legend entry. More would be indistinguishable.
const NAMED_MAX: usize = 10;

/// The maximum number of points per line. Longer lines are downsampled.
const POINTS_MAX: usize = 2_000;

pub struct Axes {
    pub title: String,
    pub x: &'static str,
    pub y: &'static str,
}

/// Lines that share a legend entry and a colour.
pub struct Series {
    pub name: String,
    /// Each line's points, from left to right. A single point is drawn as a dot.
    pub lines: Vec<Vec<(f64, f64)>>,
}

pub struct Spread {
    pub name: String,
    pub centre: f64,
    /// The distance from the centre to either end.
    pub half_width: f64,
}

pub enum ReportChart {
    Lines {
        axes: Axes,
        /// The lines, the most important ones first.
        series: Vec<Series>,
        /// If true, both axes run from 0 to 1 and the line y = x is drawn.
        diagonal: bool,
    },
    Bars {
        axes: Axes,
        /// The start, end and height of each bar.
        bars: Vec<(f64, f64, u64)>,
    },
    /// Intervals one below the other.
    Spreads {
        axes: Axes,
        /// The intervals, from the top.
        spreads: Vec<Spread>,
    },
}

type Area<'a> = DrawingArea<SVGBackend<'a>, plotters::coord::Shift>;

/// Renders `charts` into one SVG, stacked vertically.
pub fn draw(charts: &[ReportChart]) -> anyhow::Result<String> {
    let mut svg = String::new();
    {
        let size = (SIZE.0, SIZE.1 * charts.len() as u32);
        let area = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        area.fill(&WHITE)?;
        for (chart, area) in charts.iter().zip(area.split_evenly((charts.len(), 1))) {
            match chart {
                ReportChart::Lines {
                    axes,
                    series,
                    diagonal,
                } => draw_lines(&area, axes, series, *diagonal)?,
                ReportChart::Bars { axes, bars } => draw_bars(&area, axes, bars)?,
                ReportChart::Spreads { axes, spreads } => draw_spreads(&area, axes, spreads)?,
            }
        }
        area.present()?;
    }
    Ok(svg)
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

/// Returns the axis ranges: 0 to 1 with `diagonal`, otherwise fitted to the data.
fn extent(series: &[Series], diagonal: bool) -> (Range<f64>, Range<f64>) {
    if diagonal {
        return (0.0..1.0, 0.0..1.0);
    }
    let points = || {
        series
            .iter()
            .flat_map(|series| series.lines.iter().flatten())
    };
    // An axis from zero would flatten a loss, which moves by a few percent.
    (
        range(points().map(|point| point.0), 1.0),
        range(points().map(|point| point.1), 0.1),
    )
}

fn draw_lines(
    area: &Area<'_>,
    axes: &Axes,
    series: &[Series],
    diagonal: bool,
) -> anyhow::Result<()> {
    let (x, y) = extent(series, diagonal);
    // The legend must not hide the newest values.
    let mut ends = series
        .iter()
        .filter_map(|series| series.lines.first()?.last());
    let ends_high = ends.any(|end| end.1 > y.start.midpoint(y.end));
    let mut chart = ChartBuilder::on(area)
        .caption(&axes.title, ("sans-serif", 22))
        .margin(12)
        .x_label_area_size(42)
        .y_label_area_size(56)
        .build_cartesian_2d(x, y)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .bold_line_style(GRID)
        .x_desc(axes.x)
        .y_desc(axes.y)
        .draw()?;
    if diagonal {
        let ends = [(0.0, 0.0), (1.0, 1.0)];
        chart.draw_series(LineSeries::new(ends, BLACK.mix(0.4)))?;
    }
    let line = |points: &Vec<(f64, f64)>, style: ShapeStyle| {
        let every = points.len().div_ceil(POINTS_MAX).max(1);
        let thinned = points.iter().copied().step_by(every);
        match points.len() {
            1 => LineSeries::new(thinned, style.filled()).point_size(4),
            _ => LineSeries::new(thinned, style).point_size(2),
        }
    };
    let style = |number| match number {
        0..NAMED_MAX => Palette99::pick(number).stroke_width(2),
        _ => BLACK.mix(0.2).stroke_width(1),
    };
    // Draw in reverse, so that the first series end up on top.
    for (number, series) in series.iter().enumerate().rev() {
        for points in &series.lines {
            chart.draw_series(line(points, style(number)))?;
        }
    }
    let named = series.iter().take(NAMED_MAX);
    let names = named.map(|series| series.name.clone());
    let more = (series.len() > NAMED_MAX).then(|| format!("{} more", series.len() - NAMED_MAX));
    for (number, name) in names.chain(more).enumerate() {
        let style = style(number);
        chart
            .draw_series(line(&Vec::new(), style))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], style));
    }
    chart
        .configure_series_labels()
        .position(match diagonal || ends_high {
            true => SeriesLabelPosition::LowerRight,
            false => SeriesLabelPosition::UpperRight,
        })
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK.mix(0.3))
        .draw()?;
    Ok(())
}

fn draw_bars(area: &Area<'_>, axes: &Axes, bars: &[(f64, f64, u64)]) -> anyhow::Result<()> {
    let highest = bars.iter().map(|bar| bar.2).max().unwrap_or(1) as f64;
    let ends = bars.iter().flat_map(|bar| [bar.0, bar.1]);
    let mut chart = ChartBuilder::on(area)
        .caption(&axes.title, ("sans-serif", 22))
        .margin(12)
        .x_label_area_size(42)
        .y_label_area_size(56)
        .build_cartesian_2d(range(ends, 1.0), 0.0..1.05 * highest)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .bold_line_style(GRID)
        .x_desc(axes.x)
        .y_desc(axes.y)
        .draw()?;
    let colour = Palette99::pick(0);
    chart.draw_series(bars.iter().map(|&(start, end, count)| {
        Rectangle::new(
            [(start, 0.0), (end, count as f64)],
            colour.mix(0.8).filled(),
        )
    }))?;
    Ok(())
}

fn draw_spreads(area: &Area<'_>, axes: &Axes, spreads: &[Spread]) -> anyhow::Result<()> {
    let finite = |spread: &Spread| {
        if spread.half_width.is_finite() {
            spread.half_width
        } else {
            0.0
        }
    };
    let ends = spreads.iter().flat_map(|spread| {
        let half = finite(spread);
        [spread.centre - half, spread.centre + half]
    });
    let count = spreads.len() as f64;
    let mut chart = ChartBuilder::on(area)
        .caption(&axes.title, ("sans-serif", 22))
        .margin(12)
        .x_label_area_size(42)
        .y_label_area_size(12)
        .build_cartesian_2d(range(ends, 100.0), count..0.0)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .bold_line_style(GRID)
        .x_desc(axes.x)
        .disable_y_mesh()
        .y_labels(0)
        .draw()?;
    for (number, spread) in spreads.iter().enumerate() {
        let (y, half) = (number as f64 + 0.6, finite(spread));
        let colour = Palette99::pick(number).to_rgba();
        let ends = [(spread.centre - half, y), (spread.centre + half, y)];
        chart.draw_series(LineSeries::new(ends, colour.stroke_width(3)))?;
        chart.draw_series([Circle::new((spread.centre, y), 4, colour.filled())])?;
        let error = if spread.half_width.is_finite() {
            format!("{half:.0}")
        } else {
            "unknown".to_owned()
        };
        let text = format!("{}  {:.0} \u{b1} {error}", spread.name, spread.centre);
        let place = (spread.centre - half, y - 0.4);
        chart.draw_series([Text::new(text, place, ("sans-serif", 15))])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn axes() -> Axes {
        Axes {
            title: "a <title>".to_owned(),
            x: "x",
            y: "y",
        }
    }

    /// Every kind of chart gives a complete SVG with escaped text and finite coordinates, even with no data, a single
    /// point or an infinite interval.
    #[test]
    fn degenerate_charts_render() {
        let line = |points: Vec<(f64, f64)>| Series {
            name: "a & b".to_owned(),
            lines: vec![points],
        };
        let spread = |half_width| Spread {
            name: "player".to_owned(),
            centre: 12.0,
            half_width,
        };
        let lines = |series, diagonal| ReportChart::Lines {
            axes: axes(),
            series,
            diagonal,
        };
        let charts = [
            lines(vec![line(vec![(0.0, 1.0), (10.0, 0.5)])], false),
            lines(vec![line(vec![(3.0, 0.0)])], false),
            lines(vec![line(Vec::new())], false),
            lines(vec![line(vec![(0.2, 0.3), (0.8, 0.7)])], true),
            ReportChart::Bars {
                axes: axes(),
                bars: vec![(1.0, 2.0, 4), (2.0, 3.0, 0)],
            },
            ReportChart::Spreads {
                axes: axes(),
                spreads: vec![spread(30.0), spread(0.0), spread(f64::INFINITY)],
            },
        ];
        for (number, charts) in charts.chunks(1).chain([&charts[..]]).enumerate() {
            let svg = draw(charts).unwrap();
            assert!(
                svg.starts_with("<svg") && svg.trim_end().ends_with("</svg>"),
                "{number}"
            );
            assert!(
                svg.contains("a &lt;title&gt;") && !svg.contains("a <title>"),
                "{number}"
            );
            assert!(
                !svg.contains("NaN") && !svg.contains("inf"),
                "{number}: {svg}"
            );
        }
    }

    #[test]
    fn a_small_change_fills_the_vertical_axis() {
        let loss = Series {
            name: "training".to_owned(),
            lines: vec![vec![(0.0, 2.9), (9.0, 2.7)]],
        };
        let (_, y) = extent(&[loss], false);
        assert!(
            (2.6..2.7).contains(&y.start) && (2.9..3.0).contains(&y.end),
            "{y:?}"
        );
    }

    /// Only the first series get legend entries; the rest are drawn unnamed.
    #[test]
    fn many_lines_stay_legible() {
        let series = |number: usize| Series {
            name: format!("net-{number}."),
            lines: vec![vec![(0.0, 3.0), (9.0, number as f64)]],
        };
        let chart = ReportChart::Lines {
            axes: axes(),
            series: (0..NAMED_MAX + 30).map(series).collect(),
            diagonal: false,
        };
        let svg = draw(&[chart]).unwrap();
        assert_eq!(svg.matches("net-").count(), NAMED_MAX);
        assert!(svg.contains("net-0.") && svg.contains("30 more"));
    }
}
