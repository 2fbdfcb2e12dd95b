//! Leader, quorum, members and health: pure functions from facts to answers.

use std::collections::BTreeMap;

use riftmesh_api::answers::{
    Health, JobCounts, LeaderAnswer, MemberAnswer, ProgressAnswer, QuorumAnswer, ReportAnswer,
    StatusAnswer, VoterAnswer,
};
use riftmesh_base::text::printable;
use riftmesh_base::{Millis, NodeId, Role};
use riftmesh_membership::NodeState;
use riftmesh_raft::RaftStatus;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::query::RosterRow;

use crate::jobs::records::node_name;
use crate::monitoring::health::{HealthReport, no_voter_answers};
use crate::peers::gossip::{MemberMetadata, MeshMember, state_name};

/// A voter that has not answered the leader for this long does not count as one more that may fail. Gossip takes far
/// longer to declare it down.
const SILENCE_MAX: Millis = Millis::from_secs(2);

/// Replaces the addresses in the Raft membership with those from gossip, because a member may have moved, and adds what
/// only the leader knows.
pub fn completed(
    mut status: RaftStatus,
    mesh: &[MeshMember],
    at_leader: &[VoterAnswer],
) -> RaftStatus {
    for member in &mut status.members {
        if let Some(known) = mesh.iter().find(|known| known.node == member.node) {
            member.address = known.address.to_string();
        }
        if let Some(voter) = at_leader.iter().find(|voter| voter.node == member.node) {
            (member.lag, member.contact_age) = (voter.lag, voter.contact_ms.map(Millis));
        }
    }
    status
}

pub fn leader(state: &State, status: &RaftStatus, confirmed: bool) -> LeaderAnswer {
    let confirmed = confirmed && status.leader.is_some();
    let mut members = status.members.iter();
    let member = members.find(|member| Some(member.node) == status.leader);
    LeaderAnswer {
        node: status.leader,
        name: status.leader.map(|node| node_name(state, node)),
        address: member.map(|member| member.address.clone()),
        term: status.term.0,
        quorum_ack_ms: status.quorum_ack_age.map(|age| age.0),
        confirmed,
    }
}

pub fn quorum(
    state: &State,
    status: &RaftStatus,
    confirmed: bool,
    mesh: &[MeshMember],
) -> QuorumAnswer {
    let voters = status.members.iter().filter(|member| member.voter);
    let voters = Vec::from_iter(voters.map(|member| {
        let known = mesh.iter().find(|known| known.node == member.node);
        VoterAnswer {
            node: member.node,
            name: node_name(state, member.node),
            address: member.address.clone(),
            leader: status.leader == Some(member.node),
            up: known.map(|known| !known.is_gone()),
            lag: member.lag,
            contact_ms: member.contact_age.map(|age| age.0),
        }
    }));
    let needed = voters.len() / 2 + 1;
    let is_heard = |voter: &&VoterAnswer| voter.contact_ms.is_some_and(|age| age < SILENCE_MAX.0);
    let up = voters.iter().filter(|voter| voter.up != Some(false));
    let answering = up.filter(is_heard).count();
    QuorumAnswer {
        confirmed,
        failure_tolerance: confirmed.then(|| answering.saturating_sub(needed)),
        needed,
        voters,
    }
}

/// Answers the `members` query by joining the roster and the mesh. Departed members that are not in the roster are
/// omitted. `now` is cluster time.
pub fn members(roster: &[RosterRow], mesh: &[MeshMember], now: Millis) -> Vec<MemberAnswer> {
    let mut unmatched: BTreeMap<_, _> = mesh.iter().map(|member| (member.node, member)).collect();
    let describe = |row: &RosterRow| from_roster(row, unmatched.remove(&row.node.record.id), now);
    let mut answers = Vec::from_iter(roster.iter().map(describe));
    let strangers = unmatched.into_values().filter(|it| !it.is_gone());
    answers.extend(strangers.map(from_mesh));
    answers.sort_by(|a, b| (a.role, &a.name).cmp(&(b.role, &b.name)));
    answers
}

fn from_roster(row: &RosterRow, known: Option<&MeshMember>, now: Millis) -> MemberAnswer {
    let record = &row.node.record;
    let offer = row.session.as_ref().map(|session| &session.record);
    MemberAnswer {
        name: printable(&record.name).into_owned(),
        role: Some(record.role),
        draining: row.node.draining,
        drained_in_ms: row.drained_by.map(|by| by.since(now).0),
        labels: offer.map_or_else(Vec::new, |offer| offer.operator_labels()),
        session: offer.map(|offer| offer.id),
        slots: offer.map_or(0, |offer| offer.slots),
        jobs: row.session.as_ref().map_or(0, |session| session.jobs.len()),
        ..known.map_or_else(|| unseen(record.id, record.address.clone()), from_mesh)
    }
}

pub fn from_mesh(member: &MeshMember) -> MemberAnswer {
    MemberAnswer {
        name: member.name.clone(),
        role: member.role,
        advertised: member.advertised.iter().map(ToString::to_string).collect(),
        relay: member.relay.map(|relay| relay.to_string()),
        state: state_name(member.state).to_owned(),
        generation: Some(member.generation),
        rtt_us: member.rtt.and_then(|rtt| rtt.as_micros().try_into().ok()),
        since_ms: Some(member.since.0),
        ..unseen(member.node, member.address.to_string())
    }
}

fn unseen(node: NodeId, address: String) -> MemberAnswer {
    MemberAnswer {
        node,
        address,
        state: "unknown".to_owned(),
        ..MemberAnswer::default()
    }
}

/// Adds the members' published metadata. A session's labels and slots take precedence.
pub fn add_metadata(members: &mut [MemberAnswer], mut bodies: BTreeMap<NodeId, MemberMetadata>) {
    for member in members {
        let Some(MemberMetadata { age, body }) = bodies.remove(&member.node) else {
            continue;
        };
        if member.session.is_none() {
            (member.labels, member.slots) = (body.labels, body.slots);
        }
        member.zone = body.zone;
        member.version = Some(body.version);
        member.protocols = Some(body.protocols);
        member.http = Some(body.http.to_string());
        member.told_ms = Some(age.0);
        member.resting = body.cooldown_reason;
        let age_ms = age.0;
        member.report = body.report.map(|report| ReportAnswer { age_ms, report });
    }
}

/// `now` is cluster time, including the time since the last entry.
pub fn status(
    state: &State,
    now: Millis,
    raft: &RaftStatus,
    confirmed: bool,
    mesh: &[MeshMember],
    report: HealthReport,
    progress: Vec<ProgressAnswer>,
) -> StatusAnswer {
    let (summary, mut members) = (state.summary(), members(&state.roster(), mesh, now));
    members.retain(|member| !report.forgotten.contains(&member.node));
    let up = members
        .iter()
        .filter(|it| it.state == state_name(NodeState::Alive));
    let urgent = report.problems.iter().filter(|it| it.needs_attention());
    let problems: Vec<_> = urgent.map(|problem| problem.summary.clone()).collect();
    let jobs = |phase| summary.jobs.get(&phase).copied().unwrap_or(0);
    StatusAnswer {
        health: match (confirmed, problems.is_empty()) {
            (false, _) => Health::NoQuorum,
            (true, false) => Health::Degraded,
            (true, true) => Health::Healthy,
        },
        problems,
        problem_details: report.problems,
        silences: report.silences,
        cluster: summary.cluster.map(|cluster| cluster.to_string()),
        leader: leader(state, raft, confirmed),
        quorum: quorum(state, raft, confirmed, mesh),
        members_up: up.count(),
        members: members.len(),
        sessions: summary.sessions,
        slots: summary.slots.try_into().unwrap_or(u32::MAX),
        jobs: JobCounts {
            waiting: jobs(JobPhase::Waiting) + jobs(JobPhase::Delayed),
            ready: jobs(JobPhase::Ready),
            running: jobs(JobPhase::Leased) + jobs(JobPhase::Cancelling),
            done: jobs(JobPhase::Done),
            dead: jobs(JobPhase::Dead),
        },
        progress,
    }
}

/// Returns the status according to a node that no voter answers.
pub fn status_by_gossip(mesh: &[MeshMember], why: &str) -> StatusAnswer {
    let voters = mesh.iter().filter(|it| it.role == Some(Role::Voter));
    let voters = Vec::from_iter(voters.map(|member| VoterAnswer {
        node: member.node,
        name: member.name.clone(),
        address: member.address.to_string(),
        up: Some(!member.is_gone()),
        ..VoterAnswer::default()
    }));
    let problem = no_voter_answers(why);
    StatusAnswer {
        health: Health::NoQuorum,
        problems: vec![problem.summary.clone()],
        problem_details: vec![problem],
        silences: Vec::new(),
        cluster: None,
        leader: LeaderAnswer::default(),
        quorum: QuorumAnswer {
            confirmed: false,
            needed: voters.len() / 2 + 1,
            failure_tolerance: None,
            voters,
        },
        members: mesh.len(),
        members_up: mesh
            .iter()
            .filter(|it| it.state == NodeState::Alive)
            .count(),
        sessions: 0,
        slots: 0,
        jobs: JobCounts::default(),
        progress: Vec::new(),
    }
}
