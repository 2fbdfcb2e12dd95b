//! Lists the GPUs of the mesh's members.

use riftmesh_api::answers::{DeviceReport, GpuState, MemberAnswer};

use super::members::is_running;
use crate::output::{Table, count, joined, non_empty, or_dash, shown_or, tally};

pub type ListedGpu<'a> = (&'a MemberAnswer, &'a DeviceReport);

/// Returns the GPUs of the members that run. The last report of any other says nothing about now.
pub fn gpus_of(members: &[MemberAnswer]) -> Vec<ListedGpu<'_>> {
    let running = members.iter().filter(|member| is_running(member));
    let gpus = running.flat_map(|member| {
        let devices = member.report.iter().flat_map(|it| &it.report.devices);
        devices.map(move |device| (member, device))
    });
    gpus.collect()
}

/// Returns the GPU's name. A node of an earlier release gives only the driver's number.
pub fn name(gpu: &DeviceReport) -> String {
    non_empty(&gpu.name).unwrap_or_else(|| gpu.index.to_string())
}

pub fn table<'a>(gpus: &[ListedGpu<'a>]) -> Table<ListedGpu<'a>> {
    // A node of an earlier release reports neither a state nor rates.
    let rate = |gpu: &DeviceReport, rate: u32| or_dash(gpu.state.and(Some(rate)));
    Table::of(gpus.iter().copied())
        .whole("NODE", |(member, _)| &member.name)
        .whole("GPU", |(_, gpu)| name(gpu))
        .whole("STATE", |(_, gpu)| or_dash(gpu.state))
        .whole("POSITIONS/S", |(_, gpu)| {
            rate(gpu, gpu.positions_per_second)
        })
        .whole("ROWS/S", |(_, gpu)| rate(gpu, gpu.rows_per_second))
        .cut("MODEL", |(_, gpu)| or_dash(non_empty(&gpu.model)))
}

/// Returns the lines of `status`: a table of at most `most` GPUs, those in trouble first, below a sum if there are
/// more.
pub fn status_lines(members: &[MemberAnswer], most: usize, room: Option<usize>) -> Vec<String> {
    let mut gpus = gpus_of(members);
    gpus.sort_by_key(|(_, gpu)| {
        let is_troubled = matches!(gpu.state, Some(GpuState::Failed | GpuState::Resting));
        (!is_troubled, gpu.rows_per_second == 0)
    });
    let mut lines = Vec::new();
    if gpus.len() > most {
        let states = tally(gpus.iter().map(|(_, gpu)| shown_or(gpu.state, "unknown")));
        let states = states.iter().map(|(state, gpus)| format!("{gpus} {state}"));
        let (all, states) = (count(gpus.len(), "GPU"), joined(states, ", "));
        lines.push(format!("{all}: {states}; --all lists each"));
        gpus.truncate(most);
    }
    if !gpus.is_empty() {
        lines.extend(table(&gpus).lines_within(room));
    }
    lines
}

#[cfg(test)]
mod tests {
    use riftmesh_api::answers::{LoadReport, NodeReport, ReportAnswer};

    use super::*;

    fn member(name: &str, state: &str, gpus: &[(GpuState, u32)]) -> MemberAnswer {
        let devices = gpus
            .iter()
            .zip(0..)
            .map(|(&(state, rows), number)| DeviceReport {
                name: format!("cuda:{number}"),
                model: "NVIDIA L4".to_owned(),
                state: Some(state),
                rows_per_second: rows,
                ..DeviceReport::default()
            });
        let (devices, load) = (devices.collect(), LoadReport::default());
        let report = NodeReport { devices, load };
        MemberAnswer {
            name: name.to_owned(),
            state: state.to_owned(),
            report: Some(ReportAnswer { age_ms: 0, report }),
            ..MemberAnswer::default()
        }
    }

    #[test]
    fn a_short_list_has_the_gpus_in_trouble_and_the_trainer() {
        use GpuState::{Idle, Resting, Working};
        let members = [
            member("a", "up", &[(Idle, 0), (Working, 90_000), (Resting, 0)]),
            member("gone", "down", &[(Working, 0)]),
        ];
        let lines = status_lines(&members, 2, Some(80));
        let lines = lines.iter().map(|it| joined(it.split_whitespace(), " "));
        let expected = [
            "3 GPUs: 1 idle, 1 resting, 1 working; --all lists each",
            "NODE GPU STATE POSITIONS/S ROWS/S MODEL",
            "a cuda:2 resting 0 0 NVIDIA L4",
            "a cuda:1 working 0 90000 NVIDIA L4",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
        assert_eq!(status_lines(&members, 3, None).len(), 4);
        assert!(status_lines(&members[1..], 3, None).is_empty());
    }

    #[test]
    fn the_gpu_of_an_earlier_release_has_no_rates() {
        let (member, gpu) = (MemberAnswer::default(), DeviceReport::default());
        let lines = table(&[(&member, &gpu)]).lines_within(None);
        assert_eq!(joined(lines[1].split_whitespace(), " "), "0 - - - -");
    }
}
