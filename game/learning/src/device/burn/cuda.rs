//! Finds NVIDIA's GPUs, and checks that the installed toolkit can compile kernels for their tensor cores.

use std::fs;

use burn::tensor::Device;
use cubecl::cuda::install::cuda_path;
use cubecl::device::CudaDevice;
use cudarc::nvrtc::{CompileError, CompileOptions, compile_ptx_with_opts};

use super::runtime::{BurnGpus, kernel_folder};
use super::transfer::{fault, guarded};
use crate::device::DeviceFault;

pub(crate) static CUDA: BurnGpus = BurnGpus {
    devices,
    hardware_devices: devices,
    cards: devices,
    open: |number| Ok(CudaDevice::new(number).into()),
    check_compiler,
};

/// A tensor-core kernel with the headers that cubecl's fast kernels include.
const PROBE: &str = r#"
#include <cuda_runtime.h>
#include <cuda_bf16.h>
#include <mma.h>
#include <cuda/barrier>
extern "C" __global__ void probe(const __nv_bfloat16 *values, float *product) {
    using namespace nvcuda::wmma;
    fragment<matrix_a, 16, 16, 16, __nv_bfloat16, row_major> left;
    fragment<matrix_b, 16, 16, 16, __nv_bfloat16, col_major> right;
    fragment<accumulator, 16, 16, 16, float> sums;
    fill_fragment(sums, 0.0f);
    load_matrix_sync(left, values, 16);
    load_matrix_sync(right, values, 16);
    mma_sync(sums, left, right, sums);
    store_matrix_sync(product, sums, 16, mem_row_major);
}
"#;

const ADVICE: &str = "install the wheel with its extra `[cuda]`, or name a CUDA toolkit that knows this card in CUDA_PATH \
                      (docs/operating/gpus.md)";

/// The compute capability of Turing, times ten. NVIDIA's compiler 13 refuses older cards.
const CAPABILITY_MIN: u32 = 75;
/// The first compute capability with the bfloat16 of [`PROBE`].
const PROBE_CAPABILITY_MIN: u32 = 80;

/// burn's own list of devices would load every Vulkan driver too.
fn devices() -> usize {
    cubecl::Device::enumerate(cubecl::Device::from(CudaDevice::new(0)).to_id()).len()
}

/// Returns the card's compute capability, times ten, unless the card is too old.
fn capability(device: &Device) -> Result<u32, DeviceFault> {
    let identity = device.identity().unwrap_or_default();
    let (model, target) = (identity.name, identity.fingerprint);
    match target.strip_prefix("ptx_sm").map(str::parse::<u32>) {
        Some(Ok(found)) if found >= CAPABILITY_MIN => Ok(found),
        Some(Ok(found)) => Err(fault(format!(
            "the card is too old: {model} has compute capability {}.{}, and 7.5 is needed (a T4, an RTX 20 or later)",
            found / 10,
            found % 10
        ))),
        _ => Err(fault(format!("{model} has the unknown target `{target}`"))),
    }
}

/// Compiles [`PROBE`], once for each state of the toolkit. cubecl cannot tell us: its tuning drops the kernels that do
/// not compile, and a missing compiler only panics on a thread of its own.
fn check_compiler(device: &Device) -> Result<(), DeviceFault> {
    let target = format!("sm_{}", capability(device)?.max(PROBE_CAPABILITY_MIN));
    let advised = |reason: &str| DeviceFault {
        reason: format!("{reason}; {ADVICE}"),
    };
    let toolkit = cuda_path().ok_or_else(|| advised("CUDA's headers were not found"))?;
    // Creating a program loads the library, and panics without it.
    let load = || cudarc::nvrtc::result::create_program(c"", None).map_err(fault);
    guarded(load).map_err(|_| advised("NVIDIA's compiler, libnvrtc, cannot be loaded"))?;
    let headers = toolkit.join("include");
    let changed = fs::metadata(&headers).and_then(|folder| folder.modified());
    let compiler = loaded_compiler();
    let state = format!("{} {changed:?} {compiler} {target}\n", headers.display());
    let checked = kernel_folder().join("checked-toolkit");
    if fs::read_to_string(&checked).is_ok_and(|known| known == state) {
        return Ok(());
    }
    let folders = [headers.join("cccl"), headers];
    let options = CompileOptions {
        options: vec![format!("--gpu-architecture={target}")],
        include_paths: folders.map(|path| path.display().to_string()).to_vec(),
        ..CompileOptions::default()
    };
    compile_ptx_with_opts(PROBE, options).map_err(|error| {
        let message = match error {
            CompileError::CompileError { log, .. } => fault(log.to_string_lossy()),
            other => fault(other),
        };
        let file = compiler.splitn(3, ' ').last().unwrap_or_default();
        advised(&format!(
            "{file} does not compile a tensor-core kernel for {target}: {}",
            message.reason
        ))
    })?;
    let written = fs::create_dir_all(kernel_folder()).and_then(|()| fs::write(&checked, state));
    written.map_err(|error| fault(format!("cannot write {}: {error}", checked.display())))
}

/// Returns the file from which this process has loaded NVIDIA's compiler, with its device and inode.
fn loaded_compiler() -> String {
    let mappings = fs::read_to_string("/proc/self/maps").unwrap_or_default();
    let mapping = mappings.lines().find(|line| line.contains("/libnvrtc.so"));
    let file = mapping.unwrap_or_default().split_whitespace().skip(3);
    file.collect::<Vec<_>>().join(" ")
}
