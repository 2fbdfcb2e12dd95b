//! Memory and CPU usage within the Linux control group of a container or service.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use sysinfo::{CGroupLimits, Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

const MOUNTED_AT: &str = "/sys/fs/cgroup";

/// Total and used memory in bytes: of the control group of this process if that is limited, otherwise of the machine.
pub fn memory(system: &mut System) -> (u64, u64) {
    system.refresh_memory();
    let total = system.total_memory();
    let used = total.saturating_sub(system.available_memory());
    let own = Pid::from_u32(std::process::id());
    let (own_alone, kind) = ([own], ProcessRefreshKind::nothing());
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&own_alone), false, kind);
    let limits = system.process(own).and_then(Process::cgroup_limits);
    limited((total, used), limits.as_ref())
}

/// Applies the cgroup's memory limit. The page cache counts as free, because the kernel drops it before killing a
/// process.
fn limited(machine: (u64, u64), limits: Option<&CGroupLimits>) -> (u64, u64) {
    match limits {
        Some(limits) if limits.total_memory < machine.0 => {
            (limits.total_memory, limits.rss.min(limits.total_memory))
        }
        _ => machine,
    }
}

#[derive(Debug, Default)]
pub struct CpuShare {
    before: Option<(Instant, Duration)>,
}

impl CpuShare {
    /// Returns the fraction of `cores` that the cgroup has used since the last call. Returns `None` on the first call,
    /// or if the system does not report it.
    pub fn since_last(&mut self, cores: u16) -> Option<f64> {
        if !riftmesh_base::build::uses_linux() {
            return None;
        }
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let now = (Instant::now(), cpu_time(Path::new(MOUNTED_AT), &own)?);
        let before = self.before.replace(now)?;
        let passed = now.0.duration_since(before.0).as_secs_f64() * f64::from(cores);
        let used = now.1.saturating_sub(before.1).as_secs_f64();
        (passed > 0.0).then(|| used / passed)
    }
}

/// Returns the CPU time used by a cgroup. `own` is the content of `/proc/self/cgroup`.
fn cpu_time(mounted_at: &Path, own: &str) -> Option<Duration> {
    own.lines().find_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (controllers, group) = (fields.next()?, fields.next()?.trim_start_matches('/'));
        let read = |folder: &Path, file: &str| {
            // A container may have its cgroup mounted as the root while `/proc` shows the host's path.
            let inside = |_| fs::read_to_string(folder.join(file));
            let text = fs::read_to_string(folder.join(group).join(file));
            text.or_else(inside).ok()
        };
        if controllers.is_empty() {
            let stat = read(mounted_at, "cpu.stat")?;
            let used = stat.lines().find_map(|it| it.strip_prefix("usage_usec "))?;
            return Some(Duration::from_micros(used.parse().ok()?));
        }
        controllers.split(',').find(|name| *name == "cpuacct")?;
        let used = read(&mounted_at.join("cpuacct"), "cpuacct.usage")?;
        Some(Duration::from_nanos(used.trim().parse().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_respects_the_cgroup_limit() {
        let machine = (1_000, 600);
        let group = |total_memory, rss| CGroupLimits {
            total_memory,
            rss,
            ..CGroupLimits::default()
        };
        assert_eq!(limited(machine, None), machine);
        assert_eq!(limited(machine, Some(&group(300, 100))), (300, 100));
        assert_eq!(limited(machine, Some(&group(300, 310))), (300, 300));
        // Some systems report "no limit" as a very large limit.
        assert_eq!(limited(machine, Some(&group(u64::MAX, 100))), machine);
    }

    #[test]
    fn cpu_time_is_read_from_the_own_cgroup() {
        let folder = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = folder.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let time = |own| cpu_time(folder.path(), own);
        assert_eq!(time("0::/system.slice/riftmesh.service\n"), None);
        write("cpu.stat", "usage_usec 9000000\nuser_usec 1\n");
        assert_eq!(time("0::/docker/4f1c\n"), Some(Duration::from_secs(9)));
        write(
            "system.slice/riftmesh.service/cpu.stat",
            "usage_usec 2000000\n",
        );
        let service = time("0::/system.slice/riftmesh.service\n");
        assert_eq!(service, Some(Duration::from_secs(2)));
        write("cpuacct/jobs/cpuacct.usage", "3000000000\n");
        let older = time("4:memory:/jobs\n3:cpu,cpuacct:/jobs\n0::/\n");
        assert_eq!(older, Some(Duration::from_secs(3)));
    }
}
