//! Learns RingRift by self-play: encoders, networks, batched evaluation, self-play, replay, training, matches and
//! ratings. All calls block, and long-running calls take a stop flag. Scheduling is left to the caller.

mod cpu_train;
pub mod decision;
pub mod device;
pub mod encode;
#[cfg(unix)]
pub mod export;
pub mod games;
pub mod matches;
pub mod measure;
pub mod net;
pub mod onnx;
pub mod players;
pub mod reference;
pub mod selfplay;
pub mod step;
pub mod train;

pub use crate::device::choice::{Backend, DeviceChoice};
pub use crate::net::checkpoint::{Checkpoint, CheckpointError, Manifest};
pub use crate::net::cpu::{CpuNet, CpuPrecision};
pub use crate::net::weights::{NetShape, Weights};
pub use crate::players::evaluator::NetEvaluator;
pub use cpu_train::{CHUNK_ROWS, CpuGradient};
