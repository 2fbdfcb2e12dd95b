//! Measures how busy a cluster keeps a simulated GPU on which every batch takes a fixed time.
//!
//! The learning loop plans all jobs. The simulated networks answer at random and cannot win a match, so a CPU
//! node first earns a champion alone. From then on it trains, and a second node plays on the GPU.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;

use super::node::{CheckedNode, DeviceReading, POLL_INTERVAL, Riftmesh};

/// Slow enough for half a core to feed the device.
const BATCH_TIME: &str = "20ms";
/// The positions of a full batch on hex8.
const FULL_BATCH: f64 = 512.0;
const BUSY_MIN: f64 = 0.95;
const FILL_MIN: f64 = 0.90;
const LINE_INTERVAL: Duration = Duration::from_secs(20);

impl DeviceReading {
    /// Prints the figures since `earlier`. Returns the busy part of the time and the filled part of the batches.
    fn print_since(&self, earlier: &Self, label: &str) -> (f64, f64) {
        let seconds = (self.at - earlier.at).as_secs_f64();
        let batches = self.batches - earlier.batches;
        let positions = self.positions - earlier.positions;
        let busy = (self.busy - earlier.busy) / seconds;
        // A small batch takes as long as a full one, so it counts as mostly empty.
        let fill = positions / (batches * FULL_BATCH);
        eprintln!(
            "{label:>6}: busy {:5.1} %, batches {:5.1} % full, {batches:.0} batches of {:.0}",
            100.0 * busy,
            100.0 * fill,
            positions / batches
        );
        (busy, fill)
    }
}

/// Runs `binary` for `time` from its first batch, in a new folder below `scratch`, and prints the figures. Fails if the
/// device is not busy or its batches are not full enough, or if no job ended or the network never changed.
pub fn run(binary: &Path, scratch: &Path, time: Duration) -> anyhow::Result<()> {
    let program = Riftmesh::new(binary, scratch.join("simulation"))?
        .with("RIFTMESH_SIMULATED_BATCH_TIME", BATCH_TIME);
    program.run("cluster create --out credential")?;
    let cpu = CheckedNode::start(
        &program,
        "cpu",
        None,
        "--bootstrap-expect 1 --slots 1 --budget 4",
    )?;
    // One slot would take many minutes to learn a first champion.
    program.run(&format!("status --wait quorum --addr {}", cpu.address))?;
    program.run("transfer builtin hex8_2p --out start")?;
    program.run(&format!("model import start --addr {}", cpu.address))?;
    cpu.wait_for_champion()?;
    for setting in ["budget 64", "verdict-rows 1000000", "selfplay-device cuda"] {
        program.run(&format!("learn set all {setting} --addr {}", cpu.address))?;
    }
    let plays = "--role worker --gpu simulated --kinds selfplay";
    let gpu = CheckedNode::start(&program, "gpu", Some(cpu.address), plays)?;
    eprintln!(
        "a simulated GPU with {BATCH_TIME} per batch; logs in {}",
        program.folder.display()
    );
    let first = gpu.wait_for("a batch", || {
        gpu.totals().ok().filter(|read| read.batches > 0.0)
    })?;
    let mut printed = first;
    while first.at.elapsed() < time {
        std::thread::park_timeout(POLL_INTERVAL);
        if printed.at.elapsed() >= LINE_INTERVAL {
            let now = gpu.totals()?;
            now.print_since(&printed, &format!("{} s", first.at.elapsed().as_secs()));
            printed = now;
        }
    }
    let (busy, fill) = gpu.totals()?.print_since(&first, "in all");
    let mut jobs = cpu.list("/v1/jobs?kind=selfplay&state=done&limit=1000")?;
    jobs.retain(|job| job["spec"]["needs"]["device"] == "cuda");
    let player = |job: &Value| job["outputs"][0]["segment"]["model"].to_string();
    let networks = jobs.iter().map(player).collect::<BTreeSet<_>>().len();
    eprintln!(
        "{} self-play jobs ended, played by {networks} networks",
        jobs.len()
    );
    ensure!(
        busy >= BUSY_MIN,
        "the device was busy for less than {BUSY_MIN} of the time"
    );
    ensure!(
        fill >= FILL_MIN,
        "the batches were less than {FILL_MIN} full"
    );
    ensure!(networks > 1, "the network did not change; run for longer");
    Ok(())
}
