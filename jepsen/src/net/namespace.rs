//! Network namespaces with one TAP device each.

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::end::WireEnd;
use super::tap;

const DEVICE: &str = "wire0";

#[derive(Debug)]
pub struct Namespace {
    handle: File,
}

/// Runs `ip` with the words of `line`.
pub fn ip(line: &str) -> anyhow::Result<()> {
    let output = Command::new("ip")
        .args(line.split(' '))
        .stdin(Stdio::null())
        .output()
        .context("cannot start `ip` (package iproute2)")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "`ip {line}` failed: {}",
        stderr.trim()
    );
    Ok(())
}

/// Returns the IP address of node `number`, counting from 0.
pub fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, number + 1)
}

/// Returns the MAC address of node `number`. The last byte identifies the node.
pub fn hardware_address(number: u8) -> [u8; 6] {
    [0x02, b'r', b'i', b'f', b't', number.wrapping_add(1)]
}

fn hardware_text(number: u8) -> String {
    let bytes = hardware_address(number).map(|byte| format!("{byte:02x}"));
    bytes.join(":")
}

/// Adds a static ARP entry to namespace `name` that maps `address` to node `number`.
pub fn add_arp_entry(name: &str, address: Ipv4Addr, number: u8) -> anyhow::Result<()> {
    let entry = format!("{address} lladdr {}", hardware_text(number));
    ip(&format!("-n {name} neigh replace {entry} dev {DEVICE}"))
}

pub fn replace_address(name: &str, old: Ipv4Addr, new: Ipv4Addr) -> anyhow::Result<()> {
    // Delete first, because deleting a subnet's primary address also deletes its secondary addresses.
    ip(&format!("-n {name} addr del {old}/24 dev {DEVICE}"))?;
    ip(&format!("-n {name} addr add {new}/24 dev {DEVICE}"))
}

impl Namespace {
    /// Creates the namespace and TAP device of node `number` out of `count`. Needs root.
    pub fn create(name: &str, number: u8, count: u8) -> anyhow::Result<(Self, WireEnd)> {
        ip(&format!("netns add {name}"))?;
        let path = format!("/run/netns/{name}");
        let handle = File::open(&path).with_context(|| format!("cannot open {path}"))?;
        let namespace = Self { handle };
        let end = namespace.within(|| tap::open(DEVICE))?.context(
            "cannot create a TAP device; /dev/net/tun has to be there, and this to run as root",
        )?;
        let (hardware, own) = (hardware_text(number), address(number));
        ip(&format!("-n {name} link set {DEVICE} address {hardware}"))?;
        ip(&format!("-n {name} addr add {own}/24 dev {DEVICE}"))?;
        ip(&format!("-n {name} link set {DEVICE} up"))?;
        ip(&format!("-n {name} link set lo up"))?;
        // Use static ARP entries, because a failed resolution would outlast the fault that caused it.
        for other in (0..count).filter(|other| *other != number) {
            add_arp_entry(name, address(other), other)?;
        }
        Ok((namespace, WireEnd::Device(end)))
    }

    /// Runs `act` in this namespace, which its sockets and child processes inherit.
    pub fn within<T: Send>(&self, act: impl FnOnce() -> T + Send) -> std::io::Result<T> {
        // Use a temporary thread, so that no thread is left in the wrong namespace.
        std::thread::scope(|scope| {
            let inside = scope.spawn(|| {
                let network = Some(LinkNameSpaceType::Network);
                move_into_link_name_space(self.handle.as_fd(), network)?;
                Ok(act())
            });
            inside
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}
