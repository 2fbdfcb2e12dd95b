//! Checks that the ports `up` needs are free.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::Context;

use super::layout::NodeLayout;

/// The time allowed for the nodes of a previous `up` to exit.
const LEAVING_MAX: Duration = Duration::from_secs(15);

/// Checks all ports. When resuming, retries for a while, because the nodes of a killed `up` may still be shutting down.
pub fn check(nodes: &[NodeLayout], is_resumed: bool) -> anyhow::Result<()> {
    let patience = if is_resumed {
        LEAVING_MAX
    } else {
        Duration::ZERO
    };
    let begin = Instant::now();
    loop {
        match nodes.iter().try_for_each(check_node) {
            Err(_) if begin.elapsed() < patience => {
                std::thread::park_timeout(Duration::from_millis(200));
            }
            outcome => return outcome,
        }
    }
}

/// Briefly binds `address` with TCP and UDP.
pub(super) fn try_bind(address: SocketAddr) -> io::Result<()> {
    TcpListener::bind(address)?;
    UdpSocket::bind(address).map(drop)
}

fn check_node(place: &NodeLayout) -> anyhow::Result<()> {
    try_bind(place.address).with_context(|| {
        format!(
            "port {} is taken; stop what uses it (an earlier `riftmesh up`?) or choose other ports with --port",
            place.address.port()
        )
    })
}
