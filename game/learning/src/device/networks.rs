//! The networks that a GPU holds, and the sizes of their batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::device::choice::Gpu;
use crate::encode::frame::Frame;
use crate::net::weights::Weights;

/// Networks that nobody uses stay on the device while it holds no more than this many in all.
pub(super) const NETWORKS_KEPT: usize = 4;

/// The two sizes to which a real GPU pads the batches of a board. Each size costs it minutes of tuning, once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchSizes {
    /// The size of most batches.
    pub(crate) full: usize,
    /// The size for a served move, and for the last games of a job.
    pub(crate) small: usize,
    /// False if a batch that is not full keeps its own size.
    pub(crate) is_padded: bool,
}

impl BatchSizes {
    /// The sizes for a driver that computes on the CPU, where padding costs as much as a position and larger batches
    /// are hardly faster.
    pub(super) const SOFTWARE: Self = Self {
        full: 8,
        small: 4,
        is_padded: false,
    };

    pub(crate) fn on(gpu: Gpu, frame: &Frame) -> Self {
        match usize::from(gpu.number) < gpu.runtime().hardware_devices() {
            true => Self::of(frame),
            false => Self::SOFTWARE,
        }
    }

    /// The sizes for a real GPU. A full batch has about the same number of squares on every board, and a small one
    /// holds at least the 16 leaves of one search.
    pub(crate) fn of(frame: &Frame) -> Self {
        const SQUARES_MAX: usize = 65_536;
        let full = 1 << (SQUARES_MAX / frame.area()).clamp(64, 512).ilog2();
        Self {
            full,
            small: (full / 8).max(16),
            is_padded: true,
        }
    }

    pub(crate) fn all(self) -> impl Iterator<Item = usize> {
        (1..=self.full).filter(move |size| self.padded(*size) == *size)
    }

    pub(super) fn padded(self, positions: usize) -> usize {
        match positions <= self.small {
            _ if !self.is_padded => positions,
            true => self.small,
            false => self.full,
        }
    }
}

/// A network whose requests share batches. The lanes free their copies on the device after it is dropped.
pub(super) struct BatchedNetwork {
    pub(super) weights: Weights,
    pub(super) frame: Frame,
    pub(super) sizes: BatchSizes,
    /// The number of batches that the device had computed at this network's latest one.
    pub(super) last_used: AtomicU64,
}

impl BatchedNetwork {
    /// Compares bits, so that a network with a NaN equals itself.
    fn is(&self, weights: &Weights, frame: &Frame) -> bool {
        let mut pairs = self.weights.values.iter().zip(&weights.values);
        self.frame == *frame
            && self.weights.layout == weights.layout
            && pairs.all(|(own, other)| own.to_bits() == other.to_bits())
    }
}

/// The networks in use, and the most recently used of the others.
#[derive(Default)]
pub(super) struct KeptNetworks(Vec<Arc<BatchedNetwork>>);

impl KeptNetworks {
    /// Returns the network with these weights. A new one may push out others that nobody uses.
    pub(super) fn get(
        &mut self,
        weights: &Weights,
        frame: &Frame,
        sizes: BatchSizes,
    ) -> Arc<BatchedNetwork> {
        if let Some(known) = self.0.iter().find(|known| known.is(weights, frame)) {
            return Arc::clone(known);
        }
        while self.0.len() >= NETWORKS_KEPT
            && let Some(oldest) = self.oldest_unused()
        {
            self.0.remove(oldest);
        }
        let network = Arc::new(BatchedNetwork {
            weights: weights.clone(),
            frame: frame.clone(),
            sizes,
            last_used: AtomicU64::new(0),
        });
        self.0.push(Arc::clone(&network));
        network
    }

    fn oldest_unused(&self) -> Option<usize> {
        (0..self.0.len())
            .filter(|index| Arc::strong_count(&self.0[*index]) == 1)
            .min_by_key(|index| self.0[*index].last_used.load(Ordering::Relaxed))
    }
}
