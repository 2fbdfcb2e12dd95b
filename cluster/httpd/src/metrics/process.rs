//! The build's version and the standard `process_*` metrics.

use riftmesh_base::build::{RELEASE, revision};
use riftmesh_statemachine::level::LEVEL;
use rustix::process::{Resource, getrlimit};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

use super::exposition::Exposition;

/// Adds the metrics of this process to a scrape. Those that need `/proc` are left out if it is not mounted.
pub fn write_process(out: &mut Exposition) {
    let level = LEVEL.to_string();
    let build = [
        ("version", RELEASE),
        ("revision", revision()),
        ("level", &*level),
    ];
    out.gauge(
        "riftmesh_build_info",
        "The binary's version, revision and highest feature level.",
    )
    .sample(&build, 1.0);
    let files_max = getrlimit(Resource::Nofile).current;
    out.gauge("process_max_fds", "Limit on open file descriptors.")
        .value(files_max.map(|files| files as f64));

    let Ok(mut system) = System::new() else {
        return;
    };
    let pid = Pid::from_u32(std::process::id());
    let wanted = ProcessRefreshKind::nothing()
        .without_tasks()
        .with_cpu()
        .with_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, wanted);
    let Some(process) = system.process(pid) else {
        return;
    };
    out.counter("process_cpu_seconds_total", "User and system CPU time.")
        .value(process.accumulated_cpu_time() as f64 / 1e3);
    out.gauge("process_resident_memory_bytes", "Resident memory.")
        .value(process.memory() as f64);
    out.gauge("process_virtual_memory_bytes", "Virtual memory.")
        .value(process.virtual_memory() as f64);
    out.gauge("process_start_time_seconds", "Start, as Unix time.")
        .value(process.start_time() as f64);
    out.gauge("process_open_fds", "Open file descriptors.")
        .value(process.open_files().map(|files| files as f64));
}
