//! Finds the GPUs of `node run` and their memory.

use std::collections::BTreeSet;

use anyhow::Context;
use riftmesh_learning::device::{Gpu, GpuKind};
use riftmesh_learning::{Backend, DeviceChoice};
use riftmesh_node::hardware::{SIMULATED_GPU, device_at};

use crate::output::eprint_line;

/// Parses one value of `--cuda`.
pub fn parse_cuda(text: &str) -> Result<String, String> {
    match (text, text.parse()) {
        ("all" | "all:bf16" | SIMULATED_GPU, _) => Ok(text.to_owned()),
        (_, Ok(device @ DeviceChoice::Gpu(_))) => Ok(device.to_string()),
        (_, Ok(DeviceChoice::Auto | DeviceChoice::Cpu) | Err(_)) => Err(
            "expected cuda:<number> or all, each with an optional :bf16, or simulated; without --cuda jobs run on the CPU"
                .to_owned(),
        ),
    }
}

/// Gives every device a name of its own. `all` stands for the `installed` devices.
fn expand(given: &[String], installed: impl Fn() -> usize) -> Vec<String> {
    let mut names = Vec::new();
    for name in given {
        match name.strip_prefix("all") {
            // Without any device, the check of `cuda:0` reports the reason.
            Some(precision) => names
                .extend((0..installed().max(1)).map(|number| format!("cuda:{number}{precision}"))),
            None if name == SIMULATED_GPU => names.push(format!("{name}:{}", names.len())),
            None => names.push(name.clone()),
        }
    }
    names
}

fn real_devices(names: &[String]) -> impl Iterator<Item = Gpu> {
    names.iter().filter_map(|name| match name.parse() {
        Ok(DeviceChoice::Gpu(device)) => (device.kind != GpuKind::Simulated).then_some(device),
        Ok(DeviceChoice::Auto | DeviceChoice::Cpu) | Err(_) => None,
    })
}

/// Returns the devices' names, after checking that this build and machine can use them. Otherwise the node would
/// return every job it claims.
pub fn find_devices(given: &[String]) -> anyhow::Result<Vec<String>> {
    let names = expand(given, || GpuKind::Cuda.devices().unwrap_or(0));
    let mut known = BTreeSet::new();
    for device in real_devices(&names) {
        anyhow::ensure!(
            known.insert(device.number),
            "--cuda: cuda:{} is named twice",
            device.number
        );
        Backend::resolve(DeviceChoice::Gpu(device)).context("--cuda")?;
    }
    Ok(names)
}

/// Asks the driver for the memory of the smallest device that [`find_devices`] returned. Returns 0 if it is unknown.
pub fn memory_mib(names: &[String]) -> u32 {
    let sizes = real_devices(names).map(|device| {
        let report = Backend::Gpu(device).pci_address().and_then(|address| device_at(&address));
        let mib = report.map_or(0, |report| report.memory_mib);
        if mib == 0 {
            eprint_line(&format!(
                "the driver does not report the memory of {device}; give --gpu-memory-mib to run jobs that reserve some"
            ));
        }
        mib
    });
    sizes.min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_device_gets_its_own_name() {
        let names = |given: &str| {
            let given: Vec<_> = given
                .split(',')
                .map(|name| parse_cuda(name).unwrap())
                .collect();
            expand(&given, || 2).join(",")
        };
        assert_eq!(names("all"), "cuda:0,cuda:1");
        assert_eq!(names("all:bf16"), "cuda:0:bf16,cuda:1:bf16");
        assert_eq!(names("simulated,simulated"), "simulated:0,simulated:1");
    }
}
