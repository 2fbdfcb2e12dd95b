//! Leader, quorum, members and health: pure functions from facts to answers.

use std::collections::BTreeMap;

use riftmesh_api::answers::ProgressAnswer;
use riftmesh_base::consensus::MemberStatus;
use riftmesh_base::text::printable;
use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::RaftStatus;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::query::{RosterRow, StateSummary};

use super::name_of;
use crate::gossip::{MemberMetadata, MeshMember, MeshState};
use crate::health::HealthReport;
use riftmesh_api::answers::{
    ClusterStatus, Health, JobCounts, LeaderAnswer, MemberAnswer, QuorumAnswer, ReportAnswer,
    VoterAnswer,
};

/// A voter that has not answered the leader for this long does not count as one more that may fail. Gossip takes far
/// longer to declare it down.
const SILENCE_MAX: Millis = Millis::from_secs(2);

/// Replaces the addresses in the Raft membership with those from gossip, because a member may have moved.
pub fn locate(members: &mut [MemberStatus], mesh: &[MeshMember]) {
    for member in members {
        if let Some(known) = mesh.iter().find(|known| known.node == member.node) {
            member.address = known.address.to_string();
        }
    }
}

/// Adds to a follower's list of members what only the leader knows.
pub fn add_contacts(members: &mut [MemberStatus], at_leader: &[VoterAnswer]) {
    for member in members {
        if let Some(voter) = at_leader.iter().find(|voter| voter.node == member.node) {
            (member.lag, member.contact_age) = (voter.lag, voter.contact_ms.map(Millis));
        }
    }
}

pub fn leader(roster: &[RosterRow], status: &RaftStatus, confirmed: bool) -> LeaderAnswer {
    let confirmed = confirmed && status.leader.is_some();
    let member = status
        .leader
        .and_then(|leader| status.members.iter().find(|member| member.node == leader));
    LeaderAnswer {
        node: status.leader,
        name: status
            .leader
            .map(|node| name_of(roster, node).unwrap_or_else(|| node.to_string())),
        address: member.map(|member| member.address.clone()),
        term: status.term.0,
        quorum_ack_ms: status.quorum_ack_age.map(|age| age.0),
        confirmed,
    }
}

pub fn quorum(
    roster: &[RosterRow],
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
            name: name_of(roster, member.node).unwrap_or_else(|| member.node.to_string()),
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
        node: record.id,
        name: printable(&record.name).into_owned(),
        role: Some(record.role),
        address: known.map_or_else(
            || record.address.clone(),
            |member| member.address.to_string(),
        ),
        advertised: known.map_or_else(Vec::new, advertised),
        relay: known.and_then(|member| Some(member.relay?.to_string())),
        http: None,
        state: known
            .map_or("unknown", |member| member.state.name())
            .to_owned(),
        generation: known.map(|member| member.generation),
        version: None,
        rtt_us: known.and_then(rtt_us),
        draining: row.node.draining,
        drained_in_ms: row.drained_by.map(|by| by.since(now).0),
        labels: offer.map_or_else(Vec::new, |offer| offer.operator_labels()),
        zone: None,
        protocols: None,
        report: None,
        told_ms: None,
        since_ms: known.map(|member| member.since.0),
        session: offer.map(|offer| offer.id),
        slots: offer.map_or(0, |offer| offer.slots),
        jobs: row.session.as_ref().map_or(0, |session| session.jobs.len()),
        work: None,
        resting: None,
        rights: None,
        withheld: None,
    }
}

pub fn from_mesh(member: &MeshMember) -> MemberAnswer {
    MemberAnswer {
        node: member.node,
        name: member.name.clone(),
        role: member.role,
        address: member.address.to_string(),
        advertised: advertised(member),
        relay: member.relay.map(|relay| relay.to_string()),
        http: None,
        state: member.state.name().to_owned(),
        generation: Some(member.generation),
        version: None,
        rtt_us: rtt_us(member),
        draining: false,
        drained_in_ms: None,
        labels: Vec::new(),
        zone: None,
        protocols: None,
        report: None,
        told_ms: None,
        since_ms: Some(member.since.0),
        session: None,
        slots: 0,
        jobs: 0,
        work: None,
        resting: None,
        rights: None,
        withheld: None,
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

fn advertised(member: &MeshMember) -> Vec<String> {
    member.advertised.iter().map(ToString::to_string).collect()
}

fn rtt_us(member: &MeshMember) -> Option<u64> {
    let micros = member.rtt?.as_micros();
    u64::try_from(micros).ok()
}

pub struct ClusterView<'a> {
    pub summary: StateSummary,
    pub roster: Vec<RosterRow>,
    /// Cluster time, including the time since the last entry.
    pub now: Millis,
    pub status: &'a RaftStatus,
    pub confirmed: bool,
    pub mesh: &'a [MeshMember],
    pub progress: Vec<ProgressAnswer>,
    pub report: HealthReport,
}

impl ClusterView<'_> {
    pub fn status(self) -> ClusterStatus {
        let status = self.status;
        let quorum = quorum(&self.roster, status, self.confirmed, self.mesh);
        let mut members = members(&self.roster, self.mesh, self.now);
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
        ClusterStatus {
            health,
            problems,
            problem_details: self.report.problems,
            silences: self.report.silences,
            cluster: self.summary.cluster.map(|cluster| cluster.to_string()),
            leader: leader(&self.roster, status, self.confirmed),
            quorum,
            members_up: members
                .iter()
                .filter(|member| member.state == MeshState::Up.name())
                .count(),
            members: members.len(),
            sessions: self.summary.sessions,
            slots: self.summary.slots.try_into().unwrap_or(u32::MAX),
            jobs: counts(&self.summary),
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
