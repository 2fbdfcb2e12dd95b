//! Says what lost champions, networks and games mean to learning. The node names the losses that this passes over.

use riftmesh_api::files::ConfigurationLoss;
use riftmesh_api::problem::{ProblemKind, Severity};
use riftmesh_statemachine::State;

use super::retention::losses;
use riftmesh_node::monitoring::health::facts::HealthFacts;
use riftmesh_node::monitoring::health::rules::FIRST_ANSWERS;
use riftmesh_node::monitoring::health::tracker::RuleFinding;

/// The lost part of a window that is a warning. A rental that vanishes often takes its last seconds of games along.
const WARNING_PERCENT: u64 = 10;

/// Returns at most one finding for each configuration.
pub fn findings(state: &State, facts: &HealthFacts) -> Vec<RuleFinding> {
    let losses = losses(state, &facts.observed.files.lost.files);
    let found = losses
        .iter()
        .filter_map(|loss| champion(state, facts, loss).or_else(|| others(state, loss)));
    // A voter that has just started does not know yet who runs.
    found
        .map(|finding| finding.unless_moving((), FIRST_ANSWERS))
        .collect()
}

fn champion(state: &State, facts: &HealthFacts, loss: &ConfigurationLoss) -> Option<RuleFinding> {
    let (name, number) = (&loss.configuration, loss.lost_champion?);
    let holders = state.holders(state.champion(name)?);
    let down = facts.nodes.iter().filter(|node| holders.contains(&node.id));
    let down: Vec<_> = down.map(|node| node.name.as_str()).collect();
    let (why, first) = if down.is_empty() {
        ("every copy is gone".to_owned(), "")
    } else {
        (
            format!("it is only on {}", down.join(", ")),
            "start one of them, or ",
        )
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
    let rows = (loss.lost_window_rows > 0).then(|| {
        format!(
            "{} of the {} rows in the training window",
            loss.lost_window_rows, loss.window_rows
        )
    });
    let parts: Vec<_> = rows
        .into_iter()
        .chain(latest.map(|number| format!("the latest network, {number},")))
        .collect();
    if parts.is_empty() {
        return None;
    }
    let is_much =
        latest.is_some() || loss.lost_window_rows * 100 >= loss.window_rows * WARNING_PERCENT;
    let finding = RuleFinding::new(
        ProblemKind::DataLost,
        name.as_str(),
        format!("no running node has {} of {name}", parts.join(" or ")),
        "start the nodes that are down, or give the files up with `riftmesh data write-off`",
    );
    Some(finding.with_severity(if is_much {
        Severity::Warning
    } else {
        Severity::Note
    }))
}
