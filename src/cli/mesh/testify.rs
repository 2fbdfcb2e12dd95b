//! `mesh testify`: lets a process supervisor announce a crashed node's departure on its behalf.

use std::path::PathBuf;

use clap::Args;
use riftmesh_node::compose::exit_evidence::SupervisedNode;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::node::config_file;
use crate::output::{eprint_line, json, print_line};

#[derive(Debug, Args)]
pub struct TestifyArgs {
    /// Data directory of the crashed node. Default: the one in --config, or `riftmesh-node`
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The node's `node run --config` file; the seeds in it are notified too
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The cluster's credential, if the node was started with it and --config does not name it
    #[arg(long)]
    credential: Option<PathBuf>,
    /// Print the number of notified members as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Notified {
    heard: usize,
}

impl TestifyArgs {
    fn supervision(&self) -> anyhow::Result<SupervisedNode> {
        let config = self.config.as_deref().map(config_file::node).transpose()?;
        let known = config.map(|config| {
            let seeds = config.seeds.look_up_now();
            (config.dir, config.credential, seeds)
        });
        let (dir, credential, seeds) =
            known.unwrap_or_else(|| ("riftmesh-node".into(), None, Vec::new()));
        Ok(SupervisedNode {
            dir: self.dir.clone().unwrap_or(dir),
            credential: self.credential.clone().or(credential),
            seeds,
        })
    }
}

pub fn run(args: &TestifyArgs) -> anyhow::Result<Exit> {
    let heard = args.supervision()?.testify()?;
    match heard {
        heard if args.json => json(&Notified { heard })?,
        0 => eprint_line(
            "no member could be notified; the others will detect the failure themselves",
        ),
        _ => print_line(&format!(
            "{heard} members were notified that the node's process is gone, and will tell the others"
        )),
    }
    Ok(Exit::of(heard > 0))
}
