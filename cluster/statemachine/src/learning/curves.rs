//! The learning curves of each configuration. They are thinned instead of cut, so they cover a whole run, including
//! the models that the registry has dropped.

use std::collections::BTreeMap;

use riftmesh_base::{ConfigurationName, Millis};
use serde::{Deserialize, Serialize};

use crate::form::added;
use crate::state::State;

/// The maximum number of points per configuration. Changing it needs a new level.
pub const CURVE_POINTS_MAX: usize = 512;
/// The manifest metrics in [`CurveSample::losses`].
pub const CURVE_LOSSES: [&str; 4] = [
    "training_policy",
    "training_value",
    "validation_policy",
    "validation_value",
];

/// The leader's measurement of a configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurveSample {
    /// The number of the latest model.
    pub model: Option<u32>,
    /// Its optimiser steps.
    pub steps: u64,
    /// Its [`CURVE_LOSSES`], in millionths of a nat.
    pub losses: [Option<u32>; 4],
    /// The champion's number.
    pub champion: Option<u32>,
    /// Its rating and standard error, in milli-Elo. Only differences to the first champion's rating have a meaning.
    pub rating: Option<(i64, u64)>,
    /// Its wins and games against random play.
    pub against_random: (u64, u64),
    /// Its wins and games against the heuristic.
    pub against_heuristic: (u64, u64),
    /// Statistics of some of the newest games.
    pub recent: GameTally,
    /// The champion's wins and games against the search of two turns. Needs level 10.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub against_two_turn: (u64, u64),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GameTally {
    pub games: u32,
    pub moves: u64,
    /// The games won by each seat.
    pub wins: [u32; 4],
    /// The games decided by each victory rule, in the order in which the rules list them.
    pub endings: [u32; 8],
}

/// A sample, with the cluster time and the ledger's totals when it was recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurvePoint {
    pub at: Millis,
    /// All games accepted until then.
    pub games: u64,
    /// Their training rows.
    pub rows: u64,
    pub sample: CurveSample,
}

/// The points by configuration, oldest first.
pub(crate) type Curves = BTreeMap<ConfigurationName, Vec<CurvePoint>>;

/// Drops the inner point whose neighbours are closest in time. A champion's last point has its best-known rating, so
/// those go last.
fn thin(points: &mut Vec<CurvePoint>) {
    let inner = points.windows(3).enumerate();
    let least = inner.min_by_key(|(_, three)| {
        let is_champions_last = three[1].sample.champion != three[2].sample.champion;
        (is_champions_last, three[2].at.since(three[0].at))
    });
    if let Some((before, _)) = least {
        points.remove(before + 1);
    }
}

impl State {
    /// Returns a configuration's curve, oldest point first.
    pub fn curve(&self, name: &ConfigurationName) -> &[CurvePoint] {
        self.curves.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn record_sample(&mut self, name: &ConfigurationName, sample: &CurveSample) {
        let totals = self.ledger(name);
        let point = CurvePoint {
            at: self.now(),
            games: totals.games,
            rows: totals.rows,
            sample: sample.clone(),
        };
        let points = self.curves.entry(name.clone()).or_default();
        points.push(point);
        if points.len() > CURVE_POINTS_MAX {
            thin(points);
        }
    }
}
