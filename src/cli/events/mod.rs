//! `events`: streams changes of the replicated state, and searches past events.

mod mqtt;
mod publish;

use std::io::BufRead;
use std::time::Duration;

use chrono::Local;
use clap::{Args, Subcommand};
use riftmesh_api::answers::EventLine;
use riftmesh_api::client::policy::HttpFailure;
use riftmesh_api::event_history::{EventKind, StoredEvent, StoredEventPage};
use riftmesh_base::Millis;
use riftmesh_base::text::printable;
use riftmesh_base::time::wall_clock;
use riftmesh_userio::time::{TypedTime, parse_moment};

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, parameter};
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, format_date, is_open, joined, local_date, non_empty, print_line};

#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Print events as they happen, or those of a past period
    #[command(after_help = "\
Examples:
  riftmesh events tail
  riftmesh events tail --json --count 100 > events.ndjson
  riftmesh events tail --after 4711
  riftmesh events tail --since 03:00 --until 04:00 --kind job --node gpu-7
  riftmesh events tail --since 12h --until now --kind leader,problem
Without a filter, each line is an entry of the log. With a filter, each line is an event from the voter's disk, which also has leader changes, the mesh and problems. Without --until, the command waits for more.
A `gap` line marks missed events: the node installed a snapshot, or this program was too slow or disconnected for too long.
Exit codes: 0 --count or --until was reached, 1 the node ended the stream or keeps no state, 3 no node answered")]
    Tail(TailArgs),
    /// Send the events of tasks to an MQTT broker, a webhook or a file
    #[command(after_help = publish::EXAMPLES)]
    Publish(publish::PublishArgs),
}

#[derive(Debug, Args)]
pub struct TailArgs {
    /// Start after this log index, to resume an earlier tail at any voter; voters keep the last 1,024 lines
    #[arg(long, conflicts_with = "EventFilterArgs")]
    after: Option<u64>,
    /// Exit after this many lines
    #[arg(long)]
    count: Option<u64>,
    #[command(flatten)]
    filter: EventFilterArgs,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(command: &EventsCommand) -> anyhow::Result<Exit> {
    let args = match command {
        EventsCommand::Publish(args) => return publish::run(args),
        EventsCommand::Tail(args) => args,
    };
    let count = args.count.filter(|count| *count > 0).unwrap_or(u64::MAX);
    if args.filter == EventFilterArgs::default() {
        follow_log(args.after, count, &args.ask)
    } else {
        follow_history(&args.filter, count, &args.ask)
    }
}

/// Prints at most `left` lines of the live stream.
fn follow_log(after: Option<u64>, mut left: u64, ask: &AskArgs) -> anyhow::Result<Exit> {
    let after_part = after.map_or_default(|after| format!("?after={after}"));
    let lines = ask.client().stream(&format!("/v1/events{after_part}"))?;
    exit_when_stdout_closes()?;

    let (mut last, mut ending) = (after, "the node ended the stream".to_owned());
    for line in lines.lines() {
        let line = match line {
            Ok(line) => line,
            Err(error) => {
                let failure = HttpFailure::from(ureq::Error::from(error));
                ending = format!("the stream broke off: {failure}");
                break;
            }
        };
        let event = serde_json::from_str::<serde_json::Value>(&line);
        if let Ok(event) = &event {
            last = event["applied"]["index"].as_u64().or(last);
        }
        if ask.json {
            print_line(&line);
        } else {
            print_entry(serde_json::from_value(event?)?);
        }
        left -= 1;
        if left == 0 || !is_open() {
            return Ok(Exit::Ok);
        }
    }
    eprint_line(&format!(
        "{ending}; ask another one with --addr, or try again"
    ));
    if let Some(last) = last {
        eprint_line(&format!(
            "`--after {last}` continues with the events that are missing"
        ));
    }
    Ok(Exit::Failed)
}

fn print_entry(line: EventLine) {
    match line {
        EventLine::Applied {
            index,
            effects,
            date,
            ..
        } => {
            let date = date.map_or_default(|date| format_date(Some(&date), Millis(0)) + "  ");
            print_line(&format!("{index} {date}{}", joined(effects, "; ")));
        }
        EventLine::Gap => print_line("gap: some events were missed"),
    }
}

const HISTORY_PATH: &str = "/v1/events/history";
const PAGE_DEADLINE: Duration = Duration::from_secs(7);
/// The interval at which new events are fetched. Voters write them sooner than this.
const POLL_INTERVAL: Millis = Millis(300);
/// The interval while nothing happens, which leaves half of a rate of 120/m to the key's other users.
const IDLE_INTERVAL: Millis = Millis(1_000);

#[derive(Debug, Default, PartialEq, Eq, Args)]
struct EventFilterArgs {
    /// Start at this local time or age: 03:00, "2026-12-24 03:00", 90m or now
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    since: Option<Millis>,
    /// Stop at this time; a time of day is the first one after --since
    #[arg(long, value_name = "TIME", value_parser = TypedTime::parse)]
    until: Option<TypedTime>,
    /// Only these kinds: job, node, mesh, leader, model, data, setting, lock, trust, problem, cluster
    #[arg(long, value_delimiter = ',')]
    kind: Vec<EventKind>,
    /// Only events of the node with this name or id, and of the jobs that it ran
    #[arg(long)]
    node: Option<String>,
}

impl EventFilterArgs {
    fn end(&self) -> Result<Option<Millis>, String> {
        let until = match (self.since, self.until) {
            (_, None) => return Ok(None),
            (None, Some(until)) => until.last_until(wall_clock(), &Local)?,
            (Some(since), Some(until)) => until.first_after(since, &Local)?,
        };
        if let Some(since) = self.since.filter(|since| *since > until) {
            let (since, until) = (local_date(since), local_date(until));
            return Err(format!("--since ({since}) is later than --until ({until})"));
        }
        Ok(Some(until))
    }

    fn path(&self, until: Option<Millis>, cursor: Option<u64>) -> String {
        let kinds = joined(self.kind.iter().map(|kind| kind.name()), ",");
        let parameters = parameter("since", self.since.map(|time| time.0))
            + &parameter("until", until.map(|time| time.0))
            + &parameter("kind", non_empty(&kinds))
            + &parameter("node", self.node.as_ref())
            + &parameter("cursor", cursor);
        format!("{HISTORY_PATH}?{}", parameters.trim_prefix('&'))
    }
}

/// Prints at most `count` of the events on one voter's disk.
fn follow_history(filter: &EventFilterArgs, count: u64, ask: &AskArgs) -> anyhow::Result<Exit> {
    let until = match filter.end() {
        Ok(until) => until,
        Err(error) => {
            eprint_line(&format!("error: {error}"));
            return Ok(Exit::Usage);
        }
    };
    exit_when_stdout_closes()?;

    // Cursors are valid at only one voter.
    let path = format!("{HISTORY_PATH}?limit=0");
    let (first, voter) = ask.client().get_and_pin::<StoredEventPage>(&path)?;
    if let Some((since, kept)) = filter.since.zip(first.answer.kept_since)
        && since < kept
    {
        let kept = local_date(kept);
        eprint_line(&format!("{} has events since {kept}", first.name));
    }
    let only_new = filter.since.is_none() && filter.until.is_none();
    let mut cursor = only_new.then_some(first.answer.end);
    let mut left = count;
    loop {
        let is_over = until.is_some_and(|until| until + POLL_INTERVAL <= wall_clock());
        let path = filter.path(until, cursor);
        let page: StoredEventPage = voter.get_within(&path, PAGE_DEADLINE)?.answer;
        if let bytes @ 1.. = page.lost_bytes {
            eprint_line(&format!(
                "warning: skipped {bytes} bytes of damaged or deleted events"
            ));
        }
        for event in &page.events {
            print_event(event, ask.json);
            left -= 1;
            if left == 0 || !is_open() {
                return Ok(Exit::Ok);
            }
        }
        cursor = Some(page.cursor);
        match (page.more, is_over) {
            (true, _) => {}
            (false, true) => break,
            (false, false) if page.events.is_empty() && until.is_none() => {
                std::thread::park_timeout(IDLE_INTERVAL.duration())
            }
            (false, false) => std::thread::park_timeout(POLL_INTERVAL.duration()),
        }
    }
    if left == count {
        eprint_line("no event matches");
    }
    Ok(Exit::Ok)
}

fn print_event(event: &StoredEvent, as_json: bool) {
    if as_json {
        return print_line(&serde_json::json!(event).to_string());
    }
    let (time, kind) = (local_date(event.unix_ms), event.kind.name());
    let runner = event.name.as_ref().filter(|_| event.kind == EventKind::Job);
    let runner = runner.map_or_default(|name| format!("{name}: "));
    let line = format!("{time}  {kind:<7}  {runner}{}", event.text);
    print_line(&printable(&line));
}
