//! The latest evaluations of a network. The search of a decision meets many positions of the search before it.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use crate::net::batch::NetEvaluations;
use crate::net::infer::NetEvaluation;

/// The capacity of each of the two generations.
const GENERATION_POSITIONS: usize = 8_192;

/// Evaluations by the key of their decision. When `young` is full, it replaces `old`.
#[derive(Default)]
pub(crate) struct EvaluationCache {
    young: CacheGeneration,
    old: CacheGeneration,
}

#[derive(Default)]
struct CacheGeneration {
    /// The index of each key's evaluation.
    places: HashMap<u64, usize, BuildHasherDefault<KeyHasher>>,
    evaluations: NetEvaluations,
}

impl EvaluationCache {
    pub(crate) fn get(&self, key: u64) -> Option<NetEvaluation<'_>> {
        let mut generations = [&self.young, &self.old].into_iter();
        generations.find_map(|kept| Some(kept.evaluations.at(*kept.places.get(&key)?)))
    }

    pub(crate) fn insert(&mut self, key: u64, evaluation: NetEvaluation<'_>) {
        if self.young.places.len() >= GENERATION_POSITIONS {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.places.clear();
            self.young.evaluations.clear();
        }
        // A batch may hold a position many times, which must not take more room.
        self.young.places.entry(key).or_insert_with(|| {
            self.young.evaluations.push(evaluation);
            self.young.evaluations.len() - 1
        });
    }
}

/// Passes on a key, which is a hash already.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::weights::SEATS;

    #[test]
    fn cache_keeps_the_last_two_generations() {
        let key = |number: usize| (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let evaluation = |number: usize| NetEvaluation {
            logits: &[1.0, 2.0, 3.0, 4.0, 5.0][number % 5..],
            values: [number as f32; SEATS],
        };
        let mut cache = EvaluationCache::default();
        let count = 2 * GENERATION_POSITIONS + 10;
        for number in 0..count {
            cache.insert(key(number), evaluation(number));
        }
        cache.insert(key(count - 1), evaluation(count - 1));
        for number in 0..count {
            let expected = (number >= GENERATION_POSITIONS).then(|| evaluation(number));
            assert_eq!(cache.get(key(number)), expected, "{number}");
        }
        assert_eq!(cache.young.evaluations.len(), 10);
    }
}
