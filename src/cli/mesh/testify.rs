//! `mesh testify`: lets a process supervisor announce a crashed node's departure on its behalf.

use std::path::PathBuf;

use clap::Args;
use riftmesh_node::compose::exit_evidence::SupervisedNode;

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

pub fn run(args: &TestifyArgs) -> anyhow::Result<Exit> {
    let config = args.config.as_deref().map(config_file::node).transpose()?;
    let (dir, credential, seeds) = match config {
        Some(config) => (config.dir, config.credential, config.seeds.look_up_now()),
        None => ("riftmesh-node".into(), None, Vec::new()),
    };
    let node = SupervisedNode {
        dir: args.dir.clone().unwrap_or(dir),
        credential: args.credential.clone().or(credential),
        seeds,
    };
    let heard = node.testify()?;
    match heard {
        heard if args.json => json(&serde_json::json!({"heard": heard}))?,
        0 => eprint_line(
            "no member could be notified; the others will detect the failure themselves",
        ),
        _ => print_line(&format!(
            "{heard} members were notified that the node's process is gone, and will tell the others"
        )),
    }
    Ok(Exit::of(heard > 0))
}
