//! The network implemented with the burn library. This is the only GPU implementation. On the CPU, tests compare our
//! native code against it.
//!
//! No code outside this folder uses the burn crate. Without the features `cuda` and `wgpu`, it is compiled only for
//! this crate's tests and examples.

#[cfg(feature = "cuda")]
mod cuda;
mod inference;
mod input;
mod losses;
mod network;
mod optimizer;
mod parameters;
pub mod products;
mod rays;
#[cfg(feature = "gpu")]
mod runtime;
mod stacks;
mod trainer;
mod transfer;
#[cfg(feature = "wgpu")]
mod wgpu;

pub use ::burn::tensor::Device;

#[cfg(feature = "cuda")]
pub(crate) use self::cuda::CUDA;
pub use self::inference::BurnNet;
pub use self::trainer::BurnTrainer;
#[cfg(feature = "wgpu")]
pub(crate) use self::wgpu::WGPU;
