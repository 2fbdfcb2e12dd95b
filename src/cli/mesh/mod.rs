//! `mesh`: diagnoses the SWIM membership from one node's point of view.

mod ping;

use std::io::BufRead;
use std::path::PathBuf;

use anyhow::bail;
use clap::{Args, Subcommand};
use riftmesh_api::answers::{CertificateAnswer, MeshLine, QuorumAnswer, TimingAnswer};
use riftmesh_api::client::ApiClient;
use riftmesh_base::{Millis, NodeId, Role};
use riftmesh_node::compose::exit_evidence::SupervisedNode;

use self::ping::PingArgs;
use crate::cli::Exit;
use crate::cli::common::access::ignoring_login;
use crate::cli::common::members::find;
use crate::cli::common::query::{AskArgs, print_done, print_of_node};
use crate::cli::node::config_file;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, is_open, json, local_date, print_line, print_text};

#[derive(Debug, Subcommand)]
pub enum MeshCommand {
    /// Measure QUIC round-trip times from the node at --addr to another node
    #[command(after_help = "\
Examples:
  riftmesh mesh ping gpu-1
  riftmesh mesh ping 4f1c9a --count 100 --json
Connection setup is not timed. Specify the node by name, id or id prefix.
Exit codes: 0 every answer came, 1 one was lost or there is no such node, 3 no node answered this command")]
    Ping(PingArgs),
    /// List the membership events a node has seen: joins, suspicions, failures, departures, address changes
    #[command(after_help = "\
Examples:
  riftmesh mesh events                       the last thousand
  riftmesh mesh events --follow --node gpu-1 --json
Each node reports its own observations since it started. A `gap` line marks missed events.
Exit codes: 0 shown, or the count was reached, 1 the node ended the stream, 3 no node answered")]
    Events(EventsArgs),
    /// Show how long it takes to detect a failed node and requeue its jobs
    #[command(after_help = "\
Example:
  riftmesh mesh timing
All times derive from `node run --pause-tolerance`. If nodes disagree they log it, and the shortest applies to all.
Exit codes: 0 shown, 3 the node does not answer")]
    Timing(AskArgs),
    /// Shut down the node at --addr gracefully: it returns its jobs, notifies the others and exits
    #[command(after_help = "\
Example:
  riftmesh mesh leave --addr 127.0.0.1:7700    on the machine itself
The node's state becomes `left`. It keeps its identity if restarted with the same directory, as systemd does with
Restart=always. Use `node retire` to remove a node permanently.
Exit codes: 0 it leaves, 1 refused: the quorum needs this voter (see --force), 3 it does not answer")]
    #[command(mut_arg("addr", ignoring_login))]
    Leave {
        /// Leave even if the remaining voters may not form a quorum
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Announce that a node on this machine has crashed, so that the others need not wait for a timeout
    #[command(after_help = "\
Example:
  riftmesh mesh testify --dir /var/lib/riftmesh/node --config /etc/riftmesh/node.toml
Meant for supervisors such as the systemd unit; `riftmesh up` does it automatically. The node's key signs the message.
Exit codes: 0 a member was notified, 1 none was, the node is still running, or no node has run there")]
    Testify(TestifyArgs),
}

pub fn run(command: &MeshCommand) -> anyhow::Result<Exit> {
    match command {
        MeshCommand::Ping(args) => ping::run(args),
        MeshCommand::Events(args) => events(args),
        MeshCommand::Timing(ask) => {
            print_of_node(ask, &ask.client().get("/v1/mesh/timing")?, print_timing)
        }
        MeshCommand::Leave { force, ask } => leave(*force, ask),
        MeshCommand::Testify(args) => announce_exit(args),
    }
}

fn print_timing(timing: &TimingAnswer) {
    let frozen = Millis(timing.pause_tolerance_ms);
    let closed = Millis(timing.closed_port_ms);
    let unheard = Millis(timing.unheard_jobs_ms);
    let (down, ready) = (Millis(timing.silent_down_ms), Millis(timing.silent_jobs_ms));
    let text = format!(
        "a machine may be frozen for {frozen} without being declared down\n\
         a process dies but its machine stays up: down {closed} after two others saw its port closed, jobs ready \
         again soon after\n\
         a machine falls silent: down everywhere within {down}\n    and its jobs ready again within {ready}\n\
         only the leader loses contact with a worker: jobs ready again after {unheard}"
    );
    text.lines().for_each(print_text);
}

/// Asks the first node that responds to leave. Never falls back to another address, which would stop an unchecked node.
fn leave(force: bool, ask: &AskArgs) -> anyhow::Result<Exit> {
    const FORCE: &str = "use --force to leave anyway";
    let client = ask.client();
    let (own, node) = client.get_and_pin::<CertificateAnswer>("/v1/certificate")?;
    if !force && own.answer.role == Role::Voter {
        // A voter may leave only if the other voters form a quorum.
        let quorum: QuorumAnswer = node.get("/v1/quorum")?.answer;
        let is_voter = quorum.voters.iter().any(|voter| voter.node == own.node);
        match quorum.failure_tolerance {
            Some(0) if is_voter => bail!(
                "{} is a voter, and the others do not form a quorum without it; {FORCE}",
                own.name
            ),
            None if is_voter => {
                bail!("no quorum could be confirmed, so the cluster may need this voter; {FORCE}")
            }
            _ => {}
        }
    }
    let envelope = node.post::<NodeId>("/v1/mesh/leave", &())?;
    print_done(ask, &envelope, &format!("{} leaves", envelope.name))
}

#[derive(Debug, Args)]
pub struct TestifyArgs {
    /// Data directory of the crashed node. Default: the one in --config, or `riftmesh-node`
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The node's `node run --config` file; the seeds in it are notified too
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The cluster's credential, if the node was started with it and --config does not name it
    #[arg(long)]
    credential: Option<PathBuf>,
    /// Print the number of notified members as JSON
    #[arg(long)]
    json: bool,
}

fn announce_exit(args: &TestifyArgs) -> anyhow::Result<Exit> {
    let config = args.config.as_deref().map(config_file::node).transpose()?;
    let (dir, credential, seeds) = match config {
        Some(config) => (config.dir, config.credential, config.seeds.look_up_now()),
        None => ("riftmesh-node".into(), None, Vec::new()),
    };
    let node = SupervisedNode {
        dir: args.dir.clone().unwrap_or(dir),
        credential: args.credential.clone().or(credential),
        seeds,
    };
    let heard = node.announce_exit()?;
    match heard {
        heard if args.json => json(&serde_json::json!({"heard": heard}))?,
        0 => eprint_line(
            "no member could be notified; the others will detect the failure themselves",
        ),
        _ => print_line(&format!(
            "{heard} members were notified that the node's process is gone, and will tell the others"
        )),
    }
    Ok(Exit::of(heard > 0))
}

#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Keep printing new events until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// Only events about the node with this name or id prefix
    #[arg(long)]
    node: Option<String>,
    /// Exit after this many lines
    #[arg(long)]
    count: Option<u64>,
    #[command(flatten)]
    ask: AskArgs,
}

fn events(args: &EventsArgs) -> anyhow::Result<Exit> {
    let (ask, follow, client) = (&args.ask, args.follow, args.ask.client());
    // Filter by id, because a node's first events are recorded before its name is known.
    let id = args.node.as_ref().map(|wanted| resolve_id(&client, wanted));
    let path = format!("/v1/mesh/events?follow={follow}");
    let lines = client.stream(&path)?;
    exit_when_stdout_closes()?;
    let mut left = args.count.filter(|count| *count > 0).unwrap_or(u64::MAX);
    for text in lines.lines() {
        let text = text?;
        let line: MeshLine = serde_json::from_str(&text)?;
        if !id.as_ref().is_none_or(|id| concerns(&line, id)) {
            continue;
        }
        print_line(&if ask.json { text } else { format_event(&line) });
        left -= 1;
        if left == 0 || !is_open() {
            return Ok(Exit::Ok);
        }
    }
    if follow {
        eprint_line("the node ended the stream; ask another one with --addr, or try again");
    }
    Ok(Exit::of(!follow))
}

/// Resolves a node name to its id. Falls back to the text itself, which may be an id prefix or the name of a former
/// member.
fn resolve_id(client: &ApiClient, wanted: &str) -> String {
    let members = client.get("/v1/members").ok();
    let found = members.and_then(|members| find(wanted, members.answer).ok());
    found.map_or_else(|| wanted.to_lowercase(), |found| found.node.to_string())
}

/// True if `line` is about the node `id`. A gap matches every node.
fn concerns(line: &MeshLine, id: &str) -> bool {
    match line {
        MeshLine::Gap => true,
        MeshLine::Seen { node, name, .. } => name == id || node.to_string().starts_with(id),
    }
}

fn format_event(line: &MeshLine) -> String {
    match line {
        MeshLine::Gap => "gap: some events were missed".to_owned(),
        MeshLine::Seen {
            at,
            node,
            name,
            what,
            ..
        } => format!("{}: {name} ({node}) {what}", local_date(*at)),
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_api::answers::MeshHappening;
    use riftmesh_base::{Millis, NodeId};

    use super::*;

    #[test]
    fn events_are_filtered_by_node() {
        let line = MeshLine::Seen {
            at: Millis(1),
            node: NodeId(0x4f1c_0000_0000_0000),
            name: "gpu-1".to_owned(),
            generation: 1,
            what: MeshHappening::Suspected,
        };
        for (wanted, expected) in [
            ("gpu-1", true),
            ("4f1c", true),
            ("gpu", false),
            ("4f1d", false),
        ] {
            assert_eq!(concerns(&line, wanted), expected, "{wanted}");
        }
        assert!(concerns(&MeshLine::Gap, "gpu-1"));
        assert!(format_event(&line).ends_with("0: gpu-1 (4f1c000000000000) is suspected"));
    }
}
