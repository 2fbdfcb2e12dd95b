//! The options and the directory of `up`. Ports and disk space are checked before any node starts.

use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use riftmesh_base::Seed;
use riftmesh_base::duration::parse_duration;
use riftmesh_learning::Checkpoint;
use riftmesh_learning::device::choice::{Backend, DeviceChoice};
use riftmesh_selfplay::gpu_room::JOBS_PER_GPU;
use riftmesh_selfplay::planner::settings::Preset;
use riftmesh_selfplay::planner::start::{StartOptions, WeightedConfigurations};
use riftmesh_selfplay::planner::tuning::Tuning;
use riftmesh_storage::format::{is_user_file, make_private};
use riftmesh_userio::path::{if_present, replace_file};
use serde::{Deserialize, Serialize};

use super::start::read_networks;
use crate::cli::{cores, names_in};

const FREE_BYTES_MIN: u64 = 512 << 20;

/// The time allowed for the nodes of a previous `up` to exit.
const LEAVING_MAX: Duration = Duration::from_secs(15);

/// The file that stores the layout and marks a directory as belonging to `up`.
const MARKER: &str = "up.json";

/// The temporary name of [`MARKER`] while it is written. A full disk may leave it behind.
const MARKER_TEMPORARY: &str = "up.json.part";

/// The settings saved in an `up` directory, so that a later run can resume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterLayout {
    pub format: u32,
    pub voters: u16,
    pub workers: u16,
    /// Jobs each worker runs at once.
    pub slots: u16,
    /// True once `--slots` has been given, so that the worker adds none for its GPUs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_set_slots: bool,
    pub configuration: WeightedConfigurations,
    pub preset: Preset,
    #[serde(default, skip_serializing_if = "is_default")]
    pub tuning: Tuning,
    #[serde(default = "cpu", skip_serializing_if = "is_cpu")]
    pub device: DeviceChoice,
    /// The first node's port. The other nodes use the following ports.
    pub port: u16,
    pub seed: u64,
}

fn is_default(tuning: &Tuning) -> bool {
    *tuning == Tuning::default()
}

/// The default for files without a `device` field.
fn cpu() -> DeviceChoice {
    DeviceChoice::Cpu
}

fn is_cpu(device: &DeviceChoice) -> bool {
    *device == cpu()
}

impl ClusterLayout {
    /// True if the only worker has the slots that it would choose itself, apart from those for its GPUs.
    pub fn has_usual_slots(&self) -> bool {
        !self.has_set_slots && self.workers == 1 && self.slots == cores()
    }

    pub fn start(&self) -> StartOptions {
        StartOptions {
            configurations: self.configuration.clone(),
            preset: self.preset,
            tuning: self.tuning,
            seed: Seed(self.seed),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeLayout {
    pub name: String,
    pub voter: bool,
    /// The address for both QUIC and HTTP.
    pub address: SocketAddr,
    pub dir: PathBuf,
}

impl NodeLayout {
    pub fn log(&self) -> PathBuf {
        self.dir.with_extension("log")
    }
}

/// A checked and locked directory.
pub struct Prepared {
    pub layout: ClusterLayout,
    pub resumed: bool,
    pub nodes: Vec<NodeLayout>,
    /// The workers' device, checked to be available.
    pub device: Backend,
    pub credential: PathBuf,
    pub first_networks: Vec<Checkpoint>,
    // Released when the process ends, however it ends.
    _lock: File,
}

/// Locks the directory and runs every check that is possible before the first node starts. After a failed check, the
/// directory may have been created.
pub fn prepare(options: &UpArgs) -> anyhow::Result<Prepared> {
    let dir = std::path::absolute(&options.dir)?;
    let saved = read_marker(&dir)?;
    std::fs::create_dir_all(&dir).with_context(|| unwritable(&dir))?;
    make_private(&dir)?;
    let lock = lock(&dir)?;
    check_disk(&dir)?;
    let mut layout = merge(saved.as_ref(), options)?;
    let device = Backend::resolve(layout.device).context("--device")?;
    ensure!(
        device != Backend::Cpu || layout.preset != Preset::Gpu,
        "--preset gpu gives its jobs to workers with a GPU; add --device cuda:0 or wgpu:0, or choose another preset"
    );
    let is_new_device = (saved.as_ref()).is_none_or(|saved| saved.device != layout.device);
    if is_new_device && !layout.has_set_slots && layout.workers == 1 {
        // With `auto`, the worker raises its slots itself, once it knows which GPUs work.
        if device != Backend::Cpu && layout.device != DeviceChoice::Auto {
            layout.slots = layout.slots.max(JOBS_PER_GPU);
        } else if layout.slots == JOBS_PER_GPU {
            // These slots were chosen for the earlier device.
            layout.slots = cores();
        }
    }
    let first_networks = match &options.from {
        Some(model) => read_networks(model, &layout.start()).context("--from")?,
        None => Vec::new(),
    };
    let nodes = places(&layout, &dir);
    check_ports(&nodes, saved.is_some())?;
    if saved.as_ref() != Some(&layout) {
        let text = serde_json::to_vec_pretty(&layout)?;
        replace_file(&dir.join(MARKER), &text, 0o666).with_context(|| unwritable(&dir))?;
    }
    Ok(Prepared {
        resumed: saved.is_some(),
        nodes,
        device,
        credential: dir.join("cluster.credential"),
        layout,
        first_networks,
        _lock: lock,
    })
}

fn unwritable(dir: &Path) -> String {
    format!(
        "cannot write to {}; choose another directory with --dir",
        dir.display()
    )
}

/// Returns the saved layout, or `None` if the directory is missing or empty.
fn read_marker(dir: &Path) -> anyhow::Result<Option<ClusterLayout>> {
    let marker = dir.join(MARKER);
    let (folder, file) = (dir.display(), marker.display());
    let text = match if_present(std::fs::read_to_string(&marker)) {
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            bail!("{folder} is not a directory; choose another with --dir")
        }
        text => text.with_context(|| format!("cannot read {file}"))?,
    };
    let Some(text) = text else {
        let is_foreign = |name: &&String| {
            is_user_file(name.as_ref()) && *name != "up.lock" && *name != MARKER_TEMPORARY
        };
        if let Some(name) = names_in(dir).unwrap_or_default().iter().find(is_foreign) {
            bail!(
                "{folder} is not a riftmesh directory (it has {name} and no {MARKER}); choose a new one with --dir"
            );
        }
        return Ok(None);
    };
    let layout: ClusterLayout = serde_json::from_str(&text)
        .with_context(|| format!("{file} is damaged or of another version of riftmesh"))?;
    let format = layout.format;
    ensure!(
        format == 1,
        "{file} has format {format}; this riftmesh reads 1"
    );
    Ok(Some(layout))
}

fn lock(dir: &Path) -> anyhow::Result<File> {
    let path = dir.join("up.lock");
    let opened = OpenOptions::new().create(true).append(true).open(&path);
    let file = opened.with_context(|| unwritable(dir))?;
    ensure!(
        file.try_lock().is_ok(),
        "another `riftmesh up` is running in {}; stop it or use another --dir",
        dir.display()
    );
    Ok(file)
}

fn check_disk(dir: &Path) -> anyhow::Result<()> {
    let stat = rustix::fs::statvfs(dir)
        .with_context(|| format!("cannot check the disk of {}", dir.display()))?;
    let free = stat.f_bavail * stat.f_frsize;
    ensure!(
        free >= FREE_BYTES_MIN,
        "only {} MiB are free on the disk of {}, {} MiB are needed; make room or choose another directory with --dir",
        free >> 20,
        dir.display(),
        FREE_BYTES_MIN >> 20
    );
    Ok(())
}

/// When resuming, this retries for a while, because the nodes of a killed `up` may still be shutting down.
fn check_ports(nodes: &[NodeLayout], is_resumed: bool) -> anyhow::Result<()> {
    let begin = Instant::now();
    for NodeLayout { address, .. } in nodes {
        while let Err(error) = try_bind(*address) {
            if !is_resumed || begin.elapsed() >= LEAVING_MAX {
                return Err(error).context(format!(
                    "port {} is taken; stop what uses it (an earlier `riftmesh up`?) or choose other ports with --port",
                    address.port()
                ));
            }
            std::thread::park_timeout(Duration::from_millis(200));
        }
    }
    Ok(())
}

fn try_bind(address: SocketAddr) -> std::io::Result<()> {
    TcpListener::bind(address)?;
    UdpSocket::bind(address).map(drop)
}

/// Merges options, saved settings and defaults, in that order of precedence. A directory's number of voters cannot
/// change.
fn merge(saved: Option<&ClusterLayout>, options: &UpArgs) -> anyhow::Result<ClusterLayout> {
    let usual = ClusterLayout {
        format: 1,
        voters: 3,
        workers: 1,
        slots: (cores() / options.workers.unwrap_or(1).max(1)).max(1),
        has_set_slots: false,
        configuration: "hex8_2p".parse().map_err(anyhow::Error::msg)?,
        preset: Preset::Tiny,
        tuning: Tuning::default(),
        device: DeviceChoice::Auto,
        port: 7_700,
        seed: 1,
    };
    let base = saved.cloned().unwrap_or(usual);
    let layout = ClusterLayout {
        format: 1,
        voters: options.voters.unwrap_or(base.voters),
        workers: options.workers.unwrap_or(base.workers),
        slots: options.slots.unwrap_or(base.slots),
        has_set_slots: options.slots.is_some() || base.has_set_slots,
        configuration: options.configuration.clone().unwrap_or(base.configuration),
        preset: options.preset.unwrap_or(base.preset),
        tuning: options.tuning.or(base.tuning),
        device: options.device.unwrap_or(base.device),
        port: options.port.unwrap_or(base.port),
        seed: options.seed.unwrap_or(base.seed),
    };
    let (voters, port) = (layout.voters, layout.port);
    ensure!(
        [1, 3, 5].contains(&voters),
        "--voters takes 1, 3 or 5, not {voters}"
    );
    ensure!(layout.workers <= 64, "--workers takes at most 64");
    ensure!(
        (1..=1_024).contains(&layout.slots),
        "--slots takes 1 to 1024"
    );
    let nodes = voters + layout.workers;
    ensure!(
        port > 0 && port.checked_add(nodes - 1).is_some(),
        "--port {port} leaves no room for {nodes} nodes"
    );
    ensure!(
        saved.is_none() || base.voters == voters,
        "this directory's cluster has {} voters; omit --voters or use another --dir",
        base.voters
    );
    Ok(layout)
}

fn places(layout: &ClusterLayout, dir: &Path) -> Vec<NodeLayout> {
    let voters = (1..=layout.voters).map(|n| (format!("v{n}"), true));
    let workers = (1..=layout.workers).map(|n| (format!("w{n}"), false));
    voters
        .chain(workers)
        .zip(layout.port..=u16::MAX)
        .map(|((name, voter), port)| NodeLayout {
            dir: dir.join("nodes").join(&name),
            name,
            voter,
            address: (Ipv4Addr::LOCALHOST, port).into(),
        })
        .collect()
}

/// Options of `up`. An omitted option keeps the value saved in the directory, if any, or else its default.
#[derive(Debug, Default, Args)]
#[command(after_help = "\
Examples:
  riftmesh up                                  until Ctrl-C; the same command resumes later
  riftmesh up --for 15m                        a quarter of an hour, then a report
  riftmesh up --once                           until the first verdict on a trained network
  riftmesh up --configuration square8_2p --dir ./square8 --port 7800
  riftmesh up --configuration hex8_2p,square8_2p=2
  riftmesh up --configuration square19_2p --from builtin
  riftmesh up --shape small --budget throughput
  riftmesh up --preset gpu --device cuda:0
Ports --port, --port + 1, ... are used, one per node, both UDP (between nodes) and TCP (HTTP), on loopback.")]
pub struct UpArgs {
    /// Number of voters, the nodes that replicate the cluster's state: 1, 3 or 5 [default: 3]
    #[arg(long)]
    pub(super) voters: Option<u16>,
    /// Number of workers, the nodes that run jobs [default: 1]
    #[arg(long)]
    pub(super) workers: Option<u16>,
    /// Jobs each worker runs at once [default: the machine's cores, shared between the workers; at least 6 for a single
    /// worker with a GPU]
    #[arg(long)]
    pub(super) slots: Option<u16>,
    /// Boards and numbers of players to train, with optional weights, or `all` [default: hex8_2p]
    #[arg(long)]
    pub(super) configuration: Option<WeightedConfigurations>,
    /// Start from `builtin` or a model's folder, adapted to each configuration that has no network yet [default: learn
    /// from nothing]
    #[arg(long, value_name = "MODEL", conflicts_with = "once")]
    pub(super) from: Option<PathBuf>,
    /// Preset for the training settings [default: tiny]
    #[arg(long, value_enum)]
    pub(super) preset: Option<Preset>,
    #[command(flatten)]
    pub(super) tuning: Tuning,
    /// Device for the jobs: cpu, cuda:0, wgpu:0, or auto for the graphics cards that pass their self-test. The first
    /// worker owns the GPUs, and any others use the CPU [default: auto]
    #[arg(long)]
    pub(super) device: Option<DeviceChoice>,
    /// Directory for all cluster data; created if missing, resumed otherwise
    #[arg(long, default_value = "./riftmesh-data")]
    pub(super) dir: PathBuf,
    /// First of the loopback ports [default: 7700]
    #[arg(long)]
    pub(super) port: Option<u16>,
    /// Random seed of the training run [default: 1]
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Exit once the first trained network of any configuration has been promoted or rejected
    #[arg(long, conflicts_with = "duration")]
    pub(super) once: bool,
    /// Print a report and exit after this time, such as `90s`, `15m`, `2h`
    #[arg(long = "for", id = "duration", value_parser = parse_duration)]
    pub(super) duration: Option<Duration>,
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use riftmesh_learning::NetShape;

    use super::*;

    fn in_dir(dir: PathBuf) -> UpArgs {
        UpArgs {
            dir,
            ..UpArgs::default()
        }
    }

    fn refusal(options: &UpArgs) -> String {
        prepare(options).err().unwrap().to_string()
    }

    fn options(dir: &Path, port: u16) -> UpArgs {
        UpArgs {
            port: Some(port),
            ..in_dir(dir.to_owned())
        }
    }

    /// Returns the first of eight free ports that no other test gets. They are below the ephemeral range, which
    /// concurrent tests use.
    fn port() -> u16 {
        static NEXT: AtomicU16 = AtomicU16::new(21_000);
        let room = 8;
        loop {
            let first = NEXT.fetch_add(room, Ordering::Relaxed);
            assert!(first < 32_000, "no free ports");
            let free = |port| try_bind((Ipv4Addr::LOCALHOST, port).into()).is_ok();
            if (first..first + room).all(free) {
                return first;
            }
        }
    }

    #[test]
    fn the_slots_follow_the_device() {
        let dir = tempfile::tempdir().unwrap();
        let mut given = options(dir.path(), port());
        for (device, slots) in [("simulated", cores().max(6)), ("cpu", cores())] {
            given.device = Some(device.parse().unwrap());
            assert_eq!(prepare(&given).unwrap().layout.slots, slots, "{device}");
        }
    }

    #[test]
    fn slots_that_were_given_stay_when_the_device_changes() {
        for slots in [1, cores(), JOBS_PER_GPU] {
            let dir = tempfile::tempdir().unwrap();
            let mut given = options(dir.path(), port());
            given.slots = Some(slots);
            for device in ["cpu", "simulated", "cpu"] {
                given.device = Some(device.parse().unwrap());
                let layout = prepare(&given).unwrap().layout;
                assert_eq!((layout.slots, layout.has_usual_slots()), (slots, false));
                given.slots = None;
            }
        }
    }

    #[test]
    fn saved_settings_are_resumed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new");
        let mut given = options(&path, port());
        given.workers = Some(2);
        given.tuning.shape = Some(NetShape::Small);
        let first = prepare(&given).unwrap();
        assert!(!first.resumed);
        assert_eq!(first.nodes.len(), 5);
        let layout = first.layout.clone();
        drop(first);
        let mut more = in_dir(path.clone());
        more.tuning.budget = Some(64);
        let again = prepare(&more).unwrap();
        assert!(again.resumed);
        let tuning = again.layout.start().tuning;
        assert_eq!(
            (tuning.shape, tuning.budget),
            (Some(NetShape::Small), Some(64))
        );
        assert_eq!(
            again.layout,
            ClusterLayout {
                tuning: again.layout.tuning,
                ..layout
            }
        );
        drop(again);
        let other = UpArgs {
            voters: Some(5),
            ..in_dir(path)
        };
        assert!(refusal(&other).contains("has 3 voters"));
    }

    /// The root of a new file system contains `lost+found`.
    #[test]
    fn a_new_disk_can_be_used() {
        let disk = tempfile::tempdir().unwrap();
        std::fs::create_dir(disk.path().join("lost+found")).unwrap();
        assert!(!prepare(&options(disk.path(), port())).unwrap().resumed);
    }

    #[test]
    fn errors_say_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("thesis.tex"), "").unwrap();
        let error = refusal(&options(dir.path(), port()));
        assert!(
            error.contains("thesis.tex") && error.contains("--dir"),
            "{error}"
        );

        let clean = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let number = taken.local_addr().unwrap().port();
        let error = refusal(&options(clean.path(), number));
        assert!(error.contains("is taken"), "{error}");

        let gpu = UpArgs {
            preset: Some(Preset::Gpu),
            ..options(clean.path(), port())
        };
        let error = refusal(&gpu);
        assert!(error.contains("add --device"), "{error}");

        let held = prepare(&options(clean.path(), port())).unwrap();
        let error = refusal(&options(clean.path(), port()));
        assert!(error.contains("another `riftmesh up`"), "{error}");
        drop(held);
    }
}
