//! `transfer`: adapts a trained network to another board or number of players.

use std::path::PathBuf;

use clap::Args;
use riftmesh_base::build::name_and_version;
use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_learning::net::transfer::transfer;
use riftmesh_rules::Configuration;
use riftmesh_userio::output::Replace;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use super::output_dir::{check_free, write_network};
use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::model_files::read_model;
use crate::cli::common::values::parse_configuration;
use crate::output::{print_answer, print_line};

/// Options of `transfer`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh transfer runs/hex8 hexagonal_2p --out runs/hexagonal
  riftmesh transfer runs/net-2p hex8_3p --out runs/net-3p-start
  riftmesh train runs/games-3p --parent runs/net-3p-start --out runs/net-3p")]
pub struct TransferArgs {
    /// Folder or manifest of the trained model, or `builtin`
    model: PathBuf,
    /// Board and players of the new network; the board must stay square or hexagonal
    #[arg(value_parser = parse_configuration)]
    configuration: ConfigurationName,
    /// Folder for the new network
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Overwrite an existing network in --out
    #[arg(long)]
    replace: bool,
    /// Run on this machine without a cluster; optional, because there is no other mode
    #[arg(long)]
    local: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Transferred {
    from: ConfigurationName,
    to: ConfigurationName,
    parent: BlobHash,
    model: BlobHash,
    #[serde(serialize_with = "ShownPaths::serialize")]
    folder: PathBuf,
}

pub fn run(args: &TransferArgs) -> anyhow::Result<Exit> {
    let configuration = Configuration::try_from(&args.configuration)?;
    let parent = read_model(&args.model, configuration)?;
    let child = transfer(&parent, configuration, &name_and_version())?;
    check_free(&args.out, args.replace)?;
    make_folder(&args.out)?;
    let (weights, manifest) = (child.weights_bytes(), child.manifest_bytes());
    write_network(&args.out, &weights, &manifest, Replace::AnyFile)?;
    let done = Transferred {
        from: parent.manifest.configuration,
        to: args.configuration.clone(),
        parent: parent.manifest.weights,
        model: child.manifest.weights,
        folder: args.out.clone(),
    };
    print_answer(args.json, &done, || {
        let (model, to, folder) = (done.model.short(), &done.to, done.folder.display());
        let (parent, from) = (done.parent.short(), &done.from);
        print_line(&if from == to {
            format!("{model} of {to} is in {folder}")
        } else {
            format!("{parent} of {from} became {model} of {to} in {folder}")
        });
    })
}
