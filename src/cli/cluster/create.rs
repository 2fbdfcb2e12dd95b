//! `cluster create`: writes the credential of a new cluster.

use std::path::Path;

use crate::cli::Exit;
use crate::output::eprint_line;

pub fn run(out: &Path) -> anyhow::Result<Exit> {
    riftmesh_node::make_credential(out)?;
    eprint_line(&format!(
        "wrote {}; copy it to each machine of the cluster, readable by its riftmesh user alone",
        out.display()
    ));
    Ok(Exit::Ok)
}
