//! The root of a Gumbel search: sequential halving among the moves that the rules have not refuted.

use std::cell::Cell;
use std::cmp::Ordering;

use riftmesh_base::Tactics;

use super::Search;
use crate::halving::considered_visits;
use crate::shortlist::Shortlist;
use crate::transform::{TreeNodeView, argmax, highest};
use crate::tree::{EdgeStatistics, NodeIndex, ROOT, is_allowed, is_open};
use crate::{
    Algorithm, Evaluation, Game, GumbelSettings, RootBatching, Scrutiny, SiftLimits, Sifted,
};

/// The budget of the first halving of a search that deepens. Each further one doubles the tree.
const FIRST_BUDGET: u32 = 16;
/// From this budget on, the count also follows the placements of the root, which teaches the policy where to place.
const WIDE_COUNT_SIMULATIONS: u32 = 16;
/// The ends of turns that it may see for each simulation.
const WIDE_COUNT_ENDINGS: u64 = 40;

thread_local! {
    /// All searches of a thread share this memory, so it stays in the processor's cache.
    static SHORTLIST: Cell<Shortlist> = Cell::default();
}

#[derive(Debug, Clone, Default)]
pub(super) struct Halving {
    /// For each simulation of the search, the visits that its root move must have had in its halving.
    schedule: Vec<u32>,
    /// The visits of each root move before the present halving.
    earlier_visits: Vec<u32>,
    is_checked: bool,
    /// The seat that the rules have shown to win after every open move.
    pub(super) winner: Option<usize>,
}

impl<G: Game> Search<G> {
    /// Returns false if there is nothing to search.
    pub(super) fn start_gumbel_simulations(&mut self, settings: &GumbelSettings) -> bool {
        if self.halving.schedule.len() == self.leaves.len() {
            if self.is_won() {
                return false;
            }
            self.plan_halving(settings);
        }
        let (mut list, mut room) = (SHORTLIST.take(), EdgeStatistics::default());
        let transform = &settings.transform;
        for edge in self.due_moves(settings, &mut list) {
            self.simulate(edge, settings.tactics, |tree, at| {
                tree.shortlist(at, &mut list);
                list.interior_choice(transform)
                    .unwrap_or_else(|| argmax(&transform.interior_scores(tree.view(at, &mut room))))
            });
        }
        SHORTLIST.set(list);
        true
    }

    /// Corrects an evaluation by the game's count. Only the change since the root goes into the values: a large lead
    /// then leaves moves apart, and a network that learns from the search does not count it twice.
    pub(super) fn add_count(&mut self, index: NodeIndex, evaluation: &mut Evaluation) {
        let Algorithm::Gumbel(settings) = self.algorithm else {
            return;
        };
        if settings.tactics == Tactics::Off || self.simulations == 0 {
            return;
        }
        let mut wide_endings = 0;
        if index == ROOT && self.simulations >= WIDE_COUNT_SIMULATIONS {
            wide_endings = WIDE_COUNT_ENDINGS * u64::from(self.simulations);
            wide_endings = wide_endings.min(settings.check_steps / 4);
        }
        let game = self.tree.game(index);
        if let Some(count) = game.count(&mut evaluation.logits, wide_endings) {
            self.counts.push((index, count));
            evaluation.values = (evaluation.values).with_odds_raised(self.count_since_root(index));
        }
    }

    pub(super) fn count_since_root(&self, index: NodeIndex) -> f64 {
        let own = self.counts.iter().rfind(|(node, _)| *node == index);
        own.map_or(0.0, |(_, count)| count - self.counts[0].1)
    }

    fn plan_halving(&mut self, settings: &GumbelSettings) {
        let done = self.leaves.len() as u32;
        let mut budget = self.simulations - done;
        if settings.deepens {
            budget = budget.min(done.max(FIRST_BUDGET));
        }
        let width = budget.checked_div(settings.root_visits).unwrap_or(u32::MAX);
        let width = settings.considered_max.min(width.max(2));
        if settings.tactics != Tactics::Off && !self.is_won() {
            // Examining the replies to all considered moves takes as long as a short search, which gains nothing by it.
            let scrutiny = match settings.tactics {
                Tactics::Thorough => Scrutiny::ShortReplies,
                _ => Scrutiny::ShortWins,
            };
            self.sift(settings, SiftLimits::quick(scrutiny, width as usize));
        }
        let mut room = EdgeStatistics::default();
        let root = self.tree.view(ROOT, &mut room);
        let open = root.logits.iter().filter(|logit| is_open(**logit)).count();
        let schedule = considered_visits(width.min(open as u32), budget);
        self.halving.schedule.extend(schedule);
        root.visits.clone_into(&mut self.halving.earlier_visits);
    }

    /// Returns the best root moves that have the scheduled visit count: one move, or the rest of the pass when
    /// batching.
    fn due_moves(&self, settings: &GumbelSettings, list: &mut Shortlist) -> Vec<usize> {
        let rest = &self.halving.schedule[self.leaves.len()..];
        let count = match settings.batching {
            RootBatching::Single => 1,
            RootBatching::Round => rest.iter().take_while(|it| **it == rest[0]).count(),
        };
        let best = |view: TreeNodeView<'_>, edge: &dyn Fn(usize) -> usize, noise: &[f64]| {
            let scores = settings.transform.root_scores(view, noise);
            let is_due =
                |i: &usize| view.visits[*i] == self.halving.earlier_visits[edge(*i)] + rest[0];
            let due = (0..scores.len()).filter(is_due).collect();
            highest(&scores, due, count).into_iter().map(edge).collect()
        };
        if rest[0] == 0 {
            let mut room = EdgeStatistics::default();
            return best(self.tree.view(ROOT, &mut room), &|edge| edge, &self.noise);
        }
        self.tree.shortlist(ROOT, list);
        let noise: Vec<f64> = list.edges().iter().map(|edge| self.noise[*edge]).collect();
        best(list.view(), &|place| list.edges()[place], &noise)
    }

    /// Returns the best move and the improved policy.
    pub(super) fn gumbel_result(
        &self,
        settings: &GumbelSettings,
        root: TreeNodeView<'_>,
    ) -> (usize, Vec<f64>) {
        let best = (0..root.logits.len()).min_by(self.best_first(settings, root));
        (best.unwrap_or(0), settings.transform.improved_policy(root))
    }

    /// Returns the order of the root's moves. The finalists of the halving come first, unless they are refuted.
    fn best_first<'a>(
        &self,
        settings: &GumbelSettings,
        root: TreeNodeView<'a>,
    ) -> impl Fn(&usize, &usize) -> Ordering + use<'a, G> {
        let scores = settings.transform.root_scores(root, &self.noise);
        let open = (0..scores.len()).filter(|i| is_open(root.logits[*i]));
        let most = open.map(|i| root.visits[i]).max().unwrap_or(0);
        // The finalists of a later halving have had unequal shares of the earlier ones.
        let least = most.div_ceil(if settings.deepens { 2 } else { 1 });
        let is_finalist = move |i: usize| is_open(root.logits[i]) && root.visits[i] >= least;
        move |&a, &b| {
            let by_rank = is_finalist(b).cmp(&is_finalist(a));
            let by_score = scores[b].total_cmp(&scores[a]);
            by_rank.then(by_score).then(a.cmp(&b))
        }
    }

    /// Has the rules check the final choice, once.
    pub(super) fn check_choice(&mut self) {
        if let Algorithm::Gumbel(settings) = self.algorithm
            && settings.tactics != Tactics::Off
            && !(self.leaves.is_empty() || self.halving.is_checked || self.is_won())
        {
            self.halving.is_checked = true;
            self.sift(&settings, settings.final_check(self.simulations));
        }
    }

    /// True if the rules have shown that all open moves of the root win.
    fn is_won(&self) -> bool {
        self.halving.winner.is_some() && self.halving.winner == self.tree.node(ROOT).mover
    }

    /// Lets the rules examine the best root moves. If they tell some apart, all others count as refuted.
    fn sift(&mut self, settings: &GumbelSettings, limits: SiftLimits) {
        let mut room = EdgeStatistics::default();
        let root = self.tree.view(ROOT, &mut room);
        let mut order: Vec<_> = (0..root.logits.len())
            .filter(|edge| is_allowed(root.logits[*edge]))
            .collect();
        order.sort_unstable_by(self.best_first(settings, root));
        // A move that the tree has refuted is the last resort of the final choice, because it may only lose later.
        let is_refuted = |edge: &mut usize| root.visits[*edge] > 0 && root.q[*edge] <= 0.0;
        let refuted: Vec<_> = order.extract_if(.., is_refuted).collect();
        let game = self.tree.game(ROOT);
        let mut sifted = game.sift(&order, limits);
        if self.halving.is_checked
            && let Some(&best) = refuted.first()
            && (order.is_empty() || matches!(sifted, Sifted::Lost { .. }))
        {
            sifted = match game.sift(&refuted, limits) {
                Sifted::Nothing => Sifted::Safe(vec![best]),
                sifted => sifted,
            };
        }
        match sifted {
            Sifted::Nothing => {
                if let Some(best) = order.first() {
                    self.tree.set_open(ROOT, *best, true);
                }
            }
            Sifted::Safe(kept) => self.keep_only(&kept),
            Sifted::Winning(kept) => {
                self.keep_only(&kept);
                self.halving.winner = self.tree.node(ROOT).mover;
            }
            Sifted::Lost { winner } => self.halving.winner = Some(winner),
        }
    }

    fn keep_only(&mut self, kept: &[usize]) {
        (0..self.tree.node(ROOT).moves).for_each(|edge| self.tree.set_open(ROOT, edge, false));
        kept.iter()
            .for_each(|edge| self.tree.set_open(ROOT, *edge, true));
    }
}
