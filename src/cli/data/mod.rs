//! `data`: moves recorded games in and out of a cluster, inspects them and exports them for Python.

mod risk;
mod segments;
mod transfer;

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use riftmesh_api::answers::Envelope;
use riftmesh_api::data::{DataSummary, GameFile};
use riftmesh_api::files::ScrubAnswer;
use riftmesh_base::ConfigurationName;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_list, print_done};
use crate::cli::common::values::parse_configuration;
use crate::output::{Table, count, megabytes, or_dash, progress_bar};

pub use self::risk::{lose_last_copies, risk_path};

#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Count a cluster's games, or list the files of one configuration
    #[command(after_help = LIST_EXAMPLES)]
    List {
        /// List the available files of this configuration, oldest first
        #[arg(long, value_parser = parse_configuration)]
        configuration: Option<ConfigurationName>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Download a cluster's newest games
    Pull(transfer::PullArgs),
    /// Upload games to a cluster, which checks them against the rules and trains on them
    Push(transfer::PushArgs),
    /// List the stores, and say which files would be lost without some nodes
    Risk(risk::RiskArgs),
    /// Stop listing the games and networks that are lost for good
    #[command(after_help = risk::WRITE_OFF_EXAMPLES)]
    WriteOff(AskArgs),
    /// Have a node compare its files with their hashes now
    #[command(after_help = SCRUB_EXAMPLES)]
    Scrub(AskArgs),
    /// Export recorded games as arrays for numpy and PyTorch
    #[command(
        after_help = "docs/programming/python.md describes the arrays, with scripts that read them.\n\n\
                            Example:\n  riftmesh data export runs/games-1 --out games.npz"
    )]
    Export(segments::DataExportArgs),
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
        DataCommand::List { configuration, ask } => match configuration {
            None => ask_and_list(ask, "/v1/data", print_summaries),
            Some(name) => ask_and_list(ask, &format!("/v1/data/{name}"), print_files),
        },
        DataCommand::Pull(args) => transfer::pull(args),
        DataCommand::Push(args) => transfer::push(args),
        DataCommand::Risk(args) => risk::run(args),
        DataCommand::WriteOff(ask) => risk::write_off(ask),
        DataCommand::Scrub(ask) => scrub(ask),
        DataCommand::Export(args) => segments::export_games(args),
        DataCommand::Inspect { segments, json } => segments::inspect_all(segments, *json),
    }
}

const LIST_EXAMPLES: &str = "\
GAMES and ROWS count everything ever accepted. AVAILABLE counts the rows that
can be pulled or trained on now.

Examples:
  riftmesh data list
  riftmesh data list --configuration hex8_2p --json
Exit codes: 0 listed, 3 no node answered";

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

const PATH: &str = "/v1/files/scrub";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const SCRUB_EXAMPLES: &str = "\
Example:
  riftmesh data scrub --addr 127.0.0.1:7701
The node that answers reads all its files. It sets damaged ones aside, and stores
copy them again. Every node also does this by itself: `config show blobs.scrub-every`.
Exit codes: 0 none is damaged, 1 some were damaged or it failed, 3 no node answered";

fn scrub(ask: &AskArgs) -> anyhow::Result<Exit> {
    let (_, node) = ask.client().get_and_pin::<ScrubAnswer>(PATH)?;
    let mut scrub: Envelope<ScrubAnswer> = node.post(PATH, &())?;
    let bar = progress_bar(0, "files")?;
    while scrub.answer.is_running {
        std::thread::park_timeout(POLL_INTERVAL);
        scrub = node.get(PATH)?;
        bar.set_length(scrub.answer.files);
        bar.set_position(scrub.answer.checked);
    }
    bar.finish_and_clear();
    let name = &scrub.name;
    anyhow::ensure!(
        !scrub.answer.has_failed,
        "the scrub failed; `riftmesh node logs {name}` says why"
    );
    let files = count(scrub.answer.checked as usize, "file");
    let read = format!("{name} read {files} ({})", megabytes(scrub.answer.bytes));
    let line = match scrub.answer.damaged {
        0 => format!("{read}; none is damaged"),
        damaged => format!("{read} and set {damaged} aside; see `riftmesh data risk`"),
    };
    print_done(ask, &scrub, &line)?;
    Ok(Exit::of(scrub.answer.damaged == 0))
}
