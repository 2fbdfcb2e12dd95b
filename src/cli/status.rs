//! `status`: shows the cluster's health, jobs and training progress.

use riftmesh_api::answers::{Health, MemberAnswer, ProgressAnswer, StatusAnswer};
use riftmesh_base::Role;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::status::{leader_line, quorum_line, rating};
use crate::output::{Colour, count, paint, print_line};

/// The examples in `status --help`.
pub const STATUS_EXAMPLES: &str = "\
Examples:
  riftmesh status
  riftmesh status --addr 127.0.0.1:7701              as another node sees it
  riftmesh status --json
Exit codes: 0 healthy, 1 degraded: it says what is missing, 2 no quorum, 3 no node answered";

/// Runs `status`.
pub fn run(args: &AskArgs) -> anyhow::Result<Exit> {
    let print = |status: &StatusAnswer| print_status(status, departed_workers(args, status));
    ask_and_print(args, "/v1/status", print, |status: &StatusAnswer| {
        status.health.into()
    })
}

/// Counts the workers that left gracefully, which `status.members` includes. A voter that left still counts as a
/// member, because the quorum depends on it.
fn departed_workers(args: &AskArgs, status: &StatusAnswer) -> usize {
    let absent = status.members.saturating_sub(status.members_up);
    match status.health {
        // Any other absent member would have degraded the cluster.
        Health::Healthy => absent,
        Health::Degraded if absent > 0 => {
            let members = args
                .asker()
                .get::<Vec<MemberAnswer>>("/v1/members?read=stale");
            let members = members.map(|envelope| envelope.answer).unwrap_or_default();
            let has_left =
                |member: &&MemberAnswer| member.state == "left" && member.role != Some(Role::Voter);
            members.iter().filter(has_left).count().min(absent)
        }
        // Without a quorum, a second query could double the wait.
        Health::Degraded | Health::NoQuorum => 0,
    }
}

fn print_status(status: &StatusAnswer, departed: usize) {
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
        status.members - departed,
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
