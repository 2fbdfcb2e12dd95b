//! Changes the Raft members or their leader, and waits for the change to complete.

use std::time::{Duration, Instant};

use clap::Args;
use riftmesh_api::answers::{
    Envelope, MemberChangeAnswer, MemberRequest, QuorumAnswer, RaftAnswer,
};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_base::duration::parse_duration;
use riftmesh_base::{LogIndex, Millis, NodeId};
use riftmesh_raft::{MemberOrder, would_have_quorum};

use crate::cli::Exit;
use crate::cli::common::nodes::{ResolvedNode, fetch_members, resolve};
use crate::cli::common::query::AskArgs;
use crate::cli::data::lose_last_copies;
use crate::output::{eprint_line, print_answer, print_line};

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
pub fn change(
    args: &ChangeArgs,
    order: impl FnOnce(&ResolvedNode) -> Result<MemberOrder, String>,
) -> anyhow::Result<Exit> {
    let client = args.ask.client();
    // Read the membership index first, so that the leader detects any change made after the name is resolved.
    let raft: RaftAnswer = client.get("/v1/raft")?.answer;
    let found = resolve(&args.node, &client.get("/v1/members")?)?;
    let order = order(&found).map_err(AskError::Refused)?;
    let seen = raft.status.members_index;
    let until = Instant::now() + args.wait;
    send_until_done(&client, order, seen, until, args.ask.json)
}

pub fn send_until_done(
    client: &ApiClient,
    order: MemberOrder,
    seen: Option<LogIndex>,
    until: Instant,
    as_json: bool,
) -> anyhow::Result<Exit> {
    let mut request = MemberRequest {
        order,
        expected: seen,
    };
    let mut last_printed = String::new();
    loop {
        let envelope: Envelope<MemberChangeAnswer> = client.post("/v1/raft/members", &request)?;
        let answer = &envelope.answer;
        let over = Instant::now() >= until;
        if answer.done || over {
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
        std::thread::park_timeout(
            POLL_INTERVAL.min(until.saturating_duration_since(Instant::now())),
        );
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

pub fn remove_voter(args: &RemoveVoterArgs) -> anyhow::Result<Exit> {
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

pub fn transfer_leader(node: Option<&str>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let client = ask.client();
    let to = node
        .map(|wanted| resolve(wanted, &fetch_members(ask)?))
        .transpose()?;
    let order = MemberOrder::MoveLeader {
        to: to.map(|found| found.node),
    };
    send_until_done(&client, order, None, Instant::now(), ask.json)
}
