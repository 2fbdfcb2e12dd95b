//! `job exec`: the hidden command that runs jobs in a worker's child process.

use std::path::PathBuf;

use clap::Args;
use riftmesh_learning::DeviceChoice;
use riftmesh_learning::device::choice::Gpu;
use riftmesh_selfplay::runner::warm::WarmSettings;

use crate::cli::Exit;

/// Options of `job exec`.
#[derive(Debug, Default, Args)]
pub struct ExecArgs {
    /// Own this GPU and run assignments until stdin closes
    #[arg(long, requires = "kernels", value_parser = parse_gpu)]
    gpu: Option<Gpu>,
    /// Folder for the GPU's compiled kernels
    #[arg(long, requires = "gpu")]
    kernels: Option<PathBuf>,
}

fn parse_gpu(text: &str) -> Result<Gpu, String> {
    match text.parse() {
        Ok(DeviceChoice::Gpu(gpu)) => Ok(gpu),
        Ok(DeviceChoice::Auto | DeviceChoice::Cpu) | Err(_) => {
            Err("expected a GPU, such as cuda:0".to_owned())
        }
    }
}

pub fn run(args: ExecArgs) -> anyhow::Result<Exit> {
    let warm = args.gpu.zip(args.kernels);
    let warm = warm.map(|(gpu, kernels)| WarmSettings { gpu, kernels });
    Ok(Exit::of(riftmesh_selfplay::runner::exec::run(
        warm.as_ref(),
    )))
}
