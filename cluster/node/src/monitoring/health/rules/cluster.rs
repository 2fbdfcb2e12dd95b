//! Rules about consensus, trust and settings.

use riftmesh_api::problem::{ProblemEntry, ProblemKind as Code};
use riftmesh_base::limits::SESSION_TTL;
use riftmesh_membership::NodeState;

use crate::monitoring::health::facts::{HealthFacts, NodeFacts};
use crate::monitoring::health::memory::{HealthMemory, RECENT};
use crate::monitoring::health::tracker::RuleFinding;

/// More than a rolling restart of five voters can cause.
const ELECTIONS_MAX: usize = 5;
const QUORUM_ADVICE: &str = "start or reconnect the voters that `riftmesh quorum` shows as down; if most of them are \
    lost for good, see `riftmesh recover --help`";
const BOOTSTRAP_ADVICE: &str = "start all voters with the same `--seeds` and `--bootstrap-expect`, and open their UDP \
    ports to each other; an existing cluster adds this node with `riftmesh raft add-voter`";

pub fn findings(facts: &HealthFacts, memory: &HealthMemory) -> Vec<RuleFinding> {
    let (observed, mut found) = (&facts.observed, Vec::new());
    for (key, error) in &observed.invalid_settings {
        let advice = "correct or unset it; `riftmesh config history` shows who wrote it";
        let summary = format!("{key} cannot be used: {error}");
        found.push(RuleFinding::new(Code::SettingInvalid, key, summary, advice));
    }
    found.extend(blocked_autopilot(facts));
    found.extend(unlisted_voters(facts));
    let mut add = |code, summary, advice| found.push(RuleFinding::overall(code, summary, advice));
    if let Some(progress) = &observed.bootstrap {
        let summary = format!("this voter belongs to no cluster yet ({progress})");
        add(Code::NoQuorum, summary, BOOTSTRAP_ADVICE);
    } else if !observed.has_quorum {
        let summary = format!(
            "no quorum could be confirmed: nothing is granted or promoted, and running jobs are given up after \
             {SESSION_TTL} of it"
        );
        add(Code::NoQuorum, summary, QUORUM_ADVICE);
    }
    if let Some(reason) = &observed.raft_error {
        let advice = "remove the cause and restart the node; `riftmesh raft status` has details";
        let summary = format!("consensus has died on this node: {reason}");
        add(Code::ConsensusFailed, summary, advice);
    }
    let elections = memory.elections.len();
    if elections > ELECTIONS_MAX {
        let advice = "look for slow disks and links with `riftmesh raft status`";
        let summary = format!("a leader was elected {elections} times in {RECENT}");
        add(Code::LeaderUnstable, summary, advice);
    }
    if let Some(warning) = &observed.authority {
        let advice = "`riftmesh cert rotate-ca`";
        add(Code::AuthorityExpiring, warning.clone(), advice);
    }
    if let Some(error) = &memory.webhook_error {
        let advice = "check the receiver, or `riftmesh config set notify.webhook @FILE`";
        let summary = format!("the webhook cannot be notified: {error}");
        add(Code::WebhookFailing, summary, advice);
    }
    found
}

/// Finds the voters that stopped before they entered the roster, which the rules about single nodes go through.
fn unlisted_voters(facts: &HealthFacts) -> impl Iterator<Item = RuleFinding> {
    let observed = &facts.observed;
    let lost = observed.voters.iter().filter(|voter| {
        let state = observed.gossip.get(voter).and_then(|gossip| gossip.state);
        state != Some(NodeState::Alive) && !facts.nodes.iter().any(|node| node.id == **voter)
    });
    lost.map(|voter| {
        let summary = format!("{voter} has a vote, but has not answered since it got it");
        let advice = if observed.has_quorum {
            format!("start it, or if it is gone for good, `riftmesh raft remove-voter {voter}`")
        } else {
            "start it on its own data directory".to_owned()
        };
        RuleFinding::new(Code::VoterDown, &voter.to_string(), summary, advice)
    })
}

fn blocked_autopilot(facts: &HealthFacts) -> Option<RuleFinding> {
    let summary = format!("voters: {}", facts.observed.autopilot.as_ref()?);
    let mut invalid = facts.observed.invalid_settings.iter();
    let advice = if invalid.any(|(key, _)| key.starts_with("autopilot.")) {
        "first correct or unset its invalid setting; `riftmesh raft status` shows what autopilot does"
    } else {
        "start another voter; `riftmesh raft status` shows what autopilot does"
    };
    let nodes = facts.nodes.iter();
    let lost = nodes.filter(|node| facts.observed.voters.contains(&node.id) && !node.is_present());
    let finding = RuleFinding::overall(Code::AutopilotBlocked, summary, advice);
    Some(finding.caused_by(lost.map(NodeFacts::absence)))
}

/// Returns the only problem that a worker knows when it reaches no voter.
pub fn no_voter_answers(why: &str) -> ProblemEntry {
    let summary = format!("no voter answers this node: {why}");
    RuleFinding::overall(Code::NoQuorum, summary, QUORUM_ADVICE).into_problem()
}
