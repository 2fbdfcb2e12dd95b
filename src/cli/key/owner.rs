//! `key owner`: prints the key that a node of this machine has made for its owner.

use anyhow::Context;
use clap::Args;
use riftmesh_api::owner_key::OwnerKey;

use crate::cli::Exit;
use crate::cli::common::address::AddressParser;
use crate::output::{prepare_for_secret, print_line};

#[derive(Debug, Args)]
pub struct OwnerArgs {
    /// HTTP address of a node on this machine; of several, the first
    #[arg(long, env = "RIFTMESH_ADDR", hide_env_values = true)]
    #[arg(value_parser = AddressParser, default_value = "127.0.0.1:7700")]
    addr: String,
    /// Print the header for `curl -H @FILE`, which keeps the key out of the process list
    #[arg(long)]
    header: bool,
    /// Print a link that opens the dashboard
    #[arg(long, conflicts_with = "header")]
    link: bool,
}

pub fn run(args: &OwnerArgs) -> anyhow::Result<Exit> {
    // The caller sends the key to the first address, where another account may listen if that node is down.
    let address = args.addr.split(',').next().unwrap_or_default();
    let owner = OwnerKey::find(address).with_context(|| {
        format!(
            "no node of this user runs at {address}; give its --addr. The service's key is for root and the group riftmesh"
        )
    })?;
    prepare_for_secret()?;
    print_line(&if args.link {
        owner.dashboard_link()
    } else if args.header {
        format!("Authorization: Bearer {}", owner.key.to_text())
    } else {
        owner.key.to_text()
    });
    Ok(Exit::Ok)
}
