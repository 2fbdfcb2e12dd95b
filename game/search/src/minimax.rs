//! Minimax searches (max^n with more than two seats): a position has the value of its mover's best move. Priors only
//! select the moves to expand.
//!
//! Both searches evaluate the children of a position together, which gives few, large batches.

use crate::Game;
use crate::transform::{TreeNodeView, argmax, highest};
use crate::tree::{NodeIndex, ROOT, Tree};

/// The nodes to expand, and the number of moves of each.
pub(crate) type Expansion = (Vec<NodeIndex>, usize);

/// Returns the next layer of a fixed-depth search, or `None` if the depth is reached or the remaining budget `left` is
/// too small.
///
/// All nodes of a layer get the same width: the largest that leaves enough budget for the remaining layers.
pub(crate) fn next_layer<G: Game>(tree: &Tree<G>, depth: u32, left: usize) -> Option<Expansion> {
    // A layer is expanded all at once, so the unexpanded nodes are the last layer.
    let indices = 0..tree.len() as NodeIndex;
    let nodes: Vec<NodeIndex> = indices
        .filter(|index| tree.visits(*index) == 1 && tree.node(*index).mover.is_some())
        .collect();
    let reached = tree.path(*nodes.first()?).len() as u32;
    let layers = depth.saturating_sub(reached);
    let width = widest(left / nodes.len(), layers);
    (width > 0).then_some((nodes, width))
}

/// Returns the largest width at which a tree of `layers` layers has at most `positions` nodes below its root.
fn widest(positions: usize, layers: u32) -> usize {
    let size = |width: usize| {
        (0..layers).fold(0usize, |below, _| {
            width.saturating_mul(below.saturating_add(1))
        })
    };
    match layers {
        0 => 0,
        1 => positions,
        _ if layers as usize > positions => 0,
        _ => (1..).take_while(|width| size(*width) <= positions).count(),
    }
}

/// Returns the leaf of the principal variation, skipping closed nodes. Returns `None` if nothing is left to expand.
pub(crate) fn principal_leaf<G: Game>(tree: &Tree<G>) -> Option<NodeIndex> {
    let mut at = ROOT;
    while !tree.node(at).closed {
        if tree.visits(at) == 1 {
            return Some(at);
        }
        let open = tree.children(at).filter(|(it, _)| !tree.node(*it).closed);
        at = first_best(open.map(|(child, branch)| (child, branch.q)))?;
    }
    None
}

/// Returns the first of the items with the greatest value.
fn first_best<T>(items: impl Iterator<Item = (T, f64)>) -> Option<T> {
    let best = items.reduce(|best, next| if next.1 > best.1 { next } else { best });
    best.map(|(item, _)| item)
}

/// The moves with the greatest logits, at most `width` of them, the likeliest first.
pub(crate) fn likeliest(logits: &[f64], width: usize) -> Vec<usize> {
    highest(logits, (0..logits.len()).collect(), width)
}

/// Returns the visited move with the highest value. The prior decides ties, and decides if no move was visited.
pub(crate) fn most_valuable(node: TreeNodeView<'_>) -> usize {
    choose(node, |_| true)
}

/// Returns the move to play after a best-first search: the most visited move, unless a move whose exact value is
/// `solved` is better. A rarely visited move may look best only because its refutation has not been found.
pub(crate) fn most_visited_or_solved(
    node: TreeNodeView<'_>,
    solved: impl Fn(usize) -> bool,
) -> usize {
    let visits: Vec<f64> = node.visits.iter().copied().map(f64::from).collect();
    let most = argmax(&visits);
    choose(node, |edge| edge == most || solved(edge))
}

fn choose(node: TreeNodeView<'_>, allowed: impl Fn(usize) -> bool) -> usize {
    let visited = |edge: &usize| node.visits[*edge] > 0 && allowed(*edge);
    let candidates = likeliest(node.logits, node.logits.len());
    let edges = candidates.iter().copied().filter(visited);
    first_best(edges.map(|edge| (edge, node.q[edge]))).unwrap_or(candidates[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two layers have 56 positions at width 7, and 72 at width 8.
    #[test]
    fn widths_fill_the_budget() {
        assert_eq!(widest(64, 2), 7);
        assert_eq!(widest(72, 2), 8);
        assert_eq!(widest(64, 1), 64);
        assert_eq!(widest(2, 3), 0);
        assert_eq!(widest(3, 3), 1);
        assert_eq!(widest(64, 0), 0);
    }

    #[test]
    fn rarely_visited_move_is_chosen_only_if_solved() {
        let node = TreeNodeView {
            logits: &[0.0, 1.0, 2.0],
            visits: &[5, 1, 1],
            q: &[0.6, 0.9, 0.7],
            raw: 0.5,
        };
        assert_eq!(most_visited_or_solved(node, |_| false), 0);
        assert_eq!(most_visited_or_solved(node, |edge| edge == 2), 2);
        assert_eq!(most_valuable(node), 1);
    }
}
