//! The local node's metrics, in the Prometheus text format.

use super::route::Route;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use riftmesh_base::Millis;
use riftmesh_base::Scope;
use riftmesh_transport::{OversizeCounts, PeerTraffic, QuicLink};

use crate::gossip::{MeshState, SharedMesh};
use crate::trust::{CertificateKeeper, Expiries};
use crate::worker::WorkerDevices;

/// Handles `/metrics`.
pub struct MetricsHandler {
    /// Provides certificate expiry times and counts of rejected peers.
    pub keeper: Arc<CertificateKeeper>,
    /// Provides member states.
    pub mesh: SharedMesh,
    /// Provides traffic counters.
    pub link: Arc<QuicLink>,
    /// Provides the number of jobs per device.
    pub devices: Arc<WorkerDevices>,
}

/// The metric values at one moment.
struct Metrics {
    expiries: Expiries,
    refused: BTreeMap<String, u64>,
    members: Vec<(MeshState, usize)>,
    devices: Vec<(String, usize)>,
    bytes_sent: u64,
    traffic: PeerTraffic,
    oversize: OversizeCounts,
}

/// Returns the route `/metrics`.
pub fn routes(metrics: &Arc<MetricsHandler>) -> Vec<Route> {
    let metrics = Arc::clone(metrics);
    let headers = [("content-type", "text/plain; version=0.0.4; charset=utf-8")];
    let handler = move || async move { (headers, metrics.text()) };
    vec![
        Route::get(
            "/metrics",
            Scope::Read,
            "Returns Prometheus metrics.",
            handler,
            (),
        )
        .answers_with("text/plain"),
    ]
}

impl MetricsHandler {
    /// Renders the current metrics.
    pub fn text(&self) -> String {
        let members = self.mesh.members();
        let count = |state| {
            let seen = members.iter().filter(|member| member.state == state);
            (state, seen.count())
        };
        Metrics {
            expiries: *self.keeper.expires().borrow(),
            refused: self.keeper.refused(),
            members: MeshState::ALL.into_iter().map(count).collect(),
            devices: self.devices.jobs(),
            bytes_sent: self.link.bytes_sent(),
            traffic: self.link.total_traffic(),
            oversize: self.link.oversize(),
        }
        .text()
    }
}

impl Metrics {
    fn text(&self) -> String {
        let refused = self.refused.iter();
        let (members, devices) = (self.members.iter(), self.devices.iter());
        [
            family(
                "riftmesh_certificate_expiry_timestamp_seconds",
                "gauge",
                "When this node's certificate expires, in seconds since the Unix epoch.",
                [(String::new(), seconds(self.expiries.certificate))],
            ),
            family(
                "riftmesh_authority_expiry_timestamp_seconds",
                "gauge",
                "When the issuing certificate authority expires, in seconds since the Unix epoch.",
                [(String::new(), seconds(self.expiries.authority))],
            ),
            family(
                "riftmesh_refused_total",
                "counter",
                "Connections, requests and join attempts that this node rejected, by reason.",
                refused.map(|(reason, count)| (format!("{{reason=\"{reason}\"}}"), *count)),
            ),
            family(
                "riftmesh_mesh_members",
                "gauge",
                "Mesh members, including this node, by state.",
                members.map(|(state, count)| (format!("{{state=\"{}\"}}", state.name()), *count)),
            ),
            family(
                "riftmesh_device_jobs",
                "gauge",
                "Running jobs on each of this node's devices.",
                devices.map(|(device, jobs)| (format!("{{device=\"{device}\"}}"), *jobs)),
            ),
            family(
                "riftmesh_udp_sent_bytes_total",
                "counter",
                "Bytes sent to other nodes, in UDP datagrams.",
                [(String::new(), self.bytes_sent)],
            ),
            self.between_nodes(),
        ]
        .concat()
    }

    /// Renders traffic summed over all peers, because a label per peer could have a thousand values. `mesh ping` shows
    /// a single peer.
    fn between_nodes(&self) -> String {
        let (traffic, long) = (&self.traffic, &self.oversize);
        let both = |sent, received| {
            [("sent", sent), ("received", received)]
                .map(|(way, count)| (format!("{{direction=\"{way}\"}}"), count))
        };
        let oversize = [
            ("refused", long.refused),
            ("streamed", long.streamed),
            ("dropped", long.dropped),
        ];
        [
            family(
                "riftmesh_peer_bytes_total",
                "counter",
                "Bytes exchanged with authenticated nodes, in UDP datagrams.",
                both(traffic.bytes_sent, traffic.bytes_received),
            ),
            family(
                "riftmesh_peer_calls_total",
                "counter",
                "Calls to and from other nodes.",
                both(traffic.calls_made, traffic.calls_answered),
            ),
            family(
                "riftmesh_peer_datagrams_total",
                "counter",
                "Gossip datagrams exchanged with other nodes.",
                both(traffic.datagrams_sent, traffic.datagrams_received),
            ),
            family(
                "riftmesh_datagrams_oversize_total",
                "counter",
                "Datagrams that were too long: refused here, sent on a stream instead, dropped on arrival.",
                oversize.map(|(what, count)| (format!("{{outcome=\"{what}\"}}"), count)),
            ),
        ]
        .concat()
    }
}

fn seconds(at: Millis) -> u64 {
    at.0 / 1_000
}

/// Renders one metric family. Labels are never user input, so they need no escaping.
fn family<N: Display>(
    name: &str,
    kind: &str,
    help: &str,
    samples: impl IntoIterator<Item = (String, N)>,
) -> String {
    let head = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
    let samples = samples.into_iter();
    let lines = samples.map(|(labels, value)| format!("{name}{labels} {value}\n"));
    [head].into_iter().chain(lines).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_output_is_stable() {
        let numbers = Metrics {
            expiries: Expiries {
                certificate: Millis(1_800_000_604_999),
                authority: Millis(2_100_000_000_000),
            },
            refused: BTreeMap::from([("expired".to_owned(), 2), ("revoked".to_owned(), 1)]),
            members: vec![(MeshState::Up, 4), (MeshState::Suspect, 0)],
            devices: vec![("cuda:0".to_owned(), 2), ("cuda:1".to_owned(), 1)],
            bytes_sent: 1_234,
            traffic: PeerTraffic {
                bytes_sent: 1_000,
                bytes_received: 2_000,
                calls_made: 3,
                calls_answered: 4,
                datagrams_sent: 5,
                datagrams_received: 6,
            },
            oversize: OversizeCounts {
                refused: 7,
                streamed: 8,
                dropped: 9,
            },
        };
        assert_eq!(
            numbers.text(),
            "\
# HELP riftmesh_certificate_expiry_timestamp_seconds When this node's certificate expires, in seconds since the Unix epoch.
# TYPE riftmesh_certificate_expiry_timestamp_seconds gauge
riftmesh_certificate_expiry_timestamp_seconds 1800000604
# HELP riftmesh_authority_expiry_timestamp_seconds When the issuing certificate authority expires, in seconds since the Unix epoch.
# TYPE riftmesh_authority_expiry_timestamp_seconds gauge
riftmesh_authority_expiry_timestamp_seconds 2100000000
# HELP riftmesh_refused_total Connections, requests and join attempts that this node rejected, by reason.
# TYPE riftmesh_refused_total counter
riftmesh_refused_total{reason=\"expired\"} 2
riftmesh_refused_total{reason=\"revoked\"} 1
# HELP riftmesh_mesh_members Mesh members, including this node, by state.
# TYPE riftmesh_mesh_members gauge
riftmesh_mesh_members{state=\"up\"} 4
riftmesh_mesh_members{state=\"suspect\"} 0
# HELP riftmesh_device_jobs Running jobs on each of this node's devices.
# TYPE riftmesh_device_jobs gauge
riftmesh_device_jobs{device=\"cuda:0\"} 2
riftmesh_device_jobs{device=\"cuda:1\"} 1
# HELP riftmesh_udp_sent_bytes_total Bytes sent to other nodes, in UDP datagrams.
# TYPE riftmesh_udp_sent_bytes_total counter
riftmesh_udp_sent_bytes_total 1234
# HELP riftmesh_peer_bytes_total Bytes exchanged with authenticated nodes, in UDP datagrams.
# TYPE riftmesh_peer_bytes_total counter
riftmesh_peer_bytes_total{direction=\"sent\"} 1000
riftmesh_peer_bytes_total{direction=\"received\"} 2000
# HELP riftmesh_peer_calls_total Calls to and from other nodes.
# TYPE riftmesh_peer_calls_total counter
riftmesh_peer_calls_total{direction=\"sent\"} 3
riftmesh_peer_calls_total{direction=\"received\"} 4
# HELP riftmesh_peer_datagrams_total Gossip datagrams exchanged with other nodes.
# TYPE riftmesh_peer_datagrams_total counter
riftmesh_peer_datagrams_total{direction=\"sent\"} 5
riftmesh_peer_datagrams_total{direction=\"received\"} 6
# HELP riftmesh_datagrams_oversize_total Datagrams that were too long: refused here, sent on a stream instead, dropped on arrival.
# TYPE riftmesh_datagrams_oversize_total counter
riftmesh_datagrams_oversize_total{outcome=\"refused\"} 7
riftmesh_datagrams_oversize_total{outcome=\"streamed\"} 8
riftmesh_datagrams_oversize_total{outcome=\"dropped\"} 9
"
        );
    }
}
