//! The repeat workload: sends each order several times, expecting identical replies and a single effect.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use serde_json::Value;

use super::{Process, fresh_list, unreadable};
use crate::client::{Api, RequestFailure};
use crate::cluster::NodePlan;
use crate::edn::Edn;
use crate::phase::RunPhase;

const KEYS: i64 = 4;
/// The number of times that each order is sent.
const TIMES: usize = 4;

impl Process<'_> {
    pub fn repeat_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        while self.rest(phase, 50..300) {
            let number = self.next_turn();
            let client: u64 = self.rng.random();
            let key = format!("once-{}", number % KEYS);
            let order = Self::overwrite(&key, &number.to_string());
            let mut nodes: Vec<_> = self.voters().into_iter().cycle().take(TIMES).collect();
            nodes.shuffle(&mut self.rng);
            let about = || [("key", Edn::from(key.as_str())), ("order", number.into())];
            self.operation("repeat", Edn::map(about()), |api| {
                let mut replies = Vec::new();
                let mut trouble = None;
                // Send in concurrent pairs, each to one or two nodes.
                for nodes in nodes.chunks(2) {
                    for outcome in at_once(api, nodes, client, &order) {
                        match outcome {
                            Ok(reply) => replies.push(Edn::from(reply.to_string().as_str())),
                            Err(why) => trouble = Some(why),
                        }
                    }
                }
                match trouble {
                    Some(why) if replies.is_empty() => Err(why),
                    _ => {
                        let [key, order] = about();
                        Ok(Edn::map([key, order, ("replies", Edn::Vector(replies))]))
                    }
                }
            })?;
        }
        Ok(())
    }

    /// Polls the bounded list of setting changes until the phase ends, so that changes are seen before eviction.
    pub fn read_changes_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        while phase.wait(Duration::from_millis(1_500)) {
            let voter = self.any_voter();
            self.read_changes(&voter)?;
        }
        Ok(())
    }

    /// Records the setting changes of the repeat and lock workloads as `[revision key value]`.
    pub(super) fn read_changes(&mut self, voter: &NodePlan) -> anyhow::Result<()> {
        self.operation("changes", voter.to_edn(), |api| {
            let answer = api.get(voter, "/v1/settings/changes")?;
            let mut changes = Vec::new();
            for change in fresh_list(&answer)? {
                let key = change["key"].as_str().ok_or_else(|| unreadable(change))?;
                if !key.starts_with("once-") && !key.starts_with("guarded-") {
                    continue;
                }
                let revision = change["revision"]
                    .as_i64()
                    .ok_or_else(|| unreadable(change))?;
                changes.push(Edn::Vector(vec![
                    Edn::Int(revision),
                    Edn::from(key),
                    change["value"].as_str().into(),
                ]));
            }
            Ok(voter.with([("changes", Edn::Vector(changes))]))
        })?;
        Ok(())
    }

    /// Records all settings as text, for comparison between voters after writes have stopped.
    pub(super) fn read_settings(&mut self, voter: &NodePlan) -> anyhow::Result<()> {
        self.operation("final-settings", voter.to_edn(), |api| {
            let answer = api.get(voter, "/v1/settings")?;
            fresh_list(&answer)?;
            Ok(voter.with([("settings", Edn::from(answer["answer"].to_string().as_str()))]))
        })?;
        Ok(())
    }
}

fn at_once(
    api: &Api,
    nodes: &[NodePlan],
    client: u64,
    order: &Value,
) -> Vec<Result<Value, RequestFailure>> {
    std::thread::scope(|scope| {
        let give = |node| scope.spawn(move || Process::order(api, node, client, order));
        let given: Vec<_> = nodes.iter().map(give).collect();
        let ended = given.into_iter().map(|thread| {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        ended.collect()
    })
}
