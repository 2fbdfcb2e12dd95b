//! Parses and validates the option values of `node run`: single values, the groups for HTTPS and files, and GPUs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::limits::{NODE_NAME_BYTES_MAX, ZONE_BYTES_MAX};
use riftmesh_base::size::{parse_mebibytes, parse_rate};
use riftmesh_base::text::is_printable;
use riftmesh_httpd::tls::parse_server_name;
use riftmesh_learning::device::choice::GpuKind;
use riftmesh_learning::{Backend, DeviceChoice};
use riftmesh_membership::PAUSE_TOLERANCES;
use riftmesh_node::runtime::config::{ApiConfig, FileConfig, GpuRules};
use riftmesh_statemachine::cause::NameKind;
use riftmesh_statemachine::check_label;
use riftmesh_storage::LogKind;
use riftmesh_transport::JoinToken;

use crate::cli::common::secret::SecretOrFile;

/// The minimum `--job-silence`. Healthy jobs are silent for several seconds.
const SILENCE_MIN: Millis = Millis::from_secs(10);

/// A log engine on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogEngineArg {
    /// The sled embedded database
    Sled,
    /// Append-only files, with less overhead per command
    Segments,
}

impl From<LogEngineArg> for LogKind {
    fn from(engine: LogEngineArg) -> Self {
        match engine {
            LogEngineArg::Sled => Self::Sled,
            LogEngineArg::Segments => Self::Segments,
        }
    }
}

pub fn read_token(join: &SecretOrFile) -> anyhow::Result<JoinToken> {
    join.parse().map_err(anyhow::Error::msg).context("--join")
}

pub fn parse_name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let fits = (1..=NODE_NAME_BYTES_MAX).contains(&name.len());
    if fits && name.chars().all(is_printable) {
        return Ok(name.to_owned());
    }
    Err(format!(
        "a name has 1 to {NODE_NAME_BYTES_MAX} bytes, and no line breaks or other control characters, such as `gpu-1`"
    ))
}

/// Validates a label at startup, because the state machine would refuse the sessions of a worker with an invalid label.
pub fn parse_label(text: &str) -> Result<String, String> {
    let checked = check_label(NameKind::Label, text);
    checked.map_err(|refusal| format!("{refusal}, such as `big-memory`"))?;
    Ok(text.to_owned())
}

pub fn parse_zone(text: &str) -> Result<String, String> {
    let fits = (1..=ZONE_BYTES_MAX).contains(&text.len());
    let plain = |c: char| c.is_alphanumeric() || "-_./".contains(c);
    if fits && text.chars().all(plain) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "a zone has 1 to {ZONE_BYTES_MAX} bytes: letters, digits, `-`, `_`, `.` and `/`"
    ))
}

pub fn parse_tolerance(text: &str) -> Result<Millis, String> {
    let tolerance = Millis::from(parse_duration(text)?);
    if PAUSE_TOLERANCES.contains(&tolerance) {
        return Ok(tolerance);
    }
    let (shortest, longest) = PAUSE_TOLERANCES.into_inner();
    Err(format!(
        "from {shortest} to {longest}: a shorter pause is normal on a busy machine, and after a longer one its jobs are lost anyway"
    ))
}

pub fn parse_silence(text: &str) -> Result<Millis, String> {
    let silence = Millis::from(parse_duration(text)?);
    if silence >= SILENCE_MIN {
        return Ok(silence);
    }
    Err(format!(
        "{SILENCE_MIN} or more: healthy jobs are silent for several seconds"
    ))
}

#[derive(Debug, Args)]
pub struct ApiArgs {
    /// Also serve the API and the page over HTTPS at this address, such as `0.0.0.0:7443`, to callers with a key from
    /// `riftmesh key create`
    #[arg(long, value_name = "ADDRESS:PORT")]
    api: Option<SocketAddr>,
    /// PEM certificate chain for --api, reloaded when it changes. Default: one from the cluster's authority
    #[arg(long, value_name = "FILE")]
    api_cert: Option<PathBuf>,
    /// PEM private key of --api-cert
    #[arg(long, value_name = "FILE")]
    api_cert_key: Option<PathBuf>,
    /// Names by which clients reach --api, besides this machine's host name and addresses
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_server_name)]
    api_name: Vec<String>,
}

impl ApiArgs {
    /// Checks the combination here rather than in clap, because the options may be split between a file and the
    /// command line.
    pub(super) fn check(self) -> anyhow::Result<Option<ApiConfig>> {
        let names = self.api_name;
        let files = match (self.api_cert, self.api_cert_key) {
            (Some(_), None) | (None, Some(_)) => bail!("give both --api-cert and --api-cert-key"),
            (certificate, key) => certificate.zip(key),
        };
        ensure!(
            files.is_none() || names.is_empty(),
            "--api-name cannot add names to --api-cert; give only one of them"
        );
        ensure!(
            self.api.is_some() || (files.is_none() && names.is_empty()),
            "--api-cert and --api-name need --api ADDRESS:PORT"
        );
        Ok(self.api.map(|address| ApiConfig {
            address,
            files,
            names,
        }))
    }
}

#[derive(Debug, Args)]
pub struct FileArgs {
    /// Room for copies of the cluster's files, such as `200GB`. Give it to workers that stay, not to
    /// rentals. Default: on a voter a fifth of the disk, at most 50GiB; a worker stores no copies
    #[arg(long, value_name = "SIZE", value_parser = parse_mebibytes::<u32>)]
    pub store: Option<u32>,
    /// Rate at which the node sends files to all others together, such as `5MB/s` or `40Mbit/s`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    upload_limit: Option<NonZeroU64>,
    /// Rate at which the node receives files
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    download_limit: Option<NonZeroU64>,
}

impl FileArgs {
    pub fn check(self) -> anyhow::Result<FileConfig> {
        anyhow::ensure!(
            self.store != Some(0),
            "--store 0: a voter needs room for the networks; a worker stores nothing without this option"
        );
        Ok(FileConfig {
            store: self.store.map(|mebibytes| u64::from(mebibytes) << 20),
            upload_limit: self.upload_limit,
            download_limit: self.download_limit,
        })
    }
}

const SIMULATED: &str = "simulated";
pub const NONE: &str = "none";
pub const AUTO: &str = "auto";

pub fn parse_gpu(text: &str) -> Result<String, String> {
    match (text, text.parse()) {
        ("all" | "all:bf16" | AUTO | SIMULATED | NONE, _) => Ok(text.to_owned()),
        (_, Ok(device @ DeviceChoice::Gpu(_))) => Ok(device.to_string()),
        (_, Ok(DeviceChoice::Auto | DeviceChoice::Cpu) | Err(_)) => Err(
            "expected cuda:<number> or all, each with an optional :bf16, or wgpu:<number>, auto or simulated; with \
             none jobs run on the CPU"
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
                    "" => all_of(GpuKind::unnamed(), &installed),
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

/// Returns the devices' names, and what the node does if some fail their self-test: it needs each that is named, one of
/// `all`, and none of `auto`.
pub fn choose_devices(given: &[String]) -> anyhow::Result<(Vec<String>, GpuRules)> {
    if given.iter().any(|name| name == AUTO) {
        ensure!(given.len() == 1, "--gpu: give auto alone");
        let cards = |kind: GpuKind| (0..kind.cards()).map(move |number| format!("{kind}:{number}"));
        let mut kinds = GpuKind::unnamed().iter().map(|kind| cards(*kind).collect());
        let [first, instead] = [kinds.next(), kinds.next()].map(Option::unwrap_or_default);
        let rules = GpuRules {
            instead,
            ..GpuRules::default()
        };
        return Ok((first, rules));
    }
    let names = find_devices(given)?;
    let required = match given {
        [only] if only.starts_with("all") => 1,
        _ => names.len(),
    };
    let rules = GpuRules {
        required,
        ..GpuRules::default()
    };
    Ok((names, rules))
}

/// Returns the devices' names, after checking that this build and machine have them. Their runners test them later.
fn find_devices(given: &[String]) -> anyhow::Result<Vec<String>> {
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

    /// PowerShell writes `riftmesh token create > token` in UTF-16.
    #[test]
    fn a_token_is_read_from_any_text_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let refused = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            let token = read_token(&SecretOrFile::File(path.clone()));
            format!("{:#}", token.unwrap_err())
        };
        let plain = refused(b"riftmesh-join-1\r\n");
        let utf16 = "\u{feff}riftmesh-join-1\r\n".encode_utf16();
        let utf16: Vec<_> = utf16.flat_map(u16::to_le_bytes).collect();
        assert_eq!(refused(&utf16), plain);
        assert_ne!(refused(b"sesame"), plain);
    }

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
