//! The options of `node run` for files and bandwidth.

use std::num::NonZeroU64;

use clap::Args;
use riftmesh_base::size::{parse_mebibytes, parse_rate};
use riftmesh_node::runtime::config::FileConfig;

/// A node's limits for files.
#[derive(Debug, Args)]
pub struct FileArgs {
    /// Room for copies of the cluster's files, such as `200GB`. Give it to workers that stay, not to
    /// rentals. Default: on a voter a fifth of the disk, at most 50GiB; a worker stores no copies
    #[arg(long, value_name = "SIZE", value_parser = parse_mebibytes::<u32>)]
    pub store: Option<u32>,
    /// Rate at which the node sends files to all others together, such as `5MB/s` or `40Mbit/s`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    upload_limit: Option<NonZeroU64>,
    /// Rate at which the node receives files
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    download_limit: Option<NonZeroU64>,
}

impl FileArgs {
    pub fn check(self) -> anyhow::Result<FileConfig> {
        anyhow::ensure!(
            self.store != Some(0),
            "--store 0: a voter needs room for the networks; a worker stores nothing without this option"
        );
        Ok(FileConfig {
            store: self.store.map(|mebibytes| u64::from(mebibytes) << 20),
            upload_limit: self.upload_limit,
            download_limit: self.download_limit,
        })
    }
}
