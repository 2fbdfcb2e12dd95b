//! Reads the key that a node makes for its owner at each start, with none of the node's code.

use std::fs::{self, File};
use std::io::read_to_string;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use ureq::http::{HeaderValue, Request, Response, header};
use ureq::middleware::MiddlewareNext;
use ureq::{Body, SendBody};

/// Returns the key of the node that listens at `address` in this thread's network namespace.
pub fn find(address: SocketAddr) -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let network = fs::metadata("/proc/thread-self/ns/net").ok()?.ino();
    let (ip, port) = (address.ip(), address.port());
    let name = format!("{ip}-{port}-{network}-{}", boot.trim());
    let user = rustix::process::geteuid().as_raw();
    let state =
        std::env::var_os("XDG_STATE_HOME").map(|it| PathBuf::from(it).join("riftmesh/keys"));
    let temporary = PathBuf::from(format!("/var/tmp/riftmesh-keys-{user}"));
    state.into_iter().chain([temporary]).find_map(|folder| {
        let file = File::open(folder.join(&name)).ok()?;
        // Only a running node has its file locked.
        file.try_lock_shared().err()?;
        Some(read_to_string(file).ok()?.trim().to_owned())
    })
}

pub fn attach(
    mut request: Request<SendBody<'_>>,
    next: MiddlewareNext<'_>,
) -> Result<Response<Body>, ureq::Error> {
    let address = request.uri().authority().map(|it| it.as_str().parse());
    let key = address.and_then(|address| find(address.ok()?));
    if let Some(value) = key.and_then(|key| HeaderValue::try_from(format!("Bearer {key}")).ok()) {
        request.headers_mut().insert(header::AUTHORIZATION, value);
    }
    next.handle(request)
}
