//! The ten playing strengths. `bench/levels.py` measures each against the one below it.

use std::ops::RangeInclusive;

use riftmesh_learning::analysis::Effort;

/// The budget when no limit is given.
pub const SIMULATIONS_DEFAULT: u32 = 64;
/// All levels, weakest first.
pub const LEVELS: RangeInclusive<u8> = 1..=10;

/// Each level's simulations and share of deliberate mistakes.
const TABLE: [(u32, f64); 10] = [
    (0, 1.0),
    (8, 0.8),
    (8, 0.6),
    (8, 0.4),
    (8, 0.25),
    (8, 0.1),
    (16, 0.05),
    (32, 0.0),
    (128, 0.0),
    (512, 0.0),
];

/// Returns the effort of `level`.
///
/// # Errors
/// Fails if the level is not in [`LEVELS`].
pub fn effort_of(level: u8) -> Result<Effort, String> {
    let found = LEVELS.zip(TABLE).find(|(number, _)| *number == level);
    let (_, (simulations, mistakes)) =
        found.ok_or_else(|| format!("expected a level from 1 to 10, found {level}"))?;
    Ok(Effort {
        simulations,
        mistakes,
        varies: true,
        ..Effort::default()
    })
}
