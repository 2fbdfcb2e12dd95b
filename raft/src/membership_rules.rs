//! The rules for promoting and removing members and for choosing a new leader, as pure functions of the leader's
//! status.

use std::collections::BTreeMap;

use openraft::ChangeMembers;
use riftmesh_base::consensus::{MemberOrder, MemberStatus, RaftRole, RaftStatus};
use riftmesh_base::{Millis, NodeId, Term};
use tokio::time::Instant;

use crate::error::MemberError;
use crate::members::MemberProgress;
use crate::types::Address;

/// A leadership transfer target must lag by fewer entries than this.
const TRANSFER_LAG_MAX: u64 = 100;
/// A member is caught up if it lags by fewer entries than this.
const CAUGHT_UP_LAG_MAX: u64 = 1_000;
/// A member is unresponsive after this long without a response.
const SILENCE_MAX: Millis = Millis(10_000);
/// The stricter silence limit for members that a changed quorum would rely on, because every later commit may need
/// them.
const PRESENT_SILENCE_MAX: Millis = Millis(1_500);
/// The silence after which a learner is removed without waiting for it to receive the latest membership.
const LEARNER_REMOVAL_SILENCE_MAX: Millis = Millis(3_000);

pub(crate) type Change = ChangeMembers<u64, Address>;

/// The next step of an order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The order is already satisfied.
    Done(String),
    /// No step is possible yet, for this reason.
    Wait(String),
    /// The leader must transfer leadership before it can be removed.
    HandOver,
    /// Transfer leadership to this voter, or to any suitable one.
    Move(Option<NodeId>),
    /// Write this change, and report this progress once it is committed.
    Change(Change, MemberProgress),
}

/// Tracks how long a condition has held for each member, as observed by this leader.
#[derive(Debug, Default)]
pub(crate) struct ConditionTimers {
    term: Term,
    since: BTreeMap<NodeId, Instant>,
}

impl ConditionTimers {
    /// Records the members for which `holds` is true now. A new term resets all timers, because only this leader's own
    /// observations count.
    pub fn note(&mut self, status: &RaftStatus, now: Instant, holds: fn(&MemberStatus) -> bool) {
        if status.role != RaftRole::Leader || status.term != self.term {
            self.since.clear();
            self.term = status.term;
        }
        if status.role != RaftRole::Leader {
            return;
        }
        let members = status.members.iter().filter(|member| holds(member));
        let nodes: Vec<NodeId> = members.map(|member| member.node).collect();
        self.since.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.since.entry(node).or_insert(now);
        }
    }

    pub fn of(&self, node: NodeId, now: Instant) -> Option<Millis> {
        let since = self.since.get(&node)?;
        Some(now.saturating_duration_since(*since).into())
    }

    /// Records the learners that are caught up now.
    pub fn note_caught_up(&mut self, status: &RaftStatus, now: Instant) {
        self.note(status, now, |member| !member.voter && caught_up(member));
    }
}

pub(crate) fn is_responsive(member: &MemberStatus) -> bool {
    member.contact_age.is_some_and(|age| age < SILENCE_MAX)
}

fn is_present(member: &MemberStatus) -> bool {
    is_recent(member.contact_age)
}

fn is_recent(contact_age: Option<Millis>) -> bool {
    contact_age.is_some_and(|age| age < PRESENT_SILENCE_MAX)
}

/// True if voters whose last contacts with the leader have these ages would be a working quorum by themselves.
pub fn would_have_quorum(contact_ages: &[Option<Millis>]) -> bool {
    contact_ages.iter().filter(|age| is_recent(**age)).count() > contact_ages.len() / 2
}

pub(crate) fn caught_up(member: &MemberStatus) -> bool {
    is_responsive(member) && member.lag.is_some_and(|lag| lag < CAUGHT_UP_LAG_MAX)
}

/// Returns the next step of `order`, given the leader's `status`. A learner is promoted after being caught up for
/// `steady`.
pub(crate) fn judge(
    order: &MemberOrder,
    status: &RaftStatus,
    catch_up_timers: &ConditionTimers,
    steady: Millis,
    now: Instant,
) -> Result<Verdict, MemberError> {
    let member = |node: &NodeId| status.members.iter().find(|known| known.node == *node);
    let add_learner = |node: &NodeId, address: &String| {
        Change::AddNodes([(node.0, Address(address.clone()))].into())
    };
    Ok(match order {
        MemberOrder::AddLearner { node, address } => match member(node) {
            Some(_) => Verdict::Done(format!("{node} is a member already")),
            None => {
                let done = MemberProgress::Done(format!("{node} follows as a learner"));
                Verdict::Change(add_learner(node, address), done)
            }
        },
        MemberOrder::AddVoter { node, address } => match member(node) {
            Some(member) if member.voter => Verdict::Done(format!("{node} votes")),
            Some(learner) => promotion(learner, catch_up_timers.of(*node, now), steady),
            None => {
                let next =
                    format!("{node} follows as a learner; it gets its vote when it has caught up");
                Verdict::Change(add_learner(node, address), MemberProgress::Waiting(next))
            }
        },
        MemberOrder::Remove { node } => match member(node) {
            None => Verdict::Done(format!("{node} is not a member")),
            Some(member) if member.voter => voter_removal(status, *node)?,
            Some(learner) => learner_removal(status, learner),
        },
        MemberOrder::MoveLeader { to } if *to == Some(status.node) => {
            Verdict::Done(format!("{} leads", status.node))
        }
        MemberOrder::MoveLeader { to } => Verdict::Move(*to),
        MemberOrder::Replace { gone, by } => {
            let votes = |node| member(node).is_some_and(|member| member.voter);
            match (votes(gone), member(by)) {
                (_, None) => {
                    return refuse(format!("{by} is not a member; add it as a learner first"));
                }
                (false, Some(by)) if by.voter => {
                    Verdict::Done(format!("{} votes in place of {gone}", by.node))
                }
                (true, Some(by)) if !by.voter => {
                    if *gone == status.node {
                        return refuse("the leader is not replaced; move leadership first");
                    }
                    let promotion = promotion(by, catch_up_timers.of(by.node, now), steady);
                    replacement(status, *gone, by.node, promotion)?
                }
                (_, Some(_)) => {
                    return refuse(format!(
                        "{by} takes the place of {gone} only if {gone} votes and {by} does not"
                    ));
                }
            }
        }
    })
}

fn refuse<T>(reason: impl Into<String>) -> Result<T, MemberError> {
    Err(MemberError::Refused(reason.into()))
}

/// Turns a due promotion of `by` into a joint change that also demotes `gone`.
fn replacement(
    status: &RaftStatus,
    gone: NodeId,
    by: NodeId,
    promotion: Verdict,
) -> Result<Verdict, MemberError> {
    let Verdict::Change(promote, _) = promotion else {
        return Ok(promotion);
    };
    let others = voters_without(status, gone);
    let present = others.iter().filter(|member| is_present(member)).count();
    let needed = others.len().div_ceil(2) + 1;
    if present < needed {
        let staying = others.len();
        return refuse(format!(
            "only {present} of the {staying} voters that stay would answer, and {needed} must"
        ));
    }
    let change = Change::Batch(vec![promote, Change::RemoveVoters([gone.0].into())]);
    let done = MemberProgress::Done(format!("{by} votes in place of {gone}"));
    Ok(Verdict::Change(change, done))
}

fn voters_without(status: &RaftStatus, node: NodeId) -> Vec<&MemberStatus> {
    let stays = |member: &&MemberStatus| member.voter && member.node != node;
    status.members.iter().filter(stays).collect()
}

fn promotion(learner: &MemberStatus, been: Option<Millis>, steady: Millis) -> Verdict {
    let node = learner.node;
    if !is_present(learner) {
        return Verdict::Wait(format!("{node} does not answer the leader; is it running?"));
    }
    match been {
        Some(been) if been >= steady => Verdict::Change(
            Change::AddVoterIds([node.0].into()),
            MemberProgress::Done(format!("{node} votes")),
        ),
        Some(been) => Verdict::Wait(format!(
            "{node} has caught up and has been steady for {been} of {steady}"
        )),
        None => {
            let lag = learner.lag.map(|lag| lag.to_string());
            let lag = lag.as_deref().unwrap_or("an unknown number of");
            Verdict::Wait(format!("{node} is {lag} entries behind and is catching up"))
        }
    }
}

/// Demotes a voter only if the remaining voters form a working quorum, which the change and all later entries need.
fn voter_removal(status: &RaftStatus, node: NodeId) -> Result<Verdict, MemberError> {
    let rest = voters_without(status, node);
    if rest.is_empty() {
        return refuse("the last voter cannot be removed; add another one first");
    }
    let needed = rest.len() / 2 + 1;
    let present = rest.iter().filter(|member| is_present(member)).count();
    if present < needed {
        let silent: Vec<&MemberStatus> = rest.iter().filter(|m| !is_present(m)).copied().collect();
        let names: Vec<String> = silent.iter().map(|m| m.node.to_string()).collect();
        let message = format!(
            "without {node} only {present} of the other {} voters would answer, and {needed} must; remove or restart {} first",
            rest.len(),
            names.join(", ")
        );
        // Wait instead of refusing: a new leader has had no responses yet, and a recently active voter may only be
        // slow.
        let may_answer = |m: &&MemberStatus| m.contact_age.is_none() || is_responsive(m);
        return if silent.iter().any(may_answer) {
            Ok(Verdict::Wait(message))
        } else {
            refuse(message)
        };
    }
    if node == status.node {
        return Ok(Verdict::HandOver);
    }
    let next =
        format!("{node} is no longer a voter and is removed once it has received that change");
    let demote = Change::RemoveVoters([node.0].into());
    Ok(Verdict::Change(demote, MemberProgress::Waiting(next)))
}

/// Removes a learner. A responsive, caught-up learner must first receive the latest membership, because a former voter
/// that never learns of its demotion would campaign forever.
fn learner_removal(status: &RaftStatus, learner: &MemberStatus) -> Verdict {
    let node = learner.node;
    let listens = learner
        .contact_age
        .is_some_and(|age| age < LEARNER_REMOVAL_SILENCE_MAX);
    if listens && caught_up(learner) && learner.matched < status.members_index {
        return Verdict::Wait(format!("{node} has not received its demotion yet"));
    }
    let done = MemberProgress::Done(format!("{node} is no longer a member"));
    Verdict::Change(Change::RemoveNodes([node.0].into()), done)
}

pub(crate) fn transfer_target(
    status: &RaftStatus,
    wanted: Option<NodeId>,
) -> Result<NodeId, MemberError> {
    let able = |member: &&MemberStatus| {
        member.voter
            && member.node != status.node
            && wanted.is_none_or(|wanted| wanted == member.node)
            && is_present(member)
            && member.lag.is_some_and(|lag| lag < TRANSFER_LAG_MAX)
    };
    let candidates = status.members.iter().filter(able);
    match (candidates.min_by_key(|m| (m.contact_age, m.lag)), wanted) {
        (Some(nearest), _) => Ok(nearest.node),
        (None, Some(node)) => refuse(format!(
            "{node} is not a responsive voting follower within {TRANSFER_LAG_MAX} entries of the leader"
        )),
        (None, None) => refuse(format!(
            "no other voter answers and is within {TRANSFER_LAG_MAX} entries of the leader"
        )),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use riftmesh_base::LogIndex;

    use super::*;

    const STEADY: Millis = Millis(10_000);

    pub(crate) fn member(node: u64, voter: bool, lag: u64, age: u64) -> MemberStatus {
        MemberStatus {
            node: NodeId(node),
            address: format!("host{node}:7000"),
            voter,
            matched: Some(LogIndex(5_000 - lag)),
            lag: Some(lag),
            contact_age: Some(Millis(age)),
        }
    }

    /// Returns the status of node 1 as the leader in term 3.
    pub(crate) fn status(members: Vec<MemberStatus>) -> RaftStatus {
        RaftStatus {
            node: NodeId(1),
            role: RaftRole::Leader,
            epoch: 0,
            term: Term(3),
            leader: Some(NodeId(1)),
            quorum_ack_age: Some(Millis(1)),
            has_quorum: true,
            initialised: true,
            members,
            members_index: Some(LogIndex(9)),
            joint: false,
            last_log: Some(LogIndex(5_000)),
            committed: Some(LogIndex(5_000)),
            applied: Some(LogIndex(5_000)),
            snapshot: None,
            purged: None,
            sync_p50_micros: 0,
            sync_p99_micros: 0,
            dead: None,
        }
    }

    fn trio(age_of_3: u64) -> Vec<MemberStatus> {
        vec![
            member(1, true, 0, 0),
            member(2, true, 0, 50),
            member(3, true, 0, age_of_3),
        ]
    }

    fn add(node: u64) -> MemberOrder {
        MemberOrder::AddVoter {
            node: NodeId(node),
            address: "host4:7000".to_owned(),
        }
    }

    #[test]
    fn learner_is_promoted_after_staying_caught_up() {
        let begin = Instant::now();
        let at = |secs| begin + Duration::from_secs(secs);
        let mut catch_up_timers = ConditionTimers::default();
        let with = |lag, age| {
            let mut members = trio(50);
            members.push(member(4, false, lag, age));
            status(members)
        };
        let judge = |status: &RaftStatus, catch_up_timers: &ConditionTimers, secs| {
            judge(&add(4), status, catch_up_timers, STEADY, at(secs)).unwrap()
        };
        let stranger = judge(&status(trio(50)), &catch_up_timers, 0);
        assert_matches!(stranger, Verdict::Change(_, MemberProgress::Waiting(_)));
        catch_up_timers.note_caught_up(&with(4_000, 50), at(1));
        let Verdict::Wait(message) = judge(&with(4_000, 50), &catch_up_timers, 1) else {
            panic!()
        };
        assert!(message.contains("4000 entries behind"), "{message}");
        for secs in 2..=11 {
            catch_up_timers.note_caught_up(&with(3, 50), at(secs));
            let Verdict::Wait(message) = judge(&with(3, 50), &catch_up_timers, secs) else {
                panic!()
            };
            assert!(message.contains("steady"), "{message}");
        }
        // The learner falls behind briefly.
        catch_up_timers.note_caught_up(&with(2_000, 50), at(11));
        catch_up_timers.note_caught_up(&with(3, 50), at(12));
        assert_matches!(judge(&with(3, 50), &catch_up_timers, 21), Verdict::Wait(_));
        let ready = judge(&with(3, 50), &catch_up_timers, 22);
        assert_matches!(ready, Verdict::Change(_, MemberProgress::Done(_)));
        // An unresponsive learner is not promoted, however long it was caught up before.
        assert_matches!(
            judge(&with(3, 10_000), &catch_up_timers, 22),
            Verdict::Wait(_)
        );
        let mut later = with(3, 50);
        later.term = Term(4);
        catch_up_timers.note_caught_up(&later, at(22));
        assert_matches!(judge(&later, &catch_up_timers, 23), Verdict::Wait(_));
        let mut voter = with(0, 50);
        voter.members[3].voter = true;
        assert_matches!(judge(&voter, &catch_up_timers, 0), Verdict::Done(_));
    }

    /// A voter is not removed if the rest would lack a quorum, and the error names the unresponsive voters.
    #[test]
    fn a_removal_leaves_a_working_quorum() {
        let judge = |status: &RaftStatus, node| {
            let order = MemberOrder::Remove { node: NodeId(node) };
            judge(
                &order,
                status,
                &ConditionTimers::default(),
                STEADY,
                Instant::now(),
            )
        };
        assert_matches!(
            judge(&status(trio(50)), 2),
            Ok(Verdict::Change(_, MemberProgress::Waiting(_)))
        );
        assert_eq!(judge(&status(trio(50)), 1), Ok(Verdict::HandOver));
        let error = judge(&status(trio(60_000)), 2).unwrap_err().to_string();
        assert!(
            error.contains("remove or restart 0000000000000003 first"),
            "{error}"
        );
        // The very next commit would need the voter that has just gone silent.
        let shaky = judge(&status(trio(5_000)), 2);
        assert_matches!(shaky, Ok(Verdict::Wait(_)));
        assert!(transfer_target(&status(trio(5_000)), Some(NodeId(3))).is_err());
        assert_eq!(transfer_target(&status(trio(5_000)), None), Ok(NodeId(2)));
        // A new leader that has had no responses yet waits instead of refusing.
        let mut young = trio(50);
        (young[1].contact_age, young[2].contact_age) = (None, None);
        assert_matches!(judge(&status(young), 1), Ok(Verdict::Wait(_)));
        assert_matches!(judge(&status(trio(60_000)), 3), Ok(Verdict::Change(..)));
        let alone = status(vec![member(1, true, 0, 0)]);
        assert!(
            judge(&alone, 1)
                .unwrap_err()
                .to_string()
                .contains("last voter")
        );
        assert_matches!(judge(&alone, 7), Ok(Verdict::Done(_)));
    }

    /// A demoted voter receives its demotion before it is removed, unless it is unresponsive or far behind.
    #[test]
    fn demoted_voter_learns_of_it_before_removal() {
        let judge = |lag, age| {
            let mut members = trio(50);
            members[1] = member(2, false, lag, age);
            let mut status = status(members);
            status.members_index = Some(LogIndex(4_990));
            let order = MemberOrder::Remove { node: NodeId(2) };
            let now = Instant::now();
            judge(&order, &status, &ConditionTimers::default(), STEADY, now).unwrap()
        };
        let leaves = |verdict| matches!(verdict, Verdict::Change(_, MemberProgress::Done(_)));
        assert_matches!(judge(11, 50), Verdict::Wait(_));
        assert!(leaves(judge(10, 50)));
        assert!(leaves(judge(11, 3_000)), "it is silent");
        assert!(leaves(judge(4_000, 50)), "it never caught up");
    }
}
