//! Maps choices to policy indices. Each board has one index space, in which the choices of a decision never collide.
//!
//! An index is `plane * cells + cell`, followed by [`SPECIALS`] indices without a cell. Planes, in order:
//!
//! | planes | cell means |
//! | --- | --- |
//! | place 1, 2 or 3 rings | target |
//! | ray: direction, then distance from 1 | origin of a plain move, capture, chain capture or recovery slide |
//! | whole line: axis | lowest cell of the line |
//! | line window: axis | lowest cell of the window |
//! | pay any cost from a stack | the stack |
//! | territory: no wall, or a wall of the player 0 to 3 seats after the decider | lowest cell of the region |
//!
//! Rays are unique because landing before the first stack is a move and landing beyond it is a capture of that stack.
//! Regions need the colour of their wall because regions of different colours can nest and share their lowest cell.

use std::sync::LazyLock;

use riftmesh_rules::{Action, Board, Cell, Configuration, Geometry, Seat};

use crate::decision::{Choice, Decision};

/// Changes whenever an index changes its meaning. Stored with games and weights.
pub const CODEC_VERSION: u16 = 1;

/// The number of indices without a cell: four skips (placement, capture, recovery, territory), swap, and one unused.
pub const SPECIALS: usize = 6;

/// The number of planes for placements. They come first, and the planes of the rays follow.
pub(crate) const PLACE_PLANES: usize = 3;
const TERRITORY_PLANES: usize = 5;

const SKIP_PLACEMENT: usize = 0;
const SKIP_CAPTURE: usize = 1;
const SKIP_RECOVERY: usize = 2;
const SKIP_TERRITORY: usize = 3;
const SWAP: usize = 4;

static CODECS: LazyLock<[Codec; 4]> = LazyLock::new(|| Board::ALL.map(Codec::new));

/// The cells that a stack or a marker crosses in an action.
pub(crate) enum ActionPath {
    /// The cells after the origin, up to the landing. Empty for an action that moves nothing or leaves the board.
    Cells(&'static [Cell]),
    /// A placement on this cell, whose move is still open.
    BestFrom(Cell),
}

#[derive(Debug)]
pub struct Codec {
    pub(crate) geometry: &'static Geometry,
    cells: usize,
    /// The maximum number of steps along a ray, and so the number of ray planes per direction.
    pub(crate) distances: usize,
    /// Each line of the board, once in each direction: a cell on the edge, and the ray across the board from it.
    /// They are ordered by the direction that leads to that edge.
    pub(crate) lines: Vec<(Cell, &'static [Cell])>,
    /// 2^32 divided by `cells`. Dividing would take longer than the rest of an action's logit.
    reciprocal: u64,
    line_plane: usize,
    window_plane: usize,
    pay_plane: usize,
    territory_plane: usize,
    planes: usize,
}

impl Codec {
    pub fn of(board: Board) -> &'static Self {
        &CODECS[board as usize]
    }

    fn new(board: Board) -> Self {
        let geometry = Geometry::of(board);
        let distances = geometry.size() - 1;
        let line_plane = PLACE_PLANES + geometry.directions() * distances;
        let window_plane = line_plane + geometry.axes();
        let pay_plane = window_plane + geometry.axes();
        let territory_plane = pay_plane + 1;
        let lines_towards = |way| {
            let edge = (0..geometry.cells() as Cell)
                .filter(move |&cell| geometry.ray(cell, way).is_empty());
            edge.map(move |cell| (cell, geometry.ray(cell, geometry.opposite(way))))
        };
        Self {
            lines: (0..geometry.directions()).flat_map(lines_towards).collect(),
            reciprocal: (1u64 << 32).div_ceil(geometry.cells() as u64),
            geometry,
            cells: geometry.cells(),
            distances,
            line_plane,
            window_plane,
            pay_plane,
            territory_plane,
            planes: territory_plane + TERRITORY_PLANES,
        }
    }

    /// Number of planes that have a cell.
    pub fn planes(&self) -> usize {
        self.planes
    }

    pub fn cells(&self) -> usize {
        self.cells
    }

    /// Number of indices: `planes * cells + SPECIALS`.
    pub fn size(&self) -> usize {
        self.planes * self.cells + SPECIALS
    }

    /// Splits an index. The actions without a cell form one more plane.
    #[inline(always)]
    pub(crate) fn plane_and_cell(&self, index: u32) -> (usize, usize) {
        let plane = ((u64::from(index) * self.reciprocal) >> 32) as usize;
        (plane, index as usize - plane * self.cells)
    }

    /// Returns the path of the action with this `index`.
    #[inline(always)]
    pub(crate) fn path(&self, index: u32) -> ActionPath {
        let (plane, cell) = self.plane_and_cell(index);
        let (cell, distances) = (cell as Cell, self.distances as u32);
        if plane < PLACE_PLANES {
            return ActionPath::BestFrom(cell);
        }
        if plane >= self.line_plane {
            return ActionPath::Cells(&[]);
        }
        let ray = (plane - PLACE_PLANES) as u32;
        let cells = self.geometry.ray(cell, (ray / distances) as usize);
        ActionPath::Cells(cells.get(..=(ray % distances) as usize).unwrap_or_default())
    }

    /// Returns for each plane the most similar one that occurs in `other`, whose board has the same directions.
    pub(crate) fn closest_planes(&self, other: Configuration) -> Vec<usize> {
        let known = Self::of(other.board());
        let rays = (0..self.line_plane - PLACE_PLANES).map(|ray| {
            let (direction, distance) = (ray / self.distances, ray % self.distances);
            PLACE_PLANES + direction * known.distances + distance.min(known.distances - 1)
        });
        let last_wall = known.territory_plane + other.players();
        let rest = (known.line_plane..known.planes).map(|plane| plane.min(last_wall));
        (0..PLACE_PLANES).chain(rays).chain(rest).collect()
    }

    /// Returns the index of one of the decision's choices. Panics if `choice` has no index on this board, because
    /// continuing would train on a wrong move.
    pub fn encode(&self, decision: &Decision, choice: Choice) -> u32 {
        let index = match choice {
            Choice::Slide { from, to } => self.ray(from, to),
            Choice::Act(action) => self.action(decision, action),
        };
        let Some(index) = index else {
            panic!("{choice:?} has no index in {}", decision.position());
        };
        index as u32
    }

    pub fn encode_all(&self, decision: &Decision, indices: &mut Vec<u32>) {
        indices.clear();
        self.append(decision, decision.choices(), indices);
    }

    pub fn append(&self, decision: &Decision, choices: &[Choice], indices: &mut Vec<u32>) {
        indices.extend(choices.iter().map(|&choice| match choice {
            // Nearly all choices are placements, which are not worth a call.
            Choice::Act(Action::Place {
                to,
                count: count @ 1..=3,
            }) => self.at(usize::from(count) - 1, to) as u32,
            _ => self.encode(decision, choice),
        }));
    }

    /// Returns the choice with this `index`, or `None` if the decision has no such choice.
    pub fn decode(&self, decision: &Decision, index: u32) -> Option<Choice> {
        let mut choices = decision.choices().iter().copied();
        choices.find(|choice| self.encode(decision, *choice) == index)
    }

    fn action(&self, decision: &Decision, action: Action) -> Option<usize> {
        match action {
            Action::Place { to, count } => {
                let count = usize::from(count);
                (1..=PLACE_PLANES)
                    .contains(&count)
                    .then(|| self.at(count - 1, to))
            }
            Action::Move { from, to }
            | Action::Capture { from, to, .. }
            | Action::ContinueCapture { from, to, .. } => self.ray(from, to),
            Action::LineAll { axis, low } => {
                Some(self.at(self.line_plane + usize::from(axis), low))
            }
            Action::LineWindow { axis, low }
            | Action::RecoverLineWindow {
                axis, window: low, ..
            } => Some(self.at(self.window_plane + usize::from(axis), low)),
            Action::PayLine { from: stack }
            | Action::PayTerritory { from: stack }
            | Action::PayExtraction { from: stack }
            | Action::Eliminate { from: stack }
            | Action::RecoverLineAll { pay: stack, .. }
            | Action::RecoverFallback { pay: stack, .. }
            | Action::RecoverStrike { pay: stack, .. } => Some(self.at(self.pay_plane, stack)),
            Action::Territory { wall, low } => {
                let plane = wall_plane(decision, wall)?;
                Some(self.at(self.territory_plane + plane, low))
            }
            Action::SkipPlacement => Some(self.special(SKIP_PLACEMENT)),
            Action::SkipCapture => Some(self.special(SKIP_CAPTURE)),
            Action::SkipRecovery => Some(self.special(SKIP_RECOVERY)),
            Action::SkipTerritory => Some(self.special(SKIP_TERRITORY)),
            Action::Swap => Some(self.special(SWAP)),
            // These actions are always forced, so they are never a choice.
            Action::NoPlacement | Action::NoMovement | Action::NoLine | Action::NoTerritory => None,
        }
    }

    #[inline]
    fn at(&self, plane: usize, cell: Cell) -> usize {
        plane * self.cells + usize::from(cell)
    }

    fn special(&self, number: usize) -> usize {
        self.planes * self.cells + number
    }

    #[inline]
    fn ray(&self, from: Cell, to: Cell) -> Option<usize> {
        let (direction, distance) = self.geometry.direction_and_distance(from, to)?;
        let plane = PLACE_PLANES + direction * self.distances + distance - 1;
        Some(self.at(plane, from))
    }
}

/// Returns 0 for no wall, otherwise 1 plus the wall owner's seat relative to the decider.
fn wall_plane(decision: &Decision, wall: u8) -> Option<usize> {
    let Some(owner) = wall.checked_sub(1) else {
        return Some(0);
    };
    let players = decision.position().configuration().players();
    let Seat(decider) = decision.decider()?;
    Some(1 + (usize::from(owner) + players - usize::from(decider)) % players)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_index_splits_as_by_division() {
        for codec in Board::ALL.map(Codec::of) {
            for index in 0..codec.size() {
                let expected = (index / codec.cells, index % codec.cells);
                assert_eq!(codec.plane_and_cell(index as u32), expected);
            }
        }
    }

    /// These sizes determine the shapes of stored weights.
    #[test]
    fn sizes_are_pinned() {
        let sizes = Board::ALL.map(|board| (Codec::of(board).planes(), Codec::of(board).size()));
        assert_eq!(
            sizes,
            [(73, 4_678), (161, 58_127), (63, 3_849), (159, 74_577)]
        );
    }
}
