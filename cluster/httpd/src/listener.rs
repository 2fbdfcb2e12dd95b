//! The listener for the machine itself, which speaks plain HTTP.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context;
use axum::Router;
use riftmesh_api::keys::ApiKey;
use riftmesh_api::owner_key::OwnerKeyFile;
use socket2::SockRef;
use tokio::net::TcpListener;

use super::{connections, error};

/// A node's `--http` listener with its owner's key. The key works only for as long as the listener has its port.
pub struct OwnedListener {
    /// These are dropped before the socket, so that they never replace the files of the next listener.
    files: Vec<OwnerKeyFile>,
    socket: TcpListener,
    pub address: SocketAddr,
    pub key: ApiKey,
}

impl OwnedListener {
    /// Binds the listener, and then leaves a new key for its owner.
    pub async fn bind(address: SocketAddr) -> anyhow::Result<Self> {
        let socket = TcpListener::bind(address).await.with_context(|| {
            format!("cannot serve HTTP at {address}; stop what uses it or give another --http")
        })?;
        let (address, key) = (socket.local_addr()?, ApiKey::generate_for_owner());
        let also_ipv4 = address.is_ipv6()
            && address.ip().is_unspecified()
            && !SockRef::from(&socket).only_v6()?;
        let ipv4 = also_ipv4.then(|| (Ipv4Addr::LOCALHOST, address.port()).into());
        let mut files = Vec::new();
        for address in [address].into_iter().chain(ipv4) {
            match OwnerKeyFile::publish(&key, address) {
                Ok(written) => files.extend(written),
                Err(reason) => tracing::warn!(
                    reason,
                    "cannot store the owner's key, so commands need --key; set XDG_STATE_HOME to a folder of this user"
                ),
            }
        }
        Ok(Self {
            files,
            socket,
            address,
            key,
        })
    }

    /// Serves until the task is dropped.
    pub async fn serve(self, router: Router) {
        let serving = std::pin::pin!(serve(self.socket, router));
        let _files = self.files;
        serving.await;
    }
}

/// Serves plain HTTP until the task is dropped.
pub async fn serve(listener: TcpListener, router: Router) {
    let router = error::with_json_errors(router);
    connections::serve(listener, router, connections::limit()).await;
}
