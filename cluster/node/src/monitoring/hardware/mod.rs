//! Measures and publishes the machine's CPU and memory load, and the node's own GPUs if NVML is available.

mod cgroup;

use std::ffi::OsStr;
use std::time::{Duration, Instant};

use anyhow::Context;
use nvml_wrapper::error::NvmlError;
use nvml_wrapper::{Device, Nvml};
use riftmesh_membership::Membership;
use sysinfo::System;
use tokio::time::sleep;

use self::cgroup::CpuShare;
use crate::peers::gossip::metadata::{MetadataBody, is_significant_change};
use riftmesh_api::answers::{DEVICES_MAX, DeviceReport, LoadReport, NodeReport, REPORT_EVERY};

/// The versioned library name, which ships with the driver. The unversioned name needs the development package.
const NVML: &str = "libnvidia-ml.so.1";
/// The retry interval for loading NVML, because a driver may be installed while the node runs.
const NVML_RETRY_INTERVAL: Duration = Duration::from_secs(60);
const MIB: u64 = 1 << 20;

/// Measures the machine, or the part of it that the node's container may use.
struct Gauges {
    system: System,
    share: CpuShare,
    nvml: Result<Nvml, Instant>,
    /// The PCI addresses of the node's GPUs. Other GPUs of the machine may belong to other nodes.
    gpus: Vec<String>,
}

impl Gauges {
    fn new(gpus: Vec<String>) -> Result<Self, sysinfo::Error> {
        Ok(Self {
            system: System::new()?,
            share: CpuShare::default(),
            nvml: open_nvml(false),
            gpus,
        })
    }

    /// Takes a measurement. Blocks for a few milliseconds.
    fn read(&mut self) -> NodeReport {
        self.system.refresh_cpu_usage();
        if let Err(since) = self.nvml
            && since.elapsed() > NVML_RETRY_INTERVAL
        {
            self.nvml = open_nvml(true);
        }
        let (total, used) = cgroup::memory(&mut self.system);
        let all = u16::try_from(self.system.cpus().len()).unwrap_or(u16::MAX);
        let usable = std::thread::available_parallelism();
        let cores = usable.map_or(all, |n| u16::try_from(n.get()).unwrap_or(all).min(all));
        let share = self.share.since_last(cores).filter(|_| cores < all);
        let busy = share.map_or(self.system.global_cpu_usage().into(), |it| it * 100.0);
        NodeReport {
            devices: (self.nvml.as_ref()).map_or_default(|nvml| devices(nvml, &self.gpus)),
            load: LoadReport {
                cores,
                cpu_percent: percent(busy),
                memory_mib: mib(total),
                memory_used_mib: mib(used),
            },
        }
    }
}

/// Loads NVML, or returns the time of the failure. A machine without a driver just reports no GPUs.
fn open_nvml(again: bool) -> Result<Nvml, Instant> {
    let opened = Nvml::builder().lib_path(OsStr::new(NVML)).init();
    opened.map_err(|error| {
        if !again {
            tracing::info!(%error, "the NVIDIA driver is unavailable: this node reports no GPU");
        }
        Instant::now()
    })
}

/// Returns a report on the GPU at a PCI address such as `0000:07:00.0`, or `None` if NVML does not know it.
pub fn device_at(pci_address: &str) -> Option<DeviceReport> {
    devices(&open_nvml(true).ok()?, &[pci_address.to_owned()]).pop()
}

fn devices(nvml: &Nvml, addresses: &[String]) -> Vec<DeviceReport> {
    let driver = nvml.sys_driver_version().unwrap_or_default();
    let read = addresses.iter().filter_map(|address| {
        let found = nvml.device_by_pci_bus_id(address.as_str());
        found
            .and_then(|found| device(&found, &driver))
            .inspect_err(|error| tracing::debug!(address, %error, "a GPU does not answer"))
            .ok()
    });
    read.take(DEVICES_MAX).collect()
}

fn device(device: &Device<'_>, driver: &str) -> Result<DeviceReport, NvmlError> {
    // A GPU partitioned with MIG reports memory use only to administrators, and no utilization at all.
    let memory = device.memory_info().ok();
    let busy = device.utilization_rates().map(|busy| busy.gpu).ok();
    Ok(DeviceReport {
        index: device.index()?,
        model: truncate(device.name()?),
        driver: truncate(driver.to_owned()),
        memory_mib: memory.as_ref().map_or(0, |memory| mib(memory.total)),
        memory_used_mib: memory.as_ref().map_or(0, |memory| mib(memory.used)),
        busy_percent: busy.map(|busy| percent(f64::from(busy))),
    })
}

fn truncate(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(DeviceReport::TEXT_BYTES_MAX));
    text
}

fn mib(bytes: u64) -> u32 {
    u32::try_from(bytes / MIB).unwrap_or(u32::MAX)
}

fn percent(value: f64) -> u8 {
    value.round().clamp(0.0, 100.0) as u8
}

/// Publishes this node's metadata, and republishes it on changes of load or cooldown. `gpus` has the PCI addresses of
/// the node's GPUs. After an error, peers get no more updates.
pub async fn publish_metadata(
    membership: Membership,
    body: MetadataBody,
    gpus: Vec<String>,
    cooldown_reason: impl Fn() -> Option<String>,
) -> anyhow::Result<()> {
    body.check().context("invalid node metadata")?;
    membership.publish(body.to_bytes().into()).await?;
    let mut gauges = Gauges::new(gpus)?;
    publish_changes(membership, body, cooldown_reason, move || gauges.read()).await
}

async fn publish_changes(
    membership: Membership,
    mut body: MetadataBody,
    cooldown_reason: impl Fn() -> Option<String>,
    mut measure: impl FnMut() -> NodeReport + Send + 'static,
) -> anyhow::Result<()> {
    loop {
        let report;
        (report, measure) = tokio::task::spawn_blocking(move || (measure(), measure)).await?;
        let (published, cooldown_reason) = (body.report.as_ref(), cooldown_reason());
        if cooldown_reason != body.cooldown_reason
            || published.is_none_or(|published| is_significant_change(published, &report))
        {
            body.report = Some(report);
            body.cooldown_reason = cooldown_reason;
            membership.publish(body.to_bytes().into()).await?;
        }
        sleep(REPORT_EVERY.duration()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};
    use std::sync::{Arc, OnceLock};

    use bytes::Bytes;
    use riftmesh_base::{NodeId, Seed};
    use riftmesh_membership::{
        AdvertisedRole, GenerationFile, MembershipSettings, MembershipView, NodeMetadata,
    };
    use riftmesh_transport::link::{BoxFuture, Handler, Lane, Peer, Refused};
    use riftmesh_transport::{Link, MemoryNetwork};

    use super::*;
    use crate::peers::gossip::metadata::PROTOCOLS;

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
                    role: AdvertisedRole::Worker,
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
        tokio::spawn(publish_changes(members[0].clone(), body, || None, measure));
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
        let mut gauges = Gauges::new(Vec::new()).unwrap();
        let report = gauges.read();
        report.check().unwrap();
        assert!(report.load.cores > 0 && report.load.memory_mib > 0);
        assert!(report.load.memory_used_mib <= report.load.memory_mib);
        assert_eq!(report.devices, [], "the node was given no GPU");
        assert_eq!(
            gauges.nvml.is_ok(),
            std::path::Path::new("/dev/nvidiactl").exists()
        );
    }

    #[test]
    fn text_is_truncated_at_a_char_boundary() {
        assert_eq!(truncate("H200".to_owned()), "H200");
        assert_eq!(truncate("é".repeat(64)).len(), DeviceReport::TEXT_BYTES_MAX);
        assert_eq!(truncate(format!("x{}", "é".repeat(64))).len(), 63);
    }
}
