//! Measures the processor time that it takes to feed a GPU.

use std::path::Path;

use anyhow::{Context, ensure};

use super::node::Riftmesh;
use crate::shell;

/// The most processor time per evaluation, in microseconds.
const HOST_COST_MAX: [(&str, f64); 2] = [("hex8_2p", 8.0), ("square19_2p", 25.0)];
/// The most processor time to draw a training row, in microseconds.
const ROW_COST_MAX: [(&str, f64); 2] = [("hex8_2p", 10.0), ("square19_2p", 60.0)];
/// The least gain from a second thread that shows drawing to be parallel.
const SPEEDUP_MIN: f64 = 1.5;

/// Plays through the batcher on a simulated device that takes next to no time, so all processor time is the host's.
pub fn host_cost(binary: &Path, scratch: &Path) -> anyhow::Result<()> {
    let program = Riftmesh::new(binary, scratch.join("host-cost"))?
        .with("RIFTMESH_SIMULATED_BATCH_TIME", "1ms");
    let mut is_cheap = true;
    for (configuration, most) in HOST_COST_MAX {
        let options = format!(
            "--device simulated --only self-play --seconds 4 --configurations {configuration}"
        );
        let cost = program.measure(&options)?["processor_us_each"].as_f64();
        let cost = cost.context("`measure` reported no processor time")?;
        eprintln!("{configuration}: {cost:.1} µs per evaluation, limit {most}");
        is_cheap &= cost <= most;
    }
    ensure!(is_cheap, "an evaluation costs more than its limit");
    Ok(())
}

/// Builds and runs the example `row_cost`, and checks the cost of drawing and the gain from a second thread.
pub fn row_cost(root: &Path) -> anyhow::Result<()> {
    let run = "run --locked --release --package riftmesh-learning --example row_cost";
    let table = shell::capture(root, "cargo", &run.split(' ').collect::<Vec<_>>())?;
    eprint!("{table}");
    for (configuration, most) in ROW_COST_MAX {
        let lacking = || format!("the table lacks {configuration}");
        let (cost, alone) = drawing(&table, configuration, 1).with_context(lacking)?;
        let (_, together) = drawing(&table, configuration, 2).with_context(lacking)?;
        ensure!(
            together >= SPEEDUP_MIN * alone,
            "two threads draw less than {SPEEDUP_MIN} times the rows of {configuration}"
        );
        ensure!(
            cost <= most,
            "a row of {configuration} costs more than {most} µs"
        );
    }
    Ok(())
}

/// Returns the microseconds per row and the rows per second from the example's table.
fn drawing(table: &str, configuration: &str, threads: usize) -> Option<(f64, f64)> {
    let (_, rest) = table.split_once(&format!("| {configuration} | draw | {threads} |"))?;
    let mut cells = rest.split('|').map_while(|cell| cell.trim().parse().ok());
    Some((cells.next()?, cells.next()?))
}
