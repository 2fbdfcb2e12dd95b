//! `raft`: manages Raft membership, leadership and snapshots.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use riftmesh_api::answers::{
    Envelope, MemberChangeAnswer, MemberRequest, QuorumAnswer, RaftAnswer, SnapshotAnswer,
};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_base::duration::parse_duration;
use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::{MemberOrder, MemberStatus, RaftRole, would_have_quorum};

use crate::cli::Exit;
use crate::cli::common::members::{ResolvedNode, fetch_members, resolve};
use crate::cli::common::query::{AskArgs, ask_and_check, print_done};
use crate::cli::data::lose_last_copies;
use crate::output::{
    Colour, Table, age, eprint_line, or_dash, paint, print_answer, print_line, print_text, shown_or,
};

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
The removal is refused if the remaining voters could not form a quorum, or if it
has the last copy of a file: `riftmesh node drain v2 --wait 1h` moves its files.
Exit codes: 0 removed, 1 refused or not done in time, 3 no node answered, 4 outcome unknown")]
    RemoveVoter(RemoveVoterArgs),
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

pub fn run(command: &RaftCommand) -> anyhow::Result<Exit> {
    match command {
        RaftCommand::Status(ask) => ask_and_check(ask, "/v1/raft", print_status, health),
        RaftCommand::AddLearner(args) => change(args, |found| {
            let (node, address) = found.to_add()?;
            Ok(MemberOrder::AddLearner { node, address })
        }),
        RaftCommand::AddVoter(args) => change(args, |found| {
            let (node, address) = found.to_add()?;
            Ok(MemberOrder::AddVoter { node, address })
        }),
        RaftCommand::RemoveVoter(args) => remove_voter(args),
        RaftCommand::TransferLeader { node, ask } => transfer_leader(node.as_deref(), ask),
        RaftCommand::Snapshot(ask) => {
            let made: Envelope<SnapshotAnswer> = ask.client().post("/v1/raft/snapshot", &())?;
            let (index, name) = (made.answer.index, &made.name);
            let line = format!("snapshot up to entry {index} on {name}");
            print_done(ask, &made, &line)
        }
    }
}

/// The interval at which an unfinished membership change is resent.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Args)]
pub struct ChangeArgs {
    /// Name or id of the node, as `riftmesh members` lists it
    node: String,
    /// Time to wait for completion, such as 30s or 5m; run the command again to resume
    #[arg(long, value_parser = parse_duration, default_value = "2m")]
    wait: Duration,
    #[command(flatten)]
    pub ask: AskArgs,
}

/// Repeats a membership change until it completes or times out. Each step requires that no other change has intervened.
fn change(
    args: &ChangeArgs,
    order: impl FnOnce(&ResolvedNode) -> Result<MemberOrder, String>,
) -> anyhow::Result<Exit> {
    let client = args.ask.client();
    // Read the membership index first, so that the leader detects any change made after the name is resolved.
    let raft: RaftAnswer = client.get("/v1/raft")?.answer;
    let found = resolve(&args.node, &client.get("/v1/members")?)?;
    let order = order(&found).map_err(AskError::Refused)?;
    let expected = raft.status.members_index;
    let request = MemberRequest { order, expected };
    send_until_done(&client, request, args.wait, args.ask.json)
}

fn send_until_done(
    client: &ApiClient,
    mut request: MemberRequest,
    wait: Duration,
    as_json: bool,
) -> anyhow::Result<Exit> {
    let until = Instant::now() + wait;
    let mut last_printed = String::new();
    loop {
        let envelope: Envelope<MemberChangeAnswer> = client.post("/v1/raft/members", &request)?;
        let answer = &envelope.answer;
        let left = until.saturating_duration_since(Instant::now());
        if answer.done || left.is_zero() {
            print_answer(as_json, &envelope, || print_line(&answer.said))?;
            if !answer.done {
                eprint_line("not done yet; run the same command again to resume");
            }
            return Ok(Exit::of(answer.done));
        }
        if last_printed != answer.said {
            last_printed.clone_from(&answer.said);
            eprint_line(&last_printed);
        }
        request.expected = answer.members_index;
        std::thread::park_timeout(POLL_INTERVAL.min(left));
    }
}

#[derive(Debug, Args)]
pub struct RemoveVoterArgs {
    /// Remove it although it has the last copy of some files
    #[arg(long)]
    lose_files: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

fn remove_voter(args: &RemoveVoterArgs) -> anyhow::Result<Exit> {
    change(&args.change, |found| {
        found.check_unambiguous()?;
        if args.lose_files {
            lose_files(&args.change.ask, found.node).map_err(|error| error.to_string())?;
        }
        Ok(MemberOrder::Remove { node: found.node })
    })
}

/// Gives up a voter's last copies, unless Raft would then not remove it.
fn lose_files(ask: &AskArgs, node: NodeId) -> Result<(), AskError> {
    let raft: RaftAnswer = ask.client().get("/v1/raft")?.answer;
    if raft.status.members.iter().all(|member| member.node != node) {
        return Err(AskError::Refused(
            "it is neither a voter nor a learner, so it keeps its files; `riftmesh node retire` removes a worker".to_owned(),
        ));
    }
    let quorum: QuorumAnswer = ask.client().get("/v1/quorum")?.answer;
    let others = quorum.voters.iter().filter(|voter| voter.node != node);
    let contacts = Vec::from_iter(others.map(|voter| voter.contact_ms.map(Millis)));
    if !would_have_quorum(&contacts) {
        return Err(AskError::Refused(
            "too few other voters answer for a quorum without it, so it stays and keeps its files; \
             `riftmesh quorum` lists them"
                .to_owned(),
        ));
    }
    lose_last_copies(ask, node)
}

fn transfer_leader(node: Option<&str>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let client = ask.client();
    let to = match node {
        Some(wanted) => Some(resolve(wanted, &fetch_members(ask)?)?.node),
        None => None,
    };
    let (order, expected) = (MemberOrder::MoveLeader { to }, None);
    let request = MemberRequest { order, expected };
    send_until_done(&client, request, Duration::ZERO, ask.json)
}

/// A voter that has not answered the leader for this long is missing.
const SILENCE_MS: u64 = 10_000;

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
    let (role, term) = (status.role, status.term);
    let voters = status.members.iter().filter(|member| member.voter).count();
    let entry = status.members_index.map(|index| format!("entry {index}"));
    let members = shown_or(entry, "none yet");
    print_text(&format!(
        "{role} of term {term} with {voters} voters, members of {members}"
    ));
    if status.joint {
        let words = "a membership change is in progress: old and new voters both have to agree";
        print_text(&paint(Colour::Yellow, words));
    }
    Table::of(&status.members)
        .whole("NAME", |it| or_dash(answer.names.get(&it.node.to_string())))
        .spare("ID", 2, |it| it.node)
        .spare("ADDRESS", 1, |it| &it.address)
        .whole("PART", |it| match status.leader {
            Some(leader) if leader == it.node => "leader",
            _ if it.voter => "voter",
            _ => "learner",
        })
        .whole("MATCHED", |it| or_dash(it.matched))
        .whole("LAG", |it| or_dash(it.lag))
        .whole("ANSWERED", |it| age(it.contact_age.map(|age| age.0)))
        .print();
    print_text(&format!(
        "log to {}, committed {}, applied {}, snapshot {}, purged {}; sync p50 {:.2} ms, p99 {:.2} ms",
        or_dash(status.last_log),
        or_dash(status.committed),
        or_dash(status.applied),
        or_dash(status.snapshot),
        or_dash(status.purged),
        status.sync_p50_micros as f64 / 1e3,
        status.sync_p99_micros as f64 / 1e3,
    ));
    let autopilot = &answer.autopilot;
    print_text(&match (&autopilot.problem, &autopilot.last) {
        _ if !autopilot.enabled => "autopilot off (setting autopilot.enabled)".to_owned(),
        _ if role != RaftRole::Leader => "autopilot on; ask the leader for details".to_owned(),
        (Some(problem), _) => paint(Colour::Yellow, &format!("autopilot on; {problem}")),
        (None, Some(last)) => format!("autopilot on; last: {last}"),
        (None, None) => "autopilot on; nothing to do".to_owned(),
    });
    if let Some(reason) = &status.dead {
        let words = format!("consensus has died there: {reason}");
        print_text(&paint(Colour::Red, &words));
    }
}
