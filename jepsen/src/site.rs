//! Builds the environment of a run: namespaces, network and disks, or ports on loopback.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};

use crate::cluster::{NodePlan, Site};
use crate::disk::NodeDisk;
use crate::net::Isolation;
use crate::net::end::{ProxyPort, WireEnd};
use crate::net::namespace::{self, Namespace};
use crate::net::wire::Wire;
use crate::reaper::Reaper;

/// The port of every node, which is possible because each has its own namespace.
const PORT: u16 = 7_700;

#[derive(Debug, Clone, Copy)]
pub struct SiteLayout {
    /// The number of voters, 1 to 9.
    pub voters: u16,
    /// The number of workers, at most 16.
    pub workers: u16,
    pub net: Isolation,
    /// The first loopback port. Each node uses one.
    pub port: u16,
}

/// Builds the environment under `folder`. If `forgetful` is set, the voters' disks support power cuts.
pub fn build(
    layout: SiteLayout,
    folder: &Path,
    seed: u64,
    forgetful: bool,
) -> anyhow::Result<Site> {
    ensure!((1..=9).contains(&layout.voters), "--nodes takes 1 to 9");
    ensure!(layout.workers <= 16, "--workers takes 0 to 16");
    let voters = (1..=layout.voters).map(|n| (format!("v{n}"), true));
    let workers = (1..=layout.workers).map(|n| (format!("w{n}"), false));
    let names: Vec<_> = voters.chain(workers).collect();
    match layout.net {
        Isolation::Namespaces => in_namespaces(&names, folder, seed, forgetful),
        Isolation::Loopback => on_loopback(&names, layout.port, seed),
    }
}

fn in_namespaces(
    names: &[(String, bool)],
    folder: &Path,
    seed: u64,
    forgetful: bool,
) -> anyhow::Result<Site> {
    let count = u8::try_from(names.len())?;
    let (mut plans, mut ends) = (Vec::new(), Vec::new());
    for (number, (name, voter)) in (0..count).zip(names) {
        let (namespace, end) = Namespace::create(name, number, count)?;
        let address = SocketAddr::new(IpAddr::V4(namespace::address(number)), PORT);
        plans.push(NodePlan {
            name: name.clone(),
            voter: *voter,
            mesh: address,
            listen: address,
            http: SocketAddr::from((Ipv4Addr::LOCALHOST, PORT)),
            namespace: Some(Arc::new(namespace)),
            disk: Some(NodeDisk::mount(&folder.join(name), forgetful && *voter)?),
        });
        ends.push(end);
    }
    Ok(Site {
        plans,
        wire: Wire::start(ends, seed),
        reaper: None,
    })
}

fn on_loopback(names: &[(String, bool)], port: u16, seed: u64) -> anyhow::Result<Site> {
    let addresses = (0..).zip(names).map(|(offset, _)| {
        let port = port.checked_add(offset).context("--port is too high")?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        TcpListener::bind(address)
            .with_context(|| format!("{address} is taken; choose another --port"))?;
        Ok(address)
    });
    let addresses = addresses.collect::<anyhow::Result<Vec<_>>>()?;
    let proxies = ProxyPort::make(addresses.clone())?;
    let mut plans = Vec::new();
    for ((address, proxy), (name, voter)) in addresses.iter().zip(&proxies).zip(names) {
        plans.push(NodePlan {
            name: name.clone(),
            voter: *voter,
            mesh: proxy.address()?,
            // With a wildcard listen address, the node announces only its advertised address, which is the proxy port.
            listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())),
            http: *address,
            namespace: None,
            disk: None,
        });
    }
    let ends = proxies.into_iter().map(WireEnd::ProxyPort).collect();
    Ok(Site {
        plans,
        wire: Wire::start(ends, seed),
        reaper: Some(Reaper::start(&std::env::current_exe()?)?),
    })
}
