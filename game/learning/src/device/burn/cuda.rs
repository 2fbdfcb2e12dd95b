//! Finds NVIDIA's GPUs, and checks that the installed toolkit can compile kernels for their tensor cores.

use std::fs;

use burn::tensor::{Device, DeviceType};
use cubecl::cuda::install::cuda_path;
use cubecl::device::CudaDevice;
use cudarc::nvrtc::{CompileError, CompileOptions, compile_ptx_with_opts};

use super::runtime::{BurnGpus, kernel_folder};
use super::transfer::{fault, guarded};
use crate::device::DeviceFault;

pub(crate) static CUDA: BurnGpus = BurnGpus {
    devices,
    hardware_devices: devices,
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

const ADVICE: &str = "install the CUDA 13 toolkit, or NVIDIA's packages nvidia-cuda-nvrtc, -runtime, -crt and -cccl, and \
                      set CUDA_PATH and LD_LIBRARY_PATH (docs/operating/gpus.md)";

fn devices() -> usize {
    Device::enumerate(DeviceType::Cuda).into_vec().len()
}

/// Compiles [`PROBE`], once for each state of the toolkit. cubecl cannot tell us: its tuning drops the kernels that do
/// not compile, and a missing compiler only panics on a thread of its own.
fn check_compiler() -> Result<(), DeviceFault> {
    let advised = |reason: &str| DeviceFault {
        reason: format!("{reason}; {ADVICE}"),
    };
    let toolkit = cuda_path().ok_or_else(|| advised("CUDA's headers were not found"))?;
    // Creating a program loads the library, and panics without it.
    let load = || cudarc::nvrtc::result::create_program(c"", None).map_err(fault);
    guarded(load).map_err(|_| advised("NVIDIA's compiler, libnvrtc, cannot be loaded"))?;
    let headers = toolkit.join("include");
    let changed = fs::metadata(&headers).and_then(|folder| folder.modified());
    let state = format!("{} {changed:?} {}\n", headers.display(), loaded_compiler());
    let checked = kernel_folder().join("checked-toolkit");
    if fs::read_to_string(&checked).is_ok_and(|known| known == state) {
        return Ok(());
    }
    let folders = [headers.join("cccl"), headers];
    let options = CompileOptions {
        arch: Some("sm_80"),
        include_paths: folders.map(|path| path.display().to_string()).to_vec(),
        ..CompileOptions::default()
    };
    compile_ptx_with_opts(PROBE, options).map_err(|error| {
        let message = match error {
            CompileError::CompileError { log, .. } => fault(log.to_string_lossy()),
            other => fault(other),
        };
        advised(&format!(
            "a tensor-core kernel does not compile: {}",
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
