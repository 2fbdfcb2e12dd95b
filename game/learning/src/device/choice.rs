//! Selects the device that networks run on, at run time. An explicitly requested device has no fallback.

use std::any::Any;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::device::simulated::SimulatedGpus;
use crate::device::{GpuFacts, GpuRuntime};

/// The float type of a network's convolutions on a GPU. Weights, sums over the board, logits and losses are always
/// `f32` (mixed precision).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Precision {
    /// 32-bit floats. NVIDIA's tensor cores multiply them as TF32, which keeps 10 bits of the mantissa.
    #[default]
    F32,
    /// bfloat16. It has the range of `f32`, so gradients need no scaling, and GPUs multiply it many times faster.
    Bf16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum GpuKind {
    /// NVIDIA's driver and compiler.
    Cuda,
    /// Vulkan or Metal, whoever made the GPU.
    Wgpu,
    /// No GPU at all: a stand-in that computes on the CPU.
    Simulated,
}

impl GpuKind {
    /// The kinds that are hardware, in the order in which `auto` prefers them.
    pub const REAL: [Self; 2] = [Self::Cuda, Self::Wgpu];

    /// Returns the kinds among which `auto` and `all` choose. Vulkan would also find the cards that a person or a
    /// scheduler has hidden from CUDA.
    pub fn unnamed() -> &'static [Self] {
        match std::env::var_os("CUDA_VISIBLE_DEVICES") {
            Some(_) => &[Self::Cuda],
            None => &Self::REAL,
        }
    }

    /// The start of a device's name, and the Cargo feature that builds a real kind in.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cuda => "cuda",
            Self::Wgpu => "wgpu",
            Self::Simulated => "simulated",
        }
    }

    /// Returns the number of visible devices, or `None` if this build lacks the kind.
    pub fn devices(self) -> Option<usize> {
        self.runtime().map(GpuRuntime::devices)
    }

    /// Like [`devices`](Self::devices), but without a driver that computes on the CPU.
    pub fn hardware_devices(self) -> Option<usize> {
        self.runtime().map(GpuRuntime::hardware_devices)
    }

    /// Returns the number of graphics cards, which are the only GPUs that are used unasked.
    pub fn cards(self) -> usize {
        self.runtime().map_or(0, GpuRuntime::cards)
    }

    fn runtime(self) -> Option<&'static dyn GpuRuntime> {
        match self {
            #[cfg(feature = "cuda")]
            Self::Cuda => Some(&crate::device::burn::CUDA),
            #[cfg(feature = "wgpu")]
            Self::Wgpu => Some(&crate::device::burn::WGPU),
            Self::Simulated => Some(&SimulatedGpus),
            #[cfg(not(all(feature = "cuda", feature = "wgpu")))]
            _ => None,
        }
    }
}

impl fmt::Display for GpuKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A GPU and its precision, such as `cuda:0`, `cuda:0:bf16` or `wgpu:1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Gpu {
    pub kind: GpuKind,
    /// The ordinal among the devices of that kind that this process sees, fastest first. The driver's tools use
    /// another order.
    pub number: u16,
    /// The precision of the convolutions. Only CUDA has bfloat16.
    pub precision: Precision,
}

impl Gpu {
    pub fn first(kind: GpuKind) -> Self {
        Self {
            kind,
            number: 0,
            precision: Precision::F32,
        }
    }

    pub(crate) fn runtime(self) -> &'static dyn GpuRuntime {
        #[expect(
            clippy::expect_used,
            reason = "`Backend::resolve` gives a GPU only where there is a runtime for it"
        )]
        self.kind.runtime().expect("a build with this kind of GPU")
    }

    fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split(':').collect();
        let mut kinds = GpuKind::REAL.into_iter().chain([GpuKind::Simulated]);
        let kind = kinds.find(|kind| kind.name() == parts[0])?;
        let (number, precision) = match (kind, &parts[1..]) {
            (_, []) => (0, Precision::F32),
            (_, [number]) => (number.parse().ok()?, Precision::F32),
            (GpuKind::Cuda, [number, "bf16"]) => (number.parse().ok()?, Precision::Bf16),
            _ => return None,
        };
        Some(Self {
            kind,
            number,
            precision,
        })
    }
}

impl fmt::Display for Gpu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.number)?;
        match self.precision {
            Precision::F32 => Ok(()),
            Precision::Bf16 => f.write_str(":bf16"),
        }
    }
}

/// A device as users name it: `cpu`, `cuda`, `cuda:1`, `cuda:1:bf16`, `wgpu:0` or `auto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Deserialize)]
#[serde(try_from = "String")]
pub enum DeviceChoice {
    /// The first graphics card if this build and machine have one, otherwise the CPU. The result is shown to the user.
    #[default]
    Auto,
    Cpu,
    /// A specific GPU. It is an error if the device is missing.
    Gpu(Gpu),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a device: expected auto, cpu, cuda, cuda:<number>, cuda:<number>:bf16 or wgpu:<number>"
)]
pub struct UnknownDevice(pub String);

impl FromStr for DeviceChoice {
    type Err = UnknownDevice;

    fn from_str(text: &str) -> Result<Self, UnknownDevice> {
        match text {
            "auto" => Ok(Self::Auto),
            "cpu" => Ok(Self::Cpu),
            _ => Gpu::parse(text)
                .map(Self::Gpu)
                .ok_or_else(|| UnknownDevice(text.to_owned())),
        }
    }
}

impl fmt::Display for DeviceChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.pad("auto"),
            Self::Cpu => f.pad("cpu"),
            Self::Gpu(gpu) => gpu.fmt(f),
        }
    }
}

impl TryFrom<String> for DeviceChoice {
    type Error = UnknownDevice;

    fn try_from(text: String) -> Result<Self, UnknownDevice> {
        text.parse()
    }
}

impl Serialize for DeviceChoice {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The cause is the settings or the machine, never the job, which has not started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeviceError {
    #[error(
        "{0} was asked for, but this program was built without the `{kind}` feature: build it with `--features {kind}`, \
         or let it run on the CPU",
        kind = .0.kind
    )]
    NotBuilt(Gpu),
    /// The machine has fewer devices, or no driver.
    #[error("{wanted} was asked for, but this machine shows {found} {} devices", .wanted.kind)]
    Missing {
        wanted: Gpu,
        /// The number of devices of its kind.
        found: usize,
    },
    #[error("{device} failed its self-test: {reason}")]
    Broken { device: Gpu, reason: String },
}

/// A device that exists on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Backend {
    Cpu,
    Gpu(Gpu),
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cpu => f.pad("cpu"),
            Self::Gpu(gpu) => gpu.fmt(f),
        }
    }
}

impl Serialize for Backend {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Backend {
    pub fn resolve(choice: DeviceChoice) -> Result<Self, DeviceError> {
        match choice {
            DeviceChoice::Cpu => Ok(Self::Cpu),
            DeviceChoice::Auto => {
                let mut kinds = GpuKind::unnamed().iter().copied();
                let found = kinds.find(|kind| kind.cards() > 0);
                Ok(found.map_or(Self::Cpu, |kind| Self::Gpu(Gpu::first(kind))))
            }
            DeviceChoice::Gpu(wanted) => match wanted.kind.devices() {
                None => Err(DeviceError::NotBuilt(wanted)),
                Some(found) if usize::from(wanted.number) >= found => {
                    Err(DeviceError::Missing { wanted, found })
                }
                Some(_) => Ok(Self::Gpu(wanted)),
            },
        }
    }

    /// Runs a small self-test on a GPU, to detect a broken device or toolkit before a job starts.
    pub fn self_test(self) -> Result<Self, DeviceError> {
        if let Self::Gpu(device) = self {
            let tested = device.runtime().self_test(device);
            tested.map_err(|fault| DeviceError::Broken {
                device,
                reason: fault.reason,
            })?;
        }
        Ok(self)
    }

    /// Returns what the driver says about the GPU, or `None` for the CPU and for a GPU that cannot be opened.
    pub fn facts(self) -> Option<GpuFacts> {
        match self {
            Self::Cpu => None,
            Self::Gpu(gpu) => gpu.runtime().facts(gpu).ok(),
        }
    }
}

/// Names the folder in which this process keeps compiled and tuned kernels. Call it before any GPU is used; without the
/// call they go to the user's cache folder.
pub fn keep_kernels_in(folder: &Path) {
    crate::device::KERNEL_FOLDER.get_or_init(|| folder.to_owned());
}

/// The message of a panic, or of the fault with which a GPU unwound its caller.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    if let Some(fault) = panic.downcast_ref::<crate::device::DeviceFault>() {
        return fault.to_string();
    }
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("a panic without a message").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_names_round_trip() {
        for text in ["auto", "cpu", "cuda:3", "cuda:3:bf16", "wgpu:1"] {
            let choice: DeviceChoice = text.parse().unwrap();
            assert_eq!(choice.to_string(), text);
        }
        assert_eq!("cuda".parse(), "cuda:0".parse::<DeviceChoice>());
        for wrong in [
            "",
            "cuda:x",
            "gpu",
            "cuda:bf16",
            "cuda:0:f8",
            "cuda:0:bf16:bf16",
            "wgpu:0:bf16",
        ] {
            assert!(wrong.parse::<DeviceChoice>().is_err(), "{wrong}");
        }
    }

    /// An explicitly requested GPU never falls back to the CPU.
    #[test]
    #[cfg_attr(feature = "gpu", ignore = "needs a build without GPUs")]
    fn no_silent_fallback() {
        for gpu in GpuKind::REAL.map(Gpu::first) {
            let error = Backend::resolve(DeviceChoice::Gpu(gpu)).unwrap_err();
            let advice = format!("`--features {}`", gpu.kind);
            assert!(error.to_string().contains(&advice), "{error}");
        }
        assert_eq!(Backend::resolve(DeviceChoice::Auto), Ok(Backend::Cpu));
    }
}
