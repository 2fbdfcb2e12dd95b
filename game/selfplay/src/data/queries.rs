//! Answers a [`DataQuery`] from a voter's state.

use riftmesh_api::data::{DataQuery, DataSummary};
use riftmesh_base::ConfigurationName;
use riftmesh_httpd::answer::AnswerError;
use riftmesh_node::monitoring::workload_view::VoterServices;
use riftmesh_node::peers::answer::unavailable;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::query::SegmentEntry;
use serde_json::value::{RawValue, to_raw_value};

use super::ratings::RatingCache;
use super::window::UsableFiles;
use super::{curves, merger};

/// Returns the answer as JSON. A configuration without data has an empty answer.
pub fn answer(
    query: &DataQuery,
    VoterServices { raft, mesh, .. }: &VoterServices,
    ratings: &RatingCache,
) -> Result<Box<RawValue>, AnswerError> {
    let gone = mesh.gone().iter().map(|member| member.node).collect();
    let json = match query {
        DataQuery::Summary => to_raw_value(&raft.read(|_, state| {
            let usable = UsableFiles::of(state, &gone);
            Vec::from_iter(state.configurations().map(|it| summary(state, it, &usable)))
        })),
        DataQuery::Files(name, list) => to_raw_value(&raft.read(|_, state| {
            let usable = UsableFiles::of(state, &gone);
            let listed = usable.listed(name, *list).into_iter();
            Vec::from_iter(listed.map(|entry| usable.describe(entry)))
        })),
        DataQuery::Mergeable(node) => {
            to_raw_value(&raft.read(|_, state| merger::mergeable(state, *node)))
        }
        DataQuery::Ratings(name) => to_raw_value(&ratings.get(raft, name).table),
        DataQuery::Curves(wanted) => {
            let mut names = configurations(raft);
            names.retain(|name| wanted.as_ref().is_none_or(|wanted| wanted == name));
            let curves = |name| curves::answer(raft, &ratings.get(raft, &name), name);
            to_raw_value(&Vec::from_iter(names.into_iter().map(curves)))
        }
    };
    json.map_err(unavailable)
}

pub fn configurations(raft: &RaftNode) -> Vec<ConfigurationName> {
    raft.read(|_, state| state.configurations().cloned().collect())
}

fn summary(state: &State, name: &ConfigurationName, usable: &UsableFiles<'_>) -> DataSummary {
    let totals = state.ledger(name);
    let rows = |entry: &SegmentEntry| u64::from(entry.record.rows);
    let available = state.segments(name).filter(|entry| usable.contains(entry));
    let sizes = state.segments(name).map(|entry| entry.record.bytes);
    DataSummary {
        configuration: name.clone(),
        games: totals.games,
        rows: totals.rows,
        files: state.segments(name).count(),
        rows_listed: state.segments(name).map(rows).sum(),
        rows_available: available.map(rows).sum(),
        bytes_listed: sizes.fold(0, u64::saturating_add),
    }
}
