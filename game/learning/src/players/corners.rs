//! The walls that cut a corner off the board: two markers on a square board, and three on a hexagonal one.
//!
//! A player whose only stack stands behind such a wall takes the rest of the board as one region, and wins.

use std::sync::LazyLock;

use riftmesh_rules::{Board, Cell, CellSet, Geometry};

static WALLS: LazyLock<[Vec<CornerWall>; 4]> = LazyLock::new(|| Board::ALL.map(find_walls));

/// The neighbours of one corner.
pub(super) struct CornerWall {
    pub cells: &'static [Cell],
}

impl CornerWall {
    pub(super) fn all(board: Board) -> &'static [Self] {
        &WALLS[board as usize]
    }

    /// Counts the cells that lack one of these `markers`.
    pub(super) fn gaps(&self, markers: &CellSet) -> usize {
        let cells = self.cells.iter();
        cells.filter(|cell| !markers.contains(**cell)).count()
    }
}

/// The corners are the cells with the fewest neighbours.
fn find_walls(board: Board) -> Vec<CornerWall> {
    let geometry = Geometry::of(board);
    let neighbours = || (0..board.cells() as Cell).map(|cell| geometry.territory_adjacent(cell));
    let fewest = neighbours().map(<[Cell]>::len).min();
    neighbours()
        .filter(|cells| Some(cells.len()) == fewest)
        .map(|cells| CornerWall { cells })
        .collect()
}
