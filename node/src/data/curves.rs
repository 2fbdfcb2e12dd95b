//! Converts the stored curves, which have only integers, to the API's units.

use riftmesh_api::data::{CurveAnswer, CurvePointAnswer};
use riftmesh_api::dates::rfc3339;
use riftmesh_base::{ConfigurationName, Millis};
use riftmesh_raft::RaftNode;
use riftmesh_rules::{Configuration, VictoryRule};
use riftmesh_statemachine::curves::{CURVE_LOSSES, CurvePoint};

/// Games arrive a job at a time, so rates over shorter spans jump.
const RATE_SPAN: Millis = Millis::from_secs(60);

/// Returns the curves of one configuration.
pub fn answer(raft: &RaftNode, configuration: ConfigurationName) -> CurveAnswer {
    let (points, dates): (Vec<_>, Vec<_>) = raft.read(|_, state| {
        let points = state.curve(&configuration).iter();
        points
            .map(|point| (point.clone(), state.date_of(point.at)))
            .unzip()
    });
    let players = Configuration::try_from(&configuration).map_or(0, |known| known.players());
    let dates = dates.into_iter().enumerate();
    let points = dates.map(|(at, date)| describe(&points[at], &points[..at], date, players));
    CurveAnswer {
        configuration,
        points: points.collect(),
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
) -> CurvePointAnswer {
    let (sample, recent) = (&point.sample, point.sample.recent);
    let losses = CURVE_LOSSES.into_iter().zip(sample.losses);
    let endings = VictoryRule::ALL
        .into_iter()
        .zip(recent.endings)
        .filter(|(_, games)| *games > 0);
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
        elo: sample.rating.map(|(rating, _)| rating as f64 / 1e3),
        elo_error: sample.rating.map(|(_, error)| error as f64 / 1e3),
        against_random: sample.against_random.into(),
        against_heuristic: sample.against_heuristic.into(),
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

    #[test]
    fn rates_span_a_minute_where_they_can() {
        let points = [(0, 0), (10, 50), (65, 50), (70, 170)].map(|(seconds, games)| CurvePoint {
            at: Millis::from_secs(seconds),
            games,
            rows: 0,
            sample: CurveSample::default(),
        });
        let at = |at: usize| rate(&points[at], &points[..at], |point| point.games);
        assert_eq!([at(0), at(1), at(3)], [None, Some(5.0), Some(2.0)]);
    }
}
