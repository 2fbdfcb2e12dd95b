//! `mesh`: diagnoses the SWIM membership from one node's point of view.

mod testify;

use std::io::BufRead;
use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use riftmesh_api::answers::{
    CertificateAnswer, Envelope, MeshLine, PingAnswer, PingRequest, QuorumAnswer, TimingAnswer,
};
use riftmesh_api::client::{AskError, Asker};
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, NodeId, Role};
use riftmesh_transport::PeerTraffic;
use serde::{Deserialize, Serialize};

use self::testify::TestifyArgs;
use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::nodes::find;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::cli::common::units::micros;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, is_open, json, print_line};

/// A ping counts as lost after this time.
const PING_TIMEOUT: Duration = Duration::from_millis(1_000);

/// The maximum value of `--count`.
const PINGS_MAX: u32 = 10_000;

/// The `mesh` family.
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
    Events {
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
    },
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

/// Options of `mesh ping`.
#[derive(Debug, Args)]
pub struct PingArgs {
    /// Name or id of the node, as `riftmesh members` lists it
    node: String,
    /// Number of pings
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=i64::from(PINGS_MAX)))]
    count: u32,
    /// Time between pings
    #[arg(long, value_parser = parse_duration, default_value = "1s")]
    interval: Duration,
    #[command(flatten)]
    ask: AskArgs,
}

/// Runs a `mesh` command.
pub fn run(command: &MeshCommand) -> anyhow::Result<Exit> {
    match command {
        MeshCommand::Ping(args) => run_ping(args),
        MeshCommand::Events {
            follow,
            node,
            count,
            ask,
        } => events(*follow, node.as_deref(), *count, ask),
        MeshCommand::Timing(ask) => run_timing(ask),
        MeshCommand::Leave { force, ask } => leave(*force, ask),
        MeshCommand::Testify(args) => testify::run(args),
    }
}

/// Runs `mesh ping`.
fn run_ping(args: &PingArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    ping(args).or_else(|error| Ok(report_failure(&error)))
}

/// Runs `mesh timing`.
fn run_timing(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, "/v1/mesh/timing", print_timing, |_| Exit::Ok)
}

/// The output of `mesh ping --json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct PingReport {
    from: String,
    to: String,
    node: NodeId,
    address: String,
    sent: u32,
    lost: u32,
    /// The shortest round trip among the answered pings, in microseconds.
    min_us: Option<u64>,
    median_us: Option<u64>,
    max_us: Option<u64>,
    /// The traffic between the two nodes since the sender started, including these pings.
    traffic: Option<PeerTraffic>,
}

impl PingReport {
    fn new(from: &str, to: &str, pings: &[PingAnswer], first: &PingAnswer) -> Self {
        let mut answered: Vec<_> = pings.iter().filter_map(|ping| ping.rtt_us).collect();
        answered.sort_unstable();
        let lost = pings.len() - answered.len();
        Self {
            from: from.to_owned(),
            to: to.to_owned(),
            node: first.node,
            address: first.address.clone(),
            sent: u32::try_from(pings.len()).unwrap_or(u32::MAX),
            lost: u32::try_from(lost).unwrap_or(u32::MAX),
            min_us: answered.first().copied(),
            median_us: answered.get(answered.len() / 2).copied(),
            max_us: answered.last().copied(),
            traffic: pings.last().and_then(|ping| ping.traffic),
        }
    }

    fn lines(&self) -> Vec<String> {
        let percent = 100 * u64::from(self.lost) / u64::from(self.sent.max(1));
        let counts = format!("{} sent, {} lost ({percent} %)", self.sent, self.lost);
        let times = match (self.min_us, self.median_us, self.max_us) {
            (Some(min), Some(median), Some(max)) => {
                let (min, median, max) = (micros(min), micros(median), micros(max));
                Some(format!("round trip min {min}, median {median}, max {max}"))
            }
            _ => None,
        };
        let traffic = self.traffic.as_ref().map(format_traffic);
        [counts].into_iter().chain(times).chain(traffic).collect()
    }
}

fn format_traffic(traffic: &PeerTraffic) -> String {
    let (sent, received) = (
        HumanBytes(traffic.bytes_sent),
        HumanBytes(traffic.bytes_received),
    );
    format!(
        "so far {sent} sent, {received} received; calls {} made, {} answered; datagrams {} sent, {} received",
        traffic.calls_made,
        traffic.calls_answered,
        traffic.datagrams_sent,
        traffic.datagrams_received
    )
}

fn ping(args: &PingArgs) -> Result<Exit, AskError> {
    let asker = Asker::new(&args.ask.addr);
    let members = asker.get("/v1/members")?.answer;
    let node = find(&args.node, members).map_err(AskError::Refused)?.node;
    let request = PingRequest {
        node,
        timeout_ms: u64::try_from(PING_TIMEOUT.as_millis()).unwrap_or(u64::MAX),
    };
    let once = || asker.post::<PingAnswer>("/v1/mesh/ping", &request);
    let first = once()?;
    let as_text = !args.ask.json;
    if as_text {
        let (from, address) = (&first.name, &first.answer.address);
        print_line(&format!("from {from} to {} at {address}", args.node));
    }
    let mut pings = Vec::new();
    for number in 1..=args.count {
        if number > 1 {
            std::thread::park_timeout(args.interval);
        }
        let ping = once()?.answer;
        if as_text {
            print_line(&format!("{number}: {}", outcome(&ping)));
        }
        pings.push(ping);
        if !is_open() {
            break;
        }
    }
    let report = PingReport::new(&first.name, &args.node, &pings, &first.answer);
    if as_text {
        report.lines().iter().for_each(|line| print_line(line));
    } else if let Err(error) = json(&report) {
        eprint_line(&format!("error: {error}"));
    }
    Ok(Exit::of(report.lost == 0))
}

fn outcome(ping: &PingAnswer) -> String {
    match (ping.rtt_us, &ping.lost) {
        (Some(rtt), _) => micros(rtt),
        (None, Some(why)) => format!("lost: {why}"),
        (None, None) => "lost".to_owned(),
    }
}

fn events(
    follow: bool,
    node: Option<&str>,
    count: Option<u64>,
    ask: &AskArgs,
) -> anyhow::Result<Exit> {
    let asker = Asker::new(&ask.addr);
    // Filter by id, because a node's first events are recorded before its name is known.
    let id = node.map(|wanted| resolve_id(&asker, wanted));
    let path = format!("/v1/mesh/events?follow={follow}");
    let lines = match asker.stream(&path) {
        Ok(lines) => lines,
        Err(error) => return Ok(report_failure(&error)),
    };
    exit_when_stdout_closes()?;
    let mut left = count.unwrap_or(u64::MAX);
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
        eprint_line("the node ended the stream; ask another one with --addr, or again");
    }
    Ok(Exit::of(!follow))
}

/// Resolves a node name to its id. Falls back to the text itself, which may be an id prefix or the name of a former
/// member.
fn resolve_id(asker: &Asker, wanted: &str) -> String {
    let members = asker.get("/v1/members").ok();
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
        } => format!(
            "{}: {name} ({node}) {what}",
            relative_time(*at, wall_clock())
        ),
    }
}

fn print_timing(timing: &TimingAnswer) {
    timing_lines(timing)
        .iter()
        .for_each(|line| print_line(line));
}

fn timing_lines(timing: &TimingAnswer) -> [String; 5] {
    let after = |ms| Millis(ms).to_string();
    [
        format!(
            "a machine may be frozen for {}; nobody takes it for dead",
            after(timing.pause_tolerance_ms)
        ),
        format!(
            "a process dies and its machine lives: down {} after two others saw its port closed, jobs ready again soon after",
            after(timing.closed_port_ms)
        ),
        format!(
            "a machine falls silent: down everywhere within {}",
            after(timing.silent_down_ms)
        ),
        format!(
            "    and its jobs ready again within {}",
            after(timing.silent_jobs_ms)
        ),
        format!(
            "the leader alone does not hear a worker: jobs ready again after {}",
            after(timing.unheard_jobs_ms)
        ),
    ]
}

/// The response to a leave request: the node's id.
#[derive(Debug, Serialize, Deserialize)]
struct Leaving(NodeId);

fn leave(force: bool, ask: &AskArgs) -> anyhow::Result<Exit> {
    let asker = Asker::new(&ask.addr);
    let left = may_leave(&asker, force).and_then(|()| asker.post("/v1/mesh/leave", &()));
    let envelope: Envelope<Leaving> = match left {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
    if ask.json {
        json(&envelope)?;
    } else {
        print_line(&format!("{} leaves", envelope.name));
    }
    Ok(Exit::Ok)
}

/// Refuses to let a voter leave unless the other voters form a quorum. A worker may always leave.
fn may_leave(asker: &Asker, force: bool) -> Result<(), AskError> {
    let own: Envelope<CertificateAnswer> = asker.get("/v1/certificate")?;
    if force || own.answer.role != Role::Voter {
        return Ok(());
    }
    let quorum: QuorumAnswer = asker.get("/v1/quorum")?.answer;
    if !quorum.voters.iter().any(|voter| voter.node == own.node) {
        return Ok(());
    }
    match quorum.failure_tolerance {
        Some(1..) => Ok(()),
        Some(0) => Err(AskError::Refused(format!(
            "{} is a voter, and the others are no quorum without it; use --force to leave anyway",
            own.name
        ))),
        None => Err(AskError::Refused(
            "no quorum could be confirmed, so the cluster may need this voter; use --force to leave anyway"
                .to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_api::answers::MeshHappening;

    use super::*;

    fn ping(rtt_us: Option<u64>) -> PingAnswer {
        PingAnswer {
            node: NodeId(7),
            address: "10.0.0.7:7700".to_owned(),
            rtt_us,
            lost: rtt_us.is_none().then(|| "no answer within 1s".to_owned()),
            traffic: None,
        }
    }

    /// Lost pings are counted, and excluded from the round-trip times.
    #[test]
    fn pings_are_summarized() {
        let mut pings = [Some(900), None, Some(12_345), Some(1_000)].map(ping);
        pings[3].traffic = Some(PeerTraffic {
            bytes_sent: 2_048,
            bytes_received: 3 << 20,
            calls_made: 4,
            calls_answered: 3,
            datagrams_sent: 2,
            datagrams_received: 1,
        });
        let report = PingReport::new("v1", "w1", &pings, &pings[0]);
        assert_eq!(
            report.lines(),
            [
                "4 sent, 1 lost (25 %)",
                "round trip min 0.90 ms, median 1.00 ms, max 12.34 ms",
                "so far 2.00 KiB sent, 3.00 MiB received; calls 4 made, 3 answered; datagrams 2 sent, 1 received",
            ]
        );
        assert_eq!(outcome(&pings[1]), "lost: no answer within 1s");
        let silent = [ping(None)];
        let report = PingReport::new("v1", "w1", &silent, &silent[0]);
        assert_eq!(report.lines(), ["1 sent, 1 lost (100 %)"]);
    }

    /// Events are filtered by name or id prefix, and gaps are always shown.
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
        assert!(format_event(&line).ends_with("ago: gpu-1 (4f1c000000000000) is suspected"));
    }
}
