//! Sampling of the played move in the opening. The training target never depends on it.

use rand::{Rng, RngExt};
pub use riftmesh_base::game::{TemperatureContext, TemperatureSchedule};

/// The entropy of `policy` divided by that of the uniform policy over as many moves; 0 for a single move.
pub fn relative_entropy(policy: &[f64]) -> f64 {
    if policy.len() < 2 {
        return 0.0;
    }
    let possible = policy.iter().filter(|p| **p > 0.0);
    let entropy: f64 = possible.map(|p| -p * p.ln()).sum();
    (entropy / (policy.len() as f64).ln()).clamp(0.0, 1.0)
}

/// Draws an index with probability proportional to `policy` to the power `1 / temperature`. `policy` must not be empty,
/// and `temperature` must be positive: temperature 0 is the search's choice, not a draw.
pub fn sample(policy: &[f64], temperature: f64, rng: &mut impl Rng) -> usize {
    assert!(
        temperature > 0.0 && !policy.is_empty(),
        "temperature {temperature} over {} moves",
        policy.len()
    );
    let max = policy.iter().copied().fold(0.0, f64::max);
    let weight = |p: &f64| (p / max).powf(1.0 / temperature);
    let weights: Vec<f64> = policy.iter().map(weight).collect();
    let mut rest = rng.random::<f64>() * weights.iter().sum::<f64>();
    for (i, weight) in weights.iter().enumerate() {
        rest -= weight;
        if rest < 0.0 {
            return i;
        }
    }
    // Rounding can leave a small remainder after the last move. Fall back to the most probable move.
    crate::transform::argmax(policy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_xoshiro::Xoshiro256PlusPlus;
    use rand_xoshiro::rand_core::SeedableRng;

    #[test]
    fn samples_follow_the_policy() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(3);
        let policy = [0.1, 0.6, 0.0, 0.3];
        let mut counts = [0u32; 4];
        (0..10_000).for_each(|_| counts[sample(&policy, 1.0, &mut rng)] += 1);
        for (count, p) in counts.iter().zip(policy) {
            assert!(
                (f64::from(*count) / 10_000.0 - p).abs() < 0.02,
                "{counts:?}"
            );
        }
        let sharp = (0..1_000)
            .filter(|_| sample(&policy, 0.05, &mut rng) == 1)
            .count();
        assert!(sharp > 990, "{sharp}");
    }

    #[test]
    fn entropy_is_relative() {
        assert!((relative_entropy(&[0.25; 4]) - 1.0).abs() < 1e-12);
        assert_eq!(relative_entropy(&[1.0, 0.0]), 0.0);
        assert_eq!(relative_entropy(&[1.0]), 0.0);
    }
}
