//! The metrics that every node has: certificates, mesh, traffic, devices and disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::answers::{DeviceReport, LoadReport};
use riftmesh_base::NodeId;
use riftmesh_httpd::metrics::exposition::Exposition;
use riftmesh_httpd::metrics::http::HttpMetrics;
use riftmesh_httpd::metrics::process::write_process;
use riftmesh_membership::NodeState::{Alive, Down, Left, Suspect};
use riftmesh_transport::QuicLink;

use crate::peers::gossip::event_log::MeshLog;
use crate::peers::gossip::{SharedMesh, state_name};
use crate::runtime::disk::DiskSpace;
use crate::trust::CertificateKeeper;
use crate::worker::WorkerDevices;
use crate::worker::wire::DeviceTotals;

const MIB: f64 = 1_048_576.0;

pub struct NodeMetrics {
    pub node: NodeId,
    pub dir: PathBuf,
    pub keeper: Arc<CertificateKeeper>,
    pub mesh: SharedMesh,
    pub mesh_log: MeshLog,
    pub link: Arc<QuicLink>,
    pub devices: Arc<WorkerDevices>,
    pub http: HttpMetrics,
}

impl NodeMetrics {
    pub fn write(&self, out: &mut Exposition) {
        write_process(out);
        self.write_trust(out);
        self.write_mesh(out);
        self.write_traffic(out);
        self.write_devices(out);
        write_disk(out, &self.dir);
        self.http.write(out);
    }

    fn write_trust(&self, out: &mut Exposition) {
        let expiries = *self.keeper.expires().borrow();
        let help = "When this node's certificate expires, in seconds since the Unix epoch.";
        out.gauge("riftmesh_certificate_expiry_timestamp_seconds", help)
            .value((expiries.certificate.0 / 1_000) as f64);
        let help =
            "When the issuing certificate authority expires, in seconds since the Unix epoch.";
        out.gauge("riftmesh_authority_expiry_timestamp_seconds", help)
            .value((expiries.authority.0 / 1_000) as f64);
        let refused = self.keeper.refused().into_iter();
        out.counter(
            "riftmesh_refused_total",
            "Connections, requests and join attempts that this node rejected, by reason.",
        )
        .by("reason", refused.map(|(why, count)| (why, count as f64)));
    }

    fn write_mesh(&self, out: &mut Exposition) {
        let members = self.mesh.members();
        let states = [Alive, Suspect, Down, Left].map(|state| {
            let seen = members.iter().filter(|member| member.state == state);
            (state_name(state), seen.count() as f64)
        });
        let help = "Mesh members, including this node, by state.";
        out.gauge("riftmesh_mesh_members", help).by("state", states);
        let total = self.mesh_log.total_suspicions();
        let help = "Times that this node saw a member become suspect.";
        out.counter("riftmesh_mesh_suspicions_total", help)
            .value(f64::from(total.raised));
        let help = "Times that this node saw a suspect answer again.";
        out.counter("riftmesh_mesh_refutations_total", help)
            .value(f64::from(total.refuted));

        let mut times: Vec<_> = members.iter().filter_map(|member| member.rtt).collect();
        times.sort_unstable();
        let median = times.get(times.len() / 2);
        let picked = [times.first(), median, times.last()].into_iter().flatten();
        let known = std::iter::zip(["min", "median", "max"], picked.map(Duration::as_secs_f64));
        out.gauge(
            "riftmesh_mesh_round_trip_seconds",
            "Round-trip times to the connected members.",
        )
        .by("statistic", known);
    }

    /// Traffic is summed over all peers, because a label per peer could have a thousand values. `mesh ping` shows a
    /// single peer.
    fn write_traffic(&self, out: &mut Exposition) {
        let (traffic, long) = (self.link.total_traffic(), self.link.oversize());
        let help = "Bytes sent to other nodes, in UDP datagrams.";
        out.counter("riftmesh_udp_sent_bytes_total", help)
            .value(self.link.bytes_sent() as f64);
        let mut both = |name, help, (sent, received): (u64, u64)| {
            let counts = [("sent", sent as f64), ("received", received as f64)];
            out.counter(name, help).by("direction", counts);
        };
        both(
            "riftmesh_peer_bytes_total",
            "Bytes exchanged with authenticated nodes, in UDP datagrams.",
            (traffic.bytes_sent, traffic.bytes_received),
        );
        both(
            "riftmesh_peer_calls_total",
            "Calls to and from other nodes.",
            (traffic.calls_made, traffic.calls_answered),
        );
        both(
            "riftmesh_peer_datagrams_total",
            "Gossip datagrams exchanged with other nodes.",
            (traffic.datagrams_sent, traffic.datagrams_received),
        );
        let oversize = [
            ("refused", long.refused as f64),
            ("streamed", long.streamed as f64),
            ("dropped", long.dropped as f64),
        ];
        let help =
            "Datagrams that were too long: refused here, streamed instead, dropped on arrival.";
        out.counter("riftmesh_datagrams_oversize_total", help)
            .by("outcome", oversize);
    }

    fn write_devices(&self, out: &mut Exposition) {
        let jobs = self.devices.jobs().into_iter();
        let help = "Running jobs on each of this node's devices.";
        out.gauge("riftmesh_device_jobs", help)
            .by("device", jobs.map(|(name, jobs)| (name, jobs as f64)));
        write_totals(out, &self.devices.totals());
        // Use the published report, because the driver of a hung GPU may never answer.
        let own = self.mesh.bodies().remove(&self.node);
        if let Some(report) = own.and_then(|own| own.body.report) {
            write_load(out, &report.load);
            write_gpus(out, &report.devices);
        }
    }
}

fn write_totals(out: &mut Exposition, gpus: &[(String, DeviceTotals)]) {
    let mut counter = |name, help, read: fn(&DeviceTotals) -> f64| {
        let values = gpus.iter().map(|(gpu, totals)| (gpu, read(totals)));
        out.counter(name, help).by("device", values);
    };
    counter(
        "riftmesh_device_busy_seconds_total",
        "Time for which a GPU computed batches of self-play and matches, by its own clock.",
        |totals| totals.busy_seconds,
    );
    counter(
        "riftmesh_device_batches_total",
        "Batches of self-play and matches that a GPU computed.",
        |totals| totals.batches as f64,
    );
    counter(
        "riftmesh_device_positions_total",
        "Positions that a GPU evaluated for searches.",
        |totals| totals.positions as f64,
    );
    counter(
        "riftmesh_device_padded_positions_total",
        "Positions that a GPU computed, including the padding of its batches.",
        |totals| totals.padded_positions as f64,
    );
    counter(
        "riftmesh_device_trained_rows_total",
        "Rows that a GPU trained on, with repeats.",
        |totals| totals.trained_rows as f64,
    );
}

fn write_load(out: &mut Exposition, load: &LoadReport) {
    out.gauge("riftmesh_machine_cores", "CPU cores.")
        .value(f64::from(load.cores));
    out.gauge("riftmesh_machine_busy_ratio", "Use of all cores.")
        .value(f64::from(load.cpu_percent) / 100.0);
    out.gauge("riftmesh_machine_memory_bytes", "Total memory.")
        .value(f64::from(load.memory_mib) * MIB);
    out.gauge("riftmesh_machine_memory_used_bytes", "Memory in use.")
        .value(f64::from(load.memory_used_mib) * MIB);
}

fn write_gpus(out: &mut Exposition, gpus: &[DeviceReport]) {
    // Only NVIDIA's driver reports these figures.
    let gpus = Vec::from_iter(gpus.iter().filter(|gpu| !gpu.driver.is_empty()));
    let mut gauge = |name, help, read: fn(&DeviceReport) -> Option<f64>| {
        let mut family = out.gauge(name, help);
        for (gpu, value) in gpus.iter().filter_map(|gpu| Some((gpu, read(gpu)?))) {
            let index = gpu.index.to_string();
            family.sample(&[("gpu", &index), ("model", &gpu.model)], value);
        }
    };
    gauge("riftmesh_gpu_busy_ratio", "Use of the GPU.", |gpu| {
        Some(f64::from(gpu.busy_percent?) / 100.0)
    });
    gauge("riftmesh_gpu_memory_bytes", "Total memory.", |gpu| {
        Some(f64::from(gpu.memory_mib) * MIB)
    });
    gauge("riftmesh_gpu_memory_used_bytes", "Memory in use.", |gpu| {
        Some(f64::from(gpu.memory_used_mib) * MIB)
    });
}

fn write_disk(out: &mut Exposition, dir: &Path) {
    let Some(disk) = DiskSpace::of(dir) else {
        return tracing::warn!("cannot read the free space of the data directory");
    };
    let help = "Size of the data directory's file system.";
    out.gauge("riftmesh_disk_size_bytes", help)
        .value(disk.total as f64);
    let help = "Free space of the data directory's file system.";
    out.gauge("riftmesh_disk_available_bytes", help)
        .value(disk.free as f64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpus_are_reported_in_base_units() {
        let gpu = |index, busy_percent| DeviceReport {
            index,
            model: "L4".to_owned(),
            driver: "580".to_owned(),
            memory_mib: 2,
            memory_used_mib: 1,
            busy_percent,
            ..DeviceReport::default()
        };
        let mut out = Exposition::default();
        write_gpus(&mut out, &[gpu(0, Some(50)), gpu(1, None)]);
        let text = out.text().unwrap();
        assert!(text.contains(r#"busy_ratio{gpu="0",model="L4"} 0.5"#));
        assert!(text.contains(r#"used_bytes{gpu="1",model="L4"} 1048576"#));
        assert!(!text.contains(r#"busy_ratio{gpu="1""#));
    }
}
