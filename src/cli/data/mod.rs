//! `data`: moves recorded games in and out of a cluster, inspects them and exports them for Python.

mod export;
mod inspect;
mod list;
mod pull;
mod push;
mod risk;
mod scrub;

use std::path::PathBuf;

use clap::Subcommand;

pub use self::risk::{lose_last_copies, risk_path};
use crate::cli::Exit;

#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Count a cluster's games, or list the files of one configuration
    List(list::DataListArgs),
    /// Download a cluster's newest games
    Pull(pull::PullArgs),
    /// Upload games to a cluster, which checks them against the rules and trains on them
    Push(push::PushArgs),
    /// List the stores, and say which files would be lost without some nodes
    Risk(risk::RiskArgs),
    /// Stop listing the games and networks that are lost for good
    WriteOff(risk::WriteOffArgs),
    /// Have a node compare its files with their hashes now
    Scrub(scrub::ScrubArgs),
    /// Export recorded games as arrays for numpy and PyTorch
    #[command(
        after_help = "docs/programming/python.md describes the arrays, with scripts that read them.\n\n\
                            Example:\n  riftmesh data export runs/games-1 --out games.npz"
    )]
    Export(export::DataExportArgs),
    /// Summarize recorded games and check them against the rules
    Inspect {
        /// Segments (files of recorded games) or folders of them
        #[arg(required = true, value_name = "SEGMENTS")]
        segments: Vec<PathBuf>,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
}

pub fn run(command: &DataCommand) -> anyhow::Result<Exit> {
    match command {
        DataCommand::List(args) => list::run(args),
        DataCommand::Pull(args) => pull::run(args),
        DataCommand::Push(args) => push::run(args),
        DataCommand::Risk(args) => risk::run(args),
        DataCommand::WriteOff(args) => risk::write_off(args),
        DataCommand::Scrub(args) => scrub::run(args),
        DataCommand::Export(args) => export::run(args),
        DataCommand::Inspect { segments, json } => inspect::run(segments, *json),
    }
}
