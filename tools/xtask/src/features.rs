//! Checks which packages and features cargo resolves for users. Features of dependencies are easy to lose: nothing
//! fails without them, the program is only slower to build or to run.

use std::path::Path;

use anyhow::ensure;

use crate::shell;

/// The (package, feature) pairs that a GPU build needs.
///
/// - Without `autotune`, every convolution uses the slowest kernel.
/// - Without `fusion`, each small operation is a separate kernel.
/// - Without `persistence`, every process compiles and tunes its kernels again.
/// - Without `cpp`, LLVM compiles the kernels, and uses less of the hardware.
const GPU_FEATURES: [(&str, &str); 4] = [
    ("burn-cubecl", "autotune"),
    ("burn-cubecl", "fusion"),
    ("burn-cubecl", "persistence"),
    ("cubecl-cuda", "cpp"),
];

/// Checks that CPU builds do not compile burn, and that GPU builds have all of [`GPU_FEATURES`].
pub fn run(root: &Path) -> anyhow::Result<()> {
    let burn = burn_packages(&resolved(root, &[])?);
    ensure!(
        burn.is_empty(),
        "a build without `cuda` or `wgpu` compiles {}: burn is for GPUs and tests only",
        burn.join(", ")
    );
    let missing = missing_gpu_features(&resolved(root, &["--features", "cuda"])?);
    ensure!(
        missing.is_empty(),
        "a build with `--features cuda` lacks {}: add them to that feature in game/learning/Cargo.toml",
        missing.join(", ")
    );
    Ok(())
}

/// Lists the binary's dependencies, one per line, as `name version [features]`.
fn resolved(root: &Path, options: &[&str]) -> anyhow::Result<String> {
    let tree = "tree --locked --package riftmesh --edges normal --prefix none --format";
    let mut cargo = shell::command(root, "cargo", tree);
    shell::capture(cargo.arg("{p} [{f}]").args(options))
}

fn burn_packages(resolved: &str) -> Vec<String> {
    let names = resolved.lines().filter_map(|line| line.split(' ').next());
    let burn = names.filter(|name| *name == "burn" || name.starts_with("burn-"));
    burn.map(str::to_owned).collect()
}

fn missing_gpu_features(resolved: &str) -> Vec<String> {
    let has = |package: &str, feature: &str| {
        let start = format!("{package} v");
        let built = resolved.lines().find(|line| line.starts_with(&start));
        let features = built.and_then(|line| line.split_once('[')?.1.split_once(']'));
        features.is_some_and(|(list, _)| list.split(',').any(|one| one == feature))
    };
    let missing = GPU_FEATURES.iter();
    let missing = missing.filter(|(package, feature)| !has(package, feature));
    let named = missing.map(|(package, feature)| format!("{package}/{feature}"));
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `slow` is real cargo output from a build without these features.
    #[test]
    fn a_lost_feature_is_found() {
        let slow = "burn-cubecl v0.22.1 [cuda,std]\ncubecl-cuda v0.11.3 [std]";
        let missing = [
            "burn-cubecl/autotune",
            "burn-cubecl/fusion",
            "burn-cubecl/persistence",
            "cubecl-cuda/cpp",
        ];
        assert_eq!(missing_gpu_features(slow), missing);
        let fast = "burn-cubecl v0.22.1 [autotune,burn-fusion,cuda,fusion,persistence,std] (*)\n\
                    cubecl-cuda v0.11.3 [cpp,persistence,std]";
        assert!(missing_gpu_features(fast).is_empty());
        assert_eq!(missing_gpu_features("riftmesh v0.1.0 []"), missing);
    }

    #[test]
    fn burn_is_found_in_a_build_without_a_gpu() {
        let resolved =
            "riftmesh v0.1.0 []\nburn v0.22.1 [std]\nburn-flex v0.22.1 []\nbytes v1.10.0 []";
        assert_eq!(burn_packages(resolved), ["burn", "burn-flex"]);
    }
}
