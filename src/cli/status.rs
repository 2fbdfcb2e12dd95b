//! `status`: shows the cluster's health, jobs and training progress.

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use riftmesh_api::answers::{Envelope, Health, MemberAnswer, StatusAnswer};
use riftmesh_api::client::{ApiClient, AskError, CallFailure};
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::text::printable;

use crate::cli::Exit;
use crate::cli::common::gpus;
use crate::cli::common::members::builds;
use crate::cli::common::query::{AskArgs, cluster_name};
use crate::output::status::{
    leader_line, problem_lines, problem_lines_within, progress_table, quorum_line,
};
use crate::output::terminal::{TerminalSize, fitted_size, height, wrap};
use crate::output::{Colour, count, eprint_line, paint, print_answer, print_line, staleness};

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

/// The problems get this many rows even on a screen that is too small for the rest.
const PROBLEM_ROWS_MIN: usize = 3;

/// A terminal shows this many GPUs, unless it is asked for all.
const GPU_ROWS_MAX: usize = 4;

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Ask again until the cluster is healthy, or has a quorum
    #[arg(long, value_name = "STATE")]
    wait: Option<Awaited>,
    /// Stop waiting after this time, and exit with the code of the last state
    #[arg(long, requires = "wait", value_parser = parse_duration, default_value = "5m")]
    timeout: Duration,
    /// Show every problem and every GPU in full, however many lines that takes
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

pub fn run(args: &StatusArgs) -> anyhow::Result<Exit> {
    let envelope = fetch(args)?;
    print_answer(args.ask.json, &envelope, || {
        // Other routes add to the status, unless the cluster is in trouble.
        let client = args.ask.client().with_patience(None);
        let client = (envelope.answer.health != Health::NoQuorum).then_some(&client);
        print_line(&lines(&envelope, client, args.all).join("\n"));
    })?;
    let health = envelope.answer.health;
    Ok(if args.accepts(health) {
        Exit::Ok
    } else {
        health.into()
    })
}

/// Asks once, or with `--wait` until the answer is the awaited one or the time is up.
fn fetch(args: &StatusArgs) -> Result<Envelope<StatusAnswer>, AskError> {
    let (mut client, began, mut shown) = (args.ask.client(), Instant::now(), String::new());
    if args.wait.is_some() {
        // This loop does the waiting at a rate limit, so that --timeout holds.
        client = client.with_patience(None);
    }
    loop {
        let outcome = client.get::<StatusAnswer>("/v1/status");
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

fn obstacle(status: &StatusAnswer) -> String {
    let mut problems = status.problem_details.iter();
    match problems.find(|problem| problem.needs_attention()) {
        Some(worst) => format!("{} {}", worst.code, worst.subject),
        None => status.health.to_string(),
    }
}

/// Formats the status. On a terminal, the problems get the rows that the rest leaves, unless `all` is set.
fn lines(envelope: &Envelope<StatusAnswer>, client: Option<&ApiClient>, all: bool) -> Vec<String> {
    let (status, screen) = (&envelope.answer, fitted_size());
    let room = screen.map(|size| size.columns);
    let wrapped = |line: String| match room {
        Some(columns) => wrap(&line, "  ", columns),
        None => vec![line],
    };
    let head = wrapped(headline(status, client.and_then(cluster_name).as_deref()));
    let facts = cluster_lines(status).into_iter();
    let members = client.and_then(|client| client.get("/v1/members?read=stale").ok());
    let members: Vec<MemberAnswer> = members.map_or_default(|members| members.answer);
    let facts = facts.chain(mixed_builds(&members));
    let mut tail = Vec::from_iter(facts.flat_map(wrapped));
    let gpu_rows = screen.filter(|_| !all).map_or(usize::MAX, |_| GPU_ROWS_MAX);
    tail.extend(gpus::status_lines(&members, gpu_rows, room));
    tail.extend(progress_table(&status.progress, room));
    tail.extend(staleness(envelope).into_iter().flat_map(wrapped));

    let details = &status.problem_details;
    let columns = room.unwrap_or(TerminalSize::STANDARD.columns);
    let problems = match screen {
        Some(size) if !all => {
            // The shell's next prompt takes a row too.
            let used = height(&head, columns) + height(&tail, columns) + 1;
            let rows = size.rows.saturating_sub(used).max(PROBLEM_ROWS_MIN);
            problem_lines_within(details, TerminalSize { rows, columns })
        }
        _ => problem_lines(details, all, columns),
    };
    [head, problems, tail].concat()
}

fn mixed_builds(members: &[MemberAnswer]) -> Option<String> {
    let text = |(version, nodes)| format!("{} on {}", printable(version), count(nodes, "node"));
    let builds = Vec::from_iter(builds(members).into_iter().map(text));
    (builds.len() > 1).then(|| format!("builds differ: {}", builds.join(", ")))
}

fn headline(status: &StatusAnswer, name: Option<&str>) -> String {
    let colour = match status.health {
        Health::Healthy => Colour::Green,
        Health::Degraded => Colour::Yellow,
        Health::NoQuorum => Colour::Red,
    };
    let cluster = name
        .or(status.cluster.as_deref())
        .unwrap_or("(not founded)");
    let health = paint(colour, &status.health.to_string());
    format!("cluster {cluster}: {health}")
}

fn cluster_lines(status: &StatusAnswer) -> [String; 4] {
    let jobs = &status.jobs;
    [
        leader_line(&status.leader),
        quorum_line(&status.quorum),
        format!(
            "members {} of {} up, {} with {}",
            status.members_up,
            status.members,
            count(status.sessions, "worker session"),
            count(status.slots as usize, "slot")
        ),
        format!(
            "jobs {} running, {} ready, {} waiting, {} done, {} dead",
            jobs.running, jobs.ready, jobs.waiting, jobs.done, jobs.dead
        ),
    ]
}
