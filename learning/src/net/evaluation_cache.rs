//! The latest evaluations of a network. The search of a decision meets many positions of the search before it.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use super::infer::NetEvaluation;

/// The capacity of each of the two generations.
const GENERATION_POSITIONS: usize = 8_192;

/// Evaluations by the key of their decision. When `young` is full, it replaces `old`.
#[derive(Default)]
pub(crate) struct EvaluationCache {
    young: CacheGeneration,
    old: CacheGeneration,
}

/// The numbers of all evaluations share one vector, so that a cache that has been full allocates nothing.
#[derive(Default)]
struct CacheGeneration {
    /// The start and the end of each evaluation in `numbers`.
    places: HashMap<u64, (u32, u32), BuildHasherDefault<KeyHasher>>,
    /// The values and then the logits of each evaluation.
    numbers: Vec<f32>,
}

impl EvaluationCache {
    /// Returns the evaluation that was stored under `key`.
    pub(crate) fn get(&self, key: u64) -> Option<NetEvaluation> {
        [&self.young, &self.old].into_iter().find_map(|generation| {
            let &(start, end) = generation.places.get(&key)?;
            let (&values, logits) =
                generation.numbers[start as usize..end as usize].split_first_chunk()?;
            Some(NetEvaluation {
                logits: logits.to_vec(),
                values,
            })
        })
    }

    /// Stores an evaluation.
    pub(crate) fn insert(&mut self, key: u64, evaluation: &NetEvaluation) {
        if self.young.places.len() >= GENERATION_POSITIONS {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.places.clear();
            self.young.numbers.clear();
        }
        let CacheGeneration { places, numbers } = &mut self.young;
        let start = numbers.len();
        numbers.extend_from_slice(&evaluation.values);
        numbers.extend_from_slice(&evaluation.logits);
        let place = (start as u32, numbers.len() as u32);
        // A batch may hold a position many times, which must not take more room.
        if let Some(earlier) = places.insert(key, place)
            && earlier.1 - earlier.0 == place.1 - place.0
        {
            numbers.copy_within(start.., earlier.0 as usize);
            numbers.truncate(start);
            places.insert(key, earlier);
        }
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
            logits: vec![number as f32; 1 + number % 5],
            values: [number as f32; SEATS],
        };
        let mut cache = EvaluationCache::default();
        let count = 2 * GENERATION_POSITIONS + 10;
        for number in 0..count {
            cache.insert(key(number), &evaluation(number));
        }
        cache.insert(key(count - 1), &evaluation(count - 1));
        for number in 0..count {
            let expected = (number >= GENERATION_POSITIONS).then(|| evaluation(number));
            assert_eq!(cache.get(key(number)), expected, "{number}");
        }
        let young = (count - 10..count).map(|number| SEATS + evaluation(number).logits.len());
        assert_eq!(cache.young.numbers.len(), young.sum::<usize>());
    }
}
