//! `data risk` and `data write-off`: say what would be lost without some nodes, and stop listing what is lost for good.

use clap::Args;
use riftmesh_api::answers::MemberAnswer;
use riftmesh_api::client::AskError;
use riftmesh_api::files::{ConfigurationLoss, OwnerLoss, RiskAnswer};
use riftmesh_api::orders::Order;
use riftmesh_base::NodeId;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::members::{MemberList, fetch_members, find_member};
use crate::cli::common::order::send_order;
use crate::cli::common::query::{AskArgs, ask_and_check};
use crate::output::{Table, count, eprint_line, joined, json, megabytes, or_dash, print_line};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh data risk                    what no running node has now
  riftmesh data risk --without gpu-1
  riftmesh data risk --without eu-west,nas
With --without, the copies of draining nodes do not count either.
Exit codes: 0 nothing would be lost, 1 something would, 3 no node answered")]
pub struct RiskArgs {
    /// Nodes, by name or id, or whole zones
    #[arg(long, value_name = "NODE|ZONE", value_delimiter = ',')]
    without: Vec<String>,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn risk_path(nodes: &[NodeId]) -> String {
    format!("/v1/files/risk?without={}", joined(nodes, ","))
}

/// Gives up a node's last copies, so that it can be removed.
pub fn lose_last_copies(ask: &AskArgs, node: NodeId) -> Result<(), AskError> {
    let mut before = Vec::new();
    loop {
        let risk: RiskAnswer = ask.client().get(&risk_path(&[node]))?.answer;
        // The node may report its files again, and the removal is then refused.
        if risk.losses.is_empty() || risk.losses == before {
            return Ok(());
        }
        for loss in &risk.losses {
            let files = loss.hashes.clone();
            send_order(ask, Order::LoseCopies { node, files })?;
            if before.is_empty() {
                eprint_line(&format!("warning: losing {}", loss.said));
            }
        }
        before = risk.losses;
    }
}

pub fn run(args: &RiskArgs) -> anyhow::Result<Exit> {
    let members = fetch_members(&args.ask)?;
    let mut nodes = Vec::new();
    for wanted in &args.without {
        nodes.extend(resolve(wanted, &members)?);
    }
    let is_safe = |risk: &RiskAnswer| {
        risk.losses.is_empty() && risk.configurations.is_empty() && risk.sole_copies == 0
    };
    let print = |risk: &RiskAnswer| {
        print_stores(risk);
        print_line("");
        let without = args.without.join(", ");
        print_line(&match (is_safe(risk), without.is_empty()) {
            (true, true) => "nothing is lost".to_owned(),
            (true, false) => format!("nothing would be lost without {without}"),
            (false, true) => "no running node has:".to_owned(),
            (false, false) => format!("without {without}, no running node would have:"),
        });
        print_losses(risk);
    };
    ask_and_check(&args.ask, &risk_path(&nodes), print, |risk| {
        Exit::of(is_safe(risk))
    })
}

/// A name that is both a zone's and a node's means all of them.
fn resolve(wanted: &str, members: &MemberList) -> Result<Vec<NodeId>, AskError> {
    let is_in_zone = |member: &&MemberAnswer| member.zone.as_deref() == Some(wanted);
    let mut nodes = Vec::from_iter(members.answer.iter().filter(is_in_zone).map(|it| it.node));
    match find_member(wanted, members) {
        Ok(member) => nodes.push(member.node),
        Err(_) if !nodes.is_empty() => {}
        Err(AskError::Refused(error)) => {
            return Err(AskError::Refused(error + "; no zone has that name either"));
        }
        Err(error) => return Err(error),
    }
    Ok(nodes)
}

fn print_stores(risk: &RiskAnswer) {
    let mut stores: Vec<_> = risk.stores.iter().collect();
    stores.sort_by_key(|store| &store.name);
    let gigabytes = |bytes: u64| format!("{:.2} GB", bytes as f64 / 1e9);
    Table::of(stores)
        .whole("STORE", |it| &it.name)
        .spare("ZONE", 1, |it| or_dash(it.zone.as_ref()))
        .whole("STATE", |it| if it.is_up { "up" } else { "down" })
        .whole("FILES", |it| it.files)
        .whole("SIZE", |it| megabytes(it.bytes))
        .whole("BUDGET", |it| or_dash(it.budget.map(gigabytes)))
        .print();
}

fn print_losses(risk: &RiskAnswer) {
    for loss in &risk.losses {
        print_line(&format!("  {}, {}", loss.said, megabytes(loss.bytes)));
    }
    for loss in &risk.configurations {
        for part in describe(loss) {
            print_line(&format!("  {}: {part}", loss.configuration));
        }
    }
    if risk.copying > 0 {
        let files = count(risk.copying as usize, "file");
        print_line(&format!("stores are about to copy {files}"));
    }
}

fn describe(loss: &ConfigurationLoss) -> Vec<String> {
    let champion = loss.lost_champion;
    let mut parts = Vec::from_iter(champion.map(|it| format!("the champion, network {it}")));
    let mut others = loss.lost_networks.clone();
    others.retain(|number| Some(*number) != champion);
    if !others.is_empty() {
        let networks = count(others.len(), "other network");
        let newest = joined(others.iter().rev().take(8), ", ");
        let more = if others.len() > 8 { ", ..." } else { "" };
        parts.push(format!("{networks}: {newest}{more}"));
    }
    if loss.lost_window_rows > 0 {
        let (lost, all) = (loss.lost_window_rows, loss.window_rows);
        parts.push(format!("{lost} of the {all} rows in the training window"));
    }
    if loss.lost_old_rows > 0 {
        parts.push(format!("{} older rows", loss.lost_old_rows));
    }
    parts
}

pub const WRITE_OFF_EXAMPLES: &str = "\
Example, after `riftmesh data risk` has shown what no running node has:
  riftmesh data write-off
`status` and backups then stop missing those files, and they cannot be put back.
It spares the files of a store that is down, until you retire that store, and
the champion, its predecessor, the latest network and candidates. The files of a
task go with `riftmesh job delete`.
Exit codes: 0 nothing is lost any more, 1 something still is, 3 no node answered";

#[derive(Serialize)]
struct WrittenOff {
    files: u64,
    still_lost: Vec<OwnerLoss>,
}

pub fn write_off(ask: &AskArgs) -> anyhow::Result<Exit> {
    let risk = || ask.client().get::<RiskAnswer>(&risk_path(&[]));
    let files = |losses: &[OwnerLoss]| losses.iter().map(|loss| loss.files).sum::<u64>();
    let mut still_lost = risk()?.answer.losses;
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
        still_lost = risk()?.answer.losses;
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
