//! Converts the stored curves, which have only integers, to the API's units.

use riftmesh_api::answers::Envelope;
use riftmesh_api::data::{CurveAnswer, CurvePointAnswer};
use riftmesh_api::dates::rfc3339;
use riftmesh_base::{ConfigurationName, Millis};
use riftmesh_httpd::answer::{AnswerError, from_json, to_json};
use riftmesh_raft::RaftNode;
use riftmesh_rules::{Configuration, VictoryRule};
use riftmesh_statemachine::curves::{CURVE_LOSSES, CurvePoint};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::ratings::Ratings;

/// Games arrive a job at a time, so rates over shorter spans jump.
const RATE_SPAN: Millis = Millis::from_secs(60);

/// A run has stopped if no game has arrived for this many of its usual intervals.
const STOPPED_AFTER_INTERVALS: u64 = 3;
/// The usual interval is the median of this many intervals.
const INTERVALS_COMPARED: usize = 9;

/// Returns the curves of one configuration. They end with a point for the present, because none is recorded while
/// nothing changes.
pub fn answer(raft: &RaftNode, ratings: &Ratings, configuration: ConfigurationName) -> CurveAnswer {
    let idle = Millis::from(raft.time_since_entry());
    let (dates, points): (Vec<_>, Vec<_>) = raft.read(|_, state| {
        let (recorded, totals) = (state.curve(&configuration), state.ledger(&configuration));
        let present = recorded.last().map(|last| CurvePoint {
            at: state.now() + idle,
            games: totals.games,
            rows: totals.rows,
            sample: last.sample.clone(),
        });
        let points = recorded.iter().cloned().chain(present);
        points.map(|point| (state.date_of(point.at), point)).unzip()
    });
    let players = Configuration::try_from(&configuration).map_or(0, |known| known.players());
    let dates = dates.into_iter().enumerate();
    let mut described: Vec<_> = dates
        .map(|(at, date)| describe(&points[at], &points[..at], date, players, ratings))
        .collect();
    if let Some(present) = described.last_mut() {
        present.games_per_second = present_rate(&points, |point| point.games);
        present.rows_per_second = present_rate(&points, |point| point.rows);
    }
    CurveAnswer {
        configuration,
        points: described,
    }
}

/// Thins the curves of a voter's answer to at most `count` points each, which must be at least two.
pub fn thinned(json: &str, count: usize) -> Result<String, AnswerError> {
    /// The points stay text, which is quick and keeps the fields of a newer voter.
    #[derive(Serialize, Deserialize)]
    struct Curve<'a> {
        configuration: ConfigurationName,
        #[serde(borrow)]
        points: Vec<&'a RawValue>,
    }
    let mut envelope: Envelope<Vec<Curve<'_>>> = from_json(json)?;
    for Curve { points, .. } in &mut envelope.answer {
        if points.len() > count {
            let places = (0..count).map(|step| step * (points.len() - 1) / (count - 1));
            *points = places.map(|place| points[place]).collect();
        }
    }
    to_json(&envelope)
}

/// Returns the rate at the last point. Between two deliveries of a slow run that is the rate at the latest one, and
/// zero once the next is overdue.
fn present_rate(points: &[CurvePoint], total: fn(&CurvePoint) -> u64) -> Option<f64> {
    let games_before = |at: usize| at.checked_sub(1).map_or(0, |before| points[before].games);
    let deliveries = (0..points.len()).filter(|at| points[*at].games > games_before(*at));
    let deliveries: Vec<_> = deliveries.rev().take(INTERVALS_COMPARED + 1).collect();
    let interval = |two: &[usize]| points[two[0]].at.since(points[two[1]].at);
    let mut intervals = Vec::from_iter(deliveries.windows(2).map(interval));
    intervals.sort_unstable();
    let median = intervals.get(intervals.len().saturating_sub(1) / 2);
    let usual = median.map_or(0, |median| median.0);
    let latest = *deliveries.first()?;
    let silence = points.last()?.at.since(points[latest].at);
    if silence > RATE_SPAN.max(Millis(usual.saturating_mul(STOPPED_AFTER_INTERVALS))) {
        Some(0.0)
    } else {
        rate(&points[latest], &points[..latest], total)
    }
}

/// Returns the growth per second of a `total`.
fn rate(point: &CurvePoint, earlier: &[CurvePoint], total: fn(&CurvePoint) -> u64) -> Option<f64> {
    let from = earlier
        .iter()
        .rfind(|from| point.at.since(from.at) >= RATE_SPAN);
    let from = from.or(earlier.first()).filter(|from| from.at < point.at)?;
    let seconds = point.at.since(from.at).duration().as_secs_f64();
    Some(total(point).saturating_sub(total(from)) as f64 / seconds)
}

fn describe(
    point: &CurvePoint,
    earlier: &[CurvePoint],
    date: Option<Millis>,
    players: usize,
    ratings: &Ratings,
) -> CurvePointAnswer {
    let (sample, recent) = (&point.sample, point.sample.recent);
    let losses = CURVE_LOSSES.into_iter().zip(sample.losses);
    let endings = VictoryRule::ALL.into_iter().zip(recent.endings);
    let endings = endings.filter(|(_, games)| *games > 0);
    let rating = sample.champion.and_then(|it| ratings.of_champion(it));
    CurvePointAnswer {
        at_ms: point.at.0,
        date: date.and_then(rfc3339),
        games: point.games,
        rows: point.rows,
        games_per_second: rate(point, earlier, |point| point.games),
        rows_per_second: rate(point, earlier, |point| point.rows),
        model: sample.model,
        steps: sample.steps,
        losses: losses
            .filter_map(|(name, loss)| Some((name.to_owned(), f64::from(loss?) / 1e6)))
            .collect(),
        champion: sample.champion,
        elo: rating.map(|(elo, _)| elo),
        elo_error: rating.map(|(_, error)| error),
        against_random: sample.against_random.into(),
        against_heuristic: sample.against_heuristic.into(),
        against_two_turn: sample.against_two_turn.into(),
        sampled_games: recent.games,
        moves_per_game: (recent.games > 0).then(|| recent.moves as f64 / f64::from(recent.games)),
        wins_by_seat: recent.wins.into_iter().take(players).collect(),
        endings: endings
            .map(|(rule, games)| (rule.name().to_owned(), games))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::curves::CurveSample;

    use super::*;

    fn point((seconds, games): (u64, u64)) -> CurvePoint {
        CurvePoint {
            at: Millis::from_secs(seconds),
            games,
            rows: 0,
            sample: CurveSample::default(),
        }
    }

    #[test]
    fn the_present_rate_is_zero_once_games_are_overdue() {
        let after = |every: u64, silence: u64| {
            let delivered = (1..=5).map(|n| (n * every, n * every * 2));
            let present = (5 * every + silence, 10 * every);
            let points: Vec<_> = delivered.chain([present]).map(point).collect();
            present_rate(&points, |point| point.games)
        };
        assert_eq!([after(30, 80), after(30, 100)], [Some(2.0), Some(0.0)]);
        assert_eq!([after(600, 700), after(600, 1_900)], [Some(2.0), Some(0.0)]);
    }

    #[test]
    fn thinning_keeps_both_ends() {
        let kept = |count| {
            let whole = r#"{"node":"0000000000000001","name":"a","mode":"stale",
                "answer":[{"configuration":"hex8_2p","points":[0,1,2,3,4,5,6]}]}"#;
            let thin: serde_json::Value = thinned(whole, count).unwrap().parse().unwrap();
            thin["answer"][0]["points"].to_string()
        };
        assert_eq!(
            [2, 4, 9].map(kept),
            ["[0,6]", "[0,2,4,6]", "[0,1,2,3,4,5,6]"]
        );
    }

    #[test]
    fn rates_span_a_minute_where_they_can() {
        let points = [(0, 0), (10, 50), (65, 50), (70, 170)].map(point);
        let at = |at: usize| rate(&points[at], &points[..at], |point| point.games);
        assert_eq!([at(0), at(1), at(3)], [None, Some(5.0), Some(2.0)]);
    }
}
