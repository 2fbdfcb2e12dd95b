//! A node's report of its hardware and load.

use riftmesh_base::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The interval at which a node samples its hardware and load.
pub const REPORT_EVERY: Millis = Millis(5_000);
/// The maximum number of GPUs in a report.
pub const DEVICES_MAX: usize = 16;

/// The hardware and load of a node's machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeReport {
    /// The GPUs in the driver's order, at most [`DEVICES_MAX`].
    pub devices: Vec<DeviceReport>,
    /// The CPU and memory load.
    pub load: LoadReport,
}

/// The model and load of one GPU.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceReport {
    /// The driver's index of the GPU. CUDA may number GPUs differently and may see only some of them.
    pub index: u32,
    /// The product name.
    pub model: String,
    /// The version of its driver.
    pub driver: String,
    /// The total memory in MiB, or 0 if the driver does not report it.
    pub memory_mib: u32,
    /// The memory used by all processes together, in MiB.
    pub memory_used_mib: u32,
    /// The recent utilization, if the driver reports it.
    pub busy_percent: Option<u8>,
}

/// The CPU and memory load of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoadReport {
    /// The number of CPU cores.
    pub cores: u16,
    /// The utilization of all cores together since the previous sample.
    pub cpu_percent: u8,
    /// The total memory in MiB.
    pub memory_mib: u32,
    /// The memory in use, in MiB.
    pub memory_used_mib: u32,
}

/// A report and its age.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportAnswer {
    /// The time since the responding node received the report. The values have not changed much since.
    pub age_ms: u64,
    /// The reported hardware and load.
    #[serde(flatten)]
    pub report: NodeReport,
}

impl DeviceReport {
    /// The maximum length of `model` and `driver`, in bytes.
    pub const TEXT_BYTES_MAX: usize = 64;
}

impl NodeReport {
    /// Checks the report's size limits.
    ///
    /// # Errors
    /// Describes the first limit that is exceeded.
    pub fn check(&self) -> Result<(), String> {
        if self.devices.len() > DEVICES_MAX {
            return Err(format!("{} GPUs in one report", self.devices.len()));
        }
        let texts = self
            .devices
            .iter()
            .flat_map(|one| [&one.model, &one.driver]);
        match texts.map(String::len).max() {
            Some(bytes) if bytes > DeviceReport::TEXT_BYTES_MAX => {
                Err(format!("a text of {bytes} bytes in a report"))
            }
            Some(_) | None => Ok(()),
        }
    }
}
