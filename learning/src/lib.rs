//! Learns RingRift by self-play: encoders, networks, batched evaluation, self-play, replay, training, matches and
//! ratings. All calls block, and long-running calls take a stop flag. Scheduling is left to the caller.

pub mod analysis;
pub mod arena;
#[cfg(feature = "burn")]
pub mod burn;
pub mod checkpoint;
pub mod codec;
mod cpu;
mod cpu_train;
pub mod decision;
pub mod device;
pub mod encode;
pub mod engine;
mod evaluation_cache;
pub mod evaluator;
pub mod export;
pub mod frame;
mod game_threads;
pub mod game_validation;
pub mod gpu;
mod grid;
pub mod heuristic_evaluator;
pub mod infer;
mod kernels;
pub mod load;
pub mod loss;
mod matmul;
pub mod measure;
pub mod npz;
pub mod onnx;
pub mod optimizer;
pub mod ratings;
pub mod record;
pub mod reference;
pub mod replay;
pub mod restrictions;
pub mod resume;
pub mod rows;
mod running_game;
pub mod segment;
pub mod selfplay;
pub mod stats;
pub mod train;
pub mod trainer;
pub mod transfer;
pub mod weights;
pub mod window;

pub use checkpoint::{Checkpoint, CheckpointError, Manifest};
pub use cpu::CpuNet;
pub use cpu_train::CpuGradient;
pub use device::{Backend, DeviceChoice};
pub use evaluator::NetEvaluator;
pub use weights::{NetShape, Weights};
