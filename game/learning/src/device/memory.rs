//! Sizes a training's passes to a GPU's memory. A step adds up the gradients of its passes, so the memory decides only
//! how fast it is.

use riftmesh_base::limits::ASSUMED_GPU_MIB;

use crate::device::GpuFacts;
use crate::device::staging::padded;
use crate::encode::frame::{Frame, TAPS};
use crate::net::weights::NetDims;

/// A training takes at most one in this many bytes, because self-play and matches share its GPU.
const MEMORY_PARTS: u64 = 2;

/// Returns the most rows of a `batch` whose gradient the GPU computes at once.
pub(crate) fn rows_per_pass(facts: &GpuFacts, dims: NetDims, frame: &Frame, batch: usize) -> usize {
    // These counts of tensors are fitted to the peaks that `cargo xtask gpu-check` prints.
    let (trunk, policy) = (8 * dims.blocks + 24, 40);
    let bytes = |per_square: usize| (per_square * frame.area() * size_of::<f32>()) as u64;
    let planes = padded(dims.action_planes);
    let assumed = u64::from(ASSUMED_GPU_MIB) << 20;
    let room = facts.memory_bytes.unwrap_or(assumed) / MEMORY_PARTS;
    let by_memory = room / bytes(trunk * dims.channels + policy * planes);
    // Some kernels of a convolution copy its input once for each tap.
    let by_tensor = facts.tensor_bytes_max / bytes(planes.max(TAPS * dims.channels));
    let fitting = by_memory.min(by_tensor).max(1) as usize;
    batch.div_ceil(batch.div_ceil(fitting).next_power_of_two())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NetShape;
    use crate::net::compatibility::dims_of;

    #[test]
    fn a_batch_is_halved_until_it_fits() {
        let rows = |gibibytes: u64, name: &str, batch| {
            let configuration = name.parse().unwrap();
            let facts = GpuFacts {
                memory_bytes: Some(gibibytes << 30),
                tensor_bytes_max: gibibytes << 28,
                ..GpuFacts::default()
            };
            let dims = dims_of(NetShape::Parity, configuration);
            rows_per_pass(&facts, dims, Frame::of(configuration.board()), batch)
        };
        assert_eq!(rows(8, "hex8_2p", 1_024), 1_024);
        assert_eq!(rows(8, "hexagonal_2p", 1_024), 128);
        assert_eq!(rows(8, "hexagonal_2p", 1_001), 126);
        assert_eq!(rows(80, "hexagonal_2p", 1_024), 1_024);
        assert_eq!(rows(0, "hexagonal_2p", 3), 1);
    }
}
