//! The search tree. Nodes are stored in one vector, and children are created on their first visit.

use crate::evaluator::Evaluation;
use crate::game::Game;
use crate::values::SeatValues;

/// An index into the tree's nodes.
pub(crate) type NodeIndex = u32;

pub(crate) const ROOT: NodeIndex = 0;

/// The root is never a child, so its index can mark a move without a child.
const NO_CHILD: NodeIndex = ROOT;

/// A position that was reached.
#[derive(Debug, Clone)]
pub(crate) struct Node<G: Game> {
    pub game: G,
    /// The seat to move, or `None` if the game is over.
    pub mover: Option<usize>,
    /// Legal moves; empty when the game is over.
    pub actions: Vec<G::Action>,
    /// The evaluator's logits, one per move; empty until evaluated.
    pub logits: Vec<f64>,
    /// The evaluator's values, or the exact result.
    pub raw: SeatValues,
    /// The backed-up value, in this position's seating. Meaningless before the first visit.
    pub value: SeatValues,
    /// Visits, the first being the node's own evaluation.
    pub visits: u32,
    /// True if nothing is left to expand: the game is over, or all visited children are closed. Maintained only by
    /// [`Tree::back_up_best`].
    pub closed: bool,
    /// The sum of the values of all visits.
    sum: SeatValues,
    parent: NodeIndex,
    /// The parent's move that leads here, by its index.
    pub edge: u32,
    /// True if the move from the parent swapped seats 0 and 1.
    exchanged: bool,
    children: Vec<NodeIndex>,
}

/// All nodes of one search. At most one is added per simulation.
#[derive(Debug, Clone)]
pub(crate) struct Tree<G: Game> {
    nodes: Vec<Node<G>>,
}

impl<G: Game> Tree<G> {
    pub fn new(game: G, nodes_max: usize) -> Self {
        let mut nodes = Vec::with_capacity(nodes_max);
        nodes.push(Node::new(game, ROOT, 0, false));
        Self { nodes }
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn node(&self, index: NodeIndex) -> &Node<G> {
        &self.nodes[index as usize]
    }

    fn node_mut(&mut self, index: NodeIndex) -> &mut Node<G> {
        &mut self.nodes[index as usize]
    }

    /// Returns the child for a move, if it exists.
    pub fn child(&self, index: NodeIndex, edge: usize) -> Option<NodeIndex> {
        match self.node(index).children[edge] {
            NO_CHILD => None,
            child => Some(child),
        }
    }

    /// Plays a move that was not played before and adds the position it leads to.
    pub fn add_child(&mut self, index: NodeIndex, edge: usize) -> NodeIndex {
        let parent = self.node(index);
        let action = parent.actions[edge];
        let exchanged = parent.game.exchanges_seats(action);
        let mut game = parent.game.clone();
        game.play(action);
        let child = self.nodes.len() as NodeIndex;
        self.nodes
            .push(Node::new(game, index, edge as u32, exchanged));
        self.node_mut(index).children[edge] = child;
        child
    }

    /// Stores an evaluation. The caller has checked its length.
    pub fn set_evaluation(&mut self, index: NodeIndex, evaluation: Evaluation) {
        let node = self.node_mut(index);
        node.logits = evaluation.logits;
        node.raw = evaluation.values;
    }

    /// Backs up a node's evaluation, so that each ancestor's value is the mean over its subtree.
    pub fn back_up_mean(&mut self, index: NodeIndex) {
        let mut values = self.node(index).raw;
        let mut at = index;
        loop {
            let node = self.node_mut(at);
            node.sum += values;
            node.visits += 1;
            node.value = node.sum.scaled(1.0 / f64::from(node.visits));
            if at == ROOT {
                return;
            }
            values = values.seats_exchanged(node.exchanged);
            at = node.parent;
        }
    }

    /// Backs up a newly evaluated node by minimax: each ancestor gets the value of its mover's best visited move.
    pub fn back_up_best(&mut self, index: NodeIndex) {
        let node = self.node_mut(index);
        node.value = node.raw;
        node.visits = 1;
        node.closed = node.mover.is_none();
        let mut at = index;
        while at != ROOT {
            at = self.node(at).parent;
            let (value, closed) = self.best_child(at);
            let node = self.node_mut(at);
            node.value = value;
            node.closed = closed;
            node.visits += 1;
        }
    }

    /// The value of the mover's best visited move, the first one on ties, and whether all visited ones are closed.
    fn best_child(&self, index: NodeIndex) -> (SeatValues, bool) {
        let node = self.node(index);
        let (mut best, mut closed) = (None::<SeatValues>, true);
        for edge in 0..node.actions.len() {
            let (Some(values), Some(child)) =
                (self.edge_values(index, edge), self.child(index, edge))
            else {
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
        let node = self.node(index);
        let solved = |edge| {
            let child = self.child(index, edge);
            child.is_some_and(|child| self.is_solved(child))
        };
        node.mover.is_none() || (0..node.actions.len()).all(solved)
    }

    /// Returns the value of a move in the parent's seating, or `None` if it is unvisited.
    pub fn edge_values(&self, index: NodeIndex, edge: usize) -> Option<SeatValues> {
        let child = self.node(self.child(index, edge)?);
        (child.visits > 0).then(|| child.value.seats_exchanged(child.exchanged))
    }

    /// Returns each move's visit count and its value for the mover, which is 0 if unvisited.
    pub fn edge_statistics(&self, index: NodeIndex) -> (Vec<u32>, Vec<f64>) {
        let node = self.node(index);
        let mut visits = vec![0; node.actions.len()];
        let mut q = vec![0.0; node.actions.len()];
        let Some(mover) = node.mover else {
            return (visits, q);
        };
        for edge in 0..node.actions.len() {
            if let Some(child) = self.child(index, edge) {
                visits[edge] = self.node(child).visits;
                q[edge] = self
                    .edge_values(index, edge)
                    .map_or(0.0, |values| values[mover]);
            }
        }
        (visits, q)
    }

    /// The moves from the root to a node.
    pub fn path(&self, index: NodeIndex) -> Vec<u32> {
        let mut path = Vec::new();
        let mut at = index;
        while at != ROOT {
            let node = self.node(at);
            path.push(node.edge);
            at = node.parent;
        }
        path.reverse();
        path
    }
}

impl<G: Game> Node<G> {
    fn new(game: G, parent: NodeIndex, edge: u32, exchanged: bool) -> Self {
        let mover = game.mover();
        let mut actions = Vec::new();
        let mut raw = SeatValues::default();
        match mover {
            Some(_) => game.actions(&mut actions),
            None => raw = game.terminal_values(),
        }
        let children = vec![NO_CHILD; actions.len()];
        Self {
            game,
            mover,
            actions,
            logits: Vec::new(),
            raw,
            value: SeatValues::default(),
            visits: 0,
            closed: false,
            sum: SeatValues::default(),
            parent,
            edge,
            exchanged,
            children,
        }
    }
}
