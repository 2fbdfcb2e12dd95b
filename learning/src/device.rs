//! Selects the device that networks run on, at run time. An explicitly requested device has no fallback.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::frame::Frame;
use crate::gradient::GradientEngine;
use crate::infer::Inference;
use crate::weights::Weights;

/// The float type of a network's convolutions on a GPU. Weights, sums over the board, logits and losses are always
/// `f32` (mixed precision).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Precision {
    /// 32-bit floats.
    #[default]
    F32,
    /// bfloat16. It has the range of `f32`, so gradients need no scaling, and GPUs multiply it many times faster.
    Bf16,
}

/// A GPU and its precision, such as `cuda:0` or `cuda:0:bf16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct CudaDevice {
    /// The CUDA ordinal among the devices visible to this process, fastest first. The driver's tools use another order.
    pub number: u16,
    /// The precision of the convolutions.
    pub precision: Precision,
}

impl fmt::Display for CudaDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cuda:{}", self.number)?;
        match self.precision {
            Precision::F32 => Ok(()),
            Precision::Bf16 => f.write_str(":bf16"),
        }
    }
}

/// A device as users name it: `cpu`, `cuda`, `cuda:1`, `cuda:1:bf16` or `auto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum DeviceChoice {
    /// The first CUDA device if this build and machine have one, otherwise the CPU. The result is shown to the user.
    #[default]
    Auto,
    /// The CPU.
    Cpu,
    /// A specific CUDA device. It is an error if the device is missing.
    Cuda(CudaDevice),
}

/// The error for an invalid device name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a device: expected auto, cpu, cuda, cuda:<number> or cuda:<number>:bf16")]
pub struct UnknownDevice(pub String);

impl FromStr for DeviceChoice {
    type Err = UnknownDevice;

    fn from_str(text: &str) -> Result<Self, UnknownDevice> {
        let unknown = || UnknownDevice(text.to_owned());
        match text {
            "auto" => Ok(Self::Auto),
            "cpu" => Ok(Self::Cpu),
            "cuda" => Ok(Self::Cuda(CudaDevice::default())),
            _ => {
                let device = text.strip_prefix("cuda:").ok_or_else(unknown)?;
                let (number, precision) = match device.strip_suffix(":bf16") {
                    Some(number) => (number, Precision::Bf16),
                    None => (device, Precision::F32),
                };
                let number = number.parse().map_err(|_| unknown())?;
                Ok(Self::Cuda(CudaDevice { number, precision }))
            }
        }
    }
}

impl fmt::Display for DeviceChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.pad("auto"),
            Self::Cpu => f.pad("cpu"),
            Self::Cuda(device) => device.fmt(f),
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

impl<'de> Deserialize<'de> for DeviceChoice {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// The reason that a device is unavailable. The cause is the settings or the machine, never the job, which has not
/// started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeviceError {
    /// The program was built for the CPU only.
    #[error(
        "{0} was asked for, but this program was built without the `cuda` feature: build it with `--features cuda`, or let it \
         run on the CPU"
    )]
    NotBuilt(DeviceChoice),
    /// The machine has fewer devices, or no driver.
    #[error("{wanted} was asked for, but this machine shows {found} CUDA devices")]
    Missing {
        /// The device that was asked for.
        wanted: DeviceChoice,
        /// The number of CUDA devices found.
        found: usize,
    },
    /// The device exists but fails or returns wrong results.
    #[error("{device} failed its self-test: {reason}")]
    Broken {
        /// The device that failed.
        device: Backend,
        /// Description of the failure.
        reason: String,
    },
}

/// A device that exists on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Backend {
    /// The CPU, using this crate's native inference and training code.
    Cpu,
    /// A CUDA device.
    Cuda(CudaDevice),
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cpu => f.pad("cpu"),
            Self::Cuda(device) => device.fmt(f),
        }
    }
}

impl Serialize for Backend {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Backend {
    /// Resolves the user's choice to a device.
    ///
    /// # Errors
    /// [`DeviceError`] if an explicitly requested CUDA device is unavailable.
    pub fn resolve(choice: DeviceChoice) -> Result<Self, DeviceError> {
        match choice {
            DeviceChoice::Cpu => Ok(Self::Cpu),
            DeviceChoice::Auto if cuda_devices() == Some(0) || cuda_devices().is_none() => {
                Ok(Self::Cpu)
            }
            DeviceChoice::Auto => Ok(Self::Cuda(CudaDevice::default())),
            DeviceChoice::Cuda(device) => match cuda_devices() {
                None => Err(DeviceError::NotBuilt(choice)),
                Some(found) if usize::from(device.number) >= found => Err(DeviceError::Missing {
                    wanted: choice,
                    found,
                }),
                Some(_) => Ok(Self::Cuda(device)),
            },
        }
    }

    /// Runs a small self-test on a GPU, to detect a broken device before a job starts.
    ///
    /// # Errors
    /// [`DeviceError::Broken`].
    pub fn self_test(self) -> Result<Self, DeviceError> {
        match self {
            Self::Cpu => Ok(self),
            Self::Cuda(device) => check_self_test(self, || {
                device.runtime().product_of_ones(device, SELF_TEST_SIDE)
            }),
        }
    }

    /// Returns the GPU's PCI address, such as `0000:07:00.0`. Unlike the device number, it is the same in every tool.
    /// Returns `None` for the CPU, or if the driver does not report it.
    pub fn pci_address(self) -> Option<String> {
        match self {
            Self::Cpu => None,
            Self::Cuda(device) => device.runtime().pci_address(device),
        }
    }

    /// Returns the precision of the convolutions. The CPU always uses 32 bits.
    pub fn precision(self) -> Precision {
        match self {
            Self::Cpu => Precision::F32,
            Self::Cuda(device) => device.precision,
        }
    }
}

/// The side length of the matrices in the self-test.
pub(crate) const SELF_TEST_SIDE: usize = 16;

/// Checks that `product` returns the product of two all-ones matrices. Catches panics, because driver failures panic.
pub(crate) fn check_self_test(
    device: Backend,
    product: impl FnOnce() -> Vec<f32>,
) -> Result<Backend, DeviceError> {
    let reason = match catch_unwind(AssertUnwindSafe(product)) {
        Ok(numbers) if numbers == vec![SELF_TEST_SIDE as f32; SELF_TEST_SIDE * SELF_TEST_SIDE] => {
            return Ok(device);
        }
        Ok(_) => "a matrix product had a wrong result".to_owned(),
        Err(panic) => panic_text(panic.as_ref()),
    };
    Err(DeviceError::Broken { device, reason })
}

/// The message of a panic.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("a panic without a message").to_owned()
}

/// Returns the number of visible CUDA devices, or `None` if this build has no CUDA support.
pub fn cuda_devices() -> Option<usize> {
    CUDA.map(GpuRuntime::devices)
}

/// Runs networks on GPUs, identified by their CUDA ordinals.
pub(crate) trait GpuRuntime: Sync {
    /// Returns the number of devices.
    fn devices(&self) -> usize;

    /// Returns the PCI address of a device, if the driver reports it.
    fn pci_address(&self, device: CudaDevice) -> Option<String>;

    /// Returns the elements of the product of two `side` by `side` all-ones matrices.
    fn product_of_ones(&self, device: CudaDevice, side: usize) -> Vec<f32>;

    /// Returns a closure that runs `length` multiplications of `side` by `side` matrices and waits for the result.
    fn products(&self, device: CudaDevice, side: usize, length: usize) -> Box<dyn FnMut()>;

    /// Loads a network for inference on `frame`.
    fn inference(&self, device: CudaDevice, weights: &Weights, frame: &Frame)
    -> Box<dyn Inference>;

    /// Creates a gradient engine for `frame`.
    fn gradient_engine(&self, device: CudaDevice, frame: &Frame) -> Box<dyn GradientEngine>;
}

/// The CUDA runtime, or `None` without the `cuda` feature.
#[cfg(feature = "cuda")]
const CUDA: Option<&dyn GpuRuntime> = Some(&crate::burn::BurnCuda);
#[cfg(not(feature = "cuda"))]
const CUDA: Option<&dyn GpuRuntime> = None;

impl CudaDevice {
    /// The runtime that runs networks on this device.
    pub(crate) fn runtime(self) -> &'static dyn GpuRuntime {
        #[expect(
            clippy::expect_used,
            reason = "`Backend::resolve` gives a CUDA device only where there is a runtime for it"
        )]
        CUDA.expect("a build with the feature `cuda`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_names_round_trip() {
        for text in ["auto", "cpu", "cuda:3", "cuda:3:bf16"] {
            let choice: DeviceChoice = text.parse().unwrap();
            assert_eq!(choice.to_string(), text);
        }
        assert_eq!("cuda".parse(), "cuda:0".parse::<DeviceChoice>());
        for wrong in [
            "cuda:x",
            "gpu",
            "cuda:bf16",
            "cuda:0:f8",
            "cuda:0:bf16:bf16",
        ] {
            assert!(wrong.parse::<DeviceChoice>().is_err(), "{wrong}");
        }
    }

    /// The self-test detects both a panic and a wrong result.
    #[test]
    fn self_test_detects_broken_device() {
        let device = Backend::Cuda(CudaDevice {
            number: 1,
            precision: Precision::F32,
        });
        let right = check_self_test(device, || {
            vec![SELF_TEST_SIDE as f32; SELF_TEST_SIDE * SELF_TEST_SIDE]
        });
        assert_eq!(right, Ok(device));
        let wrong =
            check_self_test(device, || vec![0.0; SELF_TEST_SIDE * SELF_TEST_SIDE]).unwrap_err();
        assert!(wrong.to_string().contains("wrong result"), "{wrong}");
        let gone = check_self_test(device, || panic!("the driver is gone")).unwrap_err();
        let said = "cuda:1 failed its self-test: the driver is gone";
        assert_eq!(gone.to_string(), said);
    }

    /// An explicitly requested GPU never falls back to the CPU.
    #[cfg(not(feature = "cuda"))]
    #[test]
    fn no_silent_fallback() {
        let choice = DeviceChoice::Cuda(CudaDevice::default());
        assert_eq!(Backend::resolve(choice), Err(DeviceError::NotBuilt(choice)));
        assert_eq!(Backend::resolve(DeviceChoice::Auto), Ok(Backend::Cpu));
    }
}
