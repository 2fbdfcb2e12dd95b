//! The file format of contract cases, and its conversion to positions and actions.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::phase_named;
use crate::{
    Action, Board, Cell, Configuration, Flags, Geometry, Line, Phase, PieceSetup, Position,
    RuleOptions,
};

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Case {
    pub(super) id: String,
    /// True if the expectations apply after the no-line and no-territory moves that follow. If absent, either is
    /// accepted.
    pub(super) settled: Option<bool>,
    pub(super) input: Input,
    pub(super) expected_output: Expected,
}

#[derive(Debug, Deserialize)]
pub(super) struct Input {
    state: CaseState,
    #[serde(rename = "move", alias = "initialMove")]
    played: CaseMove,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CaseState {
    board: CaseBoard,
    players: Vec<CasePlayer>,
    current_player: u8,
    current_phase: String,
    chain_capture_position: Option<Point>,
    #[serde(default)]
    pending_line_reward_elimination: bool,
    #[serde(default)]
    move_history: Vec<PastMove>,
}

/// A move in the case's history. The moves of the current turn determine the turn's flags.
#[derive(Debug, Deserialize)]
struct PastMove {
    #[serde(rename = "type")]
    kind: String,
    player: u8,
    to: Option<Point>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CaseBoard {
    #[serde(rename = "type")]
    board: Board,
    stacks: BTreeMap<String, CaseStack>,
    markers: BTreeMap<String, CaseMarker>,
    collapsed_spaces: BTreeMap<String, u8>,
}

#[derive(Debug, Deserialize)]
struct CaseStack {
    position: Point,
    rings: Vec<u8>,
}

#[derive(Debug, Deserialize)]
struct CaseMarker {
    position: Point,
    player: u8,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CasePlayer {
    rings_in_hand: u16,
    eliminated_rings: u16,
}

#[derive(Debug, Deserialize, Clone, Copy)]
struct Point {
    x: i32,
    y: i32,
}

/// The fields that identify a move. The reference project's descriptive fields are ignored.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CaseMove {
    #[serde(rename = "type")]
    kind: String,
    from: Option<Point>,
    capture_target: Option<Point>,
    to: Option<Point>,
    placement_count: Option<u8>,
    formed_lines: Option<Vec<CaseLine>>,
    /// The cells of a longer line to collapse. If absent, the whole line collapses.
    collapsed_markers: Option<Vec<Point>>,
    disconnected_regions: Option<Vec<CaseRegion>>,
    elimination_context: Option<EliminationContext>,
    recovery_mode: Option<RecoveryMode>,
    #[serde(alias = "option")]
    recovery_option: Option<u8>,
    collapse_positions: Option<Vec<Point>>,
    extraction_stacks: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum EliminationContext {
    Line,
    Territory,
    Forced,
    Recovery,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RecoveryMode {
    Line,
    Fallback,
    StackStrike,
}

#[derive(Debug, Deserialize)]
struct CaseLine {
    positions: Vec<Point>,
}

#[derive(Debug, Deserialize)]
struct CaseRegion {
    spaces: Vec<Point>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Expected {
    pub(super) assertions: BTreeMap<String, serde_json::Value>,
}

/// The operation that a case tests.
pub(super) enum Play {
    /// An action, played whether it is legal or not.
    Act(Action),
    /// These cells are processed as a region, if there are any.
    Process(Vec<Cell>),
    /// A move that the reference engine accepts but ignores.
    Nothing,
    /// The player resigns or times out, with this reason.
    Leave(&'static str),
}

impl Input {
    fn cell(&self, point: Point) -> Result<Cell, String> {
        let found = Geometry::of(self.state.board.board).cell_at(point.x, point.y);
        found.ok_or_else(|| format!("no cell at {},{}", point.x, point.y))
    }

    fn given(&self, point: Option<Point>) -> Result<Cell, String> {
        self.cell(point.ok_or("a point is missing")?)
    }

    /// The cells of `points`, ascending.
    fn cells<'a>(&self, points: impl IntoIterator<Item = &'a Point>) -> Result<Vec<Cell>, String> {
        let cells = points.into_iter().map(|&point| self.cell(point));
        let mut cells: Vec<_> = cells.collect::<Result<_, _>>()?;
        cells.sort_unstable();
        Ok(cells)
    }

    /// Reads the case's move, which is made in `position`.
    pub(super) fn play(&self, position: &Position) -> Result<Play, String> {
        let played = &self.played;
        let to = || self.given(played.to);
        let from = || self.given(played.from);
        let over = || self.given(played.capture_target);
        let action = match played.kind.as_str() {
            "place_ring" => Action::Place {
                to: to()?,
                count: played.placement_count.unwrap_or(1),
            },
            "skip_placement" => Action::SkipPlacement,
            "no_placement_action" => Action::NoPlacement,
            "swap_sides" => Action::Swap,
            "move_stack" | "move_ring" => Action::Move {
                from: from()?,
                to: to()?,
            },
            "overtaking_capture" => Action::Capture {
                from: from()?,
                over: over()?,
                to: to()?,
            },
            "continue_capture_segment" => Action::ContinueCapture {
                from: from()?,
                over: over()?,
                to: to()?,
            },
            "skip_capture" => Action::SkipCapture,
            "recovery_slide" => self.recovery(position)?,
            "skip_recovery" => Action::SkipRecovery,
            "no_movement_action" => Action::NoMovement,
            "process_line" => return self.line(position),
            "choose_line_option" | "choose_line_reward" => self.line_option(position)?,
            "no_line_action" => Action::NoLine,
            "eliminate_rings_from_stack" => self.payment(position, to()?),
            "choose_territory_option" | "process_territory_region" => {
                let regions = played.disconnected_regions.iter().flatten();
                let cells = self.cells(regions.flat_map(|region| &region.spaces))?;
                return Ok(Play::Process(cells));
            }
            "skip_territory_processing" => Action::SkipTerritory,
            "no_territory_action" => Action::NoTerritory,
            "forced_elimination" => Action::Eliminate { from: to()? },
            "resign" => return Ok(Play::Leave("resignation")),
            "timeout" => return Ok(Play::Leave("timeout")),
            other => return Err(format!("unknown move type {other}")),
        };
        Ok(Play::Act(action))
    }

    /// Returns the payment named by the move's context or, without a context, implied by the phase.
    fn payment(&self, position: &Position, from: Cell) -> Action {
        let implied = match position.phase() {
            Phase::Lines => EliminationContext::Line,
            Phase::ForcedElimination => EliminationContext::Forced,
            _ if position.flags().recovered => EliminationContext::Recovery,
            _ => EliminationContext::Territory,
        };
        match self.played.elimination_context.unwrap_or(implied) {
            EliminationContext::Line => Action::PayLine { from },
            EliminationContext::Territory => Action::PayTerritory { from },
            EliminationContext::Forced => Action::Eliminate { from },
            EliminationContext::Recovery => Action::PayExtraction { from },
        }
    }

    /// The line that the move names by its cells or by one of them.
    fn named_line(&self, position: &Position) -> Result<Line, String> {
        let formed = self.played.formed_lines.iter().flatten().next();
        let named = match formed {
            Some(line) => self.cells(&line.positions)?,
            None => vec![self.given(self.played.to)?],
        };
        let mut through = position.own_lines().into_iter().filter(|line| {
            let cells = Vec::from_iter(position.cells_along(line.axis, line.low, line.length));
            named.iter().all(|cell| cells.contains(cell))
        });
        match (through.next(), through.next()) {
            (Some(line), None) => Ok(line),
            (None, _) => Err(format!("no line through {named:?} in {position}")),
            (Some(_), Some(_)) => Err(format!("several lines through {named:?}: name the cells")),
        }
    }

    /// Collapses a line of exact length. For a longer line, the reference engine accepts this move but ignores it.
    fn line(&self, position: &Position) -> Result<Play, String> {
        let Line { axis, low, length } = self.named_line(position)?;
        Ok(match length > position.configuration().line_length() {
            true => Play::Nothing,
            false => Play::Act(Action::LineAll { axis, low }),
        })
    }

    fn line_option(&self, position: &Position) -> Result<Action, String> {
        let Line { axis, low, length } = self.named_line(position)?;
        let chosen = self.cells(self.played.collapsed_markers.iter().flatten())?;
        if chosen.is_empty() || chosen.len() == length {
            return Ok(Action::LineAll { axis, low });
        }
        let window = position.configuration().line_length();
        let mut windows = position.cells_along(axis, low, length + 1 - window);
        let low = windows.find(|low| is_window(position, axis, *low, &chosen));
        low.map(|low| Action::LineWindow { axis, low })
            .ok_or_else(|| format!("{chosen:?} are not {window} cells in a row of the line"))
    }

    /// The one legal recovery slide that the move describes.
    fn recovery(&self, position: &Position) -> Result<Action, String> {
        let played = &self.played;
        let step = (self.given(played.from)?, self.given(played.to)?);
        let payer = played.extraction_stacks.iter().flatten().next();
        let payer = payer.map(|key| self.cell(point_of(key)?)).transpose()?;
        let window = self.cells(played.collapse_positions.iter().flatten())?;
        let is_free = played.recovery_option == Some(2);
        let is = |mode, from, to| {
            (from, to) == step && played.recovery_mode.is_none_or(|named| named == mode)
        };
        let pays = |pay| !is_free && payer.is_none_or(|named| named == pay);
        let fits = |action: &Action| match *action {
            Action::RecoverLineAll { from, to, pay } => {
                is(RecoveryMode::Line, from, to) && pays(pay)
            }
            Action::RecoverLineWindow {
                from,
                to,
                axis,
                window: low,
            } => {
                is(RecoveryMode::Line, from, to)
                    && is_free
                    && is_window(position, axis, low, &window)
            }
            Action::RecoverFallback { from, to, pay } => {
                is(RecoveryMode::Fallback, from, to) && pays(pay)
            }
            Action::RecoverStrike { from, to, pay } => {
                is(RecoveryMode::StackStrike, from, to) && pays(pay)
            }
            _ => false,
        };
        let mut fitting = position.legal_actions().into_iter().filter(fits);
        match (fitting.next(), fitting.next()) {
            (Some(action), None) => Ok(action),
            (None, _) => Err(format!("no such recovery slide is legal in {position}")),
            (Some(_), Some(_)) => {
                Err("several stacks can pay: name one in extractionStacks".to_owned())
            }
        }
    }

    /// Returns the moves of the current turn. It starts at the last placement-phase move, because a player can have
    /// consecutive turns.
    fn turn(&self) -> &[PastMove] {
        let (history, mover) = (&self.state.move_history, self.state.current_player);
        let firsts = ["place_ring", "skip_placement", "no_placement_action"];
        let begins = |played: &PastMove| firsts.contains(&played.kind.as_str());
        let own = history
            .rsplit(|played| played.player != mover)
            .next()
            .unwrap_or(&[]);
        &own[own.iter().rposition(begins).unwrap_or(0)..]
    }

    fn flags(&self, phase: Phase) -> Flags {
        let turn: &[PastMove] = match phase {
            Phase::Placement => &[],
            _ => self.turn(),
        };
        let line_due = phase == Phase::Lines && self.state.pending_line_reward_elimination;
        let recovered = turn.iter().any(|played| played.kind == "recovery_slide");
        let is_idle = |kind: &str| kind.starts_with("skip_") || kind.starts_with("no_");
        let acted = line_due || turn.iter().any(|played| !is_idle(&played.kind));
        Flags {
            acted,
            line_due,
            recovered,
            territory_due: false,
        }
    }

    /// Builds the position by writing and parsing its canonical text.
    pub(super) fn position(&self) -> Result<Position, String> {
        let state = &self.state;
        // Some cases have a single player, so pad with an empty second seat.
        let players = state.players.len().max(2);
        let configuration =
            Configuration::new(state.board.board, players).ok_or("too many players")?;
        let phase = phase_named(&state.current_phase).ok_or("unknown phase")?;
        // The capturing stack is the one given by the case, else the move's origin, else the previous move's target.
        let last = self.turn().last().and_then(|played| played.to);
        let capturing = state.chain_capture_position.or(self.played.from).or(last);
        let anchor = match (phase, capturing) {
            (Phase::Capture | Phase::ChainCapture, Some(point)) => self.cell(point)?.to_string(),
            _ => "-".to_owned(),
        };
        let mut text = format!(
            "RR1;{};{players};A;{};{};{anchor};{};0::0:0;0;",
            configuration.board(),
            state.current_player,
            phase.code(),
            self.flags(phase)
        );
        text.push_str(&self.pieces(players)?.text()?);
        Position::parse_partial(&text, RuleOptions::default())
            .map_err(|error| format!("{error}: {text}"))
    }

    fn pieces(&self, players: usize) -> Result<PieceSetup, String> {
        let (board, mut pieces) = (&self.state.board, PieceSetup::default());
        for player in &self.state.players {
            let rings = (player.rings_in_hand, player.eliminated_rings);
            pieces.rings.push(rings);
        }
        pieces.rings.resize(players, (0, 0));
        for stack in board.stacks.values() {
            let cell = self.cell(stack.position)?;
            pieces.stacks.insert(cell, stack.rings.clone());
        }
        for marker in board.markers.values() {
            let cell = self.cell(marker.position)?;
            pieces.markers.insert(cell, marker.player);
        }
        for (key, &owner) in &board.collapsed_spaces {
            pieces.collapsed.insert(self.cell(point_of(key)?)?, owner);
        }
        Ok(pieces)
    }
}

/// True if the window that starts at `low` has exactly these `cells`.
fn is_window(position: &Position, axis: u8, low: Cell, cells: &[Cell]) -> bool {
    let window = position.cells_along(axis, low, position.configuration().line_length());
    window.eq(cells.iter().copied())
}

/// Reads a key such as `3,4` or `1,-1,0`.
fn point_of(key: &str) -> Result<Point, String> {
    let mut numbers = key.split(',').map(str::parse);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(x)), Some(Ok(y))) => Ok(Point { x, y }),
        _ => Err(format!("`{key}` is not a cell key")),
    }
}
