//! Writes moves as the game server lists them. It refuses a move whose fields differ from its own, even by a `null`.

use riftmesh_rules::{Action, Cell, Geometry, Position, Seat};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A cell. `z` is present on hexagonal boards only, where the three sum to zero.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct Coordinates {
    x: i16,
    y: i16,
    #[serde(skip_serializing_if = "Option::is_none")]
    z: Option<i16>,
}

impl Coordinates {
    pub fn of(geometry: &Geometry, cell: Cell) -> Self {
        let (x, y) = geometry.coordinates(cell);
        let (x, y) = (x as i16, y as i16);
        Self {
            x,
            y,
            z: geometry.board().is_hex().then_some(-x - y),
        }
    }

    /// Parses `3,4` or `1,-1,0`.
    pub fn from_key(key: &str) -> Option<Self> {
        let mut numbers = key.splitn(3, ',').map(str::parse);
        Some(Self {
            x: numbers.next()?.ok()?,
            y: numbers.next()?.ok()?,
            z: numbers.next().transpose().ok()?,
        })
    }

    pub fn key(self) -> String {
        match self.z {
            Some(z) => format!("{},{},{z}", self.x, self.y),
            None => format!("{},{}", self.x, self.y),
        }
    }

    pub fn cell(self, geometry: &Geometry) -> Option<Cell> {
        let cell = geometry.cell_at(self.x.into(), self.y.into())?;
        (self.z.is_none() || self.z == Self::of(geometry, cell).z).then_some(cell)
    }
}

/// Describes `action`, which must be legal in `position`.
pub fn describe(position: &Position, action: Action) -> Value {
    let mut fields = fields(position, action);
    fields["type"] = kind(position, action).into();
    fields["player"] = position.to_move().map(Seat::number).into();
    fields
}

fn kind(position: &Position, action: Action) -> &'static str {
    match action {
        Action::Place { .. } => "place_ring",
        Action::SkipPlacement => "skip_placement",
        Action::NoPlacement => "no_placement_action",
        Action::Swap => "swap_sides",
        Action::Move { .. } => "move_stack",
        Action::Capture { .. } => "overtaking_capture",
        Action::ContinueCapture { .. } => "continue_capture_segment",
        Action::SkipCapture => "skip_capture",
        Action::RecoverLineAll { .. }
        | Action::RecoverLineWindow { .. }
        | Action::RecoverFallback { .. }
        | Action::RecoverStrike { .. } => "recovery_slide",
        Action::SkipRecovery => "skip_recovery",
        Action::NoMovement => "no_movement_action",
        Action::LineAll { axis, low }
            if position.line_around(axis, low).length == position.configuration().line_length() =>
        {
            "process_line"
        }
        Action::LineAll { .. } | Action::LineWindow { .. } => "choose_line_option",
        Action::NoLine => "no_line_action",
        Action::PayLine { .. } | Action::PayTerritory { .. } | Action::PayExtraction { .. } => {
            "eliminate_rings_from_stack"
        }
        Action::Territory { .. } => "choose_territory_option",
        Action::SkipTerritory => "skip_territory_processing",
        Action::NoTerritory => "no_territory_action",
        Action::Eliminate { .. } => "forced_elimination",
    }
}

fn fields(position: &Position, action: Action) -> Value {
    let at = |cell| Coordinates::of(position.geometry(), cell);
    let along = |axis, low, length| Vec::from_iter(position.cells_along(axis, low, length).map(at));
    let seat = position.to_move().map(Seat::number);
    let window_length = position.configuration().line_length();
    let recovery = |from, to, mode: &str, pay| {
        json!({
            "from": at(from), "to": at(to),
            "recoveryMode": mode, "recoveryOption": 1, "extractionStacks": [at(pay).key()],
        })
    };
    let payment = |from, context: &str| json!({ "to": at(from), "eliminationContext": context });
    let line = |axis, low, collapsed| {
        let whole = position.line_around(axis, low);
        let cells = along(axis, whole.low, whole.length);
        let formed = json!({ "positions": cells, "player": seat, "length": whole.length });
        json!({ "to": cells[0], "formedLines": [formed], "collapsedMarkers": along(axis, low, collapsed) })
    };
    match action {
        Action::Place { to, count } => {
            json!({ "to": at(to), "placementCount": count, "placedOnStack": position.height(to) > 0 })
        }
        Action::Move { from, to } => json!({ "from": at(from), "to": at(to) }),
        Action::Capture { from, over, to } | Action::ContinueCapture { from, over, to } => {
            json!({ "from": at(from), "captureTarget": at(over), "to": at(to) })
        }
        Action::RecoverLineAll { from, to, pay } => recovery(from, to, "line", pay),
        Action::RecoverFallback { from, to, pay } => recovery(from, to, "fallback", pay),
        Action::RecoverStrike { from, to, pay } => recovery(from, to, "stack_strike", pay),
        Action::RecoverLineWindow {
            from,
            to,
            axis,
            window,
        } => json!({
            "from": at(from), "to": at(to), "recoveryMode": "line", "recoveryOption": 2,
            "collapsePositions": along(axis, window, window_length), "extractionStacks": [],
        }),
        Action::LineAll { axis, low } => line(axis, low, position.line_around(axis, low).length),
        Action::LineWindow { axis, low } => line(axis, low, window_length),
        Action::PayLine { from } => payment(from, "line"),
        Action::PayTerritory { from } => payment(from, "territory"),
        Action::PayExtraction { from } => payment(from, "recovery"),
        Action::Eliminate { from } => payment(from, "forced"),
        Action::Territory { wall, low } => {
            let spaces: Vec<_> = position.region_cells(wall, low).iter().map(at).collect();
            let region =
                json!({ "spaces": spaces, "controllingPlayer": seat, "isDisconnected": true });
            json!({ "to": at(low), "disconnectedRegions": [region] })
        }
        // Moves without a cell have this placeholder, without `z` even on hexagonal boards.
        _ => json!({ "to": { "x": 0, "y": 0 } }),
    }
}
