//! Draws the frames between nodes as a sequence diagram.

use super::svg::escape;
use crate::history::{Actor, Event, History, Kind};
use crate::net::frame_log::{FrameRecord, Frames, Treatment};

/// The maximum number of arrows. The diagram ends at the last arrow drawn.
const ARROWS_MAX: usize = 3_000;
/// The distance between nodes, the left margin for events, and the top margin, in pixels.
const LANE: f64 = 150.0;
const LEFT: f64 = 330.0;
const TOP: f64 = 30.0;
/// The diagram's height in pixels.
const HEIGHT: f64 = 1_600.0;
/// The minimum vertical drop of an arrow, which makes its direction visible.
const SLOPE: f64 = 2.0;

/// Draws the frames and events in `from_us..to_us`, in microseconds since the run started.
pub fn svg(frames: &Frames, history: &History, from_us: u64, to_us: u64) -> String {
    let shown = &frames.frames[..frames.frames.len().min(ARROWS_MAX)];
    let left_out = frames.frames.len() - shown.len();
    let to_us = match (left_out, shown.last()) {
        (1.., Some(last)) => last.at_us + 1,
        _ => to_us,
    };
    let span = to_us.saturating_sub(from_us).max(1) as f64;
    let y = |us: u64| TOP + us.saturating_sub(from_us) as f64 / span * (HEIGHT - TOP);
    let width = LEFT + LANE * frames.names.len() as f64;
    let mut body = String::new();
    for (number, name) in frames.names.iter().enumerate() {
        let x = lane(number);
        body += &format!(
            "<line x1=\"{x}\" x2=\"{x}\" y1=\"{TOP}\" y2=\"{HEIGHT}\" stroke=\"#bbb\"/><text x=\"{x}\" y=\"20\" text-anchor=\"middle\">{}</text>\n",
            escape(name)
        );
    }
    for frame in shown {
        body += &arrow(frame, &y);
    }
    let events = history.events.iter().filter(|event| {
        let at = u64::try_from(event.time_ns / 1_000).unwrap_or(0);
        (from_us..to_us).contains(&at)
    });
    for event in events {
        body += &note(
            event,
            y(u64::try_from(event.time_ns / 1_000).unwrap_or(0)),
            width,
        );
    }
    let seconds = |us: u64| us as f64 / 1e6;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {HEIGHT}\" font-family=\"sans-serif\" font-size=\"10\">\
         <rect width=\"{width}\" height=\"{HEIGHT}\" fill=\"white\"/>\
         <text x=\"4\" y=\"12\">{:.4} to {:.4} s; {} frames, {left_out} later ones not drawn</text>\n{body}</svg>\n",
        seconds(from_us),
        seconds(to_us),
        shown.len()
    )
}

fn lane(number: usize) -> f64 {
    LEFT + LANE * (number as f64 + 0.5)
}

fn colour(treatment: Treatment) -> &'static str {
    match treatment {
        Treatment::Passed => "#999",
        Treatment::Late => "#3060c0",
        Treatment::Twice => "#8040a0",
        Treatment::Flipped => "#208040",
        Treatment::Cut => "#d03030",
        Treatment::TooLong | Treatment::Lost => "#e08000",
    }
}

/// Draws one frame. A dropped frame ends halfway with a larger dot.
fn arrow(frame: &FrameRecord, y: &impl Fn(u64) -> f64) -> String {
    let arrives = frame.treatment.arrives();
    let (x1, to) = (lane(frame.from), lane(frame.to));
    let x2 = if arrives { to } else { (x1 + to) / 2.0 };
    let y1 = y(frame.at_us);
    let y2 = y(frame.at_us + frame.after_us).max(y1 + SLOPE).min(HEIGHT);
    let colour = colour(frame.treatment);
    let radius = if arrives { 1.2 } else { 2.5 };
    format!(
        "<g stroke=\"{colour}\" fill=\"{colour}\"><title>{:.3} ms, {} bytes, {}</title><line x1=\"{x1}\" y1=\"{y1:.1}\" x2=\"{x2}\" y2=\"{y2:.1}\"/><circle cx=\"{x2}\" cy=\"{y2:.1}\" r=\"{radius}\"/></g>\n",
        frame.at_us as f64 / 1e3,
        frame.bytes,
        frame.treatment
    )
}

/// Draws a fault or a client's outcome in the left margin.
fn note(event: &Event, y: f64, width: f64) -> String {
    let is_fault = event.actor == Actor::Nemesis;
    if event.kind == Kind::Invoke && !is_fault {
        return String::new();
    }
    let kind = event.kind.name();
    let text: String = format!("{} {kind} {} {}", event.index, event.f, event.value)
        .chars()
        .take(60)
        .collect();
    let line = match is_fault {
        true => format!(
            "<line x1=\"0\" x2=\"{width}\" y1=\"{y:.1}\" y2=\"{y:.1}\" stroke=\"#a04000\"/>"
        ),
        false => String::new(),
    };
    format!(
        "{line}<text x=\"4\" y=\"{y:.1}\"><title>{}</title>{}</text>\n",
        escape(&event.to_string()),
        escape(&text)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::rule::Fate;
    use std::time::Duration;

    /// Also checks that events are labelled and that the time range ends at the last arrow drawn.
    #[test]
    fn frames_are_drawn_as_arrows() {
        let frame = |at| FrameRecord::new(Duration::from_micros(at), (0, 1), 60, &Fate::Cut);
        let mut frames = Frames {
            names: vec!["v1".to_owned(), "<v2>".to_owned()],
            frames: (0..10).map(frame).collect(),
        };
        let history =
            History::parse("{:time 5000, :process :nemesis, :type :info, :f :halves}").unwrap();
        let drawn = svg(&frames, &history, 0, 1_000);
        assert_eq!(drawn.matches("<circle").count(), 10);
        assert!(drawn.contains("0 info halves nil") && drawn.contains("&lt;v2&gt;"));
        frames.frames = (0..5_000).map(frame).collect();
        let drawn = svg(&frames, &history, 0, 10_000);
        assert!(drawn.contains("0.0000 to 0.0030 s; 3000 frames, 2000 later"));
    }
}
