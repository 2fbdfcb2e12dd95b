//! `data list`: shows the games that a cluster has.

use clap::Args;
use riftmesh_api::data::{DataSummary, GameFile};
use riftmesh_base::ConfigurationName;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::cli::common::units::megabytes;
use crate::cli::common::values::parse_configuration;
use crate::output::table;

/// Options of `data list`.
#[derive(Debug, Args)]
#[command(after_help = "\
GAMES and ROWS count everything ever accepted. AVAILABLE counts the rows that
can be pulled or trained on now.

Examples:
  riftmesh data list
  riftmesh data list --configuration hex8_2p --json
Exit codes: 0 listed, 3 no node answered")]
pub struct DataListArgs {
    /// List the available files of this configuration, oldest first
    #[arg(long, value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(args: &DataListArgs) -> anyhow::Result<Exit> {
    match &args.configuration {
        None => ask_and_print(&args.ask, "/v1/data", |all: &Vec<_>| print_summaries(all)),
        Some(name) => ask_and_print(&args.ask, &format!("/v1/data/{name}"), |files: &Vec<_>| {
            print_files(files)
        }),
    }
}

fn print_summaries(all: &[DataSummary]) {
    table(
        &[
            "CONFIGURATION",
            "GAMES",
            "ROWS",
            "AVAILABLE",
            "FILES",
            "SIZE",
        ],
        all.iter().map(|data| {
            vec![
                data.configuration.to_string(),
                data.games.to_string(),
                data.rows.to_string(),
                data.rows_available.to_string(),
                data.files.to_string(),
                megabytes(data.bytes_listed),
            ]
        }),
    );
}

fn print_files(files: &[GameFile]) {
    table(
        &["FILE", "GAMES", "ROWS", "SIZE", "MODEL", "FROM NODE"],
        files.iter().map(|file| {
            vec![
                file.hash.short(),
                file.games.to_string(),
                file.rows.to_string(),
                megabytes(file.bytes),
                file.model
                    .map_or_else(|| "-".to_owned(), |model| model.short()),
                file.origin.to_string(),
            ]
        }),
    );
}
