//! Uses a network as the search's evaluator: encodes decisions, batches them and caches the results.

use std::fmt::Display;
use std::iter::Sum;
use std::ops::Range;

use riftmesh_rules::Configuration;
use riftmesh_search::{Evaluation, Evaluator, Game, Leaf, SEATS_MAX, SeatValues};

use super::checkpoint::{Checkpoint, CheckpointError};
use super::codec::{CODEC_VERSION, Codec, SPECIALS};
use super::cpu::CpuPrecision;
use super::device::Backend;
use super::evaluation_cache::EvaluationCache;
use super::frame::Frame;
use super::infer::{Inference, NetEvaluation, PositionInput, load, load_with};
use super::weights::{NetDims, NetShape, SEATS, Weights};
use crate::encode::{ENCODER_VERSION, Encoder, GLOBALS, PLANES, PackedSquare};
use crate::games::decision::Decision;

/// Returns the dimensions of a network of `shape` for `configuration`.
pub fn dims_of(shape: NetShape, configuration: Configuration) -> NetDims {
    NetDims {
        channels: shape.channels(),
        blocks: shape.blocks(),
        planes: PLANES,
        globals: GLOBALS,
        action_planes: Codec::of(configuration.board()).planes(),
        specials: SPECIALS,
    }
}

/// Counters of an evaluator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EvaluatorCounts {
    /// The number of positions evaluated by the network.
    pub evaluations: u64,
    /// The number of batches sent to the network.
    pub batches: u64,
    /// The number of positions answered from the cache.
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

/// The evaluations of a batch, in the order in which its leaves were queued.
pub type BatchAnswers = Box<dyn Iterator<Item = Evaluation>>;

/// The evaluator of self-play: it counts its work, and takes a batch leaf by leaf.
///
/// The searches of a batch do not fit the processor's caches together. So a leaf is queued right after its search has
/// made it, and an answer is built when its search takes it.
pub trait CountingEvaluator: Evaluator<Decision> {
    /// Adds a leaf to the next batch. The caller must [`flush`](Self::flush) before it uses the evaluator otherwise.
    fn queue(&mut self, leaf: Leaf<'_, Decision>);

    /// Evaluates the queued leaves.
    fn flush(&mut self) -> BatchAnswers;

    /// Counters since the evaluator was made.
    fn counts(&self) -> EvaluatorCounts;
}

/// A queued leaf that the cache could not answer.
struct CacheMiss {
    /// Its index in [`NetEvaluator::answers`].
    leaf: usize,
    key: u64,
    /// Its part of [`NetEvaluator::actions`].
    actions: Range<usize>,
}

/// A network that plays one configuration.
pub struct NetEvaluator {
    inference: Box<dyn Inference>,
    encoder: &'static Encoder,
    codec: &'static Codec,
    counts: EvaluatorCounts,
    cache: EvaluationCache,
    /// One per queued leaf. Those of `misses` are still empty.
    answers: Vec<(DeciderSeat, NetEvaluation)>,
    misses: Vec<CacheMiss>,
    squares: Vec<PackedSquare>,
    globals: Vec<f32>,
    actions: Vec<u32>,
}

impl NetEvaluator {
    /// Loads `weights` for `configuration`.
    pub fn new(weights: &Weights, configuration: Configuration, backend: Backend) -> Self {
        Self::with_inference(
            load(weights, Frame::of(configuration.board()), backend),
            configuration,
        )
    }

    /// Like [`Self::new`], but the CPU computes in `f32`, for figures that people compare with another runtime's.
    pub fn in_f32(weights: &Weights, configuration: Configuration, backend: Backend) -> Self {
        let frame = Frame::of(configuration.board());
        Self::with_inference(
            load_with(weights, frame, backend, CpuPrecision::F32),
            configuration,
        )
    }

    /// Creates an evaluator from any [`Inference`] implementation.
    pub fn with_inference(inference: Box<dyn Inference>, configuration: Configuration) -> Self {
        Self {
            inference,
            encoder: Encoder::of(configuration.board()),
            codec: Codec::of(configuration.board()),
            counts: EvaluatorCounts::default(),
            cache: EvaluationCache::default(),
            answers: Vec::new(),
            misses: Vec::new(),
            squares: Vec::new(),
            globals: Vec::new(),
            actions: Vec::new(),
        }
    }

    /// Loads a checkpoint.
    ///
    /// # Errors
    /// [`CheckpointError::Mismatch`] when it was made for another configuration, codec or encoder.
    pub fn from_checkpoint(
        checkpoint: &Checkpoint,
        configuration: Configuration,
        backend: Backend,
    ) -> Result<Self, CheckpointError> {
        check_compatible(checkpoint, configuration)?;
        Ok(Self::new(&checkpoint.weights, configuration, backend))
    }

    /// Encodes a leaf as the next position of the batch, and returns its part of `actions`.
    fn encode(&mut self, leaf: Leaf<'_, Decision>) -> Range<usize> {
        let (slot, area) = (self.misses.len(), self.encoder.area());
        if self.globals.len() == slot * GLOBALS {
            self.squares
                .resize((slot + 1) * area, PackedSquare::default());
            self.globals.resize((slot + 1) * GLOBALS, 0.0);
        }
        self.encoder.encode_into(
            leaf.game,
            &mut self.squares[slot * area..][..area],
            &mut self.globals[slot * GLOBALS..][..GLOBALS],
        );
        let start = self.misses.last().map_or(0, |miss| miss.actions.end);
        self.actions.truncate(start);
        self.codec
            .append(leaf.game, leaf.actions, &mut self.actions);
        start..self.actions.len()
    }

    /// Evaluates `misses` with the network, and fills in their `answers`.
    fn compute(&mut self, misses: &[CacheMiss], answers: &mut [(DeciderSeat, NetEvaluation)]) {
        let area = self.encoder.area();
        let input = |(slot, miss): (usize, &CacheMiss)| PositionInput {
            squares: &self.squares[slot * area..][..area],
            globals: &self.globals[slot * GLOBALS..][..GLOBALS],
            actions: &self.actions[miss.actions.clone()],
            players: answers[miss.leaf].0.players,
        };
        let inputs: Vec<_> = misses.iter().enumerate().map(input).collect();
        self.counts.evaluations += inputs.len() as u64;
        self.counts.batches += 1;
        let results = self.inference.infer(&inputs);
        assert_eq!(
            results.len(),
            inputs.len(),
            "a network answers every position"
        );
        for (miss, result) in misses.iter().zip(results) {
            self.cache.insert(miss.key, &result);
            answers[miss.leaf].1 = result;
        }
    }
}

impl Evaluator<Decision> for NetEvaluator {
    fn evaluate(&mut self, leaves: &[Leaf<'_, Decision>]) -> Vec<Evaluation> {
        leaves.iter().for_each(|leaf| self.queue(*leaf));
        self.flush().collect()
    }
}

impl CountingEvaluator for NetEvaluator {
    fn queue(&mut self, leaf: Leaf<'_, Decision>) {
        let key = leaf.game.key();
        let cached = self.cache.get(key);
        self.counts.cache_hits += u64::from(cached.is_some());
        let answer = cached.unwrap_or_else(|| {
            let (actions, leaf) = (self.encode(leaf), self.answers.len());
            self.misses.push(CacheMiss { leaf, key, actions });
            NetEvaluation {
                logits: Vec::new(),
                values: [0.0; SEATS],
            }
        });
        self.answers.push((DeciderSeat::of(leaf.game), answer));
    }

    fn flush(&mut self) -> BatchAnswers {
        // Taking both first leaves an empty queue behind if the network unwinds.
        let misses = std::mem::take(&mut self.misses);
        let mut answers = std::mem::take(&mut self.answers);
        if !misses.is_empty() {
            self.compute(&misses, &mut answers);
        }
        Box::new(
            answers
                .into_iter()
                .map(|(seat, answer)| seat.by_seat(&answer)),
        )
    }

    fn counts(&self) -> EvaluatorCounts {
        self.counts
    }
}

/// Checks that a checkpoint matches `configuration` and this build's codec, encoder and network dimensions.
///
/// # Errors
/// [`CheckpointError::Mismatch`].
pub fn check_compatible(
    checkpoint: &Checkpoint,
    configuration: Configuration,
) -> Result<(), CheckpointError> {
    let manifest = &checkpoint.manifest;
    let part = |what: &str, found: &dyn Display, expected: &dyn Display| {
        (format!("{what}{found}"), format!("{what}{expected}"))
    };
    let dims = dims_of(manifest.shape, configuration);
    let (found, expected) = (format!("{:?}", manifest.dims), format!("{dims:?}"));
    let parts = [
        part("", &manifest.configuration, &configuration),
        part("action codec ", &manifest.codec, &CODEC_VERSION),
        part("input encoder ", &manifest.encoder, &ENCODER_VERSION),
        part("the sizes ", &found, &expected),
    ];
    let mut parts = parts.into_iter();
    match parts.find(|(found, expected)| found != expected) {
        Some((found, expected)) => Err(CheckpointError::Mismatch { found, expected }),
        None => Ok(()),
    }
}

/// Where the decider sits among the players.
#[derive(Clone, Copy)]
struct DeciderSeat {
    decider: usize,
    players: usize,
}

impl DeciderSeat {
    fn of(decision: &Decision) -> Self {
        Self {
            decider: decision.mover().unwrap_or(0),
            players: decision.players(),
        }
    }

    /// Turns a network's answer, whose values are relative to the decider, into an evaluation with values by seat.
    fn by_seat(self, answer: &NetEvaluation) -> Evaluation {
        const { assert!(SEATS == SEATS_MAX) };
        let mut values = SeatValues::default();
        let seats = (self.decider..self.players).chain(0..self.decider);
        for (seat, value) in seats.zip(answer.values) {
            values[seat] = f64::from(value);
        }
        Evaluation {
            logits: answer.logits.iter().copied().map(f64::from).collect(),
            values,
        }
    }
}
