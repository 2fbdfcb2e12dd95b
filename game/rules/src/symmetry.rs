//! The rotations and reflections of each board that preserve the rules. Training uses them for data augmentation.
//!
//! Square boards have eight and hexagonal has twelve. hex8 has only four, because the reference engine spreads a
//! region's border on hex8 along the square offsets `(1, 1)` and `(-1, -1)`. One rule is asymmetric on every board: a
//! recovery slide collapses the first run *in axis order*.

use std::iter::successors;
use std::sync::LazyLock;

use crate::{Action, Board, Cell, Geometry, Position};

/// A symmetry of a board: coordinates `(x, y)` go to `(a x + b y, c x + d y)`, seen from the board's centre.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Symmetry {
    board: Board,
    matrix: [i32; 4],
    cells: Vec<Cell>,
}

const IDENTITY: [i32; 4] = [1, 0, 0, 1];
const QUARTER_TURN: [i32; 4] = [0, -1, 1, 0];
const SIXTH_TURN: [i32; 4] = [0, -1, 1, 1];
const HALF_TURN: [i32; 4] = [-1, 0, 0, -1];
const SWAP_AXES: [i32; 4] = [0, 1, 1, 0];

static SYMMETRIES: LazyLock<[Vec<Symmetry>; 4]> = LazyLock::new(|| Board::ALL.map(build));

fn multiply([a, b, c, d]: [i32; 4], [e, f, g, h]: [i32; 4]) -> [i32; 4] {
    [a * e + b * g, a * f + b * h, c * e + d * g, c * f + d * h]
}

/// Returns every rotation of `board`, with and without swapping the axes. The identity comes first.
fn build(board: Board) -> Vec<Symmetry> {
    let (turn, order) = match board {
        Board::Square8 | Board::Square19 => (QUARTER_TURN, 4),
        Board::Hexagonal => (SIXTH_TURN, 6),
        Board::Hex8 => (HALF_TURN, 2),
    };
    generate(board, turn, order).collect()
}

fn generate(board: Board, turn: [i32; 4], order: usize) -> impl Iterator<Item = Symmetry> {
    let turns = successors(Some(IDENTITY), move |&last| Some(multiply(turn, last))).take(order);
    let matrices = turns.flat_map(|matrix| [matrix, multiply(matrix, SWAP_AXES)]);
    matrices.map(move |matrix| Symmetry::new(board, matrix))
}

impl Symmetry {
    fn new(board: Board, matrix: [i32; 4]) -> Self {
        let geometry = Geometry::of(board);
        // Doubled coordinates, so that the centre of an even square board lies on a whole number.
        let centre = geometry.size() as i32 - 1 - 2 * geometry.offset();
        let [a, b, c, d] = matrix;
        let turn = |cell: Cell| {
            let (x, y) = geometry.coordinates(cell);
            let (x, y) = (2 * x - centre, 2 * y - centre);
            geometry.cell_at((a * x + b * y + centre) / 2, (c * x + d * y + centre) / 2)
        };
        let cells = (0..geometry.cells() as Cell).filter_map(turn).collect();
        Self {
            board,
            matrix,
            cells,
        }
    }

    /// The allowed symmetries of `board`, the identity first.
    pub fn of(board: Board) -> &'static [Self] {
        &SYMMETRIES[board as usize]
    }

    pub fn cell(&self, cell: Cell) -> Cell {
        self.cells[usize::from(cell)]
    }

    /// Returns the mapping of all cells, indexed by cell number.
    pub fn cells(&self) -> &[Cell] {
        &self.cells
    }

    fn axis(&self, axis: u8) -> u8 {
        let geometry = Geometry::of(self.board);
        let [a, b, c, d] = self.matrix;
        let (x, y) = geometry.step(geometry.axis_direction(usize::from(axis)));
        let turned = (a * x + b * y, c * x + d * y);
        let same = |&other: &usize| {
            let direction = geometry.axis_direction(other);
            turned == geometry.step(direction)
                || turned == geometry.step(geometry.opposite(direction))
        };
        // Symmetries map axes to axes: one is always found.
        (0..geometry.axes())
            .find(same)
            .map_or(axis, |found| found as u8)
    }

    pub fn position(&self, position: &Position) -> Position {
        position.mapped(&self.cells)
    }

    /// Returns the equivalent of `action` in the transformed position. `action` must be legal in `position`.
    pub fn action(&self, position: &Position, mut action: Action) -> Action {
        let turn = |cell: &mut Cell| *cell = self.cell(*cell);
        let length = position.configuration().line_length();
        match &mut action {
            Action::Place { to: cell, .. }
            | Action::PayLine { from: cell }
            | Action::PayTerritory { from: cell }
            | Action::PayExtraction { from: cell }
            | Action::Eliminate { from: cell } => turn(cell),
            Action::Move { from, to } => [from, to].into_iter().for_each(turn),
            Action::Capture { from, over, to } | Action::ContinueCapture { from, over, to } => {
                [from, over, to].into_iter().for_each(turn)
            }
            Action::RecoverLineAll { from, to, pay }
            | Action::RecoverFallback { from, to, pay }
            | Action::RecoverStrike { from, to, pay } => [from, to, pay].into_iter().for_each(turn),
            Action::RecoverLineWindow {
                from,
                to,
                axis,
                window,
            } => {
                [from, to].into_iter().for_each(turn);
                (*axis, *window) = self.line(*axis, *window, length);
            }
            Action::LineAll { axis, low } => {
                (*axis, *low) = self.line(*axis, *low, position.line_around(*axis, *low).length)
            }
            Action::LineWindow { axis, low } => (*axis, *low) = self.line(*axis, *low, length),
            Action::Territory { wall, low } => {
                *low = self.lowest(position.region_cells(*wall, *low).iter(), *low)
            }
            Action::SkipPlacement
            | Action::NoPlacement
            | Action::Swap
            | Action::SkipCapture
            | Action::SkipRecovery
            | Action::NoMovement
            | Action::NoLine
            | Action::SkipTerritory
            | Action::NoTerritory => {}
        }
        action
    }

    /// Returns the axis and lowest cell of a transformed line.
    fn line(&self, axis: u8, low: Cell, length: usize) -> (u8, Cell) {
        let cells = Geometry::of(self.board).cells_along(axis, low, length);
        (self.axis(axis), self.lowest(cells, low))
    }

    /// Returns the lowest of the transformed `cells`. `one` is any element of `cells`.
    fn lowest(&self, cells: impl Iterator<Item = Cell>, one: Cell) -> Cell {
        cells
            .map(|cell| self.cell(cell))
            .fold(self.cell(one), Cell::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CellSet;

    /// True if `symmetry` maps the `neighbours` of each cell to those of the cell's image.
    fn keeps(symmetry: &Symmetry, neighbours: fn(&Geometry, Cell) -> &[Cell]) -> bool {
        let around = |cell| {
            neighbours(Geometry::of(symmetry.board), cell)
                .iter()
                .copied()
        };
        (0..).zip(&symmetry.cells).all(|(cell, &image)| {
            CellSet::from_iter(around(cell).map(|it| symmetry.cell(it))) == around(image).collect()
        })
    }

    /// Each board has the expected number of distinct symmetries, and each is a permutation that preserves all
    /// adjacency tables.
    #[test]
    fn symmetries_preserve_adjacency() {
        for (board, count) in Board::ALL.into_iter().zip([8, 8, 4, 12]) {
            let symmetries = Symmetry::of(board);
            assert_eq!(symmetries.len(), count);
            for (i, symmetry) in symmetries.iter().enumerate() {
                assert!(symmetries[..i].iter().all(|it| it.cells != symmetry.cells));
                let mut images = symmetry.cells.clone();
                images.sort_unstable();
                assert_eq!(images, Vec::from_iter(0..board.cells() as Cell));
                assert!(keeps(symmetry, Geometry::adjacent));
                assert!(keeps(symmetry, Geometry::territory_adjacent));
                assert!(keeps(symmetry, Geometry::closure_adjacent));
            }
            assert_eq!(symmetries[0].matrix, IDENTITY);
        }
    }

    /// Every rotation or reflection that is not listed breaks an adjacency table. That applies only to 8 of the 12 on
    /// hex8.
    #[test]
    fn no_symmetry_is_missing() {
        for board in Board::ALL {
            let (turn, order) = if board.is_hex() {
                (SIXTH_TURN, 6)
            } else {
                (QUARTER_TURN, 4)
            };
            for symmetry in generate(board, turn, order) {
                let is_listed = Symmetry::of(board).contains(&symmetry);
                let keeps_closure = keeps(&symmetry, Geometry::closure_adjacent);
                assert_eq!(keeps_closure, is_listed, "{board}: {:?}", symmetry.matrix);
            }
        }
    }
}
