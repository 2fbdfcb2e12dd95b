//! `status`: shows the cluster's health, jobs and training progress.

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use riftmesh_api::answers::{ClusterStatus, Envelope, Health, ProgressAnswer};
use riftmesh_api::client::{AskError, CallFailure};
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;

use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::problems::problem_lines;
use crate::output::status::{leader_line, quorum_line, rating};
use crate::output::{Colour, count, eprint_line, json, paint, print_freshness, print_line};

/// The examples in `status --help`.
pub const STATUS_EXAMPLES: &str = "\
Examples:
  riftmesh status
  riftmesh status --addr 127.0.0.1:7701              as another node sees it
  riftmesh status --wait healthy --timeout 10m       between two restarts
  riftmesh status --json
Notes and silenced problems leave the cluster healthy.
Exit codes: 0 healthy or as awaited, 1 degraded, 2 no quorum, 3 no node answered";

/// The pause between two queries of `--wait`.
const POLL_EVERY: Duration = Duration::from_millis(500);

/// The options of `status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Ask again until the cluster is healthy, or has a quorum
    #[arg(long, value_name = "STATE")]
    wait: Option<Awaited>,
    /// Stop waiting after this time, and exit with the code of the last state
    #[arg(long, requires = "wait", value_parser = parse_duration, default_value = "5m")]
    timeout: Duration,
    /// Show every problem, not only the first three of each kind
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Awaited {
    Healthy,
    Quorum,
}

impl StatusArgs {
    fn accepts(&self, health: Health) -> bool {
        match self.wait {
            Some(Awaited::Quorum) => health != Health::NoQuorum,
            Some(Awaited::Healthy) | None => health == Health::Healthy,
        }
    }
}

/// Runs `status`.
pub fn run(args: &StatusArgs) -> anyhow::Result<Exit> {
    let envelope = match fetch(args) {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
    if args.ask.json {
        json(&envelope)?;
    } else {
        print_status(&envelope.answer, args.all);
        print_freshness(&envelope);
    }
    let health = envelope.answer.health;
    Ok(if args.accepts(health) {
        Exit::Ok
    } else {
        health.into()
    })
}

/// Asks once, or with `--wait` until the answer is the awaited one or the time is up.
fn fetch(args: &StatusArgs) -> Result<Envelope<ClusterStatus>, AskError> {
    let (mut asker, began, mut shown) = (args.ask.asker(), Instant::now(), String::new());
    if args.wait.is_some() {
        // This loop does the waiting at a rate limit, so that --timeout holds.
        asker = asker.with_patience(None);
    }
    loop {
        let outcome = asker.get::<ClusterStatus>("/v1/status");
        let obstacle = match &outcome {
            _ if args.wait.is_none() => return outcome,
            Err(CallFailure::Refused(_)) => return outcome,
            Ok(envelope) if args.accepts(envelope.answer.health) => return outcome,
            Ok(envelope) => obstacle(&envelope.answer),
            Err(_) => "no node gives its status".to_owned(),
        };
        let left = args.timeout.saturating_sub(began.elapsed());
        if left.is_zero() {
            eprint_line(&format!("gave up after {}", Millis::from(args.timeout)));
            return outcome;
        }
        if obstacle != shown {
            eprint_line(&format!("waiting, {} left: {obstacle}", Millis::from(left)));
            shown = obstacle;
        }
        std::thread::park_timeout(POLL_EVERY.min(left));
    }
}

fn obstacle(status: &ClusterStatus) -> String {
    let worst = status
        .problem_details
        .iter()
        .find(|problem| problem.needs_attention());
    worst.map_or_else(
        || status.health.to_string(),
        |problem| format!("{} {}", problem.code, problem.subject),
    )
}

fn print_status(status: &ClusterStatus, all: bool) {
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
    for line in problem_lines(&status.problem_details, all) {
        print_line(&line);
    }
    // A node of an older build sends only sentences.
    if status.problem_details.is_empty() {
        for problem in &status.problems {
            print_line(&format!("  {}", paint(Colour::Yellow, problem)));
        }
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

/// Formats a configuration's training progress, share of the time and champion.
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
    let share = progress.learning.as_ref().map(|learning| {
        format!(
            "\n  share {:.0} %: {}",
            learning.share * 100.0,
            learning.reason
        )
    });
    format!(
        "{} {}: {} games, {} rows{}\n  champion {champion}; {}, {}",
        progress.configuration,
        progress.phase,
        progress.games,
        progress.rows,
        share.unwrap_or_default(),
        count(progress.verdicts.len(), "verdict"),
        count(promoted, "promotion")
    )
}
