//! Uses a network as the search's evaluator: encodes decisions, batches them and caches the results.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::iter::Sum;
use std::sync::Arc;

use riftmesh_rules::Configuration;
use riftmesh_search::{Evaluation, Evaluator, Game, Leaf, SEATS_MAX, SeatValues};

use crate::decision::Decision;
use crate::device::choice::Backend;
use crate::device::load::LoadMeter;
use crate::device::load_network;
use crate::encode::frame::Frame;
use crate::net::batch::{NetEvaluations, PositionBatch};
use crate::net::checkpoint::{Checkpoint, CheckpointError};
use crate::net::compatibility::check_compatible;
use crate::net::cpu::CpuPrecision;
use crate::net::infer::{Inference, NetEvaluation};
use crate::net::weights::{SEATS, Weights};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EvaluatorCounts {
    pub evaluations: u64,
    pub batches: u64,
    pub cache_hits: u64,
}

impl Sum for EvaluatorCounts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self {
            evaluations: sum.evaluations + one.evaluations,
            batches: sum.batches + one.batches,
            cache_hits: sum.cache_hits + one.cache_hits,
        })
    }
}

/// Each call overwrites its argument with the evaluation of the next leaf of a batch.
pub type BatchAnswers = Box<dyn FnMut(&mut Evaluation)>;

/// The evaluator of self-play: it counts its work, and takes a batch leaf by leaf.
///
/// The searches of a batch do not fit the processor's caches together. So a leaf is queued right after its search has
/// made it, and an answer is built when its search takes it.
pub trait CountingEvaluator: Evaluator<Decision> {
    /// Adds a leaf to the next batch. The caller must [`flush`](Self::flush) before it uses the evaluator otherwise.
    fn queue(&mut self, leaf: Leaf<'_, Decision>);

    fn flush(&mut self) -> BatchAnswers;

    /// Counters since the evaluator was made.
    fn counts(&self) -> EvaluatorCounts;
}

/// The leaves of the next batch.
#[derive(Default)]
struct QueuedLeaves {
    leaves: Vec<QueuedLeaf>,
    /// The answers of the cache, which may forget them before they are taken.
    cached: NetEvaluations,
    /// The keys of the other leaves.
    keys: Vec<u64>,
}

enum AnswerPlace {
    Cached(usize),
    Computed(usize),
}

pub struct NetEvaluator {
    inference: Box<dyn Inference>,
    counts: EvaluatorCounts,
    cache: EvaluationCache,
    queued: QueuedLeaves,
    /// The position of each of the queued keys.
    positions: PositionBatch,
}

impl NetEvaluator {
    pub fn new(weights: &Weights, configuration: Configuration, backend: Backend) -> Self {
        Self::with_precision(weights, configuration, backend, CpuPrecision::Int8)
    }

    pub fn with_precision(
        weights: &Weights,
        configuration: Configuration,
        backend: Backend,
        precision: CpuPrecision,
    ) -> Self {
        let frame = Frame::of(configuration.board());
        Self::with_inference(load_network(weights, frame, backend, precision))
    }

    pub(crate) fn with_inference(inference: Box<dyn Inference>) -> Self {
        Self {
            inference,
            counts: EvaluatorCounts::default(),
            cache: EvaluationCache::default(),
            queued: QueuedLeaves::default(),
            positions: PositionBatch::default(),
        }
    }

    /// Lets the evaluations count as those of the job that `meter` measures.
    #[must_use]
    pub fn metered(self, meter: &LoadMeter) -> Self {
        let inference = meter.on(self.inference);
        Self { inference, ..self }
    }

    /// Fails if the checkpoint was made for another configuration, codec or encoder.
    pub fn from_checkpoint(
        checkpoint: &Checkpoint,
        configuration: Configuration,
        backend: Backend,
    ) -> Result<Self, CheckpointError> {
        check_compatible(checkpoint, configuration)?;
        Ok(Self::new(&checkpoint.weights, configuration, backend))
    }

    /// Evaluates the queued positions with the network, and caches the results under their `keys`.
    fn compute(&mut self, keys: &[u64]) -> NetEvaluations {
        if keys.is_empty() {
            return NetEvaluations::default();
        }
        self.counts.evaluations += keys.len() as u64;
        self.counts.batches += 1;
        let positions = Arc::new(std::mem::take(&mut self.positions));
        let results = self.inference.infer_shared(&positions);
        self.positions = Arc::into_inner(positions).unwrap_or_default();
        self.positions.clear();
        assert_eq!(results.len(), keys.len(), "one answer per position");
        for (key, result) in keys.iter().zip(results.iter()) {
            self.cache.insert(*key, result);
        }
        results
    }
}

impl Evaluator<Decision> for NetEvaluator {
    fn evaluate(&mut self, leaves: &[Leaf<'_, Decision>]) -> Vec<Evaluation> {
        evaluate_at_once(self, leaves)
    }
}

pub(super) fn evaluate_at_once(
    evaluator: &mut impl CountingEvaluator,
    leaves: &[Leaf<'_, Decision>],
) -> Vec<Evaluation> {
    leaves.iter().for_each(|leaf| evaluator.queue(*leaf));
    let mut evaluations = vec![Evaluation::default(); leaves.len()];
    evaluations.iter_mut().for_each(evaluator.flush());
    evaluations
}

impl CountingEvaluator for NetEvaluator {
    fn queue(&mut self, leaf: Leaf<'_, Decision>) {
        let (key, queued) = (leaf.game.key(), &mut self.queued);
        let place = match self.cache.get(key) {
            Some(cached) => {
                self.counts.cache_hits += 1;
                queued.cached.push(cached);
                AnswerPlace::Cached(queued.cached.len() - 1)
            }
            None => {
                self.positions.encode(leaf.game, leaf.actions);
                queued.keys.push(key);
                AnswerPlace::Computed(queued.keys.len() - 1)
            }
        };
        queued.leaves.push(QueuedLeaf {
            decider: leaf.game.mover().unwrap_or(0),
            players: leaf.game.players(),
            place,
        });
    }

    fn flush(&mut self) -> BatchAnswers {
        // Taking the leaves first leaves an empty queue behind if the network unwinds.
        let queued = std::mem::take(&mut self.queued);
        let (computed, mut next) = (self.compute(&queued.keys), 0);
        Box::new(move |evaluation| {
            let leaf = &queued.leaves[next];
            let answer = match leaf.place {
                AnswerPlace::Cached(index) => queued.cached.at(index),
                AnswerPlace::Computed(index) => computed.at(index),
            };
            leaf.by_seat(answer, evaluation);
            next += 1;
        })
    }

    fn counts(&self) -> EvaluatorCounts {
        self.counts
    }
}

struct QueuedLeaf {
    decider: usize,
    players: usize,
    place: AnswerPlace,
}

impl QueuedLeaf {
    /// Turns a network's answer, whose values are relative to the decider, into an evaluation with values by seat.
    fn by_seat(&self, answer: NetEvaluation<'_>, evaluation: &mut Evaluation) {
        const { assert!(SEATS == SEATS_MAX) };
        let mut values = SeatValues::default();
        let seats = (self.decider..self.players).chain(0..self.decider);
        for (seat, value) in seats.zip(answer.values) {
            values[seat] = f64::from(value);
        }
        evaluation.values = values;
        evaluation.logits.clear();
        (evaluation.logits).extend(answer.logits.iter().copied().map(f64::from));
    }
}

/// The capacity of each of the two generations.
const GENERATION_POSITIONS: usize = 8_192;

/// The latest evaluations by the key of their decision, because a search meets many positions of the one before it.
/// When `young` is full, it replaces `old`.
#[derive(Default)]
struct EvaluationCache {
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
    fn get(&self, key: u64) -> Option<NetEvaluation<'_>> {
        let mut generations = [&self.young, &self.old].into_iter();
        generations.find_map(|kept| Some(kept.evaluations.at(*kept.places.get(&key)?)))
    }

    fn insert(&mut self, key: u64, evaluation: NetEvaluation<'_>) {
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
