//! `data write-off`: takes the games and networks that are lost for good off the cluster's lists.

use clap::Args;
use riftmesh_api::files::{OwnerLoss, RiskAnswer};
use riftmesh_api::orders::Order;
use serde::Serialize;

use super::risk_path;
use crate::cli::Exit;
use crate::cli::common::order::send_order;
use crate::cli::common::query::AskArgs;
use crate::output::{count, eprint_line, json, print_line};

/// Options of `data write-off`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example, after `riftmesh data risk` has shown what no running node has:
  riftmesh data write-off
`status` and backups then stop missing those files, and they cannot be put back.
It spares the files of a store that is down, until you retire that store, and
the champion, its predecessor, the latest network and candidates. The files of a
task go with `riftmesh job delete`.
Exit codes: 0 nothing is lost any more, 1 something still is, 3 no node answered")]
pub struct WriteOffArgs {
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Serialize)]
struct WrittenOff {
    files: u64,
    still_lost: Vec<OwnerLoss>,
}

pub fn run(WriteOffArgs { ask }: &WriteOffArgs) -> anyhow::Result<Exit> {
    let losses = || {
        anyhow::Ok(
            ask.client()
                .get::<RiskAnswer>(&risk_path(&[]))?
                .answer
                .losses,
        )
    };
    let files = |losses: &[OwnerLoss]| losses.iter().map(|loss| loss.files).sum::<u64>();
    let mut still_lost = losses()?;
    let at_first = files(&still_lost);
    // An answer names only the first files of each loss.
    loop {
        let before = files(&still_lost);
        for loss in still_lost {
            if let Some(configuration) = loss.configuration {
                let files = loss.hashes;
                let order = Order::WriteOff {
                    configuration,
                    files,
                };
                send_order(ask, order)?;
            }
        }
        still_lost = losses()?;
        if files(&still_lost) >= before {
            break;
        }
    }
    let files = at_first.saturating_sub(files(&still_lost));
    let exit = Exit::of(still_lost.is_empty());
    if ask.json {
        json(&WrittenOff { files, still_lost })?;
    } else {
        print_line(&format!("wrote off {}", count(files as usize, "file")));
        for loss in still_lost {
            eprint_line(&format!("still lost: {}", loss.said));
        }
    }
    Ok(exit)
}
