//! Static tables of each board, built once: coordinates, rays, neighbours, axes (`docs/concepts/ringrift.md`, Boards).

use std::iter::successors;
use std::sync::LazyLock;

use crate::{Board, Cell};

/// Steps `(dx, dy)` of the square boards, in the order of the rules.
const SQUARE_STEPS: [(i32, i32); 8] = [
    (1, 0),
    (1, 1),
    (0, 1),
    (-1, 1),
    (-1, 0),
    (-1, -1),
    (0, -1),
    (1, -1),
];
/// The steps that hold a region together on the square boards.
const STRAIGHT_STEPS: [(i32, i32); 4] = [(1, 0), (0, 1), (-1, 0), (0, -1)];
/// Steps of the hexagonal boards in axial coordinates, in the order of the rules.
const HEX_STEPS: [(i32, i32); 6] = [(1, 0), (0, 1), (-1, 1), (-1, 0), (0, -1), (1, -1)];
/// For each line axis in the order of the rules, the direction in which cell numbers rise.
const SQUARE_AXES: [usize; 4] = [0, 2, 1, 3];
const HEX_AXES: [usize; 3] = [0, 2, 1];

static GEOMETRIES: LazyLock<[Geometry; 4]> = LazyLock::new(|| Board::ALL.map(Geometry::build));

/// A row of cells with consecutive numbers, for scanning a board row by row.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// Number of its first cell.
    pub start: usize,
    /// Number of cells, at most 25.
    pub length: usize,
    /// Column of its first cell, counted from the leftmost column of the board.
    pub column: usize,
}

/// The tables of one board. Everything is indexed by the number of a cell, a direction or an axis. The order of the
/// axes decides some recovery slides.
#[derive(Debug)]
pub struct Geometry {
    board: Board,
    coordinates: Vec<(i8, i8)>,
    rows: Vec<Row>,
    steps: &'static [(i32, i32)],
    /// The direction and the distance of each offset that lies on a ray, by its [`offset_index`].
    bearings: Vec<Option<(u8, u8)>>,
    axes: &'static [usize],
    /// All rays, by cell and then by direction.
    rays: CellLists,
    adjacent: CellLists,
    territory: CellLists,
    closure: CellLists,
}

/// Lists of cells, one after another.
#[derive(Debug)]
struct CellLists {
    cells: Vec<Cell>,
    /// The start of each list in `cells`; one more entry closes the last list.
    starts: Vec<u32>,
}

impl CellLists {
    fn build(lists: impl Iterator<Item = impl Iterator<Item = Cell>>) -> Self {
        let (mut cells, mut starts) = (Vec::new(), vec![0]);
        for list in lists {
            cells.extend(list);
            starts.push(cells.len() as u32);
        }
        Self { cells, starts }
    }

    #[inline]
    fn get(&self, index: usize) -> &[Cell] {
        &self.cells[self.starts[index] as usize..self.starts[index + 1] as usize]
    }
}

impl Geometry {
    pub fn of(board: Board) -> &'static Self {
        &GEOMETRIES[board as usize]
    }

    fn build(board: Board) -> Self {
        let (steps, axes, territory_steps): (&[_], &[_], &[_]) = if board.is_hex() {
            (&HEX_STEPS, &HEX_AXES, &HEX_STEPS)
        } else {
            (&SQUARE_STEPS, &SQUARE_AXES, &STRAIGHT_STEPS)
        };
        // The reference engine applies the square offsets to hex8's axial coordinates too, and nothing on hexagonal.
        let closure_steps: &[_] = match board {
            Board::Hexagonal => &[],
            _ => &SQUARE_STEPS,
        };
        let (rows, offset) = (rows(board), radius(board).unwrap_or(0));
        let mut coordinates = Vec::new();
        for (y, row) in (-offset as i8..).zip(&rows) {
            let first = row.column as i8 - offset as i8;
            coordinates.extend((first..).take(row.length).map(|x| (x, y)));
        }
        let step = |cell: Cell, &(dx, dy): &(i32, i32)| {
            let (x, y) = coordinates[usize::from(cell)];
            cell_at(&rows, offset, i32::from(x) + dx, i32::from(y) + dy)
        };
        let cells = || 0..board.cells() as Cell;
        let neighbours = |steps: &[(i32, i32)]| {
            CellLists::build(cells().map(|cell| steps.iter().filter_map(move |by| step(cell, by))))
        };
        let ray = |cell, by| successors(step(cell, by), move |&cell| step(cell, by));
        let rays = cells().flat_map(|cell| steps.iter().map(move |by| ray(cell, by)));
        Self {
            board,
            steps,
            bearings: bearings(steps),
            axes,
            rays: CellLists::build(rays),
            adjacent: neighbours(steps),
            territory: neighbours(territory_steps),
            closure: neighbours(closure_steps),
            coordinates,
            rows,
        }
    }

    pub fn board(&self) -> Board {
        self.board
    }

    pub fn cells(&self) -> usize {
        self.coordinates.len()
    }

    /// Coordinates `(x, y)` of `cell`: from 0 on squares, axial around the centre on hexagons.
    #[inline]
    pub fn coordinates(&self, cell: Cell) -> (i32, i32) {
        let (x, y) = self.coordinates[usize::from(cell)];
        (i32::from(x), i32::from(y))
    }

    pub fn cell_at(&self, x: i32, y: i32) -> Option<Cell> {
        cell_at(&self.rows, self.offset(), x, y)
    }

    /// The number to add to a coordinate to count rows and columns from 0.
    pub fn offset(&self) -> i32 {
        radius(self.board).unwrap_or(0)
    }

    /// Rows (and columns) of the smallest square that holds the board.
    pub fn size(&self) -> usize {
        self.rows.len()
    }

    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    /// Number of directions for moves, captures and lines: 8 or 6.
    #[inline]
    pub fn directions(&self) -> usize {
        self.steps.len()
    }

    pub fn step(&self, direction: usize) -> (i32, i32) {
        self.steps[direction]
    }

    #[inline]
    pub fn opposite(&self, direction: usize) -> usize {
        (direction + self.steps.len() / 2) % self.steps.len()
    }

    /// The cells from `cell` (not included) to the edge in `direction`, nearest first.
    #[inline]
    pub fn ray(&self, cell: Cell, direction: usize) -> &[Cell] {
        self.rays
            .get(usize::from(cell) * self.steps.len() + direction)
    }

    /// The rays of `cell` in all directions, in order.
    #[inline]
    pub fn rays(&self, cell: Cell) -> impl Iterator<Item = &[Cell]> {
        let first = usize::from(cell) * self.steps.len();
        self.rays.starts[first..=first + self.steps.len()]
            .windows(2)
            .map(|ends| &self.rays.cells[ends[0] as usize..ends[1] as usize])
    }

    /// The direction and distance (in steps) from one cell to another on a common ray.
    #[inline]
    pub fn direction_and_distance(&self, from: Cell, to: Cell) -> Option<(usize, usize)> {
        let ((x, y), (tx, ty)) = (self.coordinates(from), self.coordinates(to));
        let (direction, distance) = self.bearings[offset_index(tx - x, ty - y)]?;
        Some((direction.into(), distance.into()))
    }

    #[inline]
    pub fn axes(&self) -> usize {
        self.axes.len()
    }

    /// The direction along `axis` in which cell numbers rise.
    #[inline]
    pub fn axis_direction(&self, axis: usize) -> usize {
        self.axes[axis]
    }

    /// The `length` cells from `low` along `axis`, ascending; fewer where the board ends.
    pub fn cells_along(
        &'static self,
        axis: u8,
        low: Cell,
        length: usize,
    ) -> impl Iterator<Item = Cell> + use<> {
        let ray = self.ray(low, self.axis_direction(usize::from(axis)));
        std::iter::once(low).chain(ray.iter().copied()).take(length)
    }

    /// Neighbours for recovery slides: one step in every direction.
    #[inline]
    pub fn adjacent(&self, cell: Cell) -> &[Cell] {
        self.adjacent.get(cell.into())
    }

    /// Neighbours for regions: four on squares, six on hexagons.
    #[inline]
    pub fn territory_adjacent(&self, cell: Cell) -> &[Cell] {
        self.territory.get(cell.into())
    }

    /// Neighbours through which a region's border spreads over markers: the eight square offsets, none on hexagonal.
    #[inline]
    pub fn closure_adjacent(&self, cell: Cell) -> &[Cell] {
        self.closure.get(cell.into())
    }
}

/// The greatest difference between two coordinates on any board.
const SPAN_MAX: i32 = 24;

/// Numbers the offsets from one cell to another.
#[inline]
fn offset_index(dx: i32, dy: i32) -> usize {
    ((dy + SPAN_MAX) * (2 * SPAN_MAX + 1) + dx + SPAN_MAX) as usize
}

fn bearings(steps: &[(i32, i32)]) -> Vec<Option<(u8, u8)>> {
    let mut bearings = vec![None; offset_index(SPAN_MAX, SPAN_MAX) + 1];
    for (direction, (dx, dy)) in (0..).zip(steps) {
        for distance in 1..=SPAN_MAX {
            bearings[offset_index(dx * distance, dy * distance)] =
                Some((direction, distance as u8));
        }
    }
    bearings
}

fn cell_at(rows: &[Row], offset: i32, x: i32, y: i32) -> Option<Cell> {
    let index = |coordinate: i32| usize::try_from(coordinate.checked_add(offset)?).ok();
    let row = rows.get(index(y)?)?;
    let place = index(x)?.checked_sub(row.column)?;
    (place < row.length).then(|| (row.start + place) as Cell)
}

fn radius(board: Board) -> Option<i32> {
    match board {
        Board::Square8 | Board::Square19 => None,
        Board::Hex8 => Some(4),
        Board::Hexagonal => Some(12),
    }
}

fn rows(board: Board) -> Vec<Row> {
    let size = radius(board).map_or(board.cells().isqrt(), |radius| 2 * radius as usize + 1);
    let (mut rows, mut start) = (Vec::new(), 0);
    for y in 0..size {
        let (length, column) = match radius(board).map(|radius| radius as usize) {
            Some(radius) => (size - radius.abs_diff(y), radius.saturating_sub(y)),
            None => (size, 0),
        };
        rows.push(Row {
            start,
            length,
            column,
        });
        start += length;
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_numbered_row_by_row() {
        let hex8 = Geometry::of(Board::Hex8);
        let at = |x, y| hex8.cell_at(x, y).unwrap();
        assert_eq!(
            [at(0, -4), at(4, -4), at(-1, -3), at(0, 0), at(0, 4)],
            [0, 4, 5, 30, 60]
        );
        assert_eq!(Geometry::of(Board::Square8).cell_at(3, 1), Some(11));
        for board in Board::ALL {
            let geometry = Geometry::of(board);
            assert_eq!(geometry.cells(), board.cells());
            for cell in 0..geometry.cells() as Cell {
                let (x, y) = geometry.coordinates(cell);
                assert_eq!(geometry.cell_at(x, y), Some(cell));
            }
            assert_eq!(geometry.cell_at(i32::MAX, 0), None);
            assert_eq!(geometry.cell_at(-100, i32::MIN), None);
        }
    }

    #[test]
    fn rays_and_distances_agree() {
        for board in Board::ALL {
            let geometry = Geometry::of(board);
            for cell in 0..geometry.cells() as Cell {
                for direction in 0..geometry.directions() {
                    for (i, &to) in geometry.ray(cell, direction).iter().enumerate() {
                        let found = geometry.direction_and_distance(cell, to);
                        assert_eq!(found, Some((direction, i + 1)));
                        assert_eq!(geometry.ray(to, geometry.opposite(direction))[i], cell);
                    }
                }
                for axis in 0..geometry.axes() {
                    let ray = geometry.ray(cell, geometry.axis_direction(axis));
                    assert!(ray.iter().all(|&next| next > cell));
                }
            }
        }
    }
}
