//! Finds out at a worker's start whether the voters can dial it, or whether it needs a relay.
//!
//! The worker asks from another port than its own, and each voter sends from a new one. So a NAT or firewall that only
//! lets answers in drops the packet, as it would drop that of any other member.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use riftmesh_base::Role;
use riftmesh_transport::link::{Lane, Link, Target};
use riftmesh_transport::{NodeCredential, QuicLink, QuicSettings};
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

use super::protocol::{Request, Response, call};
use crate::runtime::config::NodeConfig;
use crate::runtime::config::hosts::SHORT_TTL;
use crate::runtime::config::reach::{NodeAddresses, any_port_like};

/// The file in the data directory that exists while the last finding was that the node needs a relay.
const FINDING_FILE: &str = "dial-out";
const CALL_MAX: Duration = Duration::from_secs(2);
/// The time by which a packet may trail the answer that was sent after it.
const TRAIL_MAX: Duration = Duration::from_millis(500);
/// The packet is repeated, so that a lossy link does not pass for a firewall.
const COPIES: usize = 6;
const BETWEEN_COPIES: Duration = Duration::from_millis(20);

/// A hash, so that a worker cannot choose what a voter sends to the machines around it.
fn packet(nonce: u64) -> [u8; 32] {
    riftmesh_base::BlobHash::of(&nonce.to_be_bytes()).0
}

pub async fn answer(address: SocketAddr, nonce: u64) -> Response {
    let socket = match UdpSocket::bind(any_port_like(address)).await {
        Ok(socket) => socket,
        Err(error) => return Response::invalid(format!("cannot open a socket: {error}")),
    };
    for _ in 0..COPIES {
        // Without a route to a private address the packet is lost at once, which is the same finding.
        socket.send_to(&packet(nonce), address).await.ok();
        sleep(BETWEEN_COPIES).await;
    }
    Response::DialledBack
}

/// True if the node was told to use a relay, or a voter cannot dial it. If no voter answers, the last finding holds.
pub async fn needs_relay(
    config: &NodeConfig,
    own: &NodeAddresses,
    credential: &NodeCredential,
) -> anyhow::Result<bool> {
    let is_settled = config.dial_out || config.role == Role::Voter || !config.advertise.is_empty();
    if is_settled || own.address.ip().is_loopback() {
        return Ok(config.dial_out);
    }
    let file = config.dir.join(FINDING_FILE);
    let seeds = config.seeds.fresh(SHORT_TTL).await;
    // A relay has an IPv4 address.
    if !seeds.iter().any(SocketAddr::is_ipv4) && !file.exists() {
        return Ok(false);
    }
    let mut found = is_reached(own, &seeds, credential).await;
    if found.is_none() {
        found = is_reached(own, &seeds, credential).await;
    }
    let stored = match found {
        Some(false) => std::fs::write(&file, ""),
        Some(true) if file.exists() => std::fs::remove_file(&file),
        Some(true) | None => io::Result::Ok(()),
    };
    stored.with_context(|| format!("cannot change {}", file.display()))?;
    if file.exists() {
        let address = own.address;
        tracing::info!(
            "the voters cannot dial this node at UDP {address}, so it uses a relay; --advertise names an address that they can"
        );
    }
    Ok(file.exists())
}

/// Returns `None` if no voter could be asked.
async fn is_reached(
    own: &NodeAddresses,
    seeds: &[SocketAddr],
    credential: &NodeCredential,
) -> Option<bool> {
    // The node reports an unusable address when it binds it for good.
    let socket = UdpSocket::bind(own.listen).await.ok()?;
    let any_port = (own.listen.ip(), 0).into();
    let link = QuicLink::bind(any_port, credential, QuicSettings::default()).ok()?;
    let ask = async |seed: &SocketAddr| {
        let (address, nonce) = (own.address, rand::random());
        let request = call::encode(&Request::DialBack { address, nonce });
        let target = Target::any_node_at(*seed);
        let answer = link.call(target, Lane::Client, request, CALL_MAX).await;
        (call::decode_response(&answer.ok()?).ok()? == Response::DialledBack).then(|| packet(nonce))
    };
    let packets = join_all(seeds.iter().map(ask)).await;
    let mut awaited = BTreeSet::from_iter(packets.into_iter().flatten());
    link.close().await;
    if awaited.is_empty() {
        return None;
    }
    let receive = async {
        let mut packet = [0; 32];
        while !awaited.is_empty() && socket.recv(&mut packet).await.is_ok() {
            awaited.remove(&packet);
        }
    };
    timeout(TRAIL_MAX, receive).await.ok();
    Some(awaited.is_empty())
}
