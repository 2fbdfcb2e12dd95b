//! The answer of `POST /v1/board`. Seats are numbered from 1, and cells by their index in `cells`.

use riftmesh_rules::{Action, Cell, CellContent, Position, Seat, VictoryRule, notation, words};
use schemars::JsonSchema;
use serde::Serialize;

use super::choices::{self, BoardChoice};
use super::puzzle::PuzzleView;
use super::warnings::BoardWarnings;

/// The distance between rows of hexagons, in cell widths.
const HEX_ROW_HEIGHT: f32 = 0.866;

/// A game at its next decision, or at its end.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BoardView {
    /// The position as text, which `/v1/move` accepts.
    pub position: String,
    /// True if the cells are hexagons, false for squares.
    pub hexagonal: bool,
    /// The board's cells.
    pub cells: Vec<CellView>,
    /// The players' scores, in turn order.
    pub seats: Vec<SeatView>,
    /// The number of eliminated rings that wins.
    pub rings_to_win: usize,
    /// The least territory that can win.
    pub territory_to_win: usize,
    /// The number of markers in a row that form a line.
    pub line_length: usize,
    /// The number of the turn under way, from 1. Turns in which nothing can be done count too.
    pub turn: u32,
    /// The seat that decides next, unless the game is over.
    pub to_move: Option<u8>,
    /// The stack that must act, if only one may.
    pub anchor: Option<Cell>,
    /// The winning seat, once the game is over.
    pub winner: Option<u8>,
    /// The rule that ended the game, such as `territory_control`.
    pub rule: Option<&'static str>,
    /// The largest region that the game's last turn took, once it is over.
    pub last_region: Option<TakenRegion>,
    /// The rule behind the next decision, or the reason for the victory.
    pub explanation: &'static str,
    /// The legal moves.
    pub choices: Vec<BoardChoice>,
    /// The moves so far, without passes.
    pub history: Vec<PlayedMove>,
    /// The requested continuation, without passes.
    pub line: Vec<MoveView>,
    /// On request, the position before each move of `history`, and then `position`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub positions: Option<Vec<String>>,
    /// On request, the ways in which the game may soon end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warnings: Option<BoardWarnings>,
    /// With a `goal`, how the first turn stands with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub puzzle: Option<PuzzleView>,
    /// With `partial`, the reason why the game stops before its last move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A cell's place and content.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CellView {
    /// The centre's distance to the right, in cell widths.
    pub x: f32,
    /// The centre's distance downwards, in cell widths.
    pub y: f32,
    /// `empty`, `marker`, `stack` or `territory`.
    pub content: &'static str,
    /// The seat that owns or controls the content.
    pub seat: Option<u8>,
    /// The owners of a stack's rings, top first.
    pub rings: Vec<u8>,
    /// The number of rings of one colour at the top of a stack.
    pub cap: u16,
}

/// One player's score.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SeatView {
    /// The number of rings in hand.
    pub hand: u16,
    /// The number of eliminated rings that count for this player.
    pub eliminated: u16,
    /// The number of cells of territory.
    pub territory: u16,
}

/// A move in notation and in words.
#[derive(Debug, Serialize, JsonSchema)]
pub struct MoveView {
    /// The notation, such as `M0-3`.
    #[serde(rename = "move")]
    pub text: String,
    /// The seat that makes the move.
    pub seat: Option<u8>,
    /// A description for people.
    pub words: String,
    /// The cell that the move acts on, or its origin and destination. Empty for a skip.
    pub path: Vec<Cell>,
}

/// A move of the game.
#[derive(Debug, Serialize, JsonSchema)]
pub struct PlayedMove {
    /// The move.
    #[serde(flatten)]
    pub action: MoveView,
    /// The number of its turn.
    pub turn: u32,
}

/// A region as it was when a player took it.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TakenRegion {
    /// The cells within its wall.
    pub cells: Vec<Cell>,
    /// The markers that became territory with it.
    pub wall: Vec<Cell>,
    /// The seats with rings on the board that had no stack in it, which made it a region.
    pub absent: Vec<u8>,
}

impl TakenRegion {
    pub(super) fn new(position: &Position, action: Action) -> Option<Self> {
        let Action::Territory { wall, low } = action else {
            return None;
        };
        let cells = position.region_cells(wall, low);
        let mut wall = choices::area(position, action);
        wall.retain(|cell| !cells.contains(*cell));
        let is_absent = |seat: &Seat| {
            position.rings_on_board(*seat) > 0 && (position.stacks_of(*seat) & cells).is_empty()
        };
        let absent = position.configuration().seats().filter(is_absent);
        Some(Self {
            cells: cells.iter().collect(),
            wall,
            absent: absent.map(Seat::number).collect(),
        })
    }
}

impl BoardView {
    /// Describes a position as if the game began there.
    pub(super) fn new(position: &Position) -> Self {
        let configuration = position.configuration();
        let legal = position.legal_actions().into_iter();
        let seats = configuration.seats();
        let cells = (0..).take(position.geometry().cells());
        Self {
            position: position.canonical_text(),
            hexagonal: configuration.board().is_hex(),
            cells: cells.map(|cell| CellView::new(position, cell)).collect(),
            seats: seats.map(|seat| SeatView::new(position, seat)).collect(),
            rings_to_win: configuration.elimination_threshold(),
            territory_to_win: configuration.territory_threshold(),
            line_length: configuration.eligible_length(),
            turn: 1,
            to_move: position.to_move().map(Seat::number),
            anchor: position.anchor(),
            winner: position.outcome().map(|outcome| outcome.winner.number()),
            rule: position.outcome().map(|outcome| outcome.rule.name()),
            last_region: None,
            explanation: match position.outcome() {
                Some(outcome) => explain_victory(outcome.rule),
                None => choices::explain(position),
            },
            choices: legal.map(|it| BoardChoice::new(position, it)).collect(),
            history: Vec::new(),
            line: Vec::new(),
            positions: None,
            warnings: None,
            puzzle: None,
            error: None,
        }
    }
}

impl CellView {
    fn new(position: &Position, cell: Cell) -> Self {
        let (column, row) = position.geometry().coordinates(cell);
        let (column, row) = (column as f32, row as f32);
        let (x, y) = match position.configuration().board().is_hex() {
            true => (column + row / 2.0, row * HEX_ROW_HEIGHT),
            false => (column, row),
        };
        let (content, seat) = match position.content(cell) {
            CellContent::Empty => ("empty", None),
            CellContent::Marker(seat) => ("marker", Some(seat)),
            CellContent::Stack(seat) => ("stack", Some(seat)),
            CellContent::Collapsed(seat) => ("territory", Some(seat)),
        };
        Self {
            x,
            y,
            content,
            seat: seat.map(Seat::number),
            rings: position.rings(cell).map(Seat::number).collect(),
            cap: position.cap(cell),
        }
    }
}

impl SeatView {
    fn new(position: &Position, seat: Seat) -> Self {
        let score = position.score(seat);
        Self {
            hand: score.hand,
            eliminated: score.eliminated,
            territory: score.territory,
        }
    }
}

impl MoveView {
    /// `action` must be legal in `position`.
    pub fn new(position: &Position, action: Action) -> Self {
        let picks = choices::picks(action);
        Self {
            text: notation::format(position, action),
            seat: position.to_move().map(Seat::number),
            words: words::describe(position, action),
            path: picks.iter().take(2).map(|pick| pick.cell).collect(),
        }
    }

    /// Describes actions that follow each other from `position`, without the passes.
    pub(super) fn of_line(position: &Position, line: &[Action]) -> Vec<Self> {
        let mut position = position.clone();
        let play = |action: &Action| {
            let view = (!action.is_pass()).then(|| Self::new(&position, *action));
            position.apply(*action);
            view
        };
        line.iter().filter_map(play).collect()
    }
}

fn explain_victory(rule: VictoryRule) -> &'static str {
    match rule {
        VictoryRule::RingElimination => "The winner eliminated enough rings.",
        VictoryRule::TerritoryControl => {
            "The winner has enough territory, and more than all others together."
        }
        VictoryRule::LastMaterial => "Nobody else has a ring left.",
        VictoryRule::LastRounds => "Nobody else could place, move or capture for three rounds.",
        VictoryRule::StalemateTerritory => "Nobody can move, so the most territory wins.",
        VictoryRule::StalemateElimination => {
            "Nobody can move and territory is tied, so the most eliminated rings win."
        }
        VictoryRule::StalemateMarkers => {
            "Nobody can move and the scores are tied, so the most markers win."
        }
        VictoryRule::StalemateLastActor => {
            "Nobody can move and everything is tied, so the last turn wins."
        }
    }
}
