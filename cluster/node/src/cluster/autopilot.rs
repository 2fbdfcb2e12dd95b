//! Drives autopilot, which replaces failed voters: gathers its inputs and executes one membership change at a time
//! while this node leads.

use std::time::Duration;

use riftmesh_base::Millis;
use riftmesh_membership::NodeState;
use riftmesh_raft::{
    AutopilotPolicy, AutopilotReport, AutopilotStep, MemberOrder, MemberProgress, Presence,
    RaftNode, RaftRole, RaftStatus, SilenceTimers, VoterFact, next_step,
};
use riftmesh_statemachine::roster::Role;
use riftmesh_statemachine::{Body, State};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::peers::gossip::SharedMesh;
use crate::runtime::background::ticks;
use crate::runtime::settings::{Setting, SettingValue, declare, first_value};

const INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for committing a change. The next check sees whether it was applied.
const CHANGE_MAX: Duration = Duration::from_secs(5);

declare! {
    /// Lets the leader replace failed voters with spares. `false` leaves the voters to you.
    const ENABLED: Setting<bool> = Setting::new("autopilot.enabled", true);
    /// The number of voters that there should be; the group grows when nodes stand by. Unless it is set, there should
    /// be as many as there are.
    const VOTERS: Setting<Option<VoterCount>> = Setting::new("autopilot.voters", None);
    /// The time for which a voter must be gone before another takes its place.
    const REPLACE_AFTER: Setting<Millis> = Setting::new("autopilot.replace-after", Millis::from_secs(300));
    /// The time after which a voter that is gone is removed without a replacement, from groups of more than three.
    const REMOVE_AFTER: Setting<Millis> = Setting::new("autopilot.remove-after", Millis::from_secs(72 * 3_600));
}

/// Returns the command with which a lone founder asks for two more voters.
pub fn grow_to_three() -> Body {
    first_value(VOTERS.key, "3")
}

/// A target number of voters. It is limited, because each additional voter slows commits.
#[derive(Clone, Copy)]
struct VoterCount(u16);

impl SettingValue for VoterCount {
    const TAKES: &'static str = "an odd number up to 9";

    fn parse(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(voters @ (1 | 3 | 5 | 7 | 9)) => Ok(Self(voters)),
            _ => Err(format!("expected {}", Self::TAKES)),
        }
    }

    fn text(self) -> Option<String> {
        Some(self.0.to_string())
    }
}

pub struct Autopilot {
    pub raft: RaftNode,
    pub mesh: SharedMesh,
    pub report: watch::Sender<AutopilotReport>,
}

impl Autopilot {
    /// Checks the voters for ever. A follower only reports.
    pub async fn run(self) {
        let (mut checks, mut silences) = (ticks(INTERVAL), SilenceTimers::default());
        loop {
            checks.tick().await;
            let status = self.raft.status();
            silences.note(&status, Instant::now());
            let policy = self.raft.read(|_, state| policy(state));
            let (enabled, leads) = (!matches!(policy, Ok(None)), status.role == RaftRole::Leader);
            let problem = match policy {
                Ok(Some(policy)) => {
                    let facts = self.facts(&status);
                    match next_step(&policy, &status, &facts, &silences, Instant::now()) {
                        AutopilotStep::Idle => None,
                        AutopilotStep::Wait(reason) => Some(reason),
                        AutopilotStep::Order(order, why) => {
                            self.carry_out(order, why, &status).await
                        }
                    }
                }
                paused => paused.err(),
            };
            self.report.send_modify(|report| {
                (report.enabled, report.problem) = (enabled, problem.filter(|_| leads));
                // The last action is kept only while this node leads.
                report.last.take_if(|_| !leads);
            });
        }
    }

    /// Describes the nodes of the roster that have the voter role, and then the other members of Raft.
    fn facts(&self, status: &RaftStatus) -> Vec<VoterFact> {
        let mut nodes = self.raft.read(|_, state| {
            let voters = state.nodes().filter(|node| node.record.role == Role::Voter);
            Vec::from_iter(voters.map(|node| (node.record.id, !node.draining)))
        });
        for member in &status.members {
            if nodes.iter().all(|(node, _)| *node != member.node) {
                nodes.push((member.node, false));
            }
        }
        let (members, mut bodies) = (self.mesh.members(), self.mesh.bodies());
        Vec::from_iter(nodes.into_iter().map(|(node, is_fit)| {
            let seen = members.iter().find(|member| member.node == node);
            // A voter has to be dialled by the others.
            let direct = seen.filter(|member| member.relay.is_none());
            VoterFact {
                node,
                address: direct.map_or_default(|member| member.address.to_string()),
                zone: bodies.remove(&node).and_then(|known| known.body.zone),
                presence: match seen.map(|member| member.state) {
                    Some(NodeState::Alive) => Presence::Here,
                    Some(NodeState::Suspect) => Presence::Suspect,
                    Some(NodeState::Down | NodeState::Left) | None => Presence::Gone,
                },
                willing: is_fit && direct.is_some(),
            }
        }))
    }

    /// Returns the problem that keeps the change from being done, if there is one.
    async fn carry_out(&self, order: MemberOrder, why: String, at: &RaftStatus) -> Option<String> {
        let change = self
            .raft
            .change_members(order, at.members_index, CHANGE_MAX);
        match change.await {
            Ok(MemberProgress::Done(done)) => {
                tracing::info!(reason = why, done, "autopilot");
                let last = Some(format!("{why}: {done}"));
                self.report.send_modify(|report| report.last = last);
                None
            }
            Ok(MemberProgress::Waiting(waiting)) => Some(format!("{why}: {waiting}")),
            Err(error) => {
                tracing::warn!(reason = why, %error, "autopilot");
                Some(format!("{why}: {error}"))
            }
        }
    }
}

/// Reads the policy from the settings. Returns `None` if autopilot is disabled.
fn policy(state: &State) -> Result<Option<AutopilotPolicy>, String> {
    let paused = |reason| format!("autopilot is paused: {reason}");
    if !ENABLED.read(state).map_err(paused)? {
        return Ok(None);
    }
    Ok(Some(AutopilotPolicy {
        voters: VOTERS.read(state).map_err(paused)?.map(|count| count.0),
        replace_after: REPLACE_AFTER.read(state).map_err(paused)?,
        remove_after: REMOVE_AFTER.read(state).map_err(paused)?,
    }))
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::script::Script;

    use super::*;

    fn with(settings: &[(&str, &str)]) -> Result<Option<AutopilotPolicy>, String> {
        let mut script = Script::new();
        for (key, value) in settings {
            script.line(&format!("set {key} to {value}")).unwrap();
        }
        policy(script.state())
    }

    #[test]
    fn autopilot_settings_are_parsed_and_validated() {
        let usual = with(&[]).unwrap().unwrap();
        assert_eq!(usual.voters, None);
        assert_eq!(usual.replace_after, Millis::from_secs(300));
        assert_eq!(with(&[(ENABLED.key, "false")]), Ok(None));
        let own = with(&[
            (VOTERS.key, "5"),
            (REPLACE_AFTER.key, "20s"),
            (REMOVE_AFTER.key, "2h"),
        ]);
        let own = own.unwrap().unwrap();
        assert_eq!((own.voters, own.replace_after), (Some(5), Millis(20_000)));
        assert_eq!(own.remove_after, Millis::from_secs(7_200));
        for (key, value) in [
            (ENABLED.key, "yes"),
            (VOTERS.key, "4"),
            (VOTERS.key, "11"),
            (VOTERS.key, "many"),
            (REPLACE_AFTER.key, "soon"),
        ] {
            let error = with(&[(key, value)]).unwrap_err();
            assert!(error.contains(key) && error.contains(value), "{error}");
        }
    }
}
