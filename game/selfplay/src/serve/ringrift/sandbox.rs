//! Writes moves as RingRift's browser sandbox lists them. It compares more fields than the game server, down to the
//! order of cells, and plays a move of its own if one differs.

use riftmesh_rules::{Action, Cell, CellSet, Geometry, Position, Seat};
use serde_json::{Value, json};

use super::moves::{self, Coordinates};

/// The order in which the sandbox visits the neighbours of a region's cell.
const HEX_NEIGHBOURS: [(i32, i32); 6] = [(1, 0), (1, -1), (0, -1), (-1, 0), (-1, 1), (0, 1)];
const SQUARE_NEIGHBOURS: [(i32, i32); 4] = [(0, 1), (1, 0), (0, -1), (-1, 0)];

/// Describes `action`, which must be legal in `position`.
///
/// The sandbox fails on the moves of a recovery that it lists. So a slide keeps the game server's form, which it
/// discards, and declining to recover has no description.
pub fn describe(position: &Position, action: Action) -> Option<Value> {
    let geometry = position.geometry();
    let at = |cell| Coordinates::of(geometry, cell);
    let all = |cells: Vec<Cell>| cells.into_iter().map(at).collect::<Vec<_>>();
    let mut described = moves::describe(position, action);
    let surplus = match action {
        Action::SkipRecovery => return None,
        Action::Place { count: 1, .. } => Some("placementCount"),
        Action::PayLine { from }
        | Action::PayTerritory { from }
        | Action::PayExtraction { from }
        | Action::Eliminate { from } => {
            described["eliminationFromStack"] = json!({ "position": at(from) });
            matches!(action, Action::Eliminate { .. }).then_some("eliminationContext")
        }
        Action::LineAll { axis, low } | Action::LineWindow { axis, low } => {
            let cells = all(line_cells(position, axis, low));
            described["type"] = "process_line".into();
            described["to"] = json!(cells[0]);
            described["formedLines"][0]["positions"] = json!(cells);
            Some("collapsedMarkers")
        }
        Action::Territory { wall, low } => {
            let cells = position.region_cells(wall, low);
            let spaces = all(region_order(geometry, cells));
            described["to"] = json!(spaces.first());
            let region = &mut described["disconnectedRegions"][0];
            region["spaces"] = json!(spaces);
            region["controllingPlayer"] = json!(region_colour(position, wall, cells));
            None
        }
        _ => None,
    };
    if let (Some(field), Some(fields)) = (surplus, described.as_object_mut()) {
        fields.remove(field);
    }
    Some(described)
}

/// Returns the cells of a whole line by rising `x`. Where `x` is constant, `y` rises on squares and falls on hexagons.
fn line_cells(position: &Position, axis: u8, cell: Cell) -> Vec<Cell> {
    let (geometry, line) = (position.geometry(), position.line_around(axis, cell));
    let mut cells: Vec<_> = position.cells_along(axis, line.low, line.length).collect();
    cells.sort_by_key(|cell| match geometry.coordinates(*cell) {
        (x, y) if geometry.board().is_hex() => (x, -y),
        point => point,
    });
    cells
}

/// Returns the cells of a region breadth first, from the one with the lowest `x` and then `y`.
fn region_order(geometry: &Geometry, mut left: CellSet) -> Vec<Cell> {
    let steps: &[_] = match geometry.board().is_hex() {
        true => &HEX_NEIGHBOURS,
        false => &SQUARE_NEIGHBOURS,
    };
    let first = left.iter().min_by_key(|cell| geometry.coordinates(*cell));
    let mut order = Vec::from_iter(first);
    let mut visited = 0;
    while let Some(&cell) = order.get(visited) {
        visited += 1;
        left.remove(cell);
        let (x, y) = geometry.coordinates(cell);
        for (dx, dy) in steps {
            if let Some(next) = geometry.cell_at(x + dx, y + dy)
                && left.contains(next)
            {
                left.remove(next);
                order.push(next);
            }
        }
    }
    order
}

/// Returns a colour under which the sandbox lists a region. One without a wall is listed under every colour whose
/// markers all lie outside it, and under the only player who has stacks in it.
fn region_colour(position: &Position, wall: u8, cells: CellSet) -> Option<u8> {
    if wall != 0 {
        return Some(wall);
    }
    let is_inside = |pieces: CellSet| !(pieces & cells).is_empty();
    let seats = || position.configuration().seats();
    let outside = seats().find(|seat| {
        let markers = position.markers_of(*seat);
        !markers.is_empty() && !is_inside(markers)
    });
    outside
        .or_else(|| seats().find(|seat| is_inside(position.stacks_of(*seat))))
        .map(Seat::number)
}
