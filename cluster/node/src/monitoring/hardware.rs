//! Measures and publishes the CPU and memory load of the machine or of the node's control group, with the reports on
//! its GPUs.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use riftmesh_api::answers::{LoadReport, NodeReport, REPORT_EVERY};
use riftmesh_membership::Membership;
use sysinfo::{CGroupLimits, Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};
use tokio::time::sleep;

use super::gpus::{GpuGauges, mib};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::gossip::metadata::{MetadataBody, is_significant_change};

const MOUNTED_AT: &str = "/sys/fs/cgroup";

/// Measures the machine, or the part of it that the node's container may use.
struct Gauges {
    system: System,
    /// The time of the last measurement, and the CPU time that the cgroup had used by then.
    used_before: Option<(Instant, Duration)>,
    gpus: GpuGauges,
}

impl Gauges {
    fn new(gpus: GpuGauges) -> Result<Self, sysinfo::Error> {
        Ok(Self {
            system: System::new()?,
            used_before: None,
            gpus,
        })
    }

    /// Returns the fraction of `cores` that the cgroup has used since the last call. Returns `None` on the first call,
    /// or if the system does not report it.
    fn cpu_share(&mut self, cores: u16) -> Option<f64> {
        if !riftmesh_base::build::uses_linux() {
            return None;
        }
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let now = (Instant::now(), cpu_time(Path::new(MOUNTED_AT), &own)?);
        let before = self.used_before.replace(now)?;
        let passed = now.0.duration_since(before.0).as_secs_f64() * f64::from(cores);
        let used = now.1.saturating_sub(before.1).as_secs_f64();
        (passed > 0.0).then(|| used / passed)
    }

    /// Takes a measurement. Blocks for a few milliseconds.
    fn read(&mut self) -> NodeReport {
        self.system.refresh_cpu_usage();
        let (total, used) = memory(&mut self.system);
        let all = u16::try_from(self.system.cpus().len()).unwrap_or(u16::MAX);
        let usable = std::thread::available_parallelism();
        let cores = usable.map_or(all, |n| u16::try_from(n.get()).unwrap_or(all).min(all));
        let share = self.cpu_share(cores).filter(|_| cores < all);
        let busy = share.map_or(self.system.global_cpu_usage().into(), |it| it * 100.0);
        NodeReport {
            devices: self.gpus.read(Instant::now()),
            load: LoadReport {
                cores,
                cpu_percent: percent(busy),
                memory_mib: mib(total),
                memory_used_mib: mib(used),
            },
        }
    }
}

fn percent(value: f64) -> u8 {
    value.round().clamp(0.0, 100.0) as u8
}

/// Publishes this node's metadata, and republishes it on changes of load or cooldown. After an error, peers get no more
/// updates.
pub async fn publish_metadata(
    membership: Membership,
    body: MetadataBody,
    gpus: GpuGauges,
    client: NodeClient,
    cooldown_reason: impl Fn() -> Option<String>,
) -> anyhow::Result<()> {
    body.check().context("invalid node metadata")?;
    membership.publish(body.to_bytes(false).into()).await?;
    let (mut gauges, client) = (Gauges::new(gpus)?, &client);
    let has_level_10 = || async move {
        let level = client.level(10, deadlines::KEEPALIVE).await;
        level.is_ok_and(|level| level >= 10)
    };
    publish_changes(membership, body, has_level_10, cooldown_reason, move || {
        gauges.read()
    })
    .await
}

async fn publish_changes<Answer: Future<Output = bool>>(
    membership: Membership,
    mut body: MetadataBody,
    has_level_10: impl Fn() -> Answer,
    cooldown_reason: impl Fn() -> Option<String>,
    mut measure: impl FnMut() -> NodeReport + Send + 'static,
) -> anyhow::Result<()> {
    let mut lists_work = false;
    loop {
        let report;
        (report, measure) = tokio::task::spawn_blocking(move || (measure(), measure)).await?;
        let (published, cooldown_reason) = (body.report.as_ref(), cooldown_reason());
        let begins_to_list = !lists_work && !report.devices.is_empty() && has_level_10().await;
        lists_work |= begins_to_list;
        if begins_to_list
            || cooldown_reason != body.cooldown_reason
            || published.is_none_or(|published| is_significant_change(published, &report))
        {
            body.report = Some(report);
            body.cooldown_reason = cooldown_reason;
            membership.publish(body.to_bytes(lists_work).into()).await?;
        }
        sleep(REPORT_EVERY.duration()).await;
    }
}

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
    use std::sync::atomic::{AtomicU8, Ordering};
    use std::sync::{Arc, OnceLock};

    use bytes::Bytes;
    use riftmesh_base::{NodeId, Role, Seed};
    use riftmesh_membership::{GenerationFile, MembershipSettings, MembershipView, NodeMetadata};
    use riftmesh_transport::link::{BoxFuture, Handler, Lane, Peer, Refused};
    use riftmesh_transport::{Link, MemoryNetwork};

    use super::*;
    use crate::peers::gossip::metadata::PROTOCOLS;
    use crate::worker::WorkerDevices;

    #[derive(Default)]
    struct MeshRouter(OnceLock<Membership>);

    impl Handler for MeshRouter {
        fn call(
            &self,
            from: Peer,
            _: Lane,
            request: Bytes,
        ) -> BoxFuture<'_, Result<Bytes, Refused>> {
            Box::pin(self.0.get().unwrap().handle_call(from, request))
        }
        fn datagram(&self, from: Peer, payload: Bytes) {
            self.0.get().unwrap().handle_datagram(from, payload);
        }
    }

    const MEMBERS: u8 = 5;

    fn members(folder: &tempfile::TempDir) -> Vec<Membership> {
        let network = MemoryNetwork::new(Seed(1));
        let address = |node: u8| ([10, 1, 1, node], 7_000).into();
        let start = |node: u8| {
            let link = network.link(NodeId(node.into()), address(node));
            let router = Arc::new(MeshRouter::default());
            let membership = Membership::start(
                MembershipSettings::default(),
                link.clone(),
                NodeId(node.into()),
                link.local_address(),
                GenerationFile::new(folder.path().join(node.to_string())),
                NodeMetadata {
                    name: format!("n{node}"),
                    role: Role::Worker,
                    advertised: Vec::new(),
                },
                vec![address(1)],
            );
            router.0.set(membership.unwrap()).ok();
            link.serve(Arc::clone(&router) as Arc<dyn Handler>);
            router.0.get().unwrap().clone()
        };
        (1..=MEMBERS).map(start).collect()
    }

    fn published_percent(view: &MembershipView) -> Option<u8> {
        let body = view.get(NodeId(1))?.body.as_ref()?;
        let report = MetadataBody::from_bytes(&body.bytes).unwrap().report?;
        Some(report.load.cpu_percent)
    }

    #[tokio::test(start_paused = true)]
    async fn load_is_known_everywhere_within_15_seconds() {
        let folder = tempfile::tempdir().unwrap();
        let members = members(&folder);
        let busy = Arc::new(AtomicU8::new(1));
        let body = MetadataBody {
            zone: None,
            labels: Vec::new(),
            slots: 1,
            version: "0.1.0".to_owned(),
            protocols: PROTOCOLS,
            http: ([127, 0, 0, 1], 7_700).into(),
            report: None,
            cooldown_reason: None,
        };
        let gauge = Arc::clone(&busy);
        let measure = move || NodeReport {
            devices: Vec::new(),
            load: LoadReport {
                cores: 2,
                cpu_percent: gauge.load(Ordering::SeqCst),
                memory_mib: 1_000,
                memory_used_mib: 100,
            },
        };
        tokio::spawn(publish_changes(
            members[0].clone(),
            body,
            || async { true },
            || None,
            measure,
        ));
        for (percent, seen) in [(1, 1), (90, 90), (95, 90), (2, 2)] {
            busy.store(percent, Ordering::SeqCst);
            let changed = tokio::time::Instant::now();
            if percent != seen {
                sleep(Duration::from_secs(15)).await;
            }
            for member in &members {
                let mut views = member.subscribe();
                let known = views.wait_for(|view| published_percent(view) == Some(seen));
                let node = member.node();
                let known = tokio::time::timeout(Duration::from_secs(60), known).await;
                known
                    .unwrap_or_else(|_| panic!("{node} does not know {seen}"))
                    .unwrap();
            }
            let took = changed.elapsed();
            assert!(took <= Duration::from_secs(16), "{percent}: {took:?}");
        }
    }

    #[test]
    fn any_machine_can_be_described() {
        let mut gauges = Gauges::new(GpuGauges::new(
            Vec::new(),
            Arc::new(WorkerDevices::new(&[])),
        ))
        .unwrap();
        let report = gauges.read();
        report.check().unwrap();
        assert!(report.load.cores > 0 && report.load.memory_mib > 0);
        assert!(report.load.memory_used_mib <= report.load.memory_mib);
        assert_eq!(report.devices, [], "the node was given no GPU");
    }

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
