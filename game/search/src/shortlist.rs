//! Gumbel's choice of a move, from the few moves that can be chosen.
//!
//! All unvisited moves of a node have the same completed value, so only the likeliest of them can score best. The
//! formulas of [`ValueTransform`] give the visited moves and that one the same numbers as they would among all moves.
//! The exception is the sum of the softmax, which is only bounded here. If the bounds leave the choice open, the caller
//! must score all moves. So the choice is always exactly the one that the formulas define.

use crate::transform::{TreeNodeView, ValueTransform, maximum};

/// Rounding cannot reverse the order of two numbers that differ by this much and are below [`MAGNITUDE_MAX`].
const CLEAR_LEAD: f64 = 1e-9;
const MAGNITUDE_MAX: f64 = 1e5;

/// The least and the greatest factor between [`rough_exp`] and the exact value.
const ROUGH_EXP_ERRORS: [f64; 2] = [0.999, 1.063];

/// The visited moves of a node in their order, and then its likeliest unvisited move, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Shortlist {
    /// The index of each visited move among all moves.
    edges: Vec<usize>,
    logits: Vec<f64>,
    visits: Vec<u32>,
    q: Vec<f64>,
    raw: f64,
    scores: Vec<f64>,
    /// The logits of all moves, with minus infinity for the visited ones.
    unvisited: Vec<f64>,
}

impl Shortlist {
    /// Lists the moves of a node with these `logits` and this `raw` value. `visited` gives the index, the visits and
    /// the value of its visited moves, in their order.
    pub fn fill(
        &mut self,
        logits: &[f64],
        raw: f64,
        visited: impl Iterator<Item = (usize, u32, f64)>,
    ) {
        self.edges.clear();
        self.logits.clear();
        self.visits.clear();
        self.q.clear();
        self.raw = raw;
        logits.clone_into(&mut self.unvisited);
        for (edge, visits, q) in visited {
            self.edges.push(edge);
            self.unvisited[edge] = f64::NEG_INFINITY;
            self.push(logits[edge], visits, q);
        }
        if self.edges.len() < logits.len() {
            self.push(maximum(&self.unvisited), 0, 0.0);
        }
    }

    fn push(&mut self, logit: f64, visits: u32, q: f64) {
        self.logits.push(logit);
        self.visits.push(visits);
        self.q.push(q);
    }

    pub fn edges(&self) -> &[usize] {
        &self.edges
    }

    /// The listed moves as a node of their own.
    pub fn view(&self) -> TreeNodeView<'_> {
        TreeNodeView {
            logits: &self.logits,
            visits: &self.visits,
            q: &self.q,
            raw: self.raw,
        }
    }

    /// Returns the move with the greatest of the [`ValueTransform::interior_scores`] of the node, or `None` if it is
    /// too close to call.
    pub fn interior_choice(&mut self, transform: &ValueTransform) -> Option<usize> {
        let mut scores = std::mem::take(&mut self.scores);
        transform.write_improved_logits(self.view(), &mut scores);
        let last = scores[scores.len() - 1];
        let best = self.best_listed(&mut scores);
        self.scores = scores;
        if let Some(&edge) = self.edges.get(best?) {
            return Some(edge);
        }
        // The first move wins a tie, and rounding can tie moves that are almost equally likely.
        let lead = self.logits[self.edges.len()];
        let is_close = |logit: &f64| *logit >= lead - CLEAR_LEAD;
        let first = self.unvisited.iter().position(is_close)?;
        (self.unvisited[first] == lead && last.abs() < MAGNITUDE_MAX).then_some(first)
    }

    /// Returns the place in this list of the best move, given the list's improved logits in `weights`.
    fn best_listed(&self, weights: &mut [f64]) -> Option<usize> {
        let (visited, top) = (self.edges.len(), maximum(weights));
        // Visits only lower a score, so the likeliest move wins if it has none.
        if weights.get(visited) == Some(&top) {
            return Some(visited);
        }
        if top.abs() >= MAGNITUDE_MAX {
            return None;
        }
        weights
            .iter_mut()
            .for_each(|weight| *weight = (*weight - top).exp());
        let known: f64 = weights[..visited].iter().sum();
        let rest = weights.get(visited).map_or(0.0, |weight| {
            weight * rough_sum(&self.unvisited, self.logits[visited])
        });
        // Scores are linear in the inverse of the sum, so a move that wins at both bounds also wins between them.
        let [one, other] =
            ROUGH_EXP_ERRORS.map(|error| self.clear_best(weights, known + rest / error));
        one.filter(|_| one == other)
    }

    /// Returns the place of the move that clearly scores best if the weights of all moves add up to `sum`.
    fn clear_best(&self, weights: &[f64], sum: f64) -> Option<usize> {
        let per_visit = sum / f64::from(1 + self.visits.iter().sum::<u32>());
        let (mut best, mut most, mut second) = (0, f64::NEG_INFINITY, f64::NEG_INFINITY);
        for (place, (weight, visits)) in weights.iter().zip(&self.visits).enumerate() {
            let score = weight - f64::from(*visits) * per_visit;
            if score > most {
                (best, most, second) = (place, score, most);
            } else if score > second {
                second = score;
            }
        }
        (most - second > CLEAR_LEAD * sum).then_some(best)
    }
}

/// Sums [`rough_exp`] of how far each logit is below `lead`, in several lanes for the sake of vector instructions.
fn rough_sum(logits: &[f64], lead: f64) -> f64 {
    let (chunks, rest) = logits.as_chunks::<4>();
    let mut lanes = [0.0; 4];
    for chunk in chunks {
        lanes = std::array::from_fn(|i| lanes[i] + rough_exp(chunk[i] - lead));
    }
    let rest = rest.iter().map(|logit| rough_exp(logit - lead));
    rest.chain(lanes).sum()
}

/// Approximates `exp(x)` for `x` up to 0 by straight lines between the powers of two. Below -700 it stays constant.
fn rough_exp(x: f64) -> f64 {
    // The sum has the biased exponent and 20 bits of its fraction in its low 32 bits, which then become the high bits.
    const SHIFT: f64 = (1u64 << 32) as f64 + 1023.0;
    let x = if x > -700.0 { x } else { -700.0 };
    f64::from_bits((x * std::f64::consts::LOG2_E + SHIFT).to_bits() << 32)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::transform::argmax;

    #[test]
    fn rough_exp_keeps_its_bounds() {
        for x in (0..700_000).step_by(7).map(|steps| f64::from(steps) / -1e3) {
            let error = rough_exp(x) / x.exp();
            assert!(
                ROUGH_EXP_ERRORS[0] < error && error < ROUGH_EXP_ERRORS[1],
                "{error} at {x}"
            );
        }
    }

    /// Numbers that are often equal, or so close that a softmax rounds them to the same probability.
    fn close_numbers() -> impl Strategy<Value = f64> {
        prop_oneof![(0..4).prop_map(|steps| f64::from(steps) * 1e-17), -1.0..0.1]
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(5_000) })]

        #[test]
        fn shortlist_agrees_with_all_moves(
            moves in prop::collection::vec((close_numbers(), 0..9u32, close_numbers()), 1..20),
            (raw, scale) in (close_numbers(), prop_oneof![0.0..0.1, Just(1.0), Just(1e9)]),
            (rescale, mix) in any::<(bool, bool)>(),
        ) {
            let logits: Vec<f64> = moves.iter().map(|edge| edge.0).collect();
            let visits: Vec<u32> = moves.iter().map(|edge| edge.1.saturating_sub(6)).collect();
            let q: Vec<f64> = moves.iter().map(|edge| edge.2).collect();
            let all = TreeNodeView { logits: &logits, visits: &visits, q: &q, raw };
            let transform = ValueTransform { scale, rescale, mix, ..ValueTransform::default() };
            let mut list = Shortlist::default();
            let visited = (0..moves.len()).filter(|i| visits[*i] > 0);
            list.fill(&logits, raw, visited.map(|i| (i, visits[i], q[i])));

            if let Some(choice) = list.interior_choice(&transform) {
                prop_assert_eq!(choice, argmax(&transform.interior_scores(all)));
            }
            let noise = vec![0.0; moves.len()];
            let expected = transform.root_scores(all, &noise);
            for (score, edge) in transform.root_scores(list.view(), &noise).iter().zip(list.edges()) {
                prop_assert_eq!(*score, expected[*edge]);
            }
        }
    }

    /// The shortlist would save nothing if it left ordinary choices open.
    #[test]
    fn ordinary_choices_are_made() {
        let logits = [0.3, 1.0, -0.5, 0.7, 0.7];
        let choice = |visits, q| {
            let mut list = Shortlist::default();
            list.fill(&logits, 0.5, [(1, visits, q)].into_iter());
            list.interior_choice(&ValueTransform::default())
        };
        assert_eq!(
            [choice(1, 0.9), choice(1, 0.1), choice(9, 0.5)],
            [Some(1), Some(3), Some(3)]
        );
    }
}
