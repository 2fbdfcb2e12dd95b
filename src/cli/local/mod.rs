//! Self-play, training, matches and transfer without a cluster. These commands call the node's job runners directly, in
//! this process.

mod cluster_matches;
mod engine_match;
pub mod experiment;
pub mod matches;
pub mod measure;
pub mod output_dir;
pub mod runner;
pub mod selfplay;
pub mod tactics;
pub mod train;
pub mod transfer;

use anyhow::Context;
use clap::Args;
use riftmesh_learning::Backend;

/// Options shared by the commands that run without a cluster.
#[derive(Debug, Clone, Args)]
pub struct LocalArgs {
    /// Run on this machine without a cluster, which is the default
    #[arg(long)]
    local: bool,
    /// Device for networks: auto, cpu, cuda:<number> or wgpu:<number>; append `:bf16` for mixed precision with CUDA.
    /// The result names the device used
    #[arg(long, default_value = "auto")]
    device: riftmesh_learning::DeviceChoice,
    /// Random seed; the same seed gives the same result on the CPU
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl LocalArgs {
    /// Returns the device, once it has passed its test.
    fn backend(&self) -> anyhow::Result<Backend> {
        crate::cli::common::devices::tested(self.device).context("--device")
    }
}
