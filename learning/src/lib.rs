//! Learns RingRift by self-play: encoders, networks, batched evaluation, self-play, replay, training, matches and
//! ratings. All calls block, and long-running calls take a stop flag. Scheduling is left to the caller.

#[cfg(feature = "burn")]
pub mod burn;
mod cpu_train;
pub mod encode;
#[cfg(unix)]
pub mod export;
pub mod games;
pub mod gpu;
pub mod matches;
pub mod measure;
pub mod net;
pub mod onnx;
pub mod reference;
pub mod train;

pub use crate::net::checkpoint::{Checkpoint, CheckpointError, Manifest};
pub use crate::net::cpu::{CpuNet, CpuPrecision};
pub use crate::net::device::{Backend, DeviceChoice};
pub use crate::net::evaluator::NetEvaluator;
pub use crate::net::weights::{NetShape, Weights};
pub use cpu_train::{CHUNK_ROWS, CpuGradient};
