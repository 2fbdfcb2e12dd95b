//! Drives autopilot, which replaces failed voters: gathers its inputs and executes one membership change at a time
//! while this node leads.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::{
    AutopilotPolicy, AutopilotReport, AutopilotStep, MemberOrder, MemberProgress, Presence,
    RaftNode, RaftRole, RaftStatus, SilenceTimers, VoterFact, next_step,
};
use riftmesh_statemachine::roster::Role;
use riftmesh_statemachine::{Body, State};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::peers::gossip::{MeshMember, MeshState, SharedMesh};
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
    pub report: Arc<watch::Sender<AutopilotReport>>,
}

impl Autopilot {
    /// Checks the voters for ever. A follower only reports.
    pub async fn run(self) {
        let mut checks = interval(INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut silences = SilenceTimers::default();
        loop {
            checks.tick().await;
            let status = self.raft.status();
            silences.note(&status, Instant::now());
            self.look(&status, &silences).await;
        }
    }

    async fn look(&self, status: &RaftStatus, silences: &SilenceTimers) {
        let leads = status.role == RaftRole::Leader;
        let policy = match self.raft.read(|_, state| policy(state)) {
            Ok(Some(policy)) => policy,
            Ok(None) => return self.update_report(false, None, leads),
            Err(reason) => return self.update_report(true, Some(reason), leads),
        };
        let roster = self.raft.read(|_, state| roster_voters(state));
        let mut facts = facts(status, &roster, &self.mesh.members());
        let mut bodies = self.mesh.bodies();
        for fact in &mut facts {
            fact.zone = bodies
                .remove(&fact.node)
                .and_then(|bodies| bodies.body.zone);
        }
        match next_step(&policy, status, &facts, silences, Instant::now()) {
            AutopilotStep::Idle => self.update_report(true, None, leads),
            AutopilotStep::Wait(reason) => self.update_report(true, Some(reason), leads),
            AutopilotStep::Order(order, reason) => self.carry_out(order, reason, status).await,
        }
    }

    async fn carry_out(&self, order: MemberOrder, reason: String, status: &RaftStatus) {
        let seen = status.members_index;
        let outcome = self.raft.change_members(order, seen, CHANGE_MAX).await;
        let problem = match outcome {
            Ok(MemberProgress::Done(done)) => {
                tracing::info!(reason, done, "autopilot");
                let last = Some(format!("{reason}: {done}"));
                return drop(self.report.send_replace(AutopilotReport {
                    enabled: true,
                    problem: None,
                    last,
                }));
            }
            Ok(MemberProgress::Waiting(waiting)) => format!("{reason}: {waiting}"),
            Err(error) => {
                tracing::warn!(reason, %error, "autopilot");
                format!("{reason}: {error}")
            }
        };
        self.update_report(true, Some(problem), true);
    }

    /// Updates the report. The last action is kept only while this node leads.
    fn update_report(&self, enabled: bool, problem: Option<String>, leads: bool) {
        self.report.send_if_modified(|report| {
            let last = report.last.clone().filter(|_| leads);
            let news = AutopilotReport {
                enabled,
                problem: problem.filter(|_| leads),
                last,
            };
            let is_new = *report != news;
            *report = news;
            is_new
        });
    }
}

struct RosterVoter {
    node: NodeId,
    draining: bool,
}

fn roster_voters(state: &State) -> Vec<RosterVoter> {
    let voters = state.nodes().filter(|node| node.record.role == Role::Voter);
    let voters = voters.map(|node| RosterVoter {
        node: node.record.id,
        draining: node.draining,
    });
    voters.collect()
}

/// Describes all roster nodes with the voter role and all Raft members. The caller fills in the zones.
fn facts(status: &RaftStatus, roster: &[RosterVoter], mesh: &[MeshMember]) -> Vec<VoterFact> {
    let known = roster.iter().map(|voter| voter.node);
    let members = status.members.iter().map(|member| member.node);
    let strangers = members.filter(|node| roster.iter().all(|voter| voter.node != *node));
    known
        .chain(strangers)
        .map(|node| fact(node, roster, mesh))
        .collect()
}

fn fact(node: NodeId, roster: &[RosterVoter], mesh: &[MeshMember]) -> VoterFact {
    let seen = mesh.iter().find(|member| member.node == node);
    let mut roster = roster.iter().filter(|voter| voter.node == node);
    let is_fit = roster.next().is_some_and(|voter| !voter.draining);
    // A voter has to be dialled by the others.
    let direct = seen.filter(|member| member.relay.is_none());
    VoterFact {
        node,
        address: direct.map_or_else(String::new, |member| member.address.to_string()),
        zone: None,
        presence: match seen.map(|member| member.state) {
            Some(MeshState::Up) => Presence::Here,
            Some(MeshState::Suspect) => Presence::Suspect,
            Some(MeshState::Down | MeshState::Left) | None => Presence::Gone,
        },
        willing: is_fit && direct.is_some(),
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
