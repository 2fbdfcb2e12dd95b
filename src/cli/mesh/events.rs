//! `mesh events`: lists the membership events that a node has seen.

use std::io::BufRead;

use clap::Args;
use riftmesh_api::answers::MeshLine;
use riftmesh_api::client::ApiClient;

use crate::cli::Exit;
use crate::cli::common::dates::local_date;
use crate::cli::common::nodes::find;
use crate::cli::common::query::AskArgs;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, is_open, print_line};

#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Keep printing new events until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// Only events about the node with this name or id prefix
    #[arg(long)]
    node: Option<String>,
    /// Exit after this many lines
    #[arg(long)]
    count: Option<u64>,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(args: &EventsArgs) -> anyhow::Result<Exit> {
    let (ask, follow, client) = (&args.ask, args.follow, args.ask.client());
    // Filter by id, because a node's first events are recorded before its name is known.
    let id = args.node.as_ref().map(|wanted| resolve_id(&client, wanted));
    let path = format!("/v1/mesh/events?follow={follow}");
    let lines = client.stream(&path)?;
    exit_when_stdout_closes()?;
    let mut left = args.count.filter(|count| *count > 0).unwrap_or(u64::MAX);
    for text in lines.lines() {
        let text = text?;
        let line: MeshLine = serde_json::from_str(&text)?;
        if !id.as_ref().is_none_or(|id| concerns(&line, id)) {
            continue;
        }
        print_line(&if ask.json { text } else { format_event(&line) });
        left -= 1;
        if left == 0 || !is_open() {
            return Ok(Exit::Ok);
        }
    }
    if follow {
        eprint_line("the node ended the stream; ask another one with --addr, or try again");
    }
    Ok(Exit::of(!follow))
}

/// Resolves a node name to its id. Falls back to the text itself, which may be an id prefix or the name of a former
/// member.
fn resolve_id(client: &ApiClient, wanted: &str) -> String {
    let members = client.get("/v1/members").ok();
    let found = members.and_then(|members| find(wanted, members.answer).ok());
    found.map_or_else(|| wanted.to_lowercase(), |found| found.node.to_string())
}

/// True if `line` is about the node `id`. A gap matches every node.
fn concerns(line: &MeshLine, id: &str) -> bool {
    match line {
        MeshLine::Gap => true,
        MeshLine::Seen { node, name, .. } => name == id || node.to_string().starts_with(id),
    }
}

fn format_event(line: &MeshLine) -> String {
    match line {
        MeshLine::Gap => "gap: some events were missed".to_owned(),
        MeshLine::Seen {
            at,
            node,
            name,
            what,
            ..
        } => format!("{}: {name} ({node}) {what}", local_date(*at)),
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_api::answers::MeshHappening;
    use riftmesh_base::{Millis, NodeId};

    use super::*;

    #[test]
    fn events_are_filtered_by_node() {
        let line = MeshLine::Seen {
            at: Millis(1),
            node: NodeId(0x4f1c_0000_0000_0000),
            name: "gpu-1".to_owned(),
            generation: 1,
            what: MeshHappening::Suspected,
        };
        for (wanted, expected) in [
            ("gpu-1", true),
            ("4f1c", true),
            ("gpu", false),
            ("4f1d", false),
        ] {
            assert_eq!(concerns(&line, wanted), expected, "{wanted}");
        }
        assert!(concerns(&MeshLine::Gap, "gpu-1"));
        assert!(format_event(&line).ends_with("0: gpu-1 (4f1c000000000000) is suspected"));
    }
}
