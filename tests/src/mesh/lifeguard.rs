//! The experiment from the Lifeguard paper (Dadgar, Phillips, Currey: "Lifeguard: Local Health Awareness for More
//! Accurate Failure Detection", 2018): a few members pause repeatedly, and false down verdicts are counted.

use std::collections::BTreeSet;

use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::{MeshEvent, NodeState};

use super::World;

/// One member declaring another down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownVerdict {
    pub at: Millis,
    pub by: NodeId,
    pub about: NodeId,
}

/// A mesh under a virtual clock.
pub trait SimulatedMesh {
    fn now(&self) -> Millis;
    fn run(&mut self, length: Millis);
    /// Freezes a member.
    fn pause(&mut self, node: u64, length: Millis);
    /// Kills a member without notice.
    fn kill(&mut self, node: u64);
    /// The verdicts since the last call.
    fn take_verdicts(&mut self) -> Vec<DownVerdict>;
}

impl SimulatedMesh for World {
    fn now(&self) -> Millis {
        self.now
    }

    fn run(&mut self, length: Millis) {
        Self::run(self, length);
    }

    fn pause(&mut self, node: u64, length: Millis) {
        Self::pause(self, node, length);
    }

    fn kill(&mut self, node: u64) {
        Self::kill(self, node);
    }

    fn take_verdicts(&mut self) -> Vec<DownVerdict> {
        let events = std::mem::take(&mut self.events).into_iter();
        let verdicts = events.filter_map(|(at, by, event)| match event {
            MeshEvent::Changed {
                node: about,
                state: NodeState::Down,
                ..
            } => Some(DownVerdict { at, by, about }),
            _ => None,
        });
        verdicts.collect()
    }
}

/// The pause pattern of the slow members.
#[derive(Debug, Clone, Copy)]
pub struct Slowness {
    pub members: u64,
    pub pause: Millis,
    /// The running time between pauses.
    pub gap: Millis,
    /// The total duration of the pattern.
    pub span: Millis,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accuracy {
    /// The number of down verdicts about live members, counted per observer: the paper's FP.
    pub wrong: usize,
    /// The number of those verdicts by healthy members about healthy members: the paper's FP-.
    pub among_healthy: usize,
    /// The time from killing a healthy member to the first down verdict about it.
    pub first: Option<Millis>,
    /// The time until all healthy members have declared it down.
    pub all: Option<Millis>,
}

/// The timeout for detecting the killed member.
const NOTICE_MAX: Millis = Millis::from_secs(120);

/// Pauses the members 1 to `slow.members` repeatedly, then kills the last member and measures its detection.
pub fn accuracy(mesh: &mut impl SimulatedMesh, nodes: u64, slow: Slowness) -> Accuracy {
    mesh.take_verdicts();
    let end = mesh.now() + slow.span;
    while mesh.now() < end {
        for node in 1..=slow.members {
            mesh.pause(node, slow.pause);
        }
        mesh.run(slow.pause + slow.gap);
    }
    // Let pending suspicions resolve.
    mesh.run(Millis::from_secs(60));
    let wrong = mesh.take_verdicts();
    let is_well = |node: NodeId| node.0 > slow.members;
    let among_healthy = wrong
        .iter()
        .filter(|v| is_well(v.by) && is_well(v.about))
        .count();
    let killed = mesh.now();
    mesh.kill(nodes);
    let well: BTreeSet<_> = (slow.members + 1..nodes).map(NodeId).collect();
    let (mut first, mut aware) = (None, BTreeSet::new());
    let mut all = None;
    while all.is_none() && mesh.now().since(killed) < NOTICE_MAX {
        mesh.run(Millis(50));
        let news = mesh.take_verdicts();
        for verdict in news.iter().filter(|v| v.about == NodeId(nodes)) {
            let after = verdict.at.since(killed);
            first.get_or_insert(after);
            aware.insert(verdict.by);
            if all.is_none() && well.is_subset(&aware) {
                all = Some(after);
            }
        }
    }
    Accuracy {
        wrong: wrong.len(),
        among_healthy,
        first,
        all,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::plain::PlainWorld;
    use crate::mesh::trials;

    const NODES: u64 = 24;

    /// Repeated pauses below the tolerance cause no false verdicts with our agent. They do with plain foca, which shows
    /// that the experiment can detect them. Both detect a real failure.
    #[test]
    fn slow_members_are_not_declared_down() {
        let slow = Slowness {
            members: 4,
            pause: Millis::from_secs(14),
            gap: Millis::from_secs(2),
            span: Millis::from_secs(120),
        };
        let ours = accuracy(&mut trials::formed(1, NODES, 0.0), NODES, slow);
        assert_eq!((ours.wrong, ours.among_healthy), (0, 0));
        let plain = accuracy(&mut PlainWorld::formed(1, 24, 0.0), NODES, slow);
        assert!(plain.wrong > 0, "{plain:?}");
        assert!(
            ours.all.is_some() && plain.all.is_some(),
            "{ours:?} {plain:?}"
        );
        println!("ours {ours:?}\nplain foca {plain:?}");
    }
}
