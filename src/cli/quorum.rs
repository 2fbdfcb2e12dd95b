//! `quorum` and `leader`: show the voters, how many may fail, and which of them leads.

use riftmesh_api::answers::{LeaderAnswer, MemberAnswer, QuorumAnswer};
use riftmesh_base::Role;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_check};
use crate::output::status::{leader_line, quorum_line};
use crate::output::{Table, age, or_dash, print_line, print_text};

pub const QUORUM_EXAMPLES: &str = "\
Examples:
  riftmesh quorum
  riftmesh quorum --json
Exit codes: 0 all voters are up, 1 one is down, 2 no quorum, 3 no node answered";

pub fn run(args: &AskArgs) -> anyhow::Result<Exit> {
    let print = |quorum: &QuorumAnswer| {
        print_quorum(quorum);
        if quorum.confirmed {
            print_standing_by(args, quorum);
        }
    };
    ask_and_check(args, "/v1/quorum", print, |quorum: &QuorumAnswer| {
        if !quorum.confirmed {
            return Exit::NoQuorum;
        }
        Exit::of(quorum.voters.iter().all(|voter| voter.up != Some(false)))
    })
}

/// Names the nodes that have joined as voters and have no vote, whose join would otherwise look failed.
fn print_standing_by(args: &AskArgs, quorum: &QuorumAnswer) {
    let client = args.client();
    let members = client.get::<Vec<MemberAnswer>>("/v1/members?read=stale");
    for member in members.map_or_default(|members| members.answer) {
        let votes = quorum.voters.iter().any(|voter| voter.node == member.node);
        if member.role == Some(Role::Voter) && member.state == "up" && !votes {
            print_text(&format!(
                "{} stands by, until the voters can grow to an odd number or one is lost",
                member.name
            ));
        }
    }
}

fn print_quorum(quorum: &QuorumAnswer) {
    print_line(&quorum_line(quorum));
    Table::of(&quorum.voters)
        .whole("VOTER", |it| &it.name)
        .spare("ID", 2, |it| it.node)
        .spare("ADDRESS", 1, |it| &it.address)
        .whole("ROLE", |it| if it.leader { "leader" } else { "follower" })
        .whole("GOSSIP", |it| match it.up {
            Some(true) => "up",
            Some(false) => "down",
            None => "unknown",
        })
        .whole("LAG", |it| or_dash(it.lag))
        .whole("LAST ACK", |it| age(it.contact_ms))
        .print();
}

pub const LEADER_EXAMPLES: &str = "\
Examples:
  riftmesh leader
  riftmesh leader --json
Exit codes: 0 a quorum confirms it, 2 it is not known or not confirmed, 3 no node answered";

pub fn leader(args: &AskArgs) -> anyhow::Result<Exit> {
    let print = |leader: &LeaderAnswer| print_text(&leader_line(leader));
    let exit = |leader: &LeaderAnswer| {
        if leader.confirmed {
            Exit::Ok
        } else {
            Exit::NoQuorum
        }
    };
    ask_and_check(args, "/v1/leader", print, exit)
}
