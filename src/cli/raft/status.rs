//! `raft status`: shows the Raft members and their replication progress.

use riftmesh_api::answers::RaftAnswer;
use riftmesh_raft::{AutopilotReport, MemberStatus, RaftRole, RaftStatus};

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_check};
use crate::output::{Colour, Table, age, or_dash, paint, print_text};

/// A voter that has not answered the leader for this long is missing.
const SILENCE_MS: u64 = 10_000;

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_check(ask, "/v1/raft", print_status, health)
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
    print_text(&headline(status));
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
    print_autopilot(&answer.autopilot, status.role);
    if let Some(reason) = &status.dead {
        print_text(&paint(
            Colour::Red,
            &format!("consensus has died there: {reason}"),
        ));
    }
}

fn print_autopilot(report: &AutopilotReport, role: RaftRole) {
    match (&report.problem, &report.last) {
        _ if !report.enabled => print_text("autopilot off (setting autopilot.enabled)"),
        _ if role != RaftRole::Leader => print_text("autopilot on; ask the leader for details"),
        (Some(problem), _) => {
            print_text(&paint(Colour::Yellow, &format!("autopilot on; {problem}")))
        }
        (None, Some(last)) => print_text(&format!("autopilot on; last: {last}")),
        (None, None) => print_text("autopilot on; nothing to do"),
    }
}

/// Formats a line such as `leader of term 12 with 3 voters, members of entry 40`.
fn headline(status: &RaftStatus) -> String {
    let voters = status.members.iter().filter(|member| member.voter).count();
    let members = status
        .members_index
        .map_or_else(|| "none yet".to_owned(), |index| format!("entry {index}"));
    format!(
        "{} of term {} with {voters} voters, members of {members}",
        status.role, status.term
    )
}
