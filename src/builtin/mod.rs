//! The networks that ship in the binary as the player `builtin`. `tools/bench/builtin.sh` trains them.

use std::path::Path;

use anyhow::Context;
use riftmesh_learning::Checkpoint;
use riftmesh_learning::net::transfer::{teachers, transfer};
use riftmesh_rules::Configuration;

/// The word that stands for these networks in place of a model's folder.
pub const NAME: &str = "builtin";

macro_rules! embed {
    ($($name:literal),*) => {
        &[$(($name, include_bytes!(concat!($name, "/manifest")), include_bytes!(concat!($name, "/weights")))),*]
    };
}

/// The configuration, manifest and weights of each trained network.
const TRAINED: &[(&str, &[u8], &[u8])] = embed!(
    "square8_2p",
    "square8_3p",
    "square8_4p",
    "hex8_2p",
    "hex8_3p",
    "hex8_4p",
    "square19_2p",
    "hexagonal_2p"
);

/// True if `path` stands for these networks. A user's own model of that name comes first.
pub fn is_named(path: &Path) -> bool {
    path.as_os_str() == NAME && !path.is_file() && !path.join("manifest").exists()
}

/// Returns the network for `configuration`. A large board without its own gets that of the small one, adapted.
pub fn network(configuration: Configuration) -> anyhow::Result<Checkpoint> {
    let name = configuration.to_string();
    let damaged = || format!("the built-in network for {name} is damaged; install riftmesh again");
    if let Some((_, manifest, weights)) = TRAINED.iter().find(|(trained, ..)| *trained == name) {
        return Checkpoint::from_bytes(manifest, weights).with_context(damaged);
    }
    let parent = network(teachers(configuration).next().with_context(damaged)?)?;
    transfer(&parent, configuration, &parent.manifest.revision).with_context(damaged)
}

#[cfg(test)]
mod tests {
    use riftmesh_learning::net::compatibility::check_compatible;

    use super::*;

    #[test]
    fn every_configuration_has_a_network() {
        for configuration in Configuration::ALL {
            check_compatible(&network(configuration).unwrap(), configuration).unwrap();
        }
    }
}
