//! The policy's ray scores. A move's own logit is read at its origin, where convolutions see little of a long move.
//!
//! So the network also gives each cell a score for landing on it and one for passing it. A move adds the scores of the
//! cells on its path. A placed stack must move at once, so a placement adds the score of the best path from its cell.
//! Paths ignore the pieces; the network learns a low score for passing an obstacle.

use std::hint::select_unpredictable;

use riftmesh_rules::Cell;

use super::channels::larger;
use crate::encode::codec::{ActionPath, Codec};
use crate::encode::frame::Frame;

pub(crate) const RAY_SCORES: usize = 2;
/// The index of the score for landing on a cell.
pub(crate) const LANDING: usize = 0;
/// The index of the score for passing a cell.
pub(crate) const PASSING: usize = 1;

#[derive(Debug, Default)]
pub(crate) struct RayScores {
    /// The network's outputs for each cell.
    pub cells: Vec<[f32; RAY_SCORES]>,
    /// The score of the best path from each cell, or nothing until a placement needs it.
    best: Vec<f32>,
}

impl RayScores {
    /// Adds its score to the logit of each action.
    pub(crate) fn add_to(
        &mut self,
        codec: &Codec,
        actions: impl Iterator<Item = u32>,
        logits: &mut [f32],
    ) {
        self.best.clear();
        for (logit, action) in logits.iter_mut().zip(actions) {
            *logit += match codec.path(action) {
                ActionPath::Cells(path) => self.of(path),
                ActionPath::BestFrom(cell) => {
                    if self.best.is_empty() {
                        self.score_best_paths(codec);
                    }
                    self.best[usize::from(cell)]
                }
            };
        }
    }

    /// Returns the gradients of `cells`, from those of the logits that [`Self::add_to`] last changed.
    pub(crate) fn gradients(
        &self,
        codec: &Codec,
        actions: impl Iterator<Item = (u32, f32)>,
    ) -> Vec<[f32; RAY_SCORES]> {
        let mut cells = vec![[0.0; RAY_SCORES]; self.cells.len()];
        let mut placements = Vec::new();
        for (action, grad) in actions {
            match codec.path(action) {
                ActionPath::Cells(path) => {
                    terms(path).for_each(|(cell, score)| cells[cell][score] += grad);
                }
                ActionPath::BestFrom(cell) => {
                    placements.resize(cells.len(), 0.0);
                    placements[usize::from(cell)] += grad;
                }
            }
        }
        if !placements.is_empty() {
            self.best_paths_back(codec, placements, &mut cells);
        }
        cells
    }

    fn of(&self, path: &'static [Cell]) -> f32 {
        let scores = terms(path).map(|(cell, score)| self.cells[cell][score]);
        scores.sum()
    }

    /// Fills `best` in one pass over each line, because a cell's best path along it extends its neighbour's.
    fn score_best_paths(&mut self, codec: &Codec) {
        self.best.resize(self.cells.len(), f32::NEG_INFINITY);
        for &(edge, inwards) in &codec.lines {
            let (mut next, mut beyond) = (self.cells[usize::from(edge)], f32::NEG_INFINITY);
            for cell in inwards.iter().copied().map(usize::from) {
                beyond = larger(next[LANDING], next[PASSING] + beyond);
                self.best[cell] = larger(self.best[cell], beyond);
                next = self.cells[cell];
            }
        }
    }

    /// Adds each cell's gradient in `placements` to the scores of its best path. Among equal paths, that is the
    /// shortest in the first direction.
    fn best_paths_back(
        &self,
        codec: &Codec,
        mut placements: Vec<f32>,
        grads: &mut [[f32; RAY_SCORES]],
    ) {
        for &(edge, inwards) in &codec.lines {
            let (mut next, mut beyond) = (self.cells[usize::from(edge)], f32::NEG_INFINITY);
            // The best path passes the cells of `inwards` from this one on, and lands before them.
            let mut passed = 0;
            for (step, cell) in inwards.iter().copied().map(usize::from).enumerate() {
                let further = next[PASSING] + beyond;
                passed = select_unpredictable(next[LANDING] < further, passed, step);
                beyond = larger(next[LANDING], further);
                if beyond == self.best[cell] {
                    let grad = std::mem::take(&mut placements[cell]);
                    let landing = inwards[..passed].last().unwrap_or(&edge);
                    grads[usize::from(*landing)][LANDING] += grad;
                    for &cell in &inwards[passed..step] {
                        grads[usize::from(cell)][PASSING] += grad;
                    }
                }
                next = self.cells[cell];
            }
        }
    }
}

/// Returns the cell and the index of each score of a path.
#[inline]
fn terms(path: &'static [Cell]) -> impl Iterator<Item = (usize, usize)> {
    let score = |step| if step == path.len() { LANDING } else { PASSING };
    let steps = path.iter().zip(1..);
    steps.map(move |(&cell, step)| (usize::from(cell), score(step)))
}

/// The squares that all paths lead to, for runtimes that compute with whole tensors. Lists are
/// `[square][direction][distance]`, like the ray planes of each square.
pub(crate) struct RayTable {
    pub directions: usize,
    pub distances: usize,
    /// `None` where a path leaves the board.
    targets: Vec<Option<u16>>,
}

impl RayTable {
    pub(crate) fn new(frame: &Frame) -> Self {
        let codec = Codec::of(frame.board());
        let (directions, distances) = (codec.geometry.directions(), codec.distances);
        let mut targets = vec![None; frame.area() * directions * distances];
        for (cell, &square) in (0..).zip(frame.squares()) {
            for (direction, ray) in codec.geometry.rays(cell).enumerate() {
                let first = (usize::from(square) * directions + direction) * distances;
                for (target, &cell) in targets[first..].iter_mut().zip(ray) {
                    *target = Some(frame.squares()[usize::from(cell)]);
                }
            }
        }
        Self {
            directions,
            distances,
            targets,
        }
    }

    /// Returns the last square of each path, or any square for a path that leaves the board.
    pub(crate) fn targets(&self) -> impl Iterator<Item = usize> {
        (self.targets.iter()).map(|target| target.map_or(0, usize::from))
    }

    /// Returns 1 for each path that stays on the board, and 0 for the others.
    pub(crate) fn on_board(&self) -> Vec<f32> {
        let flag = |target: &Option<u16>| f32::from(target.is_some());
        self.targets.iter().map(flag).collect()
    }

    /// Returns offsets that keep a path which leaves the board from being the best.
    pub(crate) fn penalties(&self) -> Vec<f32> {
        let penalty = |target: &Option<u16>| if target.is_some() { 0.0 } else { -1e4 };
        self.targets.iter().map(penalty).collect()
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_rules::{Action, Board, RuleOptions};

    use super::*;
    use crate::decision::{Choice, Decision};

    /// All paths of a new network are equal.
    #[test]
    fn a_tie_goes_to_one_step_in_the_first_direction() {
        for codec in Board::ALL.map(Codec::of) {
            let mut scores = RayScores {
                cells: vec![[0.0; RAY_SCORES]; codec.cells()],
                ..RayScores::default()
            };
            for cell in 0..codec.cells() as Cell {
                scores.add_to(codec, [cell.into()].into_iter(), &mut [0.0]);
                let first = codec.geometry.rays(cell).flatten().next().unwrap();
                let mut expected = scores.cells.clone();
                expected[usize::from(*first)][LANDING] = 1.0;
                let grads = scores.gradients(codec, [(cell.into(), 1.0)].into_iter());
                assert_eq!(grads, expected);
            }
        }
    }

    /// Landing on 3 of the first row is worth 5, and passing 1 is worth 2. Passing 11 is as good as forbidden.
    #[test]
    fn a_move_adds_its_path_and_a_placement_the_best_one() {
        let start = Decision::start("square8_2p".parse().unwrap(), RuleOptions::default());
        let codec = Codec::of(Board::Square8);
        let index = |action| codec.encode(&start, Choice::Act(action));
        let place = |to| index(Action::Place { to, count: 2 });
        let mut scores = RayScores {
            cells: vec![[0.0; RAY_SCORES]; 64],
            ..RayScores::default()
        };
        scores.cells[3] = [5.0, -1.0];
        scores.cells[1][PASSING] = 2.0;
        scores.cells[11][PASSING] = -9.0;
        let mut gains = |actions: [u32; 4]| {
            let mut logits = [0.0; 4];
            scores.add_to(codec, actions.into_iter(), &mut logits);
            logits
        };
        let moves = [1, 2, 3, 4].map(|to| index(Action::Move { from: 0, to }));
        assert_eq!(gains(moves), [0.0, 2.0, 7.0, 1.0]);
        assert_eq!(gains([index(Action::SkipPlacement); 4]), [0.0; 4]);
        assert_eq!(gains([0, 7, 11, 19].map(place)), [7.0, 5.0, 5.0, 0.0]);
        let grads = scores.gradients(codec, [(place(0), 1.0)].into_iter());
        assert_eq!(grads[..4], [[0.0, 0.0], [0.0, 1.0], [0.0, 1.0], [1.0, 0.0]]);
    }
}
