//! Finds the cluster's credential on this machine, for the commands that only its holder may give.

use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;
use riftmesh_base::BlobHash;
use riftmesh_node::trust::CREDENTIAL_FILES;
use riftmesh_transport::ClusterAuthority;

pub const SERVICE_DIR: &str = "/var/lib/riftmesh/node";
const USUAL_FOLDERS: [&str; 5] = [
    ".",
    "riftmesh-node",
    "riftmesh-data",
    SERVICE_DIR,
    "/etc/riftmesh",
];

#[derive(Debug, Clone, Args)]
pub struct CredentialArgs {
    /// The cluster's credential, or the data directory of a voter that has it. Default: those of the service, and of a
    /// node in this folder
    #[arg(long, value_name = "PATH")]
    pub credential: Option<PathBuf>,
}

impl CredentialArgs {
    pub fn read(&self, authority: BlobHash) -> anyhow::Result<ClusterAuthority> {
        let within = |folder: &Path| {
            let files = CREDENTIAL_FILES.map(|name| folder.join(name));
            files.into_iter().filter(|file| file.exists())
        };
        let usual = USUAL_FOLDERS.map(Path::new);
        let files: Vec<_> = match &self.credential {
            Some(folder) if folder.is_dir() => within(folder).collect(),
            Some(file) => vec![file.clone()],
            None => usual.into_iter().flat_map(within).collect(),
        };
        let mut others = String::new();
        for file in files {
            let name = file.display();
            others += &match ClusterAuthority::read(&file) {
                Ok(found) if found.fingerprint() == authority => return Ok(found),
                Ok(_) => format!("\n  {name} is of another cluster, or older than a rotation"),
                Err(error) => format!("\n  {error}"),
            };
        }
        bail!(
            "this needs the cluster's credential: run it with sudo on a voter's machine, or give --credential{others}"
        )
    }
}
