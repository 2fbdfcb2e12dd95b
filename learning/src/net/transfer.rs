//! Transfers a network to a different number of players, so that three- and four-player training can start from a
//! two-player network.
//!
//! All seats share one network, so its weights are copied. Only the outputs for previously empty seats are untrained.
//! They are set to the mean of the trained outputs, so that the network starts without a bias against any player.

use std::collections::BTreeMap;

use riftmesh_base::BlobHash;
use riftmesh_rules::{Configuration, UnknownConfiguration};

use super::checkpoint::{Checkpoint, CheckpointError, DataRange, Manifest};
use super::evaluator::{check_compatible, dims_of};
use super::weights::{OWNER_CLASSES, SCORES_PER_SEAT, SEATS, Weights};

/// The reason that a transfer failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The network's configuration is unknown to this build.
    #[error("{0}")]
    Configuration(#[from] UnknownConfiguration),
    /// The network was made for another codec or encoder.
    #[error("{0}")]
    Checkpoint(#[from] CheckpointError),
    /// The boards differ, so actions and inputs are incompatible.
    #[error("a network for {from} cannot play {to}: only the number of players may change")]
    OtherBoard {
        /// The configuration that the network plays.
        from: Configuration,
        /// The requested configuration.
        to: Configuration,
    },
}

/// Adapts `parent` to the number of players of `configuration`, without training. The result inherits the parent's step
/// and row counts, and has an empty data range and no metrics.
///
/// # Errors
/// [`TransferError`].
pub fn transfer(
    parent: &Checkpoint,
    configuration: Configuration,
    revision: &str,
) -> Result<Checkpoint, TransferError> {
    let from: Configuration = parent.manifest.configuration.as_str().parse()?;
    check_compatible(parent, from)?;
    if from.board() != configuration.board() {
        return Err(TransferError::OtherBoard {
            from,
            to: configuration,
        });
    }
    debug_assert_eq!(
        parent.manifest.dims,
        dims_of(parent.manifest.shape, configuration),
        "sizes depend on the board alone"
    );
    let mut weights = parent.weights.clone();
    introduce_seats(&mut weights, from.players(), configuration.players());
    let mut child = Checkpoint {
        manifest: Manifest {
            configuration: configuration.into(),
            parent: Some(parent.manifest.weights),
            data: DataRange::default(),
            metrics: BTreeMap::new(),
            revision: revision.to_owned(),
            ..parent.manifest.clone()
        },
        weights,
    };
    child.manifest.weights = BlobHash::of(&child.weights_bytes());
    Ok(child)
}

/// Initialises the outputs of slots `known..players` from slots `0..known`.
fn introduce_seats(weights: &mut Weights, known: usize, players: usize) {
    let new = known..players.max(known);
    // Value and scores: one group of outputs per slot.
    for (name, group) in [("value.out", 1), ("aux.scores", SCORES_PER_SEAT)] {
        fill(weights, name, SEATS * group, |output| {
            let (slot, part) = (output / group, output % group);
            new.contains(&slot)
                .then(|| (0..known).map(|known| known * group + part).collect())
        });
    }
    // Owner classes are "unowned", then the slots. This layer is a 1x1 convolution, so each output is a row.
    fill(weights, "aux.owner", OWNER_CLASSES, |class| {
        new.contains(&class.wrapping_sub(1))
            .then(|| (1..=known).collect())
    });
    // Rank outputs are a slot-by-rank matrix that gains both slots and ranks.
    fill(weights, "aux.rank", SEATS * SEATS, |output| {
        let (slot, rank) = (output / SEATS, output % SEATS);
        let slots = if new.contains(&slot) {
            0..known
        } else {
            slot..slot + 1
        };
        let ranks = if new.contains(&rank) {
            0..known
        } else {
            rank..rank + 1
        };
        (new.contains(&slot) || new.contains(&rank)).then(|| {
            slots
                .flat_map(|slot| ranks.clone().map(move |rank| slot * SEATS + rank))
                .collect()
        })
    });
}

/// Sets each output of `layer` to the mean of the outputs that `sources` returns for it, if any. The means use the
/// original weights.
fn fill(
    weights: &mut Weights,
    layer: &str,
    outputs: usize,
    sources: impl Fn(usize) -> Option<Vec<usize>>,
) {
    for (part, by_rows) in [("weight", layer == "aux.owner"), ("bias", true)] {
        let Some(spec) = weights.layout.get(&format!("{layer}.{part}")) else {
            continue;
        };
        let values = &mut weights.values[spec.range.clone()];
        let before = values.to_vec();
        let inputs = values.len() / outputs;
        let at = |output: usize, input: usize| {
            if by_rows {
                output * inputs + input
            } else {
                input * outputs + output
            }
        };
        for (output, sources) in (0..outputs).filter_map(|output| Some((output, sources(output)?)))
        {
            for input in 0..inputs {
                let sum: f32 = sources
                    .iter()
                    .map(|&source| before[at(source, input)])
                    .sum();
                values[at(output, input)] = sum / sources.len() as f32;
            }
        }
    }
}
