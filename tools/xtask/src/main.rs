//! Development tasks, which `cargo xtask help` lists. No task edits the sources.

mod ci;
mod dist;
mod features;
mod gpu;
mod netns;
mod shell;
mod site;
mod soak;
mod tidy;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Development tasks for riftmesh.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Runs all pre-merge checks except the tests: format, tidy, features, deny, WebAssembly, lint.
    Ci,
    /// Compares our networks and gradients with burn's, on the CPU.
    Burn,
    /// Runs clippy and rustdoc with warnings denied, without the code for GPUs.
    Lint,
    /// Checks this repository's own rules: crate graph, file lengths, comment width, banned names, links. Counts the
    /// lines of Rust.
    Tidy {
        /// Lists the files and functions that are longer than they should be.
        #[arg(long)]
        warnings: bool,
    },
    /// Tests nodes in network namespaces: NAT, partitions, loss, address changes, and the README's walkthrough. Needs
    /// root.
    Netns(netns::NetnsArguments),
    /// Builds a tarball, a .deb and a wheel for x86-64 and for ARM, with checksums.
    Dist(dist::DistArguments),
    /// Packs a build for CUDA with the script that measures a GPU machine.
    Gpu(gpu::pack::GpuArguments),
    /// Runs the GPU code without a GPU: on software Vulkan, behind a stand-in for NVIDIA's driver, and simulated.
    GpuCheck(gpu::GpuCheckArguments),
    /// Builds the game page as a static site that plays in the browser, with the given networks.
    Site(site::SiteArguments),
    /// Runs seeds of the simulation for a long time.
    #[command(subcommand)]
    Soak(soak::SoakSubject),
    /// Enables deliberate bugs one by one and checks that the tests detect each.
    Mutants,
}

fn main() -> ExitCode {
    let root = repository_root();
    let outcome = match Arguments::parse().task {
        Task::Ci => ci::run(&root),
        Task::Burn => ci::compare_with_burn(&root),
        Task::Lint => ci::lint(&root, ""),
        Task::Tidy { warnings } => tidy::run(&root, warnings),
        Task::Netns(arguments) => netns::run(&root, &arguments),
        Task::Dist(arguments) => dist::run(&root, &arguments),
        Task::Gpu(arguments) => gpu::pack::run(&root, &arguments),
        Task::GpuCheck(arguments) => gpu::check(&root, &arguments),
        Task::Site(arguments) => site::run(&root, &arguments),
        Task::Soak(arguments) => soak::run(&root, &arguments),
        Task::Mutants => soak::mutants(&root),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the top of the repository. It prefers the run-time path of this crate, because the binary may have been
/// compiled in another checkout that shares the target directory.
fn repository_root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let package = package.unwrap_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")));
    let top = package.ancestors().nth(2);
    top.unwrap_or(Path::new(".")).to_path_buf()
}
