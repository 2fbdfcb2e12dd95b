//! Says which networks fit a configuration and this build.

use std::fmt::Display;

use riftmesh_rules::Configuration;

use super::checkpoint::{Checkpoint, CheckpointError};
use super::weights::{NetDims, NetShape};
use crate::encode::codec::{CODEC_VERSION, Codec, SPECIALS};
use crate::encode::{ENCODER_VERSION, GLOBALS, PLANES};

/// Returns the dimensions of a fully grown network of `shape` for `configuration`.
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

/// Checks that a checkpoint matches `configuration` and this build's codec, encoder and network dimensions.
pub fn check_compatible(
    checkpoint: &Checkpoint,
    configuration: Configuration,
) -> Result<(), CheckpointError> {
    let manifest = &checkpoint.manifest;
    let part = |what: &str, found: &dyn Display, expected: &dyn Display| {
        (format!("{what}{found}"), format!("{what}{expected}"))
    };
    let mut dims = dims_of(manifest.shape, configuration);
    // The network may still be growing.
    dims.blocks = manifest.dims.blocks.clamp(1, dims.blocks);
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
