//! The listener that asks for no key.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use axum::{Router, middleware};
use tokio::net::TcpListener;

use super::keyless::KeylessListener;
use super::peer_account::WebAccounts;
use super::{connections, error, keyless};

/// Binds the HTTP listener.
///
/// # Errors
/// Fails if the address is in use or not local.
pub async fn bind(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| {
        format!("cannot serve HTTP at {address}; stop what uses it or give another --http")
    })
}

/// Serves a listener without keys until the task is dropped. On loopback, requests that come through a proxy need a
/// key, unless `is_open` is set by `open_option`.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    is_open: bool,
    open_option: &'static str,
) -> std::io::Result<()> {
    let address = listener.local_addr()?;
    let settings = KeylessListener {
        is_private: !is_open && address.ip().to_canonical().is_loopback(),
        address,
        web_accounts: Arc::new(WebAccounts::of_this_machine()),
        open_option,
    };
    let router = router.layer(middleware::from_fn_with_state(settings, keyless::screen));
    connections::serve(
        listener,
        error::with_json_errors(router),
        connections::limit(),
    )
    .await;
    Ok(())
}
