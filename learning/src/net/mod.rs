//! A network: its weights and files, its policy indices, inference on the CPU, and its use as an evaluator.

pub mod batch;
pub(crate) mod channels;
pub mod checkpoint;
pub mod codec;
mod corners;
pub(crate) mod cpu;
pub mod device;
pub(crate) mod evaluation_cache;
pub mod evaluator;
pub mod frame;
pub(crate) mod grid;
pub mod heuristic_evaluator;
pub mod infer;
pub(crate) mod kernels;
pub mod load;
pub(crate) mod material;
pub(crate) mod matmul;
pub(crate) mod policy;
pub(crate) mod quantized;
pub(crate) mod rays;
pub(crate) mod sparse;
pub(crate) mod stem;
pub mod transfer;
pub mod weights;
