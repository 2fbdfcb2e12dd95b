//! The ten playing strengths. `tools/bench/levels.py` measures each against the one below it.

use std::ops::RangeInclusive;

use riftmesh_learning::matches::analysis::SearchEffort;

/// The budget when no limit is given.
pub const SIMULATIONS_DEFAULT: u32 = 64;
/// All levels, weakest first.
pub const LEVELS: RangeInclusive<u8> = 1..=10;

/// Each level's simulations and share of deliberate mistakes.
const TABLE: [(u32, f64); 10] = [
    (0, 0.85),
    (0, 0.7),
    (0, 0.55),
    (0, 0.35),
    (2, 0.25),
    (6, 0.1),
    (12, 0.0),
    (128, 0.0),
    (800, 0.0),
    (3_200, 0.0),
];

pub fn effort_of(level: u8) -> Result<SearchEffort, String> {
    let found = LEVELS.zip(TABLE).find(|(number, _)| *number == level);
    let (_, (simulations, mistakes)) =
        found.ok_or_else(|| format!("expected a level from 1 to 10, found {level}"))?;
    Ok(SearchEffort {
        simulations,
        mistakes,
        varies: true,
        is_gentle: simulations == 0,
        ..SearchEffort::default()
    })
}
