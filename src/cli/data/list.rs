//! `data list`: shows the games that a cluster has.

use clap::Args;
use riftmesh_api::data::{DataSummary, GameFile};
use riftmesh_base::ConfigurationName;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_list};
use crate::cli::common::units::megabytes;
use crate::cli::common::values::parse_configuration;
use crate::output::{Table, or_dash};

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
        None => ask_and_list(&args.ask, "/v1/data", print_summaries),
        Some(name) => ask_and_list(&args.ask, &format!("/v1/data/{name}"), print_files),
    }
}

fn print_summaries(all: &[DataSummary]) {
    Table::of(all)
        .whole("CONFIGURATION", |it| &it.configuration)
        .whole("GAMES", |it| it.games)
        .whole("ROWS", |it| it.rows)
        .whole("AVAILABLE", |it| it.rows_available)
        .whole("FILES", |it| it.files)
        .whole("SIZE", |it| megabytes(it.bytes_listed))
        .print();
}

fn print_files(files: &[GameFile]) {
    Table::of(files)
        .whole("FILE", |it| it.hash.short())
        .whole("GAMES", |it| it.games)
        .whole("ROWS", |it| it.rows)
        .whole("SIZE", |it| megabytes(it.bytes))
        .whole("MODEL", |it| or_dash(it.model.map(|it| it.short())))
        .whole("FROM NODE", |it| it.origin)
        .print();
}
