//! The membership workload: removes voters and adds them back as learners and voters. Orders are sequential, and each
//! is conditional on the membership last seen.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use serde_json::{Value, json};

use super::{Process, unreadable};
use crate::client::{Api, NO_LEADER, RequestFailure};
use crate::cluster::NodePlan;
use crate::edn::Edn;
use crate::observed::ObservedMembership;
use crate::phase::RunPhase;

/// The time for which an order is retried. A learner must stay caught up for ten seconds to become a voter.
const ORDER_MAX: Duration = Duration::from_secs(40);
/// The time allowed for restoring all voters after the faults.
const RESTORE_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Clone)]
struct VoterOrder {
    f: &'static str,
    /// The order as sent to the API.
    order: Value,
    /// The affected nodes, each with true if it should be a voter afterwards.
    targets: Vec<(String, bool)>,
}

impl VoterOrder {
    fn new(f: &'static str, order: Value, targets: &[(&str, bool)]) -> Self {
        let owned = |&(node, votes): &(&str, bool)| (node.to_owned(), votes);
        let targets = targets.iter().map(owned).collect();
        Self { f, order, targets }
    }

    fn add(node: &str, address: &str) -> Self {
        let order = json!({"add-voter": {"node": node, "address": address}});
        Self::new("add-voter", order, &[(node, true)])
    }

    fn to_edn(&self, index: Option<i64>) -> Edn {
        let target = |(node, votes): &(String, bool)| {
            Edn::Vector(vec![Edn::from(node.as_str()), Edn::Bool(*votes)])
        };
        Edn::map([
            ("wishes", self.targets.iter().map(target).collect()),
            ("index", index.into()),
        ])
    }
}

/// The addresses of the original voters, by node id.
type Known = BTreeMap<String, String>;

impl Process<'_> {
    /// Changes the voter set until the phase ends. At most one original voter is missing at a time.
    pub fn change_members_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        let mut known = Known::new();
        while self.rest(phase, 500..2_500) {
            let Some(group) = self.group().filter(|_| self.discover_voters(&mut known)) else {
                continue;
            };
            if let Some(order) = self.choose(&group, &known) {
                self.change(&order, group.index, phase)?;
            }
        }
        Ok(())
    }

    /// Reads the voter set from each voter in turn until the phase ends.
    pub fn read_members_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        for voter in self.voters().iter().cycle() {
            self.operation("members", voter.to_edn(), |api| {
                let answer = api.get(voter, "/v1/raft")?;
                let group = ObservedMembership::from_json(&answer)?;
                if !group.settled {
                    return Err(RequestFailure::Refused("a change is under way".to_owned()));
                }
                let voters = group.voters.iter().map(String::as_str).collect();
                Ok(voter.with([("index", group.index.into()), ("voters", voters)]))
            })?;
            if !phase.wait(Duration::from_millis(150)) {
                break;
            }
        }
        Ok(())
    }

    /// Restores all original voters after the faults. Returns false on timeout.
    pub fn restore_members(&mut self) -> anyhow::Result<bool> {
        let (began, phase) = (Instant::now(), RunPhase::default());
        let mut known = Known::new();
        while began.elapsed() < RESTORE_MAX {
            phase.wait(Duration::from_millis(500));
            let Some(group) = self.group().filter(|_| self.discover_voters(&mut known)) else {
                continue;
            };
            let mut missing = known.iter().filter(|(id, _)| !group.voters.contains(id));
            let Some((id, address)) = missing.next() else {
                return Ok(true);
            };
            let order = VoterOrder::add(id, address);
            self.change(&order, group.index, &phase)?;
        }
        Ok(false)
    }

    /// Looks up the ids of the original voters. Returns true once all are known.
    fn discover_voters(&self, known: &mut Known) -> bool {
        for voter in self.voters() {
            let address = voter.mesh.to_string();
            if !known.values().any(|of| *of == address)
                && let Some(id) = self.own_id(&voter)
            {
                known.insert(id, address);
            }
        }
        known.len() == self.voters().len()
    }

    /// Returns the first committed, non-joint membership that a voter reports. If it is stale, the next order is
    /// refused.
    fn group(&mut self) -> Option<ObservedMembership> {
        let first = self.any_voter();
        let others = self.voters();
        let look = |voter| {
            let answer = self.api.get(voter, "/v1/raft").ok()?;
            let group = ObservedMembership::from_json(&answer).ok()?;
            group.settled.then_some(group)
        };
        std::iter::once(&first).chain(&others).find_map(look)
    }

    fn choose(&mut self, group: &ObservedMembership, known: &Known) -> Option<VoterOrder> {
        let votes = |(id, _): &(&String, &String)| group.voters.contains(id);
        let (voters, missing): (Vec<_>, Vec<_>) = known.iter().partition(votes);
        let voter = voters.choose(&mut self.rng).map(|(id, _)| id.as_str())?;
        let Some((id, address)) = missing.first() else {
            let order = json!({"remove": {"node": voter}});
            return Some(VoterOrder::new("remove-voter", order, &[(voter, false)]));
        };
        let learns = group.learners.contains(id);
        Some(match (learns, self.rng.random_bool(0.6)) {
            (true, true) => {
                let order = json!({"replace": {"gone": voter, "by": id}});
                VoterOrder::new("replace-voter", order, &[(voter, false), (id, true)])
            }
            (false, true) => {
                let order = json!({"add-learner": {"node": id, "address": address}});
                VoterOrder::new("add-learner", order, &[])
            }
            (_, false) => VoterOrder::add(id, address),
        })
    }

    /// Repeats an order until it completes. The first request is conditional on membership entry `index`, and later
    /// requests on the entry that the previous step returned.
    fn change(&mut self, order: &VoterOrder, index: i64, phase: &RunPhase) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut nodes = self.voters();
        nodes.shuffle(&mut self.rng);
        let (mut expected, mut begun) = (index, false);
        self.operation(order.f, order.to_edn(Some(index)), |api| {
            for node in nodes.iter().cycle() {
                let why = match step(api, node, order, expected) {
                    Ok(Step::Done(index)) => return Ok(order.to_edn(Some(index))),
                    Ok(Step::Waiting(index, why)) => {
                        (expected, begun) = (index, true);
                        why
                    }
                    Err(RequestFailure::Refused(why)) if !begun => {
                        return Err(RequestFailure::Refused(why));
                    }
                    // An earlier step may have taken effect, so the outcome is unknown. Retry only if there was no
                    // leader.
                    Err(RequestFailure::Refused(why)) if !why.contains(NO_LEADER) => {
                        return Err(RequestFailure::Unknown(why));
                    }
                    Err(why) => {
                        begun = true;
                        why.to_string()
                    }
                };
                if !phase.wait(Duration::from_millis(250)) || began.elapsed() > ORDER_MAX {
                    return Err(RequestFailure::Unknown(why));
                }
            }
            Err(RequestFailure::Refused("there is no voter".to_owned()))
        })?;
        Ok(())
    }
}

/// The progress of a membership change.
enum Step {
    /// Complete, with the index of the resulting membership entry.
    Done(i64),
    /// Incomplete, with the current membership index and the reason.
    Waiting(i64, String),
}

fn step(
    api: &Api,
    node: &NodePlan,
    order: &VoterOrder,
    expected: i64,
) -> Result<Step, RequestFailure> {
    let request = json!({"order": order.order, "expected": expected});
    let answer = api.post(node, "/v1/raft/members", &request)?;
    let answer = &answer["answer"];
    let index = answer["members_index"].as_i64();
    match (answer["done"].as_bool(), index) {
        (Some(true), Some(index)) => Ok(Step::Done(index)),
        (Some(false), Some(index)) => Ok(Step::Waiting(index, answer["said"].to_string())),
        _ => Err(unreadable(answer)),
    }
}
