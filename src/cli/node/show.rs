//! `node show` and `node list`: the details of one node, or the work of all.

use clap::Args;
use riftmesh_api::answers::{DeviceReport, GpuState, MemberAnswer, ProtocolRange, WorkAnswer};
use riftmesh_base::Millis;

use super::NamedNode;
use crate::cli::Exit;
use crate::cli::common::gpus;
use crate::cli::common::members::{
    MemberFilter, devices, fetch_members, find_member, format_address, format_state, is_running,
    load,
};
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::output::{Table, count, joined, micros, non_empty, or_dash, print_text, shown_or};

pub fn run(args: &NamedNode) -> anyhow::Result<Exit> {
    let members = fetch_members(&args.ask)?;
    let member = find_member(&args.node, &members)?;
    print_envelope(&args.ask, &members.with(member), |member| {
        for (name, value) in details(member) {
            print_text(&format!("{name:<12}{value}"));
        }
    })
}

fn details(member: &MemberAnswer) -> Vec<(&'static str, String)> {
    // The time is that of the state in the mesh, not that of a drain.
    let mut timed = member.clone();
    timed.state += &member
        .since_ms
        .map_or_default(|ms| format!(" for {}", Millis(ms)));
    let state = format_state(&timed);
    let taken_back = |ms| format!(", its jobs are taken back in {}", Millis(ms));
    let labels = non_empty(&member.labels.join(" "));
    let addresses = [vec![format_address(member)], member.advertised.clone()].concat();
    let record = member.work.as_ref();
    let work = match member.session {
        Some(session) => format!(
            "{}, {}, session {session}",
            count(member.jobs, "job"),
            count(member.slots.into(), "slot")
        ),
        None => "no session: it runs no jobs".to_owned(),
    };
    let mut lines = vec![
        ("name", member.name.clone()),
        ("id", member.node.to_string()),
        ("role", or_unknown(member.role)),
        (
            "state",
            state + &member.drained_in_ms.map_or_default(taken_back),
        ),
        ("address", addresses.join(", ")),
        ("http", or_unknown(member.http.as_ref())),
        ("incarnation", or_unknown(member.generation)),
        ("version", or_unknown(member.version.as_ref())),
        ("protocol", or_unknown(member.protocols.map(protocols))),
        ("round trip", or_unknown(member.rtt_us.map(micros))),
        ("work", work),
        ("outcomes", or_unknown(record.map(outcomes))),
        ("zone", shown_or(member.zone.as_ref(), "none")),
        ("labels", shown_or(labels, "none")),
    ];
    let withheld = |offers| format!("{offers}; see `riftmesh node allow`");
    let cooldown = record.and_then(|work| work.rests_for_ms).map(Millis);
    let optional = [
        ("may", member.rights.as_ref().map(ToString::to_string)),
        ("may not", member.withheld.as_ref().map(withheld)),
        ("drained for", record.and_then(|it| it.drained_for.clone())),
        ("trouble", record.and_then(|it| it.trouble.clone())),
        ("cooldown", cooldown.map(format_cooldown)),
    ];
    for (name, value) in optional {
        lines.extend(value.map(|value| (name, value)));
    }
    if let Some(reported) = &member.report {
        let (report, load) = (&reported.report, reported.report.load);
        let text = format!(
            "{} of {} cores, {} of {} MiB of memory, {} ago",
            percent(load.cpu_percent),
            load.cores,
            load.memory_used_mib,
            load.memory_mib,
            Millis(reported.age_ms),
        );
        lines.push(("load", text));
        lines.extend(
            report
                .devices
                .iter()
                .flat_map(|device| ["gpu", ""].into_iter().zip(gpu(device))),
        );
    }
    lines
}

fn or_unknown(value: Option<impl ToString>) -> String {
    shown_or(value, "unknown")
}

fn outcomes(work: &WorkAnswer) -> String {
    let done = count(work.done as usize, "job");
    let (failed, lost, returned, slow) = (work.failed, work.lost, work.returned, work.slow);
    format!("{done} done, {failed} failed, {lost} lost, {returned} returned; {slow} slow lately")
}

fn format_cooldown(left: Millis) -> String {
    match left {
        Millis(0) => "it gets one job at a time until one is done".to_owned(),
        left => format!("it gets no work for {left} because of that, then one job to try"),
    }
}

fn protocols(range: ProtocolRange) -> String {
    match (range.oldest, range.newest) {
        (oldest, newest) if oldest == newest => oldest.to_string(),
        (oldest, newest) => format!("{oldest} to {newest}"),
    }
}

fn percent(value: u8) -> String {
    format!("{value} %")
}

/// Returns a line about the GPU's work, and one with what its driver reports.
fn gpu(device: &DeviceReport) -> Vec<String> {
    let name = gpus::name(device);
    let (positions, rows) = (device.positions_per_second, device.rows_per_second);
    let work = match device.state {
        Some(GpuState::Failed) => {
            return vec![format!(
                "{name} failed its self-test; `riftmesh node logs` says why"
            )];
        }
        Some(state) => format!("{name} {state}, {positions} positions/s, {rows} rows/s"),
        None => name,
    };
    let (used, whole) = (device.memory_used_mib, device.memory_mib);
    let hardware = [
        non_empty(&device.model),
        non_empty(&device.driver).map(|driver| format!("driver {driver}")),
        (whole > 0).then(|| match used {
            0 => format!("{whole} MiB"),
            _ => format!("{used} of {whole} MiB"),
        }),
        (device.busy_percent).map(|busy| format!("busy {}", percent(busy))),
    ];
    vec![work, joined(hardware.into_iter().flatten(), ", ")]
}

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
`riftmesh members` shows how the nodes are connected.

Examples:
  riftmesh node list --active --role worker
  riftmesh node list --draining --json
Exit codes: 0 listed, 3 no node answered")]
pub struct ListArgs {
    #[command(flatten)]
    filter: MemberFilter,
    /// Omit nodes that are drained, down or have left
    #[arg(long)]
    active: bool,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn list(args: &ListArgs) -> anyhow::Result<Exit> {
    let mut envelope = args.filter.fetch(&args.ask.client())?;
    let is_listed =
        |member: &MemberAnswer| !args.active || (!member.draining && is_running(member));
    envelope.answer.retain(is_listed);
    print_envelope(&args.ask, &envelope, |members| print_nodes(members))
}

fn print_nodes(members: &[MemberAnswer]) {
    let labels = |it: &MemberAnswer| or_dash(non_empty(&it.labels.join(" ")));
    Table::of(members)
        .whole("NAME", |it| &it.name)
        .spare("ID", 5, |it| it.node)
        .whole("ROLE", |it| or_dash(it.role))
        .whole("STATE", format_state)
        .whole("JOBS", |it| it.jobs)
        .whole("SLOTS", |it| it.slots)
        .spare("TAKEN BACK IN", 1, |it| {
            or_dash(it.drained_in_ms.map(Millis))
        })
        .spare("LABELS", 4, labels)
        .spare("LOAD", 2, |it| or_dash(it.report.as_ref().map(load)))
        .spare("DEVICES", 3, |it| {
            or_dash(it.report.as_ref().and_then(devices))
        })
        .print();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A GPU split into instances reports neither memory nor utilization, but is still listed.
    #[test]
    fn gpu_without_statistics_is_shown() {
        let mut device = DeviceReport {
            index: 1,
            model: "NVIDIA H200".to_owned(),
            driver: "580.95".to_owned(),
            memory_mib: 143_771,
            memory_used_mib: 1_000,
            busy_percent: Some(97),
            name: "cuda:0".to_owned(),
            state: Some(GpuState::Working),
            positions_per_second: 400_000,
            rows_per_second: 0,
        };
        let work = "cuda:0 working, 400000 positions/s, 0 rows/s";
        let full = "NVIDIA H200, driver 580.95, 1000 of 143771 MiB, busy 97 %";
        assert_eq!(gpu(&device), [work, full]);
        (device.memory_mib, device.memory_used_mib) = (0, 0);
        device.busy_percent = None;
        assert_eq!(gpu(&device), [work, "NVIDIA H200, driver 580.95"]);
    }
}
