//! A linearizability checker: Wing and Gong's search with Lowe's cache of visited configurations.
//!
//! A history is linearizable if its operations can be ordered so that a plain register returns the observed results.
//! Each acknowledged operation must take effect between its call and its return. An operation with an unknown outcome
//! may take effect at any time after its call, or never.
//!
//! Read-only operations are placed as early as possible, without backtracking: if a valid ordering places a read later,
//! another places it now. The search therefore branches only on writes, however many reads are concurrent.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use crate::register::RegisterOp;

/// An operation with its time interval. Only the ordering of times matters; equal times count as concurrent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timed {
    pub op: RegisterOp,
    pub called: i64,
    /// The time of the return, or `None` for an unknown outcome, which may take effect at any later time or never.
    pub returned: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Linearizability {
    Linearizable,
    /// No valid ordering exists. Holds the index of the operation that blocked the longest partial ordering.
    Violated(usize),
    /// The budget ran out before a decision.
    Exhausted,
}

/// The limits of a search. The problem is NP-complete, so some histories cannot be decided in practice.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// The maximum number of visited configurations. Each is kept in memory.
    pub configurations: usize,
    pub time: Duration,
}

impl Default for Budget {
    /// Enough for a few hundred operations with a dozen unknown outcomes, within about a gibibyte.
    fn default() -> Self {
        Self {
            configurations: 5_000_000,
            time: Duration::from_secs(60),
        }
    }
}

pub fn check(operations: &[Timed], budget: Budget) -> Linearizability {
    let search = Search {
        operations,
        nodes: events(operations),
        placed: vec![0; operations.len().div_ceil(64)],
        state: None,
        trail: Vec::new(),
        seen: HashSet::new(),
    };
    search.run(budget)
}

/// The register's value. It is empty at first.
type State = Option<i64>;

/// The number of configurations between checks of the time limit.
const CLOCK_STRIDE: usize = 4_096;

/// A call or return in a chronological, doubly linked list.
#[derive(Clone, Copy)]
struct Node {
    operation: usize,
    /// The position of this call's return. `None` for a return or a call that never returned.
    returns_at: Option<usize>,
    is_call: bool,
    previous: usize,
    next: usize,
}

/// The position of the sentinel, which is both the head and the end of the list.
const HEAD: usize = 0;

struct Search<'a> {
    operations: &'a [Timed],
    nodes: Vec<Node>,
    /// A bit set of the placed operations.
    placed: Vec<u64>,
    state: State,
    /// The placed calls, each with the preceding state (`None` for read-only operations).
    trail: Vec<(usize, Option<State>)>,
    /// The visited configurations: the placed operations and the state after each write.
    seen: HashSet<(Vec<u64>, State)>,
}

impl Search<'_> {
    fn run(mut self, budget: Budget) -> Linearizability {
        let began = Instant::now();
        let mut deepest = (0, 0);
        self.place_reads();
        let mut at = self.nodes[HEAD].next;
        loop {
            // All acknowledged operations are placed. The remaining operations may never have taken effect.
            if at == HEAD {
                return Linearizability::Linearizable;
            }
            let node = self.nodes[at];
            if node.is_call {
                if !self.place(at) {
                    at = node.next;
                    continue;
                }
                let is_late =
                    self.seen.len().is_multiple_of(CLOCK_STRIDE) && began.elapsed() > budget.time;
                if self.seen.len() > budget.configurations || is_late {
                    return Linearizability::Exhausted;
                }
                self.place_reads();
                at = self.nodes[HEAD].next;
                continue;
            }
            // This operation returned without having been placed, so backtrack.
            if self.trail.len() >= deepest.0 {
                deepest = (self.trail.len(), node.operation);
            }
            match self.backtrack() {
                Some(call) => at = self.nodes[call].next,
                None => return Linearizability::Violated(deepest.1),
            }
        }
    }

    /// Places a call if its observed result is possible and it leads to an unvisited configuration.
    fn place(&mut self, call: usize) -> bool {
        let operation = self.nodes[call].operation;
        let after = self.operations[operation].op.step(self.state);
        flip(&mut self.placed, operation);
        let new = after.filter(|after| self.seen.insert((self.placed.clone(), *after)));
        let Some(after) = new else {
            flip(&mut self.placed, operation);
            return false;
        };
        let before = std::mem::replace(&mut self.state, after);
        self.trail.push((call, Some(before)));
        self.lift(call);
        true
    }

    /// Places every read-only operation that may come next and matches the current state.
    fn place_reads(&mut self) {
        let mut at = self.nodes[HEAD].next;
        while at != HEAD && self.nodes[at].is_call {
            let node = self.nodes[at];
            let op = self.operations[node.operation].op;
            at = if op.is_read_only() && op.step(self.state).is_some() {
                flip(&mut self.placed, node.operation);
                self.trail.push((at, None));
                self.lift(at);
                // `next` may have been this call's return, which is now unlinked.
                self.nodes[node.previous].next
            } else {
                node.next
            };
        }
    }

    /// Undoes the last choice and the reads placed after it. Returns the chosen call, or `None` if there is none.
    fn backtrack(&mut self) -> Option<usize> {
        loop {
            let (call, before) = self.trail.pop()?;
            flip(&mut self.placed, self.nodes[call].operation);
            self.unlift(call);
            if let Some(before) = before {
                self.state = before;
                return Some(call);
            }
        }
    }

    fn lift(&mut self, call: usize) {
        self.unlink(call);
        if let Some(position) = self.nodes[call].returns_at {
            self.unlink(position);
        }
    }

    /// Reverses `lift`. Lifts must be undone in reverse order, so that the stored links are still valid.
    fn unlift(&mut self, call: usize) {
        if let Some(position) = self.nodes[call].returns_at {
            self.relink(position);
        }
        self.relink(call);
    }

    fn unlink(&mut self, position: usize) {
        let Node { previous, next, .. } = self.nodes[position];
        self.nodes[previous].next = next;
        self.nodes[next].previous = previous;
    }

    fn relink(&mut self, position: usize) {
        let Node { previous, next, .. } = self.nodes[position];
        self.nodes[previous].next = position;
        self.nodes[next].previous = position;
    }
}

/// Builds the chronological list of calls and returns, starting with the sentinel.
fn events(operations: &[Timed]) -> Vec<Node> {
    // Calls before returns at equal times, so that touching intervals are concurrent.
    let mut events: Vec<(i64, bool, usize)> = Vec::new();
    for (i, operation) in operations.iter().enumerate() {
        events.push((operation.called, false, i));
        if let Some(at) = operation.returned {
            events.push((at.max(operation.called), true, i));
        }
    }
    events.sort_unstable();
    let count = events.len() + 1;
    let link = |position: usize, operation, is_call| Node {
        operation,
        returns_at: None,
        is_call,
        previous: (position + count - 1) % count,
        next: (position + 1) % count,
    };
    let mut nodes = vec![link(HEAD, usize::MAX, false)];
    let mut called_at = vec![HEAD; operations.len()];
    for (_, is_return, operation) in events {
        let position = nodes.len();
        if is_return {
            nodes[called_at[operation]].returns_at = Some(position);
        } else {
            called_at[operation] = position;
        }
        nodes.push(link(position, operation, !is_return));
    }
    nodes
}

fn flip(bits: &mut [u64], at: usize) {
    bits[at / 64] ^= 1 << (at % 64);
}
