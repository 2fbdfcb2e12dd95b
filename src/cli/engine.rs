//! `engine`: speaks the text protocol on standard input and output.

use std::path::PathBuf;

use clap::Args;
use riftmesh_learning::DeviceChoice;
use riftmesh_selfplay::engine::command::HELP;
use riftmesh_selfplay::engine::session::EngineSession;

use crate::cli::Exit;
use crate::cli::common::model_files::load_models;
use crate::output::print_line;

/// Options of `engine`.
#[derive(Debug, Args)]
#[command(after_help = format!("\
{HELP}

Examples:
  printf 'newgame hex8_2p\\ngo movetime 500\\n' | riftmesh engine runs/net
  riftmesh match hex8_2p 'engine:riftmesh engine runs/net -o level=3' random"))]
pub struct EngineArgs {
    /// Models' folders, one per configuration, or `builtin` or `heuristic` for all others
    #[arg(value_name = "MODEL", default_value = "builtin")]
    models: Vec<PathBuf>,
    /// Set an option, such as `level=5`
    #[arg(short, long = "option", value_name = "NAME=VALUE", value_parser = parse_option)]
    options: Vec<(String, String)>,
    /// Device for networks: auto, cpu, cuda:<number> or wgpu:<number>
    #[arg(long, default_value = "cpu")]
    device: DeviceChoice,
}

fn parse_option(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .ok_or("expected NAME=VALUE, such as level=5")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub fn run(args: &EngineArgs) -> anyhow::Result<Exit> {
    let mut session = EngineSession::new(
        load_models(&args.models)?,
        crate::cli::common::devices::tested(args.device)?,
        &print_line,
    );
    for (name, value) in &args.options {
        session
            .set_option(name, value)
            .map_err(anyhow::Error::msg)?;
    }
    session.run(std::io::stdin())?;
    Ok(Exit::Ok)
}
