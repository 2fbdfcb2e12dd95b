//! Adapts a network to another number of players, or to the other board with the same kind of cells.
//!
//! Convolutions fit any board, so most weights are copied. The parent has never used the inputs and outputs of further
//! seats, longer moves or another board. Their weights are still random, and are replaced by the closest trained ones.

use std::collections::BTreeMap;

use riftmesh_rules::{Board, Configuration, Geometry, UnknownConfiguration};

use super::checkpoint::{Checkpoint, CheckpointError, DataRange, MANIFEST_VERSION, Manifest};
use super::weights::{Layout, NetDims, SCORES_PER_SEAT, SEATS, Weights};
use crate::encode::codec::Codec;
use crate::encode::frame::Frame;
use crate::encode::{GLOBALS, SLOT_PLANES, globals};
use crate::net::compatibility::check_compatible;

/// The layers with an output for each plane of the codec.
const POLICY_LAYERS: [&str; 2] = ["policy.conv2", "aux.soft"];
/// The linear layers whose last inputs are the globals.
const GLOBALS_LAYERS: [&str; 4] = [
    "stem.globals",
    "value.hidden",
    "policy.special",
    "aux.soft_special",
];

#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error("{0}")]
    Configuration(#[from] UnknownConfiguration),
    #[error("{0}")]
    Checkpoint(#[from] CheckpointError),
    /// One board has square cells and the other has hexagons.
    #[error("a network for {from} cannot play {to}: both boards must be square, or both hexagonal")]
    OtherBoard {
        from: Configuration,
        to: Configuration,
    },
}

/// Returns the simpler configurations to transfer from, the best first: as many players on the small board, and two
/// players on the same board. What wins with two players can lose with more (ADR 0041).
pub fn teachers(configuration: Configuration) -> impl Iterator<Item = Configuration> {
    let (board, players) = (configuration.board(), configuration.players());
    let small = match board {
        Board::Square8 | Board::Square19 => Board::Square8,
        Board::Hex8 | Board::Hexagonal => Board::Hex8,
    };
    [(small, players), (board, 2)]
        .into_iter()
        .filter_map(|(board, players)| Configuration::new(board, players))
        .filter(move |teacher| *teacher != configuration)
}

/// Adapts `parent` to the configuration `to`, without training. The result inherits the parent's step and row counts,
/// and has an empty data range and no metrics. A network that already plays `to` is returned as it is.
pub fn transfer(
    parent: &Checkpoint,
    to: Configuration,
    revision: &str,
) -> Result<Checkpoint, TransferError> {
    let from: Configuration = parent.manifest.configuration.as_str().parse()?;
    check_compatible(parent, from)?;
    if from == to {
        return Ok(parent.clone());
    }
    if Geometry::of(from.board()).directions() != Geometry::of(to.board()).directions() {
        return Err(TransferError::OtherBoard { from, to });
    }
    let planes = Codec::of(to.board()).closest_planes(from);
    let dims = NetDims {
        action_planes: planes.len(),
        ..parent.manifest.dims
    };
    let mut weights = with_policy_planes(&parent.weights, Layout::new(dims), &planes);
    clear_unused_taps(&mut weights, Frame::of(from.board()));
    for slot in from.players()..to.players() {
        add_opponent(&mut weights, slot);
    }
    for layer in GLOBALS_LAYERS {
        adapt_globals(&mut weights, layer, from, to);
    }
    let manifest = Manifest {
        version: MANIFEST_VERSION,
        configuration: to.into(),
        dims,
        parent: Some(parent.manifest.weights),
        data: DataRange::default(),
        metrics: BTreeMap::new(),
        revision: revision.to_owned(),
        ..parent.manifest.clone()
    };
    Ok(Checkpoint::with_new_id(manifest, weights))
}

/// Copies `parent` into `layout`, whose policy consists of these `planes` of the parent's.
fn with_policy_planes(parent: &Weights, layout: Layout, planes: &[usize]) -> Weights {
    let mut values = Vec::with_capacity(layout.len());
    for tensor in layout.tensors() {
        let known = parent.tensor(&tensor.name);
        if POLICY_LAYERS.contains(&layer_of(&tensor.name)) {
            let width = tensor.range.len() / planes.len();
            for plane in planes {
                values.extend(&known[plane * width..][..width]);
            }
        } else {
            values.extend(known);
        }
    }
    Weights { layout, values }
}

/// Zeroes the taps that `frame` leaves out of its kernels, because the other board may use them.
fn clear_unused_taps(weights: &mut Weights, frame: &Frame) {
    let tensors = weights.layout.tensors().iter();
    for tensor in tensors.filter(|tensor| matches!(tensor.shape[..], [_, _, 3, 3])) {
        let values = weights.values[tensor.range.clone()].iter_mut();
        for (value, is_used) in values.zip(frame.taps().iter().cycle()) {
            if !is_used {
                *value = 0.0;
            }
        }
    }
}

fn layer_of(tensor: &str) -> &str {
    tensor.rsplit_once('.').map_or(tensor, |(layer, _)| layer)
}

/// Makes the planes and outputs of `slot` like those of the slot before it.
fn add_opponent(weights: &mut Weights, slot: usize) {
    for tensor in weights.layout.tensors() {
        let values = &mut weights.values[tensor.range.clone()];
        let length = values.len();
        let mut repeat = |period: usize, width: usize, index: usize| {
            for part in values.chunks_mut(period) {
                repeat_previous(part, width, index);
            }
        };
        match (layer_of(&tensor.name), &tensor.shape[..]) {
            ("stem.conv", &[channels, _, rows, columns]) => {
                for first in SLOT_PLANES {
                    repeat(length / channels, rows * columns, first + slot);
                }
            }
            ("value.out", _) => repeat(SEATS, 1, slot),
            ("aux.scores", _) => repeat(SEATS * SCORES_PER_SEAT, SCORES_PER_SEAT, slot),
            // The first class is "unowned".
            ("aux.owner", &[classes, ..]) => repeat(length, length / classes, 1 + slot),
            // The matrix of slots by ranks gains one of each.
            ("aux.rank", _) => {
                repeat(SEATS, 1, slot);
                repeat(SEATS * SEATS, SEATS, slot);
            }
            _ => {}
        }
    }
}

/// Overwrites the group of `width` values at `index` with the group before it.
fn repeat_previous(values: &mut [f32], width: usize, index: usize) {
    values.copy_within((index - 1) * width..index * width, index * width);
}

/// Makes `layer` respond to the globals of `to` as it did to those of `from`.
fn adapt_globals(weights: &mut Weights, layer: &str, from: Configuration, to: Configuration) {
    let tensor = weights.layout.spec(&format!("{layer}.weight"));
    let (width, end) = (tensor.shape[1], tensor.range.end);
    let rows = &mut weights.values[end - GLOBALS * width..end];
    // These flags never change within a configuration, so they have been trained as a bias. Their sum must stay.
    let ([players, board], [new_players, new_board]) =
        (globals::flags_of(from), globals::flags_of(to));
    let short_lines = |of: Configuration| f32::from(of.line_length() == 3);
    for output in 0..width {
        let at = |global: usize| global * width + output;
        let lost = (short_lines(from) - short_lines(to)) * rows[at(globals::SHORT_LINES)];
        rows[at(new_players)] = rows[at(players)];
        rows[at(new_board)] = rows[at(board)] + lost;
    }
    for slot in from.players()..to.players() {
        let of_slots = &mut rows[globals::SLOTS * width..];
        repeat_previous(of_slots, globals::PER_SLOT * width, slot);
        for first in globals::SLOT_FLAGS {
            repeat_previous(&mut rows[first * width..], width, slot);
        }
    }
    // All opponents together weigh as much as before.
    let scale = (from.players() - 1) as f32 / (to.players() - 1) as f32;
    let start = |slot: usize| (globals::SLOTS + slot * globals::PER_SLOT) * width;
    for weight in &mut rows[start(1)..start(to.players())] {
        *weight *= scale;
    }
}
