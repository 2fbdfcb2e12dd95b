//! Leader, quorum, members and health: pure functions from facts to answers.

use std::collections::BTreeMap;

use riftmesh_api::answers::ProgressAnswer;
use riftmesh_base::text::printable;
use riftmesh_base::{Millis, NodeId, Role};
use riftmesh_raft::RaftStatus;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::query::{RosterRow, StateSummary};

use crate::jobs::records::node_name;
use crate::monitoring::health::{HealthReport, no_voter_answers};
use crate::peers::gossip::{MemberMetadata, MeshMember, MeshState};
use riftmesh_api::answers::{
    Health, JobCounts, LeaderAnswer, MemberAnswer, QuorumAnswer, ReportAnswer, StatusAnswer,
    VoterAnswer,
};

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
    let member = status
        .leader
        .and_then(|leader| status.members.iter().find(|member| member.node == leader));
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
    let voters: Vec<_> = status
        .members
        .iter()
        .filter(|member| member.voter)
        .map(|member| VoterAnswer {
            node: member.node,
            name: node_name(state, member.node),
            address: member.address.clone(),
            leader: status.leader == Some(member.node),
            up: mesh
                .iter()
                .find(|known| known.node == member.node)
                .map(|known| !known.state.is_gone()),
            lag: member.lag,
            contact_ms: member.contact_age.map(|age| age.0),
        })
        .collect();
    let needed = voters.len() / 2 + 1;
    let answering = voters
        .iter()
        .filter(|voter| voter.up != Some(false))
        .filter(|voter| voter.contact_ms.is_some_and(|age| age < SILENCE_MAX.0))
        .count();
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
    let mut answers: Vec<_> = roster
        .iter()
        .map(|row| from_roster(row, unmatched.remove(&row.node.record.id), now))
        .collect();
    let strangers = unmatched
        .into_values()
        .filter(|member| !member.state.is_gone());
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
        state: member.state.name().to_owned(),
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
        member.report = body.report.map(|report| ReportAnswer {
            age_ms: age.0,
            report,
        });
    }
}

pub struct ClusterView<'a> {
    pub state: &'a State,
    /// Cluster time, including the time since the last entry.
    pub now: Millis,
    pub status: &'a RaftStatus,
    pub confirmed: bool,
    pub mesh: &'a [MeshMember],
    pub progress: Vec<ProgressAnswer>,
    pub report: HealthReport,
}

impl ClusterView<'_> {
    pub fn status(self) -> StatusAnswer {
        let (status, summary) = (self.status, self.state.summary());
        let quorum = quorum(self.state, status, self.confirmed, self.mesh);
        let mut members = members(&self.state.roster(), self.mesh, self.now);
        members.retain(|member| !self.report.forgotten.contains(&member.node));
        let urgent = self
            .report
            .problems
            .iter()
            .filter(|problem| problem.needs_attention());
        let problems: Vec<_> = urgent.map(|problem| problem.summary.clone()).collect();
        let health = match (self.confirmed, problems.is_empty()) {
            (false, _) => Health::NoQuorum,
            (true, false) => Health::Degraded,
            (true, true) => Health::Healthy,
        };
        StatusAnswer {
            health,
            problems,
            problem_details: self.report.problems,
            silences: self.report.silences,
            cluster: summary.cluster.map(|cluster| cluster.to_string()),
            leader: leader(self.state, status, self.confirmed),
            quorum,
            members_up: members
                .iter()
                .filter(|member| member.state == MeshState::Up.name())
                .count(),
            members: members.len(),
            sessions: summary.sessions,
            slots: summary.slots.try_into().unwrap_or(u32::MAX),
            jobs: counts(&summary),
            progress: self.progress,
        }
    }
}

fn counts(summary: &StateSummary) -> JobCounts {
    let of = |phase| summary.jobs.get(&phase).copied().unwrap_or(0);
    JobCounts {
        waiting: of(JobPhase::Waiting) + of(JobPhase::Delayed),
        ready: of(JobPhase::Ready),
        running: of(JobPhase::Leased) + of(JobPhase::Cancelling),
        done: of(JobPhase::Done),
        dead: of(JobPhase::Dead),
    }
}

/// Returns the status according to a node that no voter answers.
pub fn status_by_gossip(mesh: &[MeshMember], why: &str) -> StatusAnswer {
    let voters = mesh
        .iter()
        .filter(|member| member.role == Some(Role::Voter));
    let voters = Vec::from_iter(voters.map(|member| VoterAnswer {
        node: member.node,
        name: member.name.clone(),
        address: member.address.to_string(),
        leader: false,
        up: Some(!member.state.is_gone()),
        lag: None,
        contact_ms: None,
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
            .filter(|member| member.state == MeshState::Up)
            .count(),
        sessions: 0,
        slots: 0,
        jobs: JobCounts::default(),
        progress: Vec::new(),
    }
}
