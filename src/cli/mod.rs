//! The command line: one file or folder per command family. A family's `mod.rs` holds its clap enum, its dispatch and
//! its short commands, and `common` holds the helpers that families share.
//!
//! Data goes to stdout and messages to stderr. Text and `--json` output are built from the same values. A
//! command returns a failed request as its error, and `run_to_exit` turns that into advice and an exit code.

mod backup;
mod cert;
mod cluster;
mod common;
mod completions;
mod config;
mod data;
mod diagnose;
mod engine;
mod events;
mod exit;
mod help;
mod hidden;
mod inspect;
mod job;
mod key;
mod learn;
mod local;
mod lock;
mod login;
mod members;
mod mesh;
mod model;
mod node;
mod options;
mod play;
mod queue;
mod quorum;
mod raft;
mod ratings;
mod recover;
mod report;
mod rollout;
mod rules;
mod serve;
mod service;
mod silence;
mod snapshot;
mod status;
mod token;

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use riftmesh_base::build::BuildFacts;
use riftmesh_learning::device::catch_fault;
use riftmesh_storage::panic_guard::is_panic_caught;

use self::common::order::report_failure;
use self::common::query::AskArgs;
use crate::output::eprint_line;
use crate::up;

pub(crate) use common::access::asks_this_machine;
pub(crate) use common::files::{make_folder, names_in};
pub(crate) use common::model_files::read_model;
pub(crate) use common::values::check_job_folder;
pub use exit::Exit;
pub(crate) use node::cores;

const BUILD: BuildFacts = BuildFacts {
    version: env!("RIFTMESH_VERSION"),
    is_portable: cfg!(feature = "portable"),
};

/// A self-play training cluster for RingRift in one binary.
#[derive(Debug, Parser)]
#[command(
    name = "riftmesh",
    version = BUILD.version,
    about,
    help_template = help::TEMPLATE,
    after_help = help::first_page(),
    disable_help_subcommand = true,
    mut_subcommands(common::parsers::with_value_parsers),
    mut_subcommands(|command| options::complete_options("", command))
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a whole cluster on this machine and watch it learn
    Up(up::UpArgs),
    /// Run a node; list, drain and retire nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Create a cluster's credential, or upgrade a cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Run this machine's node as a systemd service
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Restart the nodes with a new build while the cluster works
    Rollout(rollout::RolloutArgs),
    /// Save a cluster's address and key, list clusters, or choose one
    Login(login::LoginArgs),
    /// Forget a saved login
    Logout(login::LogoutArgs),
    /// Show the cluster's health, jobs and training progress
    #[command(after_help = status::STATUS_EXAMPLES)]
    Status(status::StatusArgs),
    /// Silence known problems for a while
    #[command(subcommand)]
    Silence(silence::SilenceCommand),
    /// Show the current leader and whether a quorum confirms it
    #[command(after_help = quorum::LEADER_EXAMPLES)]
    Leader(AskArgs),
    /// Show each voter and how many may fail
    #[command(after_help = quorum::QUORUM_EXAMPLES)]
    Quorum(AskArgs),
    /// List the nodes' liveness and addresses, or watch for changes
    Members(members::MembersArgs),
    /// Diagnose connections and failure detection between nodes
    #[command(subcommand)]
    Mesh(mesh::MeshCommand),
    /// Run a command in a copy of this folder on the cluster
    Run(Box<job::run::RunCommandArgs>),
    /// Submit, list, cancel and retry jobs
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Manage Raft: voters, leadership and snapshots
    #[command(subcommand)]
    Raft(raft::RaftCommand),
    /// Inspect and manage the job queue as a whole
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// List, import, export, promote and reject models
    #[command(subcommand)]
    Model(model::ModelCommand),
    /// List each configuration's players by strength
    Ratings(ratings::RatingsArgs),
    /// Choose what the cluster learns, and with which share of its time
    #[command(subcommand)]
    Learn(learn::LearnCommand),
    /// Read and write cluster-wide settings
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Acquire and release cluster-wide locks
    #[command(subcommand)]
    Lock(lock::LockCommand),
    /// Create, check and restore backups of the state, networks and games
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Save, inspect and restore the cluster's state, without any weights
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Recover from a lost quorum using one surviving voter
    Recover(recover::RecoverArgs),
    /// Follow the cluster's events, or search past ones
    #[command(subcommand)]
    Events(events::EventsCommand),
    /// Collect every node's state and log into one archive
    Diagnose(diagnose::DiagnoseArgs),
    /// Examine the data directory of a stopped node
    #[command(subcommand)]
    Inspect(inspect::InspectCommand),
    /// Manage the tokens that let new nodes join
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Manage the keys that let people and programs use the API
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Show, renew and revoke certificates
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Check the rules, count moves, draw positions
    #[command(subcommand)]
    Rules(rules::RulesCommand),
    /// Play a game against the computer
    Play(play::PlayArgs),
    /// Answer requests for moves over HTTP
    Serve(serve::ServeArgs),
    /// Play by a text protocol on standard input and output
    Engine(engine::EngineArgs),
    /// Record games of a model playing against itself
    Selfplay(local::selfplay::SelfplayArgs),
    /// Train a network on recorded games
    Train(local::train::TrainArgs),
    /// Compare two players in a match
    Match(local::matches::MatchArgs),
    /// Play a round robin and compute Elo ratings
    Tournament(local::matches::TournamentArgs),
    /// Make proven positions, and score players on them
    #[command(subcommand)]
    Tactics(local::tactics::TacticsCommand),
    /// Compare two ways of learning, with several seeds
    Experiment(local::experiment::ExperimentArgs),
    /// Adapt a trained network to another board or number of players
    Transfer(local::transfer::TransferArgs),
    /// Benchmark a CPU or GPU and check its results
    Measure(local::measure::MeasureArgs),
    /// List, pull, push, inspect and export recorded games
    #[command(subcommand)]
    Data(data::DataCommand),
    /// Draw charts of a cluster, or of a folder of games and networks
    Report(report::ReportArgs),
    /// Generate a shell completion script
    Completions(completions::CompletionsArgs),
    /// Write the man pages
    Manual(completions::ManualArgs),
    /// Explain a command, such as `riftmesh help job submit`
    Help {
        /// Command to explain; omit it to list the main commands
        command: Vec<String>,
        /// List all commands
        #[arg(long, conflicts_with = "command")]
        all: bool,
    },
}

pub fn main() -> Exit {
    BUILD.declare();
    // The kernel names a process after the path that it was started by, which for our children is /proc/self/exe. The
    // name only helps people who look at `top`, so a failure is no reason to stop.
    #[cfg(target_os = "linux")]
    rustix::thread::set_name(c"riftmesh").ok();
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // Caught panics are reported as errors later, so do not print them here.
        if !is_panic_caught() {
            print(panic);
        }
    }));
    exit::finish(parse_and_run())
}

fn parse_and_run() -> Exit {
    let typed = match hidden::arguments() {
        Ok(typed) => typed,
        Err(error) => return fail(&error, Exit::Failed),
    };
    if typed.len() < 2 {
        eprint_line(help::WELCOME);
        return Exit::Usage;
    }
    if let Some(child) = job::child_command(&typed[1..]) {
        return run_to_exit(Command::Job(child));
    }
    let complete = match node::config_file::complete(Cli::command(), typed) {
        Ok(complete) => complete,
        Err(error) => return fail(&error, Exit::Usage),
    };
    match parse(complete) {
        Ok((cli, matches)) => match common::devices::prepare(&matches) {
            Ok(()) => run_to_exit(cli.command),
            Err(error) => fail(&error, Exit::Failed),
        },
        Err(error) => help::explain(&error),
    }
}

fn run_to_exit(command: Command) -> Exit {
    // These commands start nodes or servers themselves, so the advice to ask another node would mislead.
    let starts_servers = matches!(
        command,
        Command::Up(_)
            | Command::Node(node::NodeCommand::Run(_))
            | Command::Service(_)
            | Command::Serve(_)
            | Command::Backup(backup::BackupCommand::Verify(_))
    );
    let outcome = catch_fault(|| run(command)).unwrap_or_else(|fault| Err(fault.into()));
    outcome.unwrap_or_else(|error| match error.downcast_ref() {
        Some(failure) if !starts_servers => report_failure(failure),
        _ => fail(&error, Exit::Failed),
    })
}

fn fail(error: &anyhow::Error, exit: Exit) -> Exit {
    eprint_line(&format!("error: {}", format_error_chain(error)));
    exit
}

fn parse(words: Vec<OsString>) -> Result<(Cli, clap::ArgMatches), clap::Error> {
    let matches = Cli::command().try_get_matches_from(words)?;
    options::apply_wide(&matches);
    let cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut Cli::command()))?;
    Ok((cli, matches))
}

/// Formats an error with its causes, skipping a cause that the message already ends with.
fn format_error_chain(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

fn run(command: Command) -> anyhow::Result<Exit> {
    match command {
        Command::Up(args) => up::run(&args),
        Command::Node(command) => node::run(command),
        Command::Cluster(command) => cluster::run(&command),
        Command::Service(command) => {
            service::run(&command).or_else(|error| Ok(help::explain(&error.downcast()?)))
        }
        Command::Rollout(args) => rollout::run(&args),
        Command::Login(args) => login::run(&args),
        Command::Logout(args) => login::logout(&args),
        Command::Manual(args) => completions::manual(&args, Cli::command()),
        Command::Status(args) => status::run(&args),
        Command::Silence(command) => silence::run(command),
        Command::Leader(args) => quorum::leader(&args),
        Command::Quorum(args) => quorum::run(&args),
        Command::Members(args) => members::run(&args),
        Command::Mesh(command) => mesh::run(&command),
        Command::Run(args) => job::run::run(*args),
        Command::Job(command) => job::run(command),
        Command::Raft(command) => raft::run(&command),
        Command::Queue(command) => queue::run(&command),
        Command::Learn(command) => learn::run(command),
        Command::Model(command) => model::run(&command),
        Command::Config(command) => config::run(command),
        Command::Lock(command) => lock::run(command),
        Command::Backup(command) => backup::run(&command),
        Command::Snapshot(command) => snapshot::run(&command),
        Command::Recover(args) => recover::run(&args),
        Command::Events(command) => events::run(&command),
        Command::Diagnose(args) => diagnose::run(&args),
        Command::Inspect(command) => inspect::run(&command),
        Command::Token(command) => token::run(command),
        Command::Key(command) => key::run(command),
        Command::Cert(command) => cert::run(command),
        Command::Rules(command) => rules::run(&command),
        Command::Play(args) => play::run(&args),
        Command::Serve(args) => serve::run(&args),
        Command::Engine(args) => engine::run(&args),
        Command::Selfplay(args) => local::selfplay::run(&args),
        Command::Train(args) => local::train::run(&args),
        Command::Match(args) => local::matches::run(&args),
        Command::Tactics(command) => local::tactics::run(&command),
        Command::Experiment(args) => local::experiment::run(&args),
        Command::Tournament(args) => local::matches::tournament(&args),
        Command::Transfer(args) => local::transfer::run(&args),
        Command::Measure(args) => local::measure::run(&args),
        Command::Data(command) => data::run(&command),
        Command::Ratings(args) => ratings::run(&args),
        Command::Report(args) => report::run(&args),
        Command::Completions(args) => completions::run(&args, Cli::command()),
        Command::Help { command, all } => Ok(help::run(&command, all)),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory};

    use super::{Cli, format_error_chain};

    fn leaves(command: &Command, path: &str) -> Vec<(String, Command)> {
        let path = format!("{path} {}", command.get_name());
        let mut below = command.get_subcommands().peekable();
        if below.peek().is_none() {
            return vec![(path, command.clone())];
        }
        below.flat_map(|one| leaves(one, &path)).collect()
    }

    /// Every command that contacts a cluster has an example and a `--json` option.
    #[test]
    fn commands_to_a_cluster_have_examples() {
        let root = Cli::command();
        let asking = [
            "status", "leader", "quorum", "members", "mesh", "node", "token", "cert", "job", "run",
            "queue", "model", "config", "lock", "events", "cluster",
        ];
        for family in asking {
            for (path, command) in leaves(root.find_subcommand(family).unwrap(), "riftmesh") {
                if command.is_hide_set() {
                    continue;
                }
                let local =
                    ["riftmesh node run", "riftmesh cluster create"].contains(&path.as_str());
                let shown = command.get_after_help().map(ToString::to_string);
                let shown = shown.unwrap_or_default();
                assert!(local || shown.contains("Example"), "{path}: {shown}");
                let json = command.get_arguments().any(|one| one.get_id() == "json");
                assert!(local || json, "{path}");
            }
        }
    }

    #[test]
    fn error_cause_is_printed_once() {
        let full = || std::io::Error::other("no space left");
        let named = anyhow::Error::new(full()).context("cannot write x: no space left");
        assert_eq!(format_error_chain(&named), "cannot write x: no space left");
        let plain = anyhow::Error::new(full()).context("cannot write x");
        assert_eq!(format_error_chain(&plain), "cannot write x: no space left");
    }

    /// clap checks the whole tree of commands: clashing names, bad defaults, missing values.
    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }
}
