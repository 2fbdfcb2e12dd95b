//! Runs the autopilot in the simulation, while voters crash, restart and fail permanently.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::{
    AutopilotPolicy, AutopilotStep, Presence, RaftStatus, SilenceTimers, VoterFact, next_step,
};
use tokio::time::{Instant, sleep};

use crate::faults::Faults;
use crate::voters::{Voters, address};

const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Unrealistically short delays, so that voters are often replaced before they restart.
const POLICY: AutopilotPolicy = AutopilotPolicy {
    voters: None,
    replace_after: Millis(500),
    remove_after: Millis(5_000),
};

impl Faults {
    /// Runs the autopilot on the current leader until the task is aborted.
    pub async fn autopilot(self: Arc<Self>) {
        let mut silences = SilenceTimers::default();
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(leader) = self.voters().leader() else {
                continue;
            };
            let status = leader.status();
            silences.note(&status, Instant::now());
            let facts = facts(self.voters(), &status);
            let step = next_step(&POLICY, &status, &facts, &silences, Instant::now());
            if let AutopilotStep::Order(order, reason) = step {
                let seen = status.members_index;
                let outcome = leader.change_members(order, seen, CHANGE_TIMEOUT).await;
                self.fire("autopilot", &format!("{reason}: {outcome:?}"));
            }
        }
    }

    /// Adds a standby node, then permanently stops a random voter.
    pub async fn loss(self: Arc<Self>, mut rng: StdRng) {
        if let Err(error) = self.voters().add_machine().await {
            return self.record_failure(error);
        }
        sleep(Duration::from_millis(rng.random_range(500..6_000))).await;
        let voting = self.voters().leader().map(|leader| leader.status().members);
        let voting: Vec<u64> = voting
            .into_iter()
            .flatten()
            .filter(|member| member.voter)
            .map(|member| member.node.0)
            .collect();
        if let Some(lost) = voting.choose(&mut rng) {
            self.fire("loss", &lost.to_string());
            self.voters().retire(*lost).await;
        }
    }
}

/// Returns each node's liveness, as a perfect failure detector would report it.
fn facts(voters: &Voters, status: &RaftStatus) -> Vec<VoterFact> {
    let mut numbers = voters.numbers();
    numbers.extend(status.members.iter().map(|member| member.node.0));
    numbers.sort_unstable();
    numbers.dedup();
    let fact = |number| VoterFact {
        node: NodeId(number),
        address: address(number).to_string(),
        zone: None,
        presence: match voters.node(number) {
            Some(_) => Presence::Here,
            None => Presence::Gone,
        },
        willing: true,
    };
    numbers.into_iter().map(fact).collect()
}
