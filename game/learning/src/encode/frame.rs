//! Places a board on the square frame that the network computes on.

use std::sync::LazyLock;

use riftmesh_rules::Board;

/// The number of taps (positions) in a 3x3 kernel. In row-major order, a tap's index is `3 * (dy + 1) + (dx + 1)`.
pub const TAPS: usize = 9;

/// The square grid that a board is embedded in. A square board fills it. Cell (x, y) of a hexagon of radius R is at
/// column `x + R` and row `y + R` of a grid of side `2R + 1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    board: Board,
    side: usize,
    squares: Vec<u16>,
    taps: [bool; TAPS],
}

static FRAMES: LazyLock<[Frame; 4]> = LazyLock::new(|| Board::ALL.map(Frame::new));

impl Frame {
    pub fn of(board: Board) -> &'static Self {
        &FRAMES[board as usize]
    }

    fn new(board: Board) -> Self {
        let (side, radius) = match board {
            Board::Square8 => (8, None),
            Board::Square19 => (19, None),
            Board::Hex8 => (9, Some(4)),
            Board::Hexagonal => (25, Some(12)),
        };
        let is_on_board = |square: &u16| {
            let diagonal = square % side + square / side;
            radius.is_none_or(|radius| (radius..=3 * radius).contains(&diagonal))
        };
        // A hexagon's six neighbours are its 3x3 window without (1, 1) and (-1, -1). Hex8 keeps those two taps,
        // because there the border of a region spreads along them.
        let mut taps = [true; TAPS];
        if board == Board::Hexagonal {
            (taps[0], taps[TAPS - 1]) = (false, false);
        }
        Self {
            board,
            side: side.into(),
            squares: (0..side * side).filter(is_on_board).collect(),
            taps,
        }
    }

    pub fn board(&self) -> Board {
        self.board
    }

    pub fn side(&self) -> usize {
        self.side
    }

    pub fn area(&self) -> usize {
        self.side * self.side
    }

    pub fn cells(&self) -> usize {
        self.squares.len()
    }

    /// The square (row-major) of each cell, ascending.
    pub fn squares(&self) -> &[u16] {
        &self.squares
    }

    /// For each tap of a 3x3 kernel, true if it connects neighbouring cells.
    pub fn taps(&self) -> [bool; TAPS] {
        self.taps
    }

    /// Returns one value per square: 1 on the board and 0 elsewhere.
    pub fn mask(&self) -> Vec<f32> {
        let mut mask = vec![0.0; self.area()];
        for &square in &self.squares {
            mask[usize::from(square)] = 1.0;
        }
        mask
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexagon_cell_numbers_match_the_rules() {
        let hex8 = Frame::of(Board::Hex8);
        assert_eq!((hex8.side(), hex8.cells()), (9, 61));
        // Cell 0 is (0, -4), cell 5 is (-1, -3), cell 30 is (0, 0).
        assert_eq!(hex8.squares()[0], 4);
        assert_eq!(hex8.squares()[5], 9 + 3);
        assert_eq!(hex8.squares()[30], 4 * 9 + 4);
        let hexagonal = Frame::of(Board::Hexagonal);
        assert_eq!((hexagonal.side(), hexagonal.cells()), (25, 469));
        assert!(!hexagonal.taps()[0] && hexagonal.taps()[1] && !hexagonal.taps()[8]);
    }
}
