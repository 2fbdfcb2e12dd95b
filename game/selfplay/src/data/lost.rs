//! Says what lost champions, networks and games mean to learning. The node names the losses that this passes over.

use riftmesh_api::files::ConfigurationLoss;
use riftmesh_api::problem::{ProblemKind, Severity};
use riftmesh_node::monitoring::health::facts::HealthFacts;
use riftmesh_node::monitoring::health::rules::FIRST_ANSWERS;
use riftmesh_node::monitoring::health::tracker::RuleFinding;
use riftmesh_statemachine::State;

use super::retention::losses;

/// The lost part of a window that is a warning. A rental that vanishes often takes its last seconds of games along.
const WARNING_PERCENT: u64 = 10;

/// Returns at most one finding for each configuration.
pub fn findings(state: &State, facts: &HealthFacts) -> Vec<RuleFinding> {
    let losses = losses(state, &facts.observed.files.lost.files);
    let found = losses.iter().filter_map(|loss| {
        let finding = champion(state, facts, loss).or_else(|| others(state, loss))?;
        // A voter that has just started does not know yet who runs.
        Some(finding.unless_moving((), FIRST_ANSWERS))
    });
    found.collect()
}

fn champion(state: &State, facts: &HealthFacts, loss: &ConfigurationLoss) -> Option<RuleFinding> {
    let (name, number) = (&loss.configuration, loss.lost_champion?);
    let holders = state.holders(state.champion(name)?);
    let down = facts.nodes.iter().filter(|node| holders.contains(&node.id));
    let down: Vec<_> = down.map(|node| node.name.as_str()).collect();
    let (why, first) = if down.is_empty() {
        ("every copy is gone".to_owned(), "")
    } else {
        let why = format!("it is only on {}", down.join(", "));
        (why, "start one of them, or ")
    };
    Some(RuleFinding::new(
        ProblemKind::DataLost,
        name.as_str(),
        format!("no running node has network {number}, the champion of {name}: {why}"),
        format!(
            "{first}`rsync -rt` the `files/` of a backup into a voter's `blobs/`, or `riftmesh model import` an export of it; without either, \
             `riftmesh model rollback` to an earlier champion"
        ),
    ))
}

fn others(state: &State, loss: &ConfigurationLoss) -> Option<RuleFinding> {
    let name = &loss.configuration;
    let latest = state.models(name).last().map(|model| model.number);
    let latest = latest.filter(|latest| loss.lost_networks.contains(latest));
    let (lost, rows, mut parts) = (loss.lost_window_rows, loss.window_rows, Vec::new());
    if lost > 0 {
        parts.push(format!("{lost} of the {rows} rows in the training window"));
    }
    parts.extend(latest.map(|number| format!("the latest network, {number},")));
    let severity = match latest {
        None if lost == 0 => return None,
        None if lost * 100 < rows * WARNING_PERCENT => Severity::Note,
        _ => Severity::Warning,
    };
    let summary = format!("no running node has {} of {name}", parts.join(" or "));
    let advice =
        "start the nodes that are down, or give the files up with `riftmesh data write-off`";
    let finding = RuleFinding::new(ProblemKind::DataLost, name.as_str(), summary, advice);
    Some(finding.with_severity(severity))
}
