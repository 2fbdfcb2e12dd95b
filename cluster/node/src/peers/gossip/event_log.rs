//! A ring buffer of the membership events that this node has observed, which readers can follow.

use std::collections::{BTreeMap, VecDeque};

use riftmesh_api::answers::{MeshHappening, MeshLine};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::{Membership, NodeState, NodeView};
use tokio::sync::watch;

use super::is_gone;

const LINES_MAX: usize = 1_024;

type Nodes = BTreeMap<NodeId, NodeView>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Suspicions {
    /// The times that a member became suspect.
    pub raised: u32,
    /// The times that a suspect answered again.
    pub refuted: u32,
}

/// The latest events. Clones share them.
#[derive(Clone, Default)]
pub struct MeshLog(watch::Sender<Written>);

#[derive(Default)]
struct Written {
    lines: VecDeque<MeshLine>,
    /// The number of earlier lines that were evicted.
    evicted: usize,
    suspicions: Suspicions,
}

impl MeshLog {
    pub async fn follow(self, membership: Membership) {
        let mut views = membership.subscribe();
        let mut before = Nodes::new();
        loop {
            let now = views.borrow_and_update().nodes.clone();
            self.write(diff_views(&before, &now, wall_clock()));
            before = now;
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    /// Counts the suspicions of all members since this node started.
    pub fn total_suspicions(&self) -> Suspicions {
        self.0.borrow().suspicions
    }

    fn write(&self, new: Vec<MeshLine>) {
        self.0.send_if_modified(|log| {
            let Suspicions { raised, refuted } = &mut log.suspicions;
            for line in &new {
                if let MeshLine::Seen { what, .. } = line {
                    *raised = raised.wrapping_add((*what == MeshHappening::Suspected).into());
                    *refuted = refuted.wrapping_add((*what == MeshHappening::Recovered).into());
                }
            }
            log.lines.extend(new.iter().cloned());
            let surplus = log.lines.len().saturating_sub(LINES_MAX);
            log.evicted += log.lines.drain(..surplus).count();
            !new.is_empty()
        });
    }

    /// Returns a reader that starts at the oldest buffered line.
    pub fn read(&self) -> MeshReader {
        let log = self.0.subscribe();
        MeshReader { log, next: 0 }
    }
}

pub struct MeshReader {
    log: watch::Receiver<Written>,
    next: usize,
}

impl MeshReader {
    /// Returns the unread lines, preceded by a gap marker if some were evicted.
    pub fn unread(&mut self) -> Vec<MeshLine> {
        let log = self.log.borrow_and_update();
        let gap = (log.evicted > self.next).then_some(MeshLine::Gap);
        let unread = log.lines.range(self.next.saturating_sub(log.evicted)..);
        self.next = log.evicted + log.lines.len();
        gap.into_iter().chain(unread.cloned()).collect()
    }

    /// Waits for unread lines and returns them. Returns `None` once the log is closed.
    pub async fn next_lines(&mut self) -> Option<Vec<MeshLine>> {
        let has_news = |log: &Written| log.evicted + log.lines.len() > self.next;
        self.log.wait_for(has_news).await.ok()?;
        Some(self.unread())
    }
}

fn diff_views(before: &Nodes, now: &Nodes, at: Millis) -> Vec<MeshLine> {
    let line = |node: &NodeView, what| MeshLine::Seen {
        at,
        node: node.id,
        name: node.name(),
        generation: node.generation,
        what,
    };
    let mut lines = Vec::new();
    for (id, node) in now {
        let what = changes(before.get(id), node);
        lines.extend(what.into_iter().map(|what| line(node, what)));
    }
    let gone = before.iter().filter(|(id, _)| !now.contains_key(id));
    lines.extend(gone.map(|(_, node)| line(node, MeshHappening::Forgotten)));
    lines
}

fn changes(before: Option<&NodeView>, now: &NodeView) -> Vec<MeshHappening> {
    let address = now.address;
    let Some(before) = before else {
        let joined = MeshHappening::Joined { address };
        // A member may already be suspect or gone when this node first learns of it.
        let state = ended(now.state);
        return [joined].into_iter().chain(state).collect();
    };
    let mut what = Vec::new();
    let again = before.generation != now.generation || is_gone(before.state);
    if !is_gone(now.state) && again {
        what.push(MeshHappening::Returned { address });
    } else if before.address != address {
        let from = before.address;
        what.push(MeshHappening::Moved { from, to: address });
    }
    match (before.state, now.state) {
        (old, new) if old == new => {}
        (NodeState::Suspect, NodeState::Alive) if !again => what.push(MeshHappening::Recovered),
        (_, NodeState::Alive) => {}
        (_, state) => what.extend(ended(state)),
    }
    what
}

fn ended(state: NodeState) -> Option<MeshHappening> {
    match state {
        NodeState::Alive => None,
        NodeState::Suspect => Some(MeshHappening::Suspected),
        NodeState::Down => Some(MeshHappening::Died),
        NodeState::Left => Some(MeshHappening::Left),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node: u64, generation: u64, port: u16, state: NodeState) -> NodeView {
        NodeView {
            id: NodeId(node),
            address: ([10, 0, 0, 1], port).into(),
            generation,
            state,
            since: Millis(0),
            metadata: None,
            body: None,
            relay: None,
        }
    }

    fn nodes(views: impl IntoIterator<Item = NodeView>) -> Nodes {
        views.into_iter().map(|view| (view.id, view)).collect()
    }

    #[test]
    fn member_transitions_become_events() {
        use NodeState::{Alive, Down, Left, Suspect};
        let script = [
            vec![view(1, 5, 7700, Alive)],
            vec![view(1, 5, 7700, Suspect)],
            vec![view(1, 5, 7700, Alive)],
            vec![view(1, 5, 7701, Alive)],
            vec![view(1, 5, 7701, Suspect)],
            vec![view(1, 5, 7701, Down)],
            vec![view(1, 6, 7702, Alive)],
            vec![view(1, 6, 7702, Alive)],
            vec![view(1, 7, 7702, Alive)],
            vec![view(1, 7, 7702, Left), view(2, 1, 7800, Down)],
            vec![view(2, 1, 7800, Down)],
        ];
        let mut before = Nodes::new();
        let mut events = Vec::new();
        for views in script {
            let now = nodes(views);
            for line in diff_views(&before, &now, Millis(9)) {
                let MeshLine::Seen { node, what, .. } = line else {
                    panic!("a gap in one step");
                };
                events.push(format!("{}: {what}", node.0));
            }
            before = now;
        }
        let expected = [
            "1: joined at 10.0.0.1:7700",
            "1: is suspected",
            "1: answers again",
            "1: moved from 10.0.0.1:7700 to 10.0.0.1:7701",
            "1: is suspected",
            "1: is down",
            "1: is back at 10.0.0.1:7702",
            "1: is back at 10.0.0.1:7702",
            "1: left",
            "2: joined at 10.0.0.1:7800",
            "2: is down",
            "1: is forgotten",
        ];
        assert_eq!(events, expected);
    }

    #[tokio::test]
    async fn evicted_events_show_as_a_gap() {
        let log = MeshLog::default();
        let line = |node| {
            let alive = nodes([view(node, 1, 7700, NodeState::Alive)]);
            diff_views(&Nodes::new(), &alive, Millis(9))
        };
        let mut early = log.read();
        assert_eq!(early.unread(), []);
        log.write(line(0));
        assert_eq!(early.next_lines().await.unwrap(), line(0));
        for node in 1..=LINES_MAX as u64 {
            log.write(line(node));
        }
        assert_eq!(early.unread().len(), LINES_MAX, "all since the last time");
        let late = log.read().unread();
        assert_eq!(late.len(), LINES_MAX + 1);
        assert_eq!((&late[0], &late[1..2]), (&MeshLine::Gap, &line(1)[..]));
    }

    #[test]
    fn suspicions_and_refutations_are_counted() {
        let log = MeshLog::default();
        let alive = nodes([view(1, 1, 7700, NodeState::Alive)]);
        let suspect = nodes([view(1, 1, 7700, NodeState::Suspect)]);
        for at in [Millis(9), wall_clock()] {
            log.write(diff_views(&alive, &suspect, at));
            log.write(diff_views(&suspect, &alive, at));
        }
        log.write(diff_views(&alive, &suspect, wall_clock()));
        let total = log.total_suspicions();
        assert_eq!((total.raised, total.refuted), (3, 2));
    }
}
