//! Detects closed UDP ports from ICMP "port unreachable" errors, which indicate that a peer's process has exited.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::settings::any_local_address;
use crate::relayed;

/// The probe interval. Probes are repeated because machines rate-limit ICMP errors.
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// The probe payload. It is not a QUIC packet, so a live endpoint ignores it.
const PROBE: [u8; 1] = [0];
/// Reports expire after this time, because a new process may have bound the port since.
pub(super) const REPORT_TTL: Duration = Duration::from_secs(2);
/// A packet read this soon after a report may have arrived before it, so it does not clear the report.
const REORDER_WINDOW: Duration = Duration::from_millis(50);
const PORTS_MAX: usize = 1_024;

/// The addresses that recently responded with "port unreachable", and when.
#[derive(Debug, Default)]
pub(super) struct ClosedPorts(watch::Sender<BTreeMap<SocketAddr, Instant>>);

impl ClosedPorts {
    pub(super) fn note(&self, address: SocketAddr) {
        let now = Instant::now();
        self.0.send_modify(|ports| {
            ports.retain(|_, reported| now.duration_since(*reported) < REPORT_TTL);
            if ports.len() < PORTS_MAX || ports.contains_key(&address) {
                ports.insert(address, now);
            }
        });
    }

    /// Clears the reports for addresses from which packets have arrived.
    pub(super) fn heard_from(&self, addresses: impl Iterator<Item = SocketAddr>) {
        if self.0.borrow().is_empty() {
            return;
        }
        let heard: Vec<_> = addresses.collect();
        self.0.send_if_modified(|ports| {
            ports.retain(|address, reported| {
                let age = reported.elapsed();
                age < REPORT_TTL && (age < REORDER_WINDOW || !heard.contains(address))
            });
            // Do not wake the waiters, which are interested only in new reports.
            false
        });
    }

    /// Probes `address` until its port is reported closed. Any report at or after `since` counts. Never completes
    /// otherwise.
    pub(super) async fn refused(&self, address: SocketAddr, since: Instant) {
        tokio::select! {
            biased;
            () = self.reported(address, since) => {}
            () = refused(address) => self.note(address),
        }
    }

    /// Like `refused`, but sends no probes.
    pub(super) async fn reported(&self, address: SocketAddr, since: Instant) {
        let mut ports = self.0.subscribe();
        let is_closed = |ports: &BTreeMap<_, _>| ports.get(&address).is_some_and(|at| *at >= since);
        // The sender lives in `self`, so waiting cannot fail.
        ports.wait_for(is_closed).await.ok();
    }
}

/// Probes `address` and completes if its port is closed. Never completes otherwise.
pub(super) async fn refused(address: SocketAddr) {
    // A relayed node's machine cannot be probed, and an error from the relay would prove nothing about the node.
    if relayed::route(address).is_none() {
        let Err(error) = probe(address).await else {
            return;
        };
        tracing::debug!(%address, %error, "cannot probe for a closed port");
    }
    std::future::pending().await
}

async fn probe(address: SocketAddr) -> io::Result<()> {
    let socket = UdpSocket::bind(any_local_address(address)).await?;
    socket.connect(address).await?;
    loop {
        let heard = async {
            socket.send(&PROBE).await?;
            socket.recv(&mut [0; 1]).await
        };
        match timeout(PROBE_EVERY, heard).await {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Ok(()),
            Ok(Err(error)) => return Err(error),
            // A response means that the port is open.
            Ok(Ok(_)) => return Err(ErrorKind::AddrInUse.into()),
            Err(_) => {}
        }
    }
}
