//! `raft`: manages Raft membership, leadership and snapshots.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use riftmesh_api::answers::{
    Envelope, MemberAnswer, MemberChangeAnswer, MemberRequest, RaftAnswer, SnapshotAnswer,
};
use riftmesh_api::client::{AskError, Asker};
use riftmesh_base::LogIndex;
use riftmesh_base::duration::parse_duration;
use riftmesh_raft::{AutopilotReport, MemberOrder, MemberStatus, RaftRole, RaftStatus};

use crate::cli::Exit;
use crate::cli::common::nodes::{ResolvedNode, find};
use crate::cli::common::order::report_failure;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::{Colour, age, eprint_line, json, paint, print_line, table};

/// The interval at which an unfinished membership change is resent.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A voter that has not answered the leader for this long is missing.
const SILENCE_MS: u64 = 10_000;

/// The `raft` family.
#[derive(Debug, Subcommand)]
pub enum RaftCommand {
    /// Show the voters and learners, their replication progress, and the responding node's log
    #[command(after_help = "\
Example:
  riftmesh raft status --addr 127.0.0.1:7701    that voter's view; only the leader knows the lags
Exit codes: 0 all voters answer, 1 one is missing or a change is half done, 2 no quorum, 3 no node answered")]
    Status(AskArgs),
    /// Add a node that replicates the log but does not vote
    #[command(after_help = ADD_EXAMPLES)]
    AddLearner(ChangeArgs),
    /// Add a voter. The node starts as a learner and votes once it has kept up for 10 s
    #[command(after_help = ADD_EXAMPLES)]
    AddVoter(ChangeArgs),
    /// Remove a voter or learner. A leader transfers leadership first
    #[command(after_help = "\
Example:
  riftmesh raft remove-voter v2    then stop it; to come back it needs a new data directory
The removal is refused if the remaining voters could not form a quorum.
Exit codes: 0 removed, 1 refused or not done in time, 3 no node answered, 4 outcome unknown")]
    RemoveVoter(ChangeArgs),
    /// Hand leadership to another voter
    #[command(after_help = "\
Example:
  riftmesh raft transfer-leader v3    or without a name, to the most up-to-date follower
Exit codes: 0 it leads, 1 refused, 3 no node answered or none could say, 4 outcome unknown")]
    TransferLeader {
        /// Name or id of the voter [default: the most up-to-date follower]
        node: Option<String>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Take a snapshot on the voter at --addr
    #[command(after_help = "\
Example:
  riftmesh raft snapshot --addr 127.0.0.1:7702
Exit codes: 0 it is on disk, 1 that node has no state, 3 no node answered or it was not made in time")]
    Snapshot(AskArgs),
}

const ADD_EXAMPLES: &str = "\
Example, replacing voter b with a new machine:
  riftmesh node run --dir data --name d --credential cluster.credential --listen 10.0.0.4:7700 \\
      --seeds 10.0.0.1:7700,10.0.0.3:7700     on the new machine, without --bootstrap-expect
  riftmesh raft add-voter d
  riftmesh raft remove-voter b
Exit codes: 0 done, 1 refused or not done in time (run it again to resume), 3 no node answered, 4 outcome unknown";

/// Options of the commands that change the Raft membership.
#[derive(Debug, Clone, Args)]
pub struct ChangeArgs {
    /// Name or id of the node, as `riftmesh members` lists it
    node: String,
    /// Time to wait for completion, such as 30s or 5m; run the command again to resume
    #[arg(long, value_parser = parse_duration, default_value = "2m")]
    wait: Duration,
    #[command(flatten)]
    ask: AskArgs,
}

/// Runs a `raft` command.
pub fn run(command: &RaftCommand) -> anyhow::Result<Exit> {
    match command {
        RaftCommand::Status(ask) => run_status(ask),
        RaftCommand::AddLearner(args) => run_add_learner(args),
        RaftCommand::AddVoter(args) => run_add_voter(args),
        RaftCommand::RemoveVoter(args) => run_remove_voter(args),
        RaftCommand::TransferLeader { node, ask } => transfer(node.as_deref(), ask),
        RaftCommand::Snapshot(ask) => run_snapshot(ask),
    }
}

/// Runs `raft status`.
fn run_status(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, "/v1/raft", print_status, health)
}

/// Runs `raft add-learner`.
fn run_add_learner(args: &ChangeArgs) -> anyhow::Result<Exit> {
    change(args, |found| {
        let (node, address) = found.to_add()?;
        Ok(MemberOrder::AddLearner { node, address })
    })
}

/// Runs `raft add-voter`.
fn run_add_voter(args: &ChangeArgs) -> anyhow::Result<Exit> {
    change(args, |found| {
        let (node, address) = found.to_add()?;
        Ok(MemberOrder::AddVoter { node, address })
    })
}

/// Runs `raft remove-voter`.
fn run_remove_voter(args: &ChangeArgs) -> anyhow::Result<Exit> {
    change(args, |found| {
        found.check_unambiguous()?;
        Ok(MemberOrder::Remove { node: found.node })
    })
}

/// Runs `raft snapshot`.
fn run_snapshot(ask: &AskArgs) -> anyhow::Result<Exit> {
    match Asker::new(&ask.addr).post::<SnapshotAnswer>("/v1/raft/snapshot", &()) {
        Ok(envelope) if ask.json => json(&envelope).map(|()| Exit::Ok),
        Ok(envelope) => {
            let index = envelope.answer.index;
            print_line(&format!(
                "snapshot up to entry {index} on {}",
                envelope.name
            ));
            Ok(Exit::Ok)
        }
        Err(error) => Ok(report_failure(&error)),
    }
}

/// Repeats a membership change until it completes or times out. Each step requires that no other change has intervened.
fn change(
    args: &ChangeArgs,
    order: impl FnOnce(&ResolvedNode) -> Result<MemberOrder, String>,
) -> anyhow::Result<Exit> {
    let asker = Asker::new(&args.ask.addr);
    let (order, seen) = match prepare(&asker, &args.node, order) {
        Ok(prepared) => prepared,
        Err(error) => return Ok(report_failure(&error)),
    };
    let outcome = send_until_done(
        &asker,
        order,
        seen,
        Instant::now() + args.wait,
        args.ask.json,
    );
    outcome.or_else(|error| Ok(report_failure(&error)))
}

fn prepare(
    asker: &Asker,
    wanted: &str,
    order: impl FnOnce(&ResolvedNode) -> Result<MemberOrder, String>,
) -> Result<(MemberOrder, Option<LogIndex>), AskError> {
    // Read the membership index first, so that the leader detects any change made after the name is resolved.
    let seen = asker
        .get::<RaftAnswer>("/v1/raft")?
        .answer
        .status
        .members_index;
    let members = asker.get::<Vec<MemberAnswer>>("/v1/members")?.answer;
    let found = find(wanted, members).map_err(AskError::Refused)?;
    Ok((order(&found).map_err(AskError::Refused)?, seen))
}

fn send_until_done(
    asker: &Asker,
    order: MemberOrder,
    seen: Option<LogIndex>,
    until: Instant,
    as_json: bool,
) -> Result<Exit, AskError> {
    let mut request = MemberRequest {
        order,
        expected: seen,
    };
    let mut said = String::new();
    loop {
        let envelope: Envelope<MemberChangeAnswer> = asker.post("/v1/raft/members", &request)?;
        let answer = &envelope.answer;
        let over = Instant::now() >= until;
        if answer.done || over {
            let printed = if as_json {
                json(&envelope)
            } else {
                print_line(&answer.said);
                Ok(())
            };
            printed.map_err(|error| AskError::Refused(error.to_string()))?;
            if !answer.done {
                eprint_line("not done yet; run the same command again to resume");
            }
            return Ok(if answer.done { Exit::Ok } else { Exit::Failed });
        }
        if said != answer.said {
            said.clone_from(&answer.said);
            eprint_line(&said);
        }
        request.expected = answer.members_index;
        std::thread::park_timeout(
            POLL_INTERVAL.min(until.saturating_duration_since(Instant::now())),
        );
    }
}

fn transfer(node: Option<&str>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let asker = Asker::new(&ask.addr);
    let to = node.map(|wanted| {
        prepare(&asker, wanted, |found| {
            Ok(MemberOrder::MoveLeader {
                to: Some(found.node),
            })
        })
    });
    let order = match to.transpose() {
        Ok(Some((order, _))) => order,
        Ok(None) => MemberOrder::MoveLeader { to: None },
        Err(error) => return Ok(report_failure(&error)),
    };
    let moved = send_until_done(&asker, order, None, Instant::now(), ask.json);
    moved.or_else(|error| Ok(report_failure(&error)))
}

fn health(answer: &RaftAnswer) -> Exit {
    let status = &answer.status;
    let missing = |member: &MemberStatus| {
        let silent = member.contact_age.is_none_or(|age| age.0 >= SILENCE_MS);
        member.voter && status.role == RaftRole::Leader && silent
    };
    if !status.has_quorum {
        Exit::NoQuorum
    } else if status.joint || status.members.iter().any(missing) {
        Exit::Failed
    } else {
        Exit::Ok
    }
}

fn print_status(answer: &RaftAnswer) {
    let status = &answer.status;
    print_line(&headline(status));
    if status.joint {
        let words = "a change of the members is half done: old and new voters both have to agree";
        print_line(&paint(Colour::Yellow, words));
    }
    let or_dash =
        |index: Option<LogIndex>| index.map_or_else(|| "-".to_owned(), |index| index.to_string());
    table(
        &[
            "NAME", "ID", "ADDRESS", "PART", "MATCHED", "LAG", "ANSWERED",
        ],
        status.members.iter().map(|member| {
            let id = member.node.to_string();
            let part = match (status.leader == Some(member.node), member.voter) {
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "learner",
            };
            vec![
                answer
                    .names
                    .get(&id)
                    .cloned()
                    .unwrap_or_else(|| "-".to_owned()),
                id,
                member.address.clone(),
                part.to_owned(),
                or_dash(member.matched),
                member
                    .lag
                    .map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
                age(member.contact_age.map(|age| age.0)),
            ]
        }),
    );
    print_line(&format!(
        "log to {}, committed {}, applied {}, snapshot {}, purged {}; sync p50 {:.2} ms, p99 {:.2} ms",
        or_dash(status.last_log),
        or_dash(status.committed),
        or_dash(status.applied),
        or_dash(status.snapshot),
        or_dash(status.purged),
        status.sync_p50_micros as f64 / 1e3,
        status.sync_p99_micros as f64 / 1e3,
    ));
    print_autopilot(&answer.autopilot, status.role);
    if let Some(reason) = &status.dead {
        print_line(&paint(
            Colour::Red,
            &format!("consensus has died there: {reason}"),
        ));
    }
}

fn print_autopilot(report: &AutopilotReport, role: RaftRole) {
    match (&report.problem, &report.last) {
        _ if !report.enabled => print_line("autopilot off (setting autopilot.enabled)"),
        _ if role != RaftRole::Leader => print_line("autopilot on; ask the leader for details"),
        (Some(problem), _) => {
            print_line(&paint(Colour::Yellow, &format!("autopilot on; {problem}")))
        }
        (None, Some(last)) => print_line(&format!("autopilot on; last: {last}")),
        (None, None) => print_line("autopilot on; nothing to do"),
    }
}

/// Formats a line such as `leader of term 12 with 3 voters (1 may fail), members of entry 40`.
fn headline(status: &RaftStatus) -> String {
    let voters = status.members.iter().filter(|member| member.voter).count();
    let members = status
        .members_index
        .map_or_else(|| "none yet".to_owned(), |index| format!("entry {index}"));
    format!(
        "{} of term {} with {voters} voters ({} may fail), members of {members}",
        status.role,
        status.term,
        status.failure_tolerance()
    )
}
