//! Drives autopilot, which replaces failed voters: gathers its inputs and executes one membership change at a time
//! while this node leads.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::{
    AutopilotPolicy, AutopilotReport, AutopilotStep, MemberOrder, MemberProgress, Presence,
    RaftNode, RaftRole, RaftStatus, SilenceTimers, VoterFact, next_step,
};
use riftmesh_statemachine::State;
use riftmesh_statemachine::roster::Role;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::gossip::{MeshMember, MeshState, SharedMesh};
use crate::settings::{SettingError, SettingFamily, parse_period};

/// The interval between checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for committing a change. The next check sees whether it was applied.
const CHANGE_MAX: Duration = Duration::from_secs(5);

/// The setting that enables autopilot: `true` or `false`.
const ENABLED: &str = "autopilot.enabled";
/// The setting for the target number of voters. Defaults to the current number.
const VOTERS: &str = "autopilot.voters";
/// The setting for the delay before a failed voter is replaced.
const REPLACE_AFTER: &str = "autopilot.replace-after";
/// The setting for the delay before a failed voter is removed without replacement.
const REMOVE_AFTER: &str = "autopilot.remove-after";

/// The limit on the target, because each additional voter slows commits.
const VOTERS_MAX: u16 = 9;
const REPLACE_AFTER_DEFAULT: Millis = Millis::from_secs(300);
const REMOVE_AFTER_DEFAULT: Millis = Millis::from_secs(72 * 3_600);

/// A voter's autopilot. It idles on followers.
pub struct Autopilot {
    pub raft: RaftNode,
    pub mesh: SharedMesh,
    /// The status shown to operators.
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

/// A voter of the roster, and whether it is being drained.
struct RosterVoter {
    node: NodeId,
    draining: bool,
}

fn roster_voters(state: &State) -> Vec<RosterVoter> {
    let rows = state.roster().into_iter().map(|row| row.node);
    let voters = rows.filter(|node| node.record.role == Role::Voter);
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

/// The settings under `autopilot.`.
pub(crate) const SETTINGS: SettingFamily = SettingFamily {
    prefixes: &["autopilot."],
    keys: || {
        [ENABLED, VOTERS, REPLACE_AFTER, REMOVE_AFTER]
            .map(str::to_owned)
            .into()
    },
    check: |key, value| match key {
        ENABLED => Ok(parse_enabled(value).map(drop)?),
        VOTERS => Ok(parse_voters(value).map(drop)?),
        REPLACE_AFTER | REMOVE_AFTER => Ok(parse_period(value).map(drop)?),
        _ => Err(SettingError::UnknownKey),
    },
};

fn parse_enabled(text: &str) -> Result<bool, String> {
    text.parse()
        .map_err(|_| "expected true or false".to_owned())
}

fn parse_voters(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(voters) if voters % 2 == 1 && voters <= VOTERS_MAX => Ok(voters),
        _ => Err(format!("expected an odd number up to {VOTERS_MAX}")),
    }
}

fn read<T>(
    state: &State,
    key: &str,
    parse: fn(&str) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let Some(setting) = state.setting(key) else {
        return Ok(None);
    };
    let value = &setting.value;
    let paused = |reason| format!("autopilot is paused: setting {key} is `{value}`, {reason}");
    parse(value).map(Some).map_err(paused)
}

/// Reads the policy from the settings. Returns `None` if autopilot is disabled.
fn policy(state: &State) -> Result<Option<AutopilotPolicy>, String> {
    if read(state, ENABLED, parse_enabled)? == Some(false) {
        return Ok(None);
    }
    Ok(Some(AutopilotPolicy {
        voters: read(state, VOTERS, parse_voters)?,
        replace_after: read(state, REPLACE_AFTER, parse_period)?.unwrap_or(REPLACE_AFTER_DEFAULT),
        remove_after: read(state, REMOVE_AFTER, parse_period)?.unwrap_or(REMOVE_AFTER_DEFAULT),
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

    /// Missing settings use defaults. An invalid value pauses autopilot, and the error names it.
    #[test]
    fn autopilot_settings_are_parsed_and_validated() {
        let usual = with(&[]).unwrap().unwrap();
        assert_eq!(usual.voters, None);
        assert_eq!(usual.replace_after, Millis::from_secs(300));
        assert_eq!(with(&[(ENABLED, "false")]), Ok(None));
        let own = with(&[(VOTERS, "5"), (REPLACE_AFTER, "20s"), (REMOVE_AFTER, "2h")]);
        let own = own.unwrap().unwrap();
        assert_eq!((own.voters, own.replace_after), (Some(5), Millis(20_000)));
        assert_eq!(own.remove_after, Millis::from_secs(7_200));
        for (key, value) in [
            (ENABLED, "yes"),
            (VOTERS, "4"),
            (VOTERS, "11"),
            (VOTERS, "many"),
            (REPLACE_AFTER, "soon"),
        ] {
            let error = with(&[(key, value)]).unwrap_err();
            assert!(error.contains(key) && error.contains(value), "{error}");
        }
    }
}
