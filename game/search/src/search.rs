//! The search as a state machine.

mod gumbel;

use rand::Rng;
use riftmesh_base::Tactics;

use self::gumbel::Halving;
use crate::transform::{TreeNodeView, ValueTransform, argmax, puct_scores, softmax};
use crate::tree::{EdgeStatistics, NodeIndex, ROOT, Tree, is_open};
use crate::{
    Algorithm, Evaluation, Game, Leaf, PuctSettings, SearchSettings, SeatValues, minimax, noise,
};

/// A search that only time ends has a huge budget, of which it uses little.
const RESERVED_SIMULATIONS_MAX: u32 = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The caller must evaluate [`Search::leaves`] and pass the results to [`Search::resume`].
    Evaluate,
    /// The search is finished. Read [`Search::outcome`].
    Done,
}

/// One search of one decision, in progress.
///
/// The driver calls [`step`](Self::step); while that returns [`Step::Evaluate`], it evaluates
/// [`leaves`](Self::leaves) in any way and at any time and calls [`resume`](Self::resume). Between the two calls
/// the driver may do anything else, such as stepping other searches into the same batch.
///
/// Memory: at most `simulations + 1` positions with their legal moves. After a [`restart`](Self::restart), the largest
/// budget so far counts.
#[derive(Debug, Clone)]
pub struct Search<G: Game> {
    simulations: u32,
    algorithm: Algorithm,
    players: usize,
    tree: Tree<G>,
    /// The root noise: one Gumbel sample per move, or PUCT's Dirichlet sample (empty if disabled). Unused by minimax.
    noise: Vec<f64>,
    halving: Halving,
    /// The [count](Game::count) of each evaluated node that has one, the root's first.
    counts: Vec<(NodeIndex, f64)>,
    /// The leaf reached by each simulation so far.
    leaves: Vec<NodeIndex>,
    /// Nodes waiting for their evaluation.
    pending: Vec<NodeIndex>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct SearchOutcome<A> {
    /// The legal moves of the root, in the game's order; the vectors below are indexed alike.
    pub actions: Vec<A>,
    /// The search's choice, an index into `actions`.
    pub chosen: usize,
    /// The training target, sums to 1. PUCT: the shares of visits. Others: the improved policy.
    pub policy: Vec<f64>,
    pub visits: Vec<u32>,
    /// The value of each move, none where unvisited.
    pub move_values: Vec<Option<SeatValues>>,
    /// The value of the root. Gumbel and PUCT: the mean over all visits, its own evaluation included. Others: the value
    /// at the end of the best line.
    pub values: SeatValues,
    /// The evaluator's values of the root.
    pub raw_values: SeatValues,
    pub nodes: usize,
}

impl<A: Copy> SearchOutcome<A> {
    pub fn action(&self) -> A {
        self.actions[self.chosen]
    }
}

impl<G: Game> Search<G> {
    /// Starts a search from `root`, which must not be a finished game. `rng` is used only for root noise.
    pub fn new(root: G, settings: SearchSettings, rng: &mut impl Rng) -> Self {
        let noise = Self::draw_noise(&root, settings, rng);
        Self::with_noise(root, settings, noise)
    }

    /// Like [`new`](Self::new), but reuses the memory of this search, which saves most allocations.
    #[must_use]
    pub fn restart(self, root: G, settings: SearchSettings, rng: &mut impl Rng) -> Self {
        let noise = Self::draw_noise(&root, settings, rng);
        Self::start(self.tree, root, settings, noise)
    }

    fn draw_noise(root: &G, settings: SearchSettings, rng: &mut impl Rng) -> Vec<f64> {
        let moves = root.actions().len();
        match settings.algorithm {
            Algorithm::Gumbel(gumbel) => noise::gumbel(moves, gumbel.noise_scale, rng),
            Algorithm::Puct(puct) if puct.dirichlet_weight > 0.0 => {
                noise::dirichlet(moves, puct.dirichlet_total, rng)
            }
            Algorithm::Puct(_) | Algorithm::FixedDepth(_) | Algorithm::BestFirst(_) => Vec::new(),
        }
    }

    /// Like [`new`](Self::new), with explicit root noise: one number per legal move, or none if `noise` is empty.
    /// Gumbel adds it to the root logits, PUCT mixes it into the root priors, and minimax ignores it.
    pub fn with_noise(root: G, settings: SearchSettings, noise: Vec<f64>) -> Self {
        Self::start(Tree::new(), root, settings, noise)
    }

    fn start(mut tree: Tree<G>, root: G, settings: SearchSettings, mut noise: Vec<f64>) -> Self {
        let expected = settings.simulations.min(RESERVED_SIMULATIONS_MAX) as usize;
        tree.restart(root, expected + 1);
        let moves = tree.game(ROOT).actions().len();
        assert!(moves > 0, "a search needs a decision, not a finished game");
        assert!(
            noise.is_empty() || noise.len() == moves,
            "{} noise numbers for {moves} moves",
            noise.len()
        );
        if let Algorithm::Gumbel(_) = settings.algorithm {
            noise.resize(moves, 0.0);
        }
        Self {
            simulations: settings.simulations,
            algorithm: settings.algorithm,
            players: tree.game(ROOT).players(),
            tree,
            noise,
            halving: Halving::default(),
            counts: Vec::new(),
            leaves: Vec::with_capacity(expected),
            pending: vec![ROOT],
        }
    }

    /// Runs until evaluations are needed, the budget is spent, or nothing is left to search. Calling it again before
    /// [`resume`](Self::resume) has no effect.
    pub fn step(&mut self) -> Step {
        while self.pending.is_empty() {
            let left = self.simulations as usize - self.leaves.len();
            if left == 0 || !self.start_simulations(left) {
                self.check_choice();
                return Step::Done;
            }
        }
        Step::Evaluate
    }

    /// Starts no further simulation.
    pub fn stop(&mut self) {
        self.simulations = self.leaves.len() as u32;
    }

    /// Begins the next simulations, at most `left`. False when there is nothing to search.
    fn start_simulations(&mut self, left: usize) -> bool {
        let mut room = EdgeStatistics::default();
        let expansion = match self.algorithm {
            Algorithm::Gumbel(settings) => return self.start_gumbel_simulations(&settings),
            Algorithm::Puct(settings) => {
                let edge = self.puct_root_edge(&settings, &mut room);
                self.simulate(edge, Tactics::Off, |tree, at| {
                    let view = tree.view(at, &mut room);
                    argmax(&puct_scores(&settings, view, &softmax(view.logits)))
                });
                return true;
            }
            Algorithm::FixedDepth(settings) => {
                minimax::next_layer(&self.tree, settings.depth, left)
            }
            Algorithm::BestFirst(settings) => {
                let width = left.min(settings.width_max as usize);
                minimax::principal_leaf(&self.tree).map(|node| (vec![node], width))
            }
        };
        let Some((nodes, width)) = expansion else {
            return false;
        };
        for node in nodes {
            for edge in minimax::likeliest(self.tree.logits(node), width) {
                let child = self.tree.add_child(node, edge);
                self.reach(child);
            }
        }
        width > 0
    }

    /// The positions whose evaluations are awaited, each with its legal moves.
    pub fn leaves(&self) -> impl ExactSizeIterator<Item = Leaf<'_, G>> {
        self.pending.iter().map(|index| {
            let game = self.tree.game(*index);
            Leaf {
                game,
                actions: game.actions(),
            }
        })
    }

    /// Supplies the evaluations of [`leaves`](Self::leaves), in order. Panics if the number of evaluations or logits is
    /// wrong or a value is not finite, because a broken evaluator would corrupt the search.
    pub fn resume(&mut self, evaluations: impl IntoIterator<Item = Evaluation>) {
        let mut evaluations = evaluations.into_iter();
        self.resume_with(&mut Evaluation::default(), |room| {
            match evaluations.next() {
                Some(evaluation) => *room = evaluation,
                None => panic!("fewer evaluations than leaves"),
            }
        });
        assert!(evaluations.next().is_none(), "more evaluations than leaves");
    }

    /// Like [`resume`](Self::resume), but `next` writes each evaluation to `room`, which saves allocations.
    pub fn resume_with(&mut self, room: &mut Evaluation, mut next: impl FnMut(&mut Evaluation)) {
        self.tree.prefetch_for(&self.pending);
        let mut pending = std::mem::take(&mut self.pending);
        for index in pending.drain(..) {
            next(room);
            self.check_evaluation(index, room);
            self.add_count(index, room);
            self.tree.set_evaluation(index, room);
            self.back_up(index);
        }
        self.pending = pending;
    }

    /// The result so far; final after [`Step::Done`]. Panics if the root was not evaluated yet.
    pub fn outcome(&self) -> SearchOutcome<G::Action> {
        let root = self.tree.node(ROOT);
        assert!(
            self.tree.visits(ROOT) > 0,
            "the root has not been evaluated"
        );
        let mut room = EdgeStatistics::default();
        let view = self.tree.view(ROOT, &mut room);
        let improved = || ValueTransform::default().improved_policy(view);
        let (chosen, policy) = match self.algorithm {
            Algorithm::Gumbel(settings) => self.gumbel_result(&settings, view),
            Algorithm::Puct(_) => puct_result(view),
            Algorithm::FixedDepth(_) => (minimax::most_valuable(view), improved()),
            Algorithm::BestFirst(_) => {
                let solved = |edge| {
                    let child = self.tree.child(ROOT, edge);
                    child.is_some_and(|child| self.tree.is_solved(child))
                };
                (minimax::most_visited_or_solved(view, solved), improved())
            }
        };
        let mut move_values = vec![None; view.visits.len()];
        for (child, branch) in self.tree.children(ROOT) {
            move_values[branch.edge as usize] = self.tree.edge_values(child);
        }
        // The evaluator expects the gain or loss of a good move already, so the count of the chosen one is taken back.
        let child = self.tree.child(ROOT, chosen);
        let change = child.map_or(0.0, |it| self.count_since_root(it));
        for values in move_values.iter_mut().flatten() {
            *values = values.with_odds_raised(-change);
        }
        if let Some(winner) = self.halving.winner {
            let decided =
                (0..view.logits.len()).filter(|it| *it == chosen || is_open(view.logits[*it]));
            decided.for_each(|it| move_values[it] = Some(SeatValues::winner(winner)));
        }
        SearchOutcome {
            actions: self.tree.game(ROOT).actions().to_vec(),
            chosen,
            policy,
            move_values,
            visits: view.visits.to_vec(),
            values: root.value.with_odds_raised(-change),
            raw_values: root.raw,
            nodes: self.tree.len(),
        }
    }

    /// For each simulation begun so far, the path it took: indices into the legal moves of each position, ending
    /// at the position first reached or at a finished game.
    pub fn paths(&self) -> impl Iterator<Item = Vec<u32>> {
        self.leaves.iter().map(|leaf| self.tree.path(*leaf))
    }

    /// Returns the expected line of play: the root's move with index `first`, then the most visited moves.
    pub fn principal_variation(&self, first: usize) -> Vec<G::Action> {
        let mut line = vec![self.tree.game(ROOT).actions()[first]];
        let mut room = EdgeStatistics::default();
        let mut next = self.tree.child(ROOT, first);
        while let Some(at) = next {
            let node = self.tree.view(at, &mut room);
            // Finished games and positions that await their evaluation have no logits.
            let rank = |edge: &usize| (is_open(node.logits[*edge]), node.visits[*edge]);
            let by_logit = |a: &usize, b: &usize| node.logits[*a].total_cmp(&node.logits[*b]);
            let best =
                (0..node.logits.len()).max_by(|a, b| rank(a).cmp(&rank(b)).then(by_logit(a, b)));
            line.extend(best.map(|edge| self.tree.game(at).actions()[edge]));
            next = best.and_then(|edge| self.tree.child(at, edge));
        }
        line
    }

    fn check_evaluation(&self, index: NodeIndex, evaluation: &Evaluation) {
        let moves = self.tree.node(index).moves;
        assert_eq!(
            evaluation.logits.len(),
            moves,
            "an evaluation has one logit per legal move"
        );
        let values = evaluation.values.seats(self.players);
        // Unlike `all`, this does not stop early, and so it compiles to vector instructions.
        let numbers = evaluation.logits.iter().chain(values);
        let finite = numbers.fold(true, |finite, number| finite & (number.abs() <= f64::MAX));
        assert!(
            finite,
            "an evaluation has a number that is not finite: {values:?}, {:?}",
            evaluation.logits
        );
    }

    fn puct_root_edge(&self, settings: &PuctSettings, room: &mut EdgeStatistics) -> usize {
        let view = self.tree.view(ROOT, room);
        let mut priors = softmax(view.logits);
        for (prior, noise) in priors.iter_mut().zip(&self.noise) {
            *prior += settings.dirichlet_weight * (noise - *prior);
        }
        argmax(&puct_scores(settings, view, &priors))
    }

    /// Descends from the root through `edge` to a new position, which is queued for evaluation, or to a certain result,
    /// which is backed up immediately. `choose` selects the moves below the root.
    fn simulate(
        &mut self,
        edge: usize,
        tactics: Tactics,
        mut choose: impl FnMut(&Tree<G>, NodeIndex) -> usize,
    ) {
        let (mut at, mut edge) = (ROOT, edge);
        let leaf = loop {
            match self.tree.child(at, edge) {
                Some(child) => at = child,
                None if tactics == Tactics::Off => break self.tree.add_child(at, edge),
                // A refuted move costs no evaluation, so the simulation goes on with another.
                None => {
                    if let Some(child) = self.tree.add_proven_child(at, edge) {
                        break child;
                    }
                }
            }
            if self.tree.node(at).mover.is_none() {
                break at;
            }
            self.tree.prefetch_node(at);
            edge = choose(&self.tree, at);
        };
        self.reach(leaf);
    }

    /// Counts a simulation that ended at `leaf`.
    fn reach(&mut self, leaf: NodeIndex) {
        self.leaves.push(leaf);
        if self.tree.node(leaf).mover.is_none() {
            self.back_up(leaf);
        } else {
            self.pending.push(leaf);
        }
    }

    fn back_up(&mut self, index: NodeIndex) {
        match self.algorithm {
            Algorithm::Gumbel(_) | Algorithm::Puct(_) => self.tree.back_up_mean(index),
            Algorithm::FixedDepth(_) | Algorithm::BestFirst(_) => self.tree.back_up_best(index),
        }
    }
}

/// The most visited move, and the shares of visits; the priors when nothing was visited.
fn puct_result(view: TreeNodeView<'_>) -> (usize, Vec<f64>) {
    let total: u32 = view.visits.iter().sum();
    if total == 0 {
        let priors = softmax(view.logits);
        return (argmax(&priors), priors);
    }
    let share = |visits: &u32| f64::from(*visits) / f64::from(total);
    let policy: Vec<f64> = view.visits.iter().map(share).collect();
    (argmax(&policy), policy)
}
