//! Finds the GPUs of `node run`.

use std::collections::BTreeSet;

use anyhow::Context;
use riftmesh_learning::device::choice::GpuKind;
use riftmesh_learning::{Backend, DeviceChoice};

const SIMULATED: &str = "simulated";
const NONE: &str = "none";

/// True if this build can use a GPU of this machine.
pub fn has_gpu() -> bool {
    GpuKind::REAL
        .iter()
        .any(|kind| kind.hardware_devices() > Some(0))
}

pub fn parse_gpu(text: &str) -> Result<String, String> {
    match (text, text.parse()) {
        ("all" | "all:bf16" | SIMULATED | NONE, _) => Ok(text.to_owned()),
        (_, Ok(device @ DeviceChoice::Gpu(_))) => Ok(device.to_string()),
        (_, Ok(DeviceChoice::Auto | DeviceChoice::Cpu) | Err(_)) => Err(
            "expected cuda:<number> or all, each with an optional :bf16, or wgpu:<number> or simulated; with none \
             jobs run on the CPU"
                .to_owned(),
        ),
    }
}

/// Returns the first of `kinds` that has devices, and their number. Without any, returns one device of a kind that is
/// built in, so that its check reports the reason.
fn all_of(kinds: &[GpuKind], installed: impl Fn(GpuKind) -> Option<usize>) -> (GpuKind, usize) {
    let counted = |kind: &GpuKind| Some((*kind, installed(*kind)?));
    let built = Vec::from_iter(kinds.iter().filter_map(counted));
    let found = built.iter().find(|(_, count)| *count > 0).or(built.first());
    found.map_or((GpuKind::Cuda, 1), |&(kind, count)| (kind, count.max(1)))
}

/// Gives every device a name of its own. `all` stands for the `installed` CUDA devices, or else those of wgpu.
fn expand(given: &[String], installed: impl Fn(GpuKind) -> Option<usize>) -> Vec<String> {
    let mut names = Vec::new();
    for name in given.iter().filter(|name| *name != NONE) {
        match name.strip_prefix("all") {
            Some(precision) => {
                let (kind, count) = match precision {
                    "" => all_of(&GpuKind::REAL, &installed),
                    _ => all_of(&[GpuKind::Cuda], &installed),
                };
                names.extend((0..count).map(|number| format!("{kind}:{number}{precision}")));
            }
            None if name == SIMULATED => names.push(format!("{name}:{}", names.len())),
            None => names.push(name.clone()),
        }
    }
    names
}

/// Returns the devices' names, after checking that this build and machine have them. Their runners test them later.
pub fn find_devices(given: &[String]) -> anyhow::Result<Vec<String>> {
    let names = expand(given, GpuKind::hardware_devices);
    let mut known = BTreeSet::new();
    for name in &names {
        if let Backend::Gpu(gpu) = Backend::resolve(name.parse()?).context("--gpu")? {
            let (kind, number) = (gpu.kind, gpu.number);
            let is_named = kind == GpuKind::Simulated || given.contains(name);
            anyhow::ensure!(
                is_named || kind.hardware_devices() > Some(0),
                "--gpu all: this machine has no GPU, only a software driver; to use that, give --gpu {name}"
            );
            anyhow::ensure!(
                known.insert((kind, number)),
                "--gpu: {kind}:{number} is named twice"
            );
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_device_gets_its_own_name() {
        let names = |given: &str, cuda: Option<usize>| {
            let given: Vec<_> = given
                .split(',')
                .map(|name| parse_gpu(name).unwrap())
                .collect();
            let installed = |kind| if kind == GpuKind::Cuda { cuda } else { Some(1) };
            expand(&given, installed).join(",")
        };
        assert_eq!(names("all", Some(2)), "cuda:0,cuda:1");
        assert_eq!(names("all", Some(0)), "wgpu:0");
        assert_eq!(names("all", None), "wgpu:0");
        assert_eq!(names("all:bf16", Some(2)), "cuda:0:bf16,cuda:1:bf16");
        assert_eq!(names("all:bf16", None), "cuda:0:bf16");
        assert_eq!(
            names("simulated,simulated", None),
            "simulated:0,simulated:1"
        );
    }

    #[test]
    fn a_gpu_has_one_runner() {
        let twice = ["simulated", "simulated:0"].map(str::to_owned);
        let error = find_devices(&twice).unwrap_err().to_string();
        assert_eq!(error, "--gpu: simulated:0 is named twice");
    }
}
