//! The network implemented with the burn library. This is the only GPU implementation. On the CPU, tests compare our
//! native code against it.
//!
//! No code outside this folder uses the burn crate. Without the `cuda` feature, it is compiled only for this crate's
//! tests and examples.

#[cfg(feature = "cuda")]
mod cuda;
mod gradient;
mod inference;
mod losses;
mod network;
pub mod products;

pub use ::burn::tensor::Device;

#[cfg(feature = "cuda")]
pub(crate) use self::cuda::BurnCuda;
pub use self::gradient::BurnGradient;
pub use self::inference::BurnNet;
