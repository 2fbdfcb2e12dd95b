//! A node's detailed metadata. Gossip carries only its hash and peers fetch the body, so every node can describe every
//! other without a leader.

use std::net::SocketAddr;

use anyhow::{Context, bail, ensure};
use riftmesh_api::answers::{DeviceReport, LoadReport, NodeReport, ProtocolRange};
use riftmesh_base::limits::ZONE_BYTES_MAX;
use riftmesh_membership::BODY_BYTES_MAX;
use riftmesh_statemachine::bounds::{LABEL_BYTES_MAX, LABELS_MAX};
use serde::{Deserialize, Serialize};

/// The encoding version of a [`MetadataBody`] without a cooldown reason. Older builds can read it.
const BODY_VERSION: u16 = 1;
/// The encoding version that appends a cooldown reason to the other fields.
const COOLDOWN_VERSION: u16 = 2;
/// The encoding version of a node with GPUs, whose reports have gained fields. An optional cooldown reason follows.
const GPUS_VERSION: u16 = 3;
pub const COOLDOWN_REASON_BYTES_MAX: usize = 200;
const BUILD_BYTES_MAX: usize = 64;

/// Protocol 5 changed only the client calls, so the handshake still names protocol 4.
pub const PROTOCOLS: ProtocolRange = ProtocolRange {
    oldest: 5,
    newest: 5,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataBody<Report = NodeReport> {
    pub zone: Option<String>,
    pub labels: Vec<String>,
    pub slots: u16,
    pub version: String,
    pub protocols: ProtocolRange,
    pub http: SocketAddr,
    /// The hardware report, after the first measurement.
    pub report: Option<Report>,
    /// The reason for the worker's cooldown, or `None` if it accepts jobs.
    #[serde(skip)]
    pub cooldown_reason: Option<String>,
}

/// A report before version 3. Each GPU has the first six fields of a [`DeviceReport`].
type EarlierReport = (Vec<(u32, String, String, u32, u32, Option<u8>)>, LoadReport);

impl<Report> MetadataBody<Report> {
    fn with_report<Other>(self, convert: impl FnOnce(Report) -> Other) -> MetadataBody<Other> {
        MetadataBody {
            zone: self.zone,
            labels: self.labels,
            slots: self.slots,
            version: self.version,
            protocols: self.protocols,
            http: self.http,
            report: self.report.map(convert),
            cooldown_reason: self.cooldown_reason,
        }
    }
}

fn from_earlier((devices, load): EarlierReport) -> NodeReport {
    let device = |(index, model, driver, memory_mib, memory_used_mib, busy_percent)| DeviceReport {
        index,
        model,
        driver,
        memory_mib,
        memory_used_mib,
        busy_percent,
        ..DeviceReport::default()
    };
    let devices = devices.into_iter().map(device).collect();
    NodeReport { devices, load }
}

fn to_earlier(NodeReport { devices, load }: NodeReport) -> EarlierReport {
    let device = |it: DeviceReport| {
        (
            it.index,
            it.model,
            it.driver,
            it.memory_mib,
            it.memory_used_mib,
            it.busy_percent,
        )
    };
    (devices.into_iter().map(device).collect(), load)
}

impl MetadataBody {
    /// Leaves out the GPUs' work unless it `lists_work`, which needs level 10. Earlier builds learn a peer's protocol
    /// from its body, and could not call a node whose body they cannot read.
    pub fn to_bytes(&self, lists_work: bool) -> Vec<u8> {
        let earlier = || self.clone().with_report(to_earlier);
        match &self.cooldown_reason {
            reason if lists_work => riftmesh_base::encode(&(GPUS_VERSION, self, reason)),
            None => riftmesh_base::encode(&(BODY_VERSION, earlier())),
            Some(reason) => riftmesh_base::encode(&(COOLDOWN_VERSION, earlier(), reason)),
        }
    }

    /// Decodes the output of [`MetadataBody::to_bytes`], checking the version first.
    pub fn from_bytes(bytes: &[u8]) -> anyhow::Result<Self> {
        let (version, rest) =
            riftmesh_base::codec::decode_first::<u16>(bytes).context("no version")?;
        let (body, cooldown_reason) = match version {
            BODY_VERSION => (
                MetadataBody::with_report(riftmesh_base::decode(rest)?, from_earlier),
                None,
            ),
            COOLDOWN_VERSION => {
                let (body, reason) = riftmesh_base::decode(rest)?;
                (MetadataBody::with_report(body, from_earlier), Some(reason))
            }
            GPUS_VERSION => riftmesh_base::decode(rest)?,
            newer => bail!("a body of version {newer}: this build reads up to {GPUS_VERSION}"),
        };
        let body = Self {
            cooldown_reason,
            ..body
        };
        body.check()?;
        Ok(body)
    }

    /// Checks the field limits, which guarantee that the body fits the mesh's size limit.
    pub fn check(&self) -> anyhow::Result<()> {
        let zone = self.zone.as_ref().map_or(0, String::len);
        ensure!(zone <= ZONE_BYTES_MAX, "a zone of {zone} bytes");
        let version = self.version.len();
        ensure!(version <= BUILD_BYTES_MAX, "a version of {version} bytes");
        let labels = self.labels.len();
        ensure!(labels <= LABELS_MAX, "{labels} labels");
        let longest = self.labels.iter().map(String::len).max().unwrap_or(0);
        ensure!(longest <= LABEL_BYTES_MAX, "a label of {longest} bytes");
        let why = self.cooldown_reason.as_ref().map_or(0, String::len);
        ensure!(why <= COOLDOWN_REASON_BYTES_MAX, "a reason of {why} bytes");
        let report = self.report.as_ref().map_or(Ok(()), NodeReport::check);
        report.map_err(anyhow::Error::msg)
    }
}

/// Each text has a byte for its length, each number at most five bytes, and each option two.
const DEVICE_BYTES_MAX: usize =
    DeviceReport::TEXT_BYTES_MAX + 2 * DeviceReport::NAME_BYTES_MAX + 3 + 5 * 5 + 2 * 2;
const _: () = assert!(
    riftmesh_api::answers::DEVICES_MAX * DEVICE_BYTES_MAX
        + LABELS_MAX * (LABEL_BYTES_MAX + 2)
        + ZONE_BYTES_MAX
        + BUILD_BYTES_MAX
        + COOLDOWN_REASON_BYTES_MAX
        + 128
        <= BODY_BYTES_MAX,
    "the largest valid body must fit the mesh's size limit"
);

/// The change in memory use, in percent of the total, that triggers an update. Each update goes to every node.
const SHARE_CHANGE: u32 = 10;
/// The threshold for CPU and GPU utilization and for a GPU's rates, which fluctuate more.
const BUSY_CHANGE: u8 = 15;
/// A GPU below this utilization is idle. The health checks need to hear of every crossing.
pub const GPU_IDLE_PERCENT: u8 = 2;

pub fn is_significant_change(published: &NodeReport, now: &NodeReport) -> bool {
    let (before, after) = (&published.load, &now.load);
    let used = [before.memory_used_mib, after.memory_used_mib];
    let same_devices = published.devices.len() == now.devices.len();
    let mut pairs = published.devices.iter().zip(&now.devices);
    !same_devices
        || pairs.any(|(before, after)| device_changed(before, after))
        || (before.cores, before.memory_mib) != (after.cores, after.memory_mib)
        || moved(before.cpu_percent, after.cpu_percent)
        || share_moved(used, after.memory_mib)
}

fn device_changed(before: &DeviceReport, after: &DeviceReport) -> bool {
    let is_idle = |one: &DeviceReport| one.busy_percent.map(|busy| busy < GPU_IDLE_PERCENT);
    let what = |one: &DeviceReport| (one.index, one.memory_mib, is_idle(one), one.state);
    let busy = |one: &DeviceReport| one.busy_percent.unwrap_or(0);
    let used = [before.memory_used_mib, after.memory_used_mib];
    what(before) != what(after)
        || (&before.model, &before.driver) != (&after.model, &after.driver)
        || moved(busy(before), busy(after))
        || rate_moved(before.positions_per_second, after.positions_per_second)
        || rate_moved(before.rows_per_second, after.rows_per_second)
        || share_moved(used, after.memory_mib)
}

fn moved(before: u8, after: u8) -> bool {
    before.abs_diff(after) >= BUSY_CHANGE
}

fn rate_moved(before: u32, after: u32) -> bool {
    u64::from(before.abs_diff(after)) * 100 > u64::from(before.max(after)) * u64::from(BUSY_CHANGE)
}

fn share_moved([before, after]: [u32; 2], whole: u32) -> bool {
    u64::from(before.abs_diff(after)) * 100 >= u64::from(whole.max(1)) * u64::from(SHARE_CHANGE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use riftmesh_api::answers::{DEVICES_MAX, GpuState};

    fn device(index: u32) -> DeviceReport {
        DeviceReport {
            index,
            model: "x".repeat(DeviceReport::TEXT_BYTES_MAX),
            driver: "x".repeat(DeviceReport::NAME_BYTES_MAX),
            memory_mib: u32::MAX,
            memory_used_mib: u32::MAX / 2,
            busy_percent: Some(50),
            name: "x".repeat(DeviceReport::NAME_BYTES_MAX),
            state: Some(GpuState::Working),
            positions_per_second: u32::MAX,
            rows_per_second: u32::MAX,
        }
    }

    fn largest() -> MetadataBody {
        MetadataBody {
            zone: Some("x".repeat(ZONE_BYTES_MAX)),
            labels: vec!["x".repeat(LABEL_BYTES_MAX); LABELS_MAX],
            slots: u16::MAX,
            version: "x".repeat(BUILD_BYTES_MAX),
            protocols: PROTOCOLS,
            http: "[ffff:ffff::1]:65535".parse().unwrap(),
            report: Some(NodeReport {
                devices: (0..DEVICES_MAX as u32).map(device).collect(),
                load: LoadReport {
                    cores: u16::MAX,
                    cpu_percent: 40,
                    memory_mib: 1_000,
                    memory_used_mib: 500,
                },
            }),
            cooldown_reason: Some("x".repeat(COOLDOWN_REASON_BYTES_MAX)),
        }
    }

    #[test]
    fn invalid_metadata_is_rejected() {
        let body = largest();
        let bytes = body.to_bytes(true);
        assert!(bytes.len() <= BODY_BYTES_MAX, "{}", bytes.len());
        assert_eq!(MetadataBody::from_bytes(&bytes).unwrap(), body);
        for end in 0..bytes.len() {
            assert!(MetadataBody::from_bytes(&bytes[..end]).is_err(), "{end}");
        }
        let refused = |bytes: &[u8]| MetadataBody::from_bytes(bytes).unwrap_err().to_string();
        let newer = riftmesh_base::encode(&(4_u16, &body));
        assert_eq!(
            refused(&newer),
            "a body of version 4: this build reads up to 3"
        );
        // Without a cooldown and the GPUs' work, the encoding stays readable by older builds.
        let at_work = MetadataBody {
            cooldown_reason: None,
            ..body.clone()
        };
        let (version, _) =
            riftmesh_base::codec::decode_first::<u16>(&at_work.to_bytes(false)).unwrap();
        assert_eq!(version, 1);
        let mut long = body.clone();
        long.zone = Some("x".repeat(ZONE_BYTES_MAX + 1));
        assert_eq!(refused(&long.to_bytes(false)), "a zone of 65 bytes");
        let mut many = body;
        many.labels.push("one more".to_owned());
        assert_eq!(refused(&many.to_bytes(false)), "17 labels");
    }

    #[test]
    fn a_gpu_that_becomes_idle_or_busy_is_published() {
        let at = |percent| DeviceReport {
            busy_percent: Some(percent),
            ..device(0)
        };
        assert!(device_changed(&at(0), &at(10)));
        assert!(device_changed(&at(10), &at(0)));
        assert!(!device_changed(&at(3), &at(10)));
    }

    #[test]
    fn only_significant_changes_are_published() {
        let published = largest().report.unwrap();
        let matters = |change: fn(&mut NodeReport)| {
            let mut now = published.clone();
            change(&mut now);
            is_significant_change(&published, &now)
        };
        assert!(!matters(|_| ()));
        assert!(!matters(|now| now.load.cpu_percent += 14));
        assert!(matters(|now| now.load.cpu_percent += 15));
        assert!(matters(|now| now.load.cpu_percent = 0));
        assert!(!matters(|now| now.load.memory_used_mib += 99));
        assert!(matters(|now| now.load.memory_used_mib -= 100));
        assert!(matters(|now| now.devices[3].busy_percent = Some(70)));
        assert!(matters(|now| now.devices[3].busy_percent = None));
        assert!(!matters(|now| now.devices[3].memory_used_mib += 1_000));
        assert!(matters(|now| now.devices[3].memory_used_mib = 0));
        assert!(matters(|now| now.devices[3].driver = "580".to_owned()));
        assert!(matters(|now| drop(now.devices.pop())));
        assert!(matters(|now| now.devices[3].state = None));
        assert!(matters(|now| now.devices[3].rows_per_second /= 2));
        assert!(!matters(|now| now.devices[3].rows_per_second -= 1_000));
    }

    #[test]
    fn golden_bytes() {
        let first = b"\x01\0\0\x02\x01v\x04\x04\0\x7f\0\0\x01\x50\0";
        let mut body = MetadataBody::from_bytes(first).unwrap();
        assert_eq!(body.http.to_string(), "127.0.0.1:80");
        assert_eq!(body.to_bytes(false), first);
        body.cooldown_reason = Some("full".to_owned());
        assert_eq!(
            body.to_bytes(false),
            [b"\x02", &first[1..], b"\x04full"].concat()
        );
        let (start, load) = (&first[1..first.len() - 1], b"\x02\x03\x04\x05");
        let gpu = b"\x01\x01\x07\x02L4\x01d\x09\x08\0";
        let mut body = MetadataBody::from_bytes(&[b"\x01", start, gpu, load].concat()).unwrap();
        let device = &mut body.report.as_mut().unwrap().devices[0];
        assert_eq!((device.index, &*device.model), (7, "L4"));
        (device.name, device.state) = ("n".to_owned(), Some(GpuState::Resting));
        (device.positions_per_second, device.rows_per_second) = (10, 11);
        let third = [b"\x03", start, gpu, b"\x01n\x01\x02\x0a\x0b", load, b"\0"].concat();
        assert_eq!(body.to_bytes(true), third);
        assert_eq!(body.to_bytes(false), [b"\x01", start, gpu, load].concat());
    }
}
