//! Measures the processor time that it takes to feed a GPU.

use std::path::Path;

use anyhow::{Context, ensure};

use super::node::Riftmesh;

/// The most processor time per evaluation, in microseconds.
const HOST_COST_MAX: [(&str, f64); 2] = [("hex8_2p", 8.0), ("square19_2p", 25.0)];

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
