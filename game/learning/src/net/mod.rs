//! A network: its weights and files, and inference on the CPU.

pub mod batch;
pub(crate) mod channels;
pub mod checkpoint;
pub mod compatibility;
pub(crate) mod cpu;
pub(crate) mod grid;
pub mod infer;
pub(crate) mod kernels;
pub(crate) mod policy;
pub(crate) mod quantized;
pub(crate) mod rays;
pub(crate) mod sparse;
pub(crate) mod stem;
pub mod transfer;
pub mod weights;
