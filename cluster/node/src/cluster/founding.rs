//! Keeps a founder that has lost its disk from founding a second cluster.
//!
//! A supervisor starts such a node with the same options as on its first day, and its directory no longer tells the
//! difference. But the other nodes of its cluster keep dialling its address, so it listens for them first.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::net::UdpSocket;
use tokio::time::timeout;

/// The name of the cluster of `--alone`. It starts without this check, because it has no other voters.
pub const ALONE: &str = "alone";
/// A leader dials a missing voter several times within this time.
const LISTEN_FOR: Duration = Duration::from_secs(3);
/// QUIC pads the first packet of a connection to this length, so shorter ones are not from a node that dials.
const DIAL_BYTES_MIN: usize = 1_200;
/// The file that holds the address of the node that dialled. The others may be silent at the next start.
const CALLER_FILE: &str = "cluster-exists";

/// Fails if another node dials `listen`, where no node runs yet, or has done so at an earlier start in `dir`.
pub(crate) async fn ensure_first(dir: &Path, listen: SocketAddr) -> anyhow::Result<()> {
    let file = dir.join(CALLER_FILE);
    if !file.exists() {
        let socket = UdpSocket::bind(listen).await;
        let socket = socket.with_context(|| format!("--listen: cannot listen at {listen}"))?;
        let Ok(caller) = timeout(LISTEN_FOR, next_caller(&socket)).await else {
            return Ok(());
        };
        std::fs::write(&file, caller.context("--listen")?.to_string())?;
    }
    bail!(
        "a cluster exists already: its node at {} looked for this one, whose directory was empty. To rejoin, replace \
         --found by a token from `riftmesh token create --role voter`. To found another cluster, stop the old one and \
         delete {}",
        std::fs::read_to_string(&file)?,
        file.display()
    )
}

async fn next_caller(socket: &UdpSocket) -> std::io::Result<SocketAddr> {
    let mut packet = [0; DIAL_BYTES_MIN];
    loop {
        if let (DIAL_BYTES_MIN, caller) = socket.recv_from(&mut packet).await? {
            return Ok(caller);
        }
    }
}
