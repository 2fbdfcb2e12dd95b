//! `members`: lists or watches the members of the mesh.

use std::time::Duration;

use clap::Args;
use riftmesh_api::answers::MemberAnswer;
use riftmesh_api::client::ApiClient;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, NodeId};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::cli::Exit;
use crate::cli::common::gpus;
use crate::cli::common::members::{
    MemberFilter, MemberList, builds, devices, format_address, format_state, load,
};
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::interrupt::exit_when_stdout_closes;
use crate::output::terminal::page;
use crate::output::{
    Table, eprint_line, is_ansi_terminal, is_open, micros, or_dash, print_line, shown_or,
    staleness, write,
};

/// Member fields that change constantly and are not reported as changes.
const VOLATILE_FIELDS: [&str; 5] = ["since_ms", "rtt_us", "drained_in_ms", "report", "told_ms"];

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
`riftmesh node list` shows what the nodes work on.

Examples:
  riftmesh members --state suspect,down
  riftmesh members --role worker --label big-memory
  riftmesh members --zone eu-west,eu-north
  riftmesh members --watch                       redrawn every second; through a pipe, a line for each change
  riftmesh members --watch --json --count 10     one object for each change; starts with all current members
Exit codes: 0 all that are shown are up or have left, 1 one is not, 3 no node answered")]
pub struct MembersArgs {
    #[command(flatten)]
    filter: MemberFilter,
    /// Keep showing changes until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Polling interval for --watch
    #[arg(long, value_parser = parse_duration, default_value = "1s", requires = "watch")]
    every: Duration,
    /// Exit after this many changes
    #[arg(long, requires = "watch")]
    count: Option<u64>,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(args: &MembersArgs) -> anyhow::Result<Exit> {
    let client = args.ask.client();
    let envelope = args.filter.fetch(&client)?;
    if args.watch {
        return watch(args, &client, envelope);
    }
    print_envelope(&args.ask, &envelope, |members| {
        print_line(&lines(members).join("\n"))
    })?;
    let fine = |member: &MemberAnswer| member.state == "up" || member.state == "left";
    Ok(Exit::of(envelope.answer.iter().all(fine)))
}

/// Polls the members. Redraws the table on a terminal, and otherwise prints each change.
fn watch(args: &MembersArgs, client: &ApiClient, first: MemberList) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    let redraw = !args.ask.json && is_ansi_terminal();
    let mut left = args.count.filter(|count| *count > 0).unwrap_or(u64::MAX);
    let mut before = Vec::new();
    let mut next = Some(first);
    loop {
        if let Some(envelope) = next {
            let changes = differences(&before, &envelope.answer, wall_clock());
            if redraw {
                let lines = lines(&envelope.answer);
                write(&page(&lines, staleness(&envelope).as_slice()));
            }
            for change in changes {
                if args.ask.json {
                    print_line(&serde_json::to_string(&change)?);
                } else if !redraw {
                    print_line(&change.to_string());
                }
                left -= 1;
                if left == 0 {
                    return Ok(Exit::Ok);
                }
            }
            if !is_open() {
                return Ok(Exit::Ok);
            }
            before = envelope.answer;
        }
        std::thread::park_timeout(args.every);
        let report = |error| eprint_line(&format!("error: {error}"));
        next = args.filter.fetch(client).map_err(report).ok();
    }
}

/// Returns the table of the members, and below it that of their GPUs.
fn lines(members: &[MemberAnswer]) -> Vec<String> {
    let (mut lines, found) = (table(members).lines(), gpus::gpus_of(members));
    if !found.is_empty() {
        lines.push(String::new());
        lines.extend(gpus::table(&found).lines());
    }
    lines
}

fn table(members: &[MemberAnswer]) -> Table<&MemberAnswer> {
    let table = Table::of(members)
        .whole("NAME", |it| &it.name)
        .wide("ID", |it| it.node)
        .whole("ROLE", |it| or_dash(it.role))
        .spare("ZONE", 3, |it| or_dash(it.zone.as_ref()))
        .whole("STATE", format_state)
        .spare("FOR", 2, |it| or_dash(it.since_ms.map(Millis)))
        .wide("INCARNATION", |it| or_dash(it.generation))
        .spare("ADDRESS", 1, format_address)
        .wide("HTTP", |it| or_dash(it.http.as_ref()))
        .spare("RTT", 4, |it| or_dash(it.rtt_us.map(micros)))
        .wide("SLOTS", |it| it.slots)
        .wide("JOBS", |it| it.jobs)
        .wide("LOAD", |it| or_dash(it.report.as_ref().map(load)))
        .wide("DEVICES", |it| {
            or_dash(it.report.as_ref().and_then(devices))
        });
    let version = |it: &MemberAnswer| or_dash(it.version.as_ref());
    if builds(members).len() > 1 {
        table.whole("VERSION", version)
    } else {
        table.spare("VERSION", 5, version)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct MemberChange {
    /// The time of the poll, in milliseconds since the Unix epoch.
    at: Millis,
    node: NodeId,
    name: String,
    change: ChangeKind,
    /// The old values of the changed fields, or `None` if the member appeared or is gone.
    before: Option<Map<String, Value>>,
    /// The new values of the changed fields: all fields for a new member, `None` for a member that is gone.
    now: Option<Map<String, Value>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum ChangeKind {
    Appeared,
    Changed,
    Gone,
}

impl std::fmt::Display for MemberChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.name, self.node)?;
        let text = |fields: &Option<Map<String, Value>>, name: &str| match fields
            .as_ref()
            .and_then(|fields| fields.get(name))
        {
            Some(Value::String(text)) => text.clone(),
            other => shown_or(other, "nothing"),
        };
        match self.change {
            ChangeKind::Appeared => write!(f, " is there: {}", text(&self.now, "state")),
            ChangeKind::Gone => f.write_str(" is gone"),
            ChangeKind::Changed => {
                let names = self.now.iter().flat_map(Map::keys);
                for (at, name) in names.enumerate() {
                    let comma = if at == 0 { ":" } else { "," };
                    let (before, now) = (text(&self.before, name), text(&self.now, name));
                    write!(f, "{comma} {name} {before} -> {now}")?;
                }
                Ok(())
            }
        }
    }
}

/// Returns the fields whose changes are reported.
fn fields(member: &MemberAnswer) -> Map<String, Value> {
    let all = serde_json::json!(member);
    let mut fields = all.as_object().cloned().unwrap_or_default();
    fields.retain(|name, _| !VOLATILE_FIELDS.contains(&name.as_str()));
    fields
}

fn differences(before: &[MemberAnswer], now: &[MemberAnswer], at: Millis) -> Vec<MemberChange> {
    let change = |member: &MemberAnswer, change, before, now| MemberChange {
        at,
        node: member.node,
        name: member.name.clone(),
        change,
        before,
        now,
    };
    let mut changes = Vec::new();
    for member in now {
        let mut new = fields(member);
        let Some(known) = before.iter().find(|known| known.node == member.node) else {
            changes.push(change(member, ChangeKind::Appeared, None, Some(new)));
            continue;
        };
        let mut old = fields(known);
        new.retain(|name, value| old.get(name) != Some(value));
        old.retain(|name, _| new.contains_key(name));
        if !new.is_empty() {
            changes.push(change(member, ChangeKind::Changed, Some(old), Some(new)));
        }
    }
    let is_listed = |known: &MemberAnswer| now.iter().any(|member| member.node == known.node);
    let gone = before.iter().filter(|known| !is_listed(known));
    changes.extend(gone.map(|member| change(member, ChangeKind::Gone, None, None)));
    changes
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use riftmesh_api::answers::{DeviceReport, LoadReport, NodeReport, ReportAnswer};
    use riftmesh_base::{Role, SessionId};

    use super::*;

    fn member(node: u64, name: &str) -> MemberAnswer {
        MemberAnswer {
            node: NodeId(node),
            name: name.to_owned(),
            role: Some(Role::Worker),
            address: format!("10.0.0.{node}:7700"),
            state: "up".to_owned(),
            generation: Some(1_800_000_000_000),
            version: Some("0.1.0".to_owned()),
            rtt_us: Some(1_234),
            labels: vec!["big".to_owned()],
            since_ms: Some(61_000),
            session: Some(SessionId(3)),
            slots: 4,
            jobs: 2,
            ..MemberAnswer::default()
        }
    }

    #[test]
    fn watch_ignores_volatile_fields() {
        let (a, mut b, c) = (member(1, "a"), member(2, "b"), member(3, "c"));
        let before = [a.clone(), b.clone()];
        let mut ticking = a.clone();
        (ticking.since_ms, ticking.rtt_us) = (Some(62_000), None);
        assert_eq!(
            differences(&before, &[ticking.clone(), b.clone()], Millis(9)),
            []
        );
        (b.state, b.jobs, b.session) = ("suspect".to_owned(), 0, None);
        let changes = differences(&before, &[b, c], Millis(9));
        let lines: Vec<_> = changes.iter().map(ToString::to_string).collect();
        assert_eq!(
            lines,
            [
                "b (0000000000000002): jobs 2 -> 0, session s3 -> null, state up -> suspect",
                "c (0000000000000003) is there: up",
                "a (0000000000000001) is gone",
            ]
        );
        assert_eq!(
            serde_json::to_string(&changes[0]).unwrap(),
            "{\"at\":9,\"node\":\"0000000000000002\",\"name\":\"b\",\"change\":\"changed\",\
             \"before\":{\"jobs\":2,\"session\":\"s3\",\"state\":\"up\"},\
             \"now\":{\"jobs\":0,\"session\":null,\"state\":\"suspect\"}}"
        );
    }

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        filter: MemberFilter,
    }

    #[test]
    fn filters_select_matching_members() {
        let (a, mut b, mut c) = (member(1, "a"), member(2, "gpu-b"), member(3, "gpu-c"));
        (b.state, b.labels) = ("down".to_owned(), Vec::new());
        (c.draining, c.role) = (true, Some(Role::Voter));
        (b.zone, c.zone) = (Some("eu".to_owned()), Some("eu-west".to_owned()));
        let shown = |line: &str| {
            let words = std::iter::once("members").chain(line.split_whitespace());
            let filter = Line::try_parse_from(words).unwrap().filter;
            let members = [&a, &b, &c].into_iter();
            let names = members.filter(|member| filter.admits(member));
            names.map(|member| member.name.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(shown(""), ["a", "gpu-b", "gpu-c"]);
        assert_eq!(shown("--state down,suspect"), ["gpu-b"]);
        assert_eq!(shown("--role worker"), ["a", "gpu-b"]);
        assert_eq!(shown("--label big"), ["a", "gpu-c"]);
        assert_eq!(shown("--label big,quiet"), [""; 0]);
        assert_eq!(shown("--name gpu"), ["gpu-b", "gpu-c"]);
        assert_eq!(shown("--zone eu"), ["gpu-b"]);
        assert_eq!(shown("--zone us,eu-west"), ["gpu-c"]);
        assert_eq!(shown("--draining"), ["gpu-c"]);
        assert_eq!(shown("--name gpu --state up"), ["gpu-c"]);
        assert!(Line::try_parse_from(["members", "--state", "asleep"]).is_err());
    }

    #[test]
    fn row_shows_every_column() {
        let mut drained = member(1, "a");
        (drained.draining, drained.jobs) = (true, 0);
        drained.zone = Some("rack-3".to_owned());
        let columns = [
            "a",
            "0000000000000001",
            "worker",
            "rack-3",
            "up, drained",
            "1m01s",
            "1800000000000",
            "10.0.0.1:7700",
            "-",
            "1.23 ms",
            "4",
            "0",
            "35% mem 50%",
            "2x NVIDIA H200, 1x NVIDIA L4",
            "0.1.0",
        ];
        let device = |index, model: &str| DeviceReport {
            index,
            model: model.to_owned(),
            driver: "570.86".to_owned(),
            memory_mib: 143_771,
            memory_used_mib: 1_000,
            busy_percent: Some(97),
            ..DeviceReport::default()
        };
        drained.report = Some(ReportAnswer {
            age_ms: 1_500,
            report: NodeReport {
                devices: vec![
                    device(0, "NVIDIA H200"),
                    device(1, "NVIDIA L4"),
                    device(2, "NVIDIA H200"),
                ],
                load: LoadReport {
                    cores: 16,
                    cpu_percent: 35,
                    memory_mib: 2_000,
                    memory_used_mib: 1_000,
                },
            },
        });
        let lines = table(std::slice::from_ref(&drained)).lines_within(None);
        let cells = lines[1].split("  ").map(str::trim);
        assert_eq!(Vec::from_iter(cells.filter(|it| !it.is_empty())), columns);
        drained.jobs = 1;
        assert_eq!(format_state(&drained), "up, draining");
    }
}
