//! Checks the version of CUDA that build scripts see. They resolve features of their own, so without ours, cubecl's
//! would ask this machine's `nvcc`, and fail for a version that it does not know.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    #[cfg(feature = "cuda")]
    const {
        assert!(cudarc::driver::sys::CUDA_VERSION >= 12_080);
    }
}
