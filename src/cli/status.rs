//! `status`: shows the cluster's health, jobs and training progress.

use riftmesh_api::answers::{Health, LeaderAnswer, ProgressAnswer, QuorumAnswer, StatusAnswer};

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::status::{leader_line, quorum_line, rating};
use crate::output::{Colour, age, count, paint, print_line, table};

/// The examples in `status --help`.
pub const STATUS_EXAMPLES: &str = "\
Examples:
  riftmesh status
  riftmesh status --addr 127.0.0.1:7701              as another node sees it
  riftmesh status --json
Exit codes: 0 healthy, 1 degraded: it says what is missing, 2 no quorum, 3 no node answered";

/// The examples in `leader --help`.
pub const LEADER_EXAMPLES: &str = "\
Examples:
  riftmesh leader
  riftmesh leader --json
Exit codes: 0 a quorum confirms it, 2 it is not known or not confirmed, 3 no node answered";

/// The examples in `quorum --help`.
pub const QUORUM_EXAMPLES: &str = "\
Examples:
  riftmesh quorum
  riftmesh quorum --json
Exit codes: 0 all voters are up, 1 one is down, 2 no quorum, 3 no node answered";

/// Runs `status`.
pub fn status(args: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(args, "/v1/status", print_status, |status: &StatusAnswer| {
        status.health.into()
    })
}

/// Runs `leader`.
pub fn leader(args: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(
        args,
        "/v1/leader",
        |leader: &LeaderAnswer| print_line(&leader_line(leader)),
        |leader| {
            if leader.confirmed {
                Exit::Ok
            } else {
                Exit::NoQuorum
            }
        },
    )
}

/// Runs `quorum`.
pub fn quorum(args: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(args, "/v1/quorum", print_quorum, |quorum: &QuorumAnswer| {
        let missing = quorum.voters.iter().any(|voter| voter.up == Some(false));
        match (quorum.confirmed, missing) {
            (false, _) => Exit::NoQuorum,
            (true, true) => Exit::Failed,
            (true, false) => Exit::Ok,
        }
    })
}

fn print_status(status: &StatusAnswer) {
    let colour = match status.health {
        Health::Healthy => Colour::Green,
        Health::Degraded => Colour::Yellow,
        Health::NoQuorum => Colour::Red,
    };
    let cluster = status.cluster.as_deref().unwrap_or("(not founded)");
    print_line(&format!(
        "cluster {cluster}: {}",
        paint(colour, &status.health.to_string())
    ));
    for problem in &status.problems {
        print_line(&format!("  {}", paint(Colour::Yellow, problem)));
    }
    print_line(&leader_line(&status.leader));
    print_line(&quorum_line(&status.quorum));
    print_line(&format!(
        "members {} of {} up, {} with {}",
        status.members_up,
        status.members,
        count(status.sessions, "worker session"),
        count(status.slots as usize, "slot")
    ));
    let jobs = &status.jobs;
    print_line(&format!(
        "jobs {} running, {} ready, {} waiting, {} done, {} dead",
        jobs.running, jobs.ready, jobs.waiting, jobs.done, jobs.dead
    ));
    let progress = status.progress.iter();
    progress.for_each(|progress| print_line(&progress_lines(progress)));
}

/// Formats a configuration's training progress and champion.
fn progress_lines(progress: &ProgressAnswer) -> String {
    let champion = progress.champion.as_ref().map_or_else(
        || "the untrained network".to_owned(),
        |champion| {
            format!(
                "#{} {} rated {}",
                champion.number,
                champion.model.short(),
                rating(champion.rating_milli_elo)
            )
        },
    );
    let promoted = progress
        .verdicts
        .iter()
        .filter(|verdict| verdict.promoted)
        .count();
    format!(
        "{} {}: {} games, {} rows\n  champion {champion}; {}, {}",
        progress.configuration,
        progress.phase,
        progress.games,
        progress.rows,
        count(progress.verdicts.len(), "verdict"),
        count(promoted, "promotion")
    )
}

fn print_quorum(quorum: &QuorumAnswer) {
    print_line(&quorum_line(quorum));
    table(
        &[
            "VOTER", "ID", "ADDRESS", "ROLE", "GOSSIP", "LAG", "LAST ACK",
        ],
        quorum.voters.iter().map(|voter| {
            vec![
                voter.name.clone(),
                voter.node.to_string(),
                voter.address.clone(),
                if voter.leader { "leader" } else { "follower" }.to_owned(),
                match voter.up {
                    Some(true) => "up",
                    Some(false) => "down",
                    None => "unknown",
                }
                .to_owned(),
                voter
                    .lag
                    .map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
                age(voter.contact_ms),
            ]
        }),
    );
}
