//! The search tree. Nodes are stored in one vector, and children are created on their first visit.
//!
//! Self-play keeps so many trees that they do not fit the processor's caches. So what a descent reads of each child is
//! stored apart from the rest, and children form a list, because few of up to thousands of moves are ever visited.

use std::ops::Range;

use crate::shortlist::Shortlist;
use crate::transform::TreeNodeView;
use crate::{Evaluation, Game, SeatValues};

pub(crate) type NodeIndex = u32;

pub(crate) const ROOT: NodeIndex = 0;

/// The root is never a child, so its index can mark the end of a list of children.
const NO_CHILD: NodeIndex = ROOT;

/// The logit with which an evaluator forbids a move. No difference in value, and no proof, outweighs it.
pub const FORBIDDEN: f64 = -1e9;

/// The amount by which the logit of a refuted move is lowered. It outweighs any difference in value, and refuted moves
/// keep their order.
const REFUTED: f64 = 1e6;

/// True if a move with this logit is not [`FORBIDDEN`]. It may be refuted.
pub fn is_allowed(logit: f64) -> bool {
    logit > FORBIDDEN / 2.0
}

/// True if a move with this logit is neither refuted nor forbidden.
pub(crate) fn is_open(logit: f64) -> bool {
    logit > -REFUTED / 2.0
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    /// The seat to move, or `None` if the result is certain.
    pub mover: Option<usize>,
    pub moves: usize,
    /// Its part of [`Tree::logits`], one per move; empty until evaluated.
    logits: Range<usize>,
    /// The evaluator's values, or the exact result.
    pub raw: SeatValues,
    /// The backed-up value, in this position's seating. Meaningless before the first visit.
    pub value: SeatValues,
    /// True if nothing is left to expand: the game is over, or all visited children are closed. Maintained only by
    /// [`Tree::back_up_best`].
    pub closed: bool,
    /// The sum of the values of all visits.
    sum: SeatValues,
    parent: NodeIndex,
    /// True if the move from the parent swapped seats 0 and 1.
    exchanged: bool,
    first_child: NodeIndex,
}

/// The move that leads to a node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Branch {
    /// The index of the move among the parent's moves.
    pub edge: u32,
    /// The visits of the node, the first being its own evaluation.
    pub visits: u32,
    /// The node's value for the parent's mover, or 0 before the first visit.
    pub q: f64,
    /// The seat that has the parent's mover's value in the node.
    seat: u8,
    /// The parent's child with the next higher `edge`.
    next_sibling: NodeIndex,
}

/// Room for the statistics of all moves of a node.
#[derive(Debug, Default)]
pub(crate) struct EdgeStatistics {
    visits: Vec<u32>,
    q: Vec<f64>,
}

/// All nodes of one search. At most one is added per simulation.
#[derive(Debug, Clone)]
pub(crate) struct Tree<G: Game> {
    nodes: Vec<Node>,
    /// The move to each node. The root has one for its visits.
    branches: Vec<Branch>,
    /// The position of each node, followed by spare positions from earlier searches, whose memory new nodes reuse.
    games: Vec<G>,
    /// The evaluator's logits of all nodes.
    logits: Vec<f64>,
}

impl<G: Game> Tree<G> {
    pub fn new() -> Self {
        Self {
            nodes: Vec::new(),
            branches: Vec::new(),
            games: Vec::new(),
            logits: Vec::new(),
        }
    }

    /// Replaces all nodes by a root, and makes room for `nodes_max` nodes.
    pub fn restart(&mut self, root: G, nodes_max: usize) {
        self.nodes.clear();
        self.nodes.reserve(nodes_max);
        self.nodes.push(Node::new(&root, ROOT, false, None));
        self.branches.clear();
        self.branches.reserve(nodes_max);
        self.branches.push(Branch::default());
        self.logits.clear();
        self.games
            .reserve_exact(nodes_max.saturating_sub(self.games.len()));
        match self.games.first_mut() {
            Some(first) => *first = root,
            None => self.games.push(root),
        }
    }

    /// Starts to fetch what a descent reads of a node.
    pub fn prefetch_node(&self, index: NodeIndex) {
        prefetch(self.logits(index));
        prefetch(self.game(index));
    }

    /// Starts to fetch what the evaluations of `leaves` and the next descent change. After a wait for the evaluator,
    /// the tree has left the processor's caches.
    pub fn prefetch_for(&self, leaves: &[NodeIndex]) {
        prefetch(self.node(ROOT));
        leaves.iter().for_each(|leaf| prefetch(self.node(*leaf)));
        prefetch(&self.branches[..]);
        self.prefetch_spare();
    }

    /// Starts to fetch the position that the next new node overwrites.
    fn prefetch_spare(&self) {
        if let Some(spare) = self.games.get(self.nodes.len()) {
            prefetch(spare);
        }
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn node(&self, index: NodeIndex) -> &Node {
        &self.nodes[index as usize]
    }

    fn node_mut(&mut self, index: NodeIndex) -> &mut Node {
        &mut self.nodes[index as usize]
    }

    pub fn game(&self, index: NodeIndex) -> &G {
        &self.games[index as usize]
    }

    pub fn logits(&self, index: NodeIndex) -> &[f64] {
        &self.logits[self.node(index).logits.clone()]
    }

    pub fn visits(&self, index: NodeIndex) -> u32 {
        self.branches[index as usize].visits
    }

    /// Returns the children of a node in the order of their moves.
    pub fn children(&self, index: NodeIndex) -> impl Iterator<Item = (NodeIndex, &Branch)> {
        let link =
            |child: NodeIndex| (child != NO_CHILD).then(|| (child, &self.branches[child as usize]));
        let first = link(self.node(index).first_child);
        std::iter::successors(first, move |(_, branch)| link(branch.next_sibling))
    }

    pub fn child(&self, index: NodeIndex, edge: usize) -> Option<NodeIndex> {
        let mut children = self.children(index);
        let (child, branch) = children.find(|(_, branch)| branch.edge as usize >= edge)?;
        (branch.edge as usize == edge).then_some(child)
    }

    /// Plays a move that was not played before and adds the position it leads to.
    pub fn add_child(&mut self, index: NodeIndex, edge: usize) -> NodeIndex {
        let node = self.play(index, edge, |_| None);
        self.link(node, edge)
    }

    /// Like [`Self::add_child`], but with proofs. A move below the root that is sure to lose is refuted instead of
    /// added, and then the result is `None`.
    pub fn add_proven_child(&mut self, index: NodeIndex, edge: usize) -> Option<NodeIndex> {
        let node = self.play(index, edge, G::sure_winner);
        let result = (node.mover.is_none()).then(|| node.raw.seats_exchanged(node.exchanged));
        let is_lost =
            |result: SeatValues| self.node(index).mover.is_some_and(|it| result[it] <= 0.0);
        let child = (index == ROOT || !result.is_some_and(is_lost)).then(|| self.link(node, edge));
        if let Some(result) = result {
            self.prove(index, edge, result);
        }
        child
    }

    /// Notes that a move is sure to lead to `result`. That decides its position if it wins, or if it was the last one
    /// that did not lose. The root stays undecided, because it needs a move.
    fn prove(&mut self, index: NodeIndex, edge: usize, result: SeatValues) {
        let Some(mover) = self.node(index).mover else {
            return;
        };
        let is_decided = if result[mover] <= 0.0 {
            self.set_open(index, edge, false);
            !self.logits(index).iter().copied().any(is_open)
        } else {
            result[mover] >= 1.0
        };
        if is_decided && index != ROOT {
            if result[mover] >= 1.0 {
                (0..self.node(index).moves).for_each(|it| self.set_open(index, it, it == edge));
            }
            let Branch { visits, edge, .. } = self.branches[index as usize];
            let node = self.node_mut(index);
            (node.mover, node.raw, node.sum) = (None, result, result.scaled(visits.into()));
            let (parent, result) = (node.parent, result.seats_exchanged(node.exchanged));
            self.prove(parent, edge as usize, result);
        }
    }

    /// Refutes a move, or takes that back. A forbidden move stays so.
    pub fn set_open(&mut self, index: NodeIndex, edge: usize, open: bool) {
        let place = self.node(index).logits.start + edge;
        let logit = &mut self.logits[place];
        if open != is_open(*logit) {
            *logit += if open { REFUTED } else { -REFUTED };
        }
    }

    /// Plays a move into the first spare position, and returns the node for it.
    fn play(
        &mut self,
        index: NodeIndex,
        edge: usize,
        sure_winner: impl FnOnce(&G) -> Option<usize>,
    ) -> Node {
        let child = self.nodes.len() as NodeIndex;
        if self.games.len() == self.nodes.len() {
            self.games.push(self.game(index).clone());
        }
        let (used, spare) = self.games.split_at_mut(child as usize);
        let parent = &used[index as usize];
        prefetch(spare[0].actions());
        let action = parent.actions()[edge];
        let exchanged = parent.exchanges_seats(action);
        spare[0].follow(parent, action);
        let winner = spare[0].mover().and_then(|_| sure_winner(&spare[0]));
        Node::new(&spare[0], index, exchanged, winner)
    }

    fn link(&mut self, node: Node, edge: usize) -> NodeIndex {
        let (child, index, exchanged) =
            (self.nodes.len() as NodeIndex, node.parent, node.exchanged);
        self.nodes.push(node);
        self.prefetch_spare();
        let seat = match self.node(index).mover.unwrap_or(0) {
            mover @ (0 | 1) if exchanged => 1 - mover,
            mover => mover,
        };
        let earlier = self
            .children(index)
            .take_while(|(_, sibling)| (sibling.edge as usize) < edge);
        let link = match earlier.last() {
            Some((sibling, _)) => &mut self.branches[sibling as usize].next_sibling,
            None => &mut self.node_mut(index).first_child,
        };
        let next_sibling = std::mem::replace(link, child);
        self.branches.push(Branch {
            edge: edge as u32,
            seat: seat as u8,
            next_sibling,
            ..Branch::default()
        });
        child
    }

    /// Counts a visit of a node, after which it has `value`.
    fn visit(&mut self, index: NodeIndex, value: SeatValues) {
        self.node_mut(index).value = value;
        let branch = &mut self.branches[index as usize];
        branch.visits += 1;
        branch.q = value[usize::from(branch.seat)];
    }

    /// Stores an evaluation. The caller has checked its length.
    pub fn set_evaluation(&mut self, index: NodeIndex, evaluation: &Evaluation) {
        let start = self.logits.len();
        self.logits.extend_from_slice(&evaluation.logits);
        let node = self.node_mut(index);
        node.logits = start..start + evaluation.logits.len();
        node.raw = evaluation.values;
    }

    /// Backs up a node's evaluation, so that each ancestor's value is the mean over its subtree.
    pub fn back_up_mean(&mut self, index: NodeIndex) {
        let mut values = self.node(index).raw;
        let mut at = index;
        loop {
            self.node_mut(at).sum += values;
            let share = 1.0 / f64::from(self.visits(at) + 1);
            self.visit(at, self.node(at).sum.scaled(share));
            let node = self.node(at);
            if at == ROOT {
                return;
            }
            values = values.seats_exchanged(node.exchanged);
            at = node.parent;
        }
    }

    /// Backs up a newly evaluated node by minimax: each ancestor gets the value of its mover's best visited move.
    pub fn back_up_best(&mut self, index: NodeIndex) {
        self.visit(index, self.node(index).raw);
        let node = self.node_mut(index);
        node.closed = node.mover.is_none();
        let mut at = index;
        while at != ROOT {
            at = self.node(at).parent;
            let (value, closed) = self.best_child(at);
            self.visit(at, value);
            self.node_mut(at).closed = closed;
        }
    }

    /// The value of the mover's best visited move, the first one on ties, and whether all visited ones are closed.
    fn best_child(&self, index: NodeIndex) -> (SeatValues, bool) {
        let node = self.node(index);
        let (mut best, mut closed) = (None::<SeatValues>, true);
        for (child, _) in self.children(index) {
            let Some(values) = self.edge_values(child) else {
                continue;
            };
            closed &= self.node(child).closed;
            let better =
                |best: SeatValues| node.mover.is_some_and(|mover| values[mover] > best[mover]);
            if best.is_none_or(better) {
                best = Some(values);
            }
        }
        (best.unwrap_or(node.raw), closed)
    }

    /// True if a position's value is exact: the game is over, or every move leads to an exact position. A closed node
    /// may still have unexpanded moves.
    pub fn is_solved(&self, index: NodeIndex) -> bool {
        let solved = self
            .children(index)
            .take_while(|(child, _)| self.is_solved(*child));
        self.node(index).mover.is_none() || solved.count() == self.node(index).moves
    }

    /// Returns the value of the move to `child` in the parent's seating, or `None` if it is unvisited.
    pub fn edge_values(&self, child: NodeIndex) -> Option<SeatValues> {
        let node = self.node(child);
        (self.visits(child) > 0).then(|| node.value.seats_exchanged(node.exchanged))
    }

    /// Returns a node as its mover sees it, with the statistics of its moves written to `room`. A node that has no
    /// evaluation shows no moves.
    pub fn view<'a>(&'a self, index: NodeIndex, room: &'a mut EdgeStatistics) -> TreeNodeView<'a> {
        let node = self.node(index);
        let mover = node.mover.unwrap_or(0);
        room.visits.clear();
        room.visits.resize(node.logits.len(), 0);
        room.q.clear();
        room.q.resize(node.logits.len(), 0.0);
        for (_, branch) in self.children(index) {
            room.visits[branch.edge as usize] = branch.visits;
            room.q[branch.edge as usize] = branch.q;
        }
        TreeNodeView {
            logits: self.logits(index),
            visits: &room.visits,
            q: &room.q,
            raw: node.raw[mover],
        }
    }

    /// Overwrites `list` with the shortlist of an evaluated node.
    pub fn shortlist(&self, index: NodeIndex, list: &mut Shortlist) {
        let node = self.node(index);
        let children = self.children(index).map(|(_, branch)| branch);
        let visited = children
            .filter(|branch| branch.visits > 0)
            .map(|branch| (branch.edge as usize, branch.visits, branch.q));
        let raw = node.raw[node.mover.unwrap_or(0)];
        list.fill(self.logits(index), raw, visited);
    }

    /// The moves from the root to a node.
    pub fn path(&self, index: NodeIndex) -> Vec<u32> {
        let mut path = Vec::new();
        let mut at = index;
        while at != ROOT {
            path.push(self.branches[at as usize].edge);
            at = self.node(at).parent;
        }
        path.reverse();
        path
    }
}

impl Node {
    fn new(game: &impl Game, parent: NodeIndex, exchanged: bool, winner: Option<usize>) -> Self {
        let mover = game.mover().filter(|_| winner.is_none());
        let raw = match (winner, mover) {
            (Some(winner), _) => SeatValues::winner(winner),
            (None, Some(_)) => SeatValues::default(),
            (None, None) => game.terminal_values(),
        };
        Self {
            mover,
            moves: game.actions().len(),
            raw,
            parent,
            exchanged,
            first_child: NO_CHILD,
            ..Self::default()
        }
    }
}

/// Starts to fetch the bytes of `value`, but not what they point to.
#[inline]
fn prefetch<T: ?Sized>(value: &T) {
    /// The size of a cache line on most processors, in bytes.
    const LINE: usize = 64;
    /// The processor fetches the rest of a longer value by itself, once it is being read.
    const BYTES_MAX: usize = 1_024;
    /// `branches` counts the cache levels from 0.
    const SECOND_LEVEL: i32 = 1;
    let start = std::ptr::from_ref(value).cast::<u8>();
    for offset in (0..size_of_val(value).min(BYTES_MAX)).step_by(LINE) {
        branches::prefetch_read_data::<u8, SECOND_LEVEL>(start.wrapping_add(offset));
    }
}
