//! Converts the game server's `game_state` to a position.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU8;

use riftmesh_learning::matches::restrictions::MoveRestrictions;
use riftmesh_rules::contract::phase_named;
use riftmesh_rules::{
    Board, Cell, Configuration, Flags, Geometry, Phase, PieceSetup, Position, RuleOptions, Seat,
};
use schemars::JsonSchema;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::moves::Coordinates;

/// The game server's default for the last-player-standing rule: two rounds.
const ROUNDS_DEFAULT: NonZeroU8 = NonZeroU8::MIN.saturating_add(1);

/// The fields of a game that decide its moves. Others are ignored.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServerGame {
    pub id: String,
    pub board_type: String,
    board: ServerBoard,
    pub players: Vec<ServerPlayer>,
    current_phase: String,
    pub current_player: u8,
    game_status: String,
    pub winner: Option<u8>,
    pub rng_seed: Option<u64>,
    chain_capture_position: Option<Coordinates>,
    must_move_from_stack_key: Option<String>,
    pending_line_reward_elimination: Option<bool>,
    #[serde(default)]
    pub move_history: Vec<ServerPastMove>,
    rules_options: Option<ServerRules>,
    lps_rounds_required: Option<NonZeroU8>,
    lps_tracking: Option<ServerTracker>,
    total_rings_in_play: Option<i64>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ServerBoard {
    /// In the order in which the stacks came to their cells.
    #[serde(default, deserialize_with = "stacks_in_order")]
    #[schemars(with = "BTreeMap<String, ServerStack>")]
    stacks: Vec<(String, ServerStack)>,
    #[serde(default)]
    markers: BTreeMap<String, ServerMarker>,
    #[serde(default)]
    collapsed_spaces: BTreeMap<String, u8>,
}

fn stacks_in_order<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<(String, ServerStack)>, D::Error> {
    struct Entries;

    impl<'de> Visitor<'de> for Entries {
        type Value = Vec<(String, ServerStack)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a map")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| map.next_entry().transpose()).collect()
        }
    }

    from.deserialize_map(Entries)
}

#[derive(Debug, Deserialize, JsonSchema)]
struct ServerStack {
    /// The owners, top first.
    rings: Vec<u8>,
}

#[derive(Debug, Deserialize, JsonSchema)]
struct ServerMarker {
    player: u8,
}

/// A player's counts.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServerPlayer {
    pub player_number: u8,
    rings_in_hand: u16,
    pub eliminated_rings: u16,
    pub territory_spaces: u16,
}

/// A move that has been played.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct ServerPastMove {
    #[serde(rename = "type")]
    kind: String,
    player: u8,
    to: Option<Coordinates>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ServerRules {
    swap_rule_enabled: Option<bool>,
    rings_per_player: Option<usize>,
    lps_rounds_required: Option<NonZeroU8>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
struct ServerTracker {
    consecutive_exclusive_rounds: u16,
    consecutive_exclusive_player: Option<u8>,
}

fn mover_has_stack(position: &Position) -> bool {
    let mover = position.to_move();
    mover.is_some_and(|seat| !position.stacks_of(seat).is_empty())
}

impl ServerGame {
    pub fn is_over(&self) -> bool {
        self.current_phase == "game_over"
            || matches!(self.game_status.as_str(), "completed" | "abandoned")
    }

    /// True if the browser's sandbox plays the game. The game server passes its games on without a count of rings,
    /// a tracker or a seed.
    pub fn is_sandbox(&self) -> bool {
        self.total_rings_in_play == Some(0)
            && self.lps_tracking.is_none()
            && self.rng_seed.is_none()
    }

    /// Returns the legal moves that the game's host does not offer to the player, or cannot play.
    pub fn restrictions(&self, position: &Position) -> MoveRestrictions {
        let mut restrictions = MoveRestrictions {
            // Both hosts offer such a line again and again, without processing it.
            avoids_long_lines: true,
            ..MoveRestrictions::default()
        };
        if self.is_sandbox() {
            restrictions.places_single_rings = true;
            // Without a stack, declining leads to a recovery, at which the sandbox stalls.
            restrictions.must_place = !mover_has_stack(position);
            // Only the first region of a turn can be declined.
            let mut turn = self.turn().iter();
            restrictions.must_take_regions = position.phase() == Phase::Territory
                && turn.any(|past| past.kind == "choose_territory_option");
            return restrictions;
        }
        restrictions.must_capture = true;
        // The game server settles lines and regions without asking, unless this very request asks.
        if position.phase() < Phase::Lines {
            restrictions.must_take_regions = true;
            let cell = |key: &str| Coordinates::from_key(key)?.cell(position.geometry());
            let stacks = self.board.stacks.iter().filter_map(|(key, _)| cell(key));
            restrictions.payers = stacks.map(|at| (at, position.height(at))).collect();
        }
        restrictions
    }

    fn board(&self) -> Result<Board, String> {
        let unknown = |_| format!("game_state.boardType: `{}` is not a board", self.board_type);
        self.board_type.parse().map_err(unknown)
    }

    pub fn configuration(&self) -> Result<Configuration, String> {
        let players = self.players.len();
        Configuration::new(self.board()?, players)
            .ok_or_else(|| format!("game_state.players: expected 2 to 4, found {players}"))
    }

    /// Returns the position under the game's own rules. It need not be reachable, because the game server's local moves
    /// can break the rules. An error starts with the field at fault.
    pub fn position(&self) -> Result<Position, String> {
        let (board, players) = (self.board()?, self.configuration()?.players());
        let (mover, name) = (self.current_player, &self.current_phase);
        let rules = self.rules_options.unwrap_or_default();
        let supply = board.rings_per_player();
        if rules.rings_per_player.is_some_and(|rings| rings != supply) {
            return Err(format!(
                "game_state.rulesOptions.ringsPerPlayer: {board} is played with {supply} only"
            ));
        }
        let unknown = || format!("game_state.currentPhase: `{name}` is not a phase");
        let phase = phase_named(name).ok_or_else(unknown)?;
        let anchor = self.anchor(phase)?;
        let anchor = anchor.map_or("-".to_owned(), |cell| cell.to_string());
        let pieces = self.pieces()?.text();
        let pieces = pieces.map_err(|error| format!("game_state.board: {error}"))?;
        let swapped = u8::from(self.move_history.iter().any(|it| it.kind == "swap_sides"));
        let is_opening = self.move_history.iter().all(|past| past.player == 1);
        let options = RuleOptions {
            swap: is_opening && rules.swap_rule_enabled == Some(true),
        };
        let parse = |tracker: &str, line_due| {
            let (code, flags) = (phase.code(), self.flags(phase, line_due));
            let turn = format!("{mover};{code};{anchor};{flags}");
            let text = format!("RR1;{board};{players};A;{turn};{tracker};{swapped};{pieces}");
            Position::parse_partial(&text, options).map_err(|error| format!("game_state: {error}"))
        };
        let draft = parse("0::0:0", false)?;
        let position = parse(&self.tracker(&draft), self.is_line_due(&draft))?;
        let rounds = rules.lps_rounds_required.or(self.lps_rounds_required);
        Ok(position.with_last_standing_rounds(rounds.unwrap_or(ROUNDS_DEFAULT)))
    }

    fn pieces(&self) -> Result<PieceSetup, String> {
        let mut pieces = PieceSetup::default();
        for (key, stack) in &self.board.stacks {
            let cell = self.keyed_cell("board.stacks", key)?;
            pieces.stacks.insert(cell, stack.rings.clone());
        }
        for (key, marker) in &self.board.markers {
            let cell = self.keyed_cell("board.markers", key)?;
            pieces.markers.insert(cell, marker.player);
        }
        for (key, owner) in &self.board.collapsed_spaces {
            let cell = self.keyed_cell("board.collapsedSpaces", key)?;
            pieces.collapsed.insert(cell, *owner);
        }
        let supply = self.board()?.rings_per_player();
        for seat in self.configuration()?.seats().map(Seat::number) {
            let missing = || format!("game_state.players: player {seat} is missing");
            let player = self.players.iter().find(|it| it.player_number == seat);
            let player = player.ok_or_else(missing)?;
            let on_board = pieces.stacks.values().flatten().filter(|it| **it == seat);
            let rings = usize::from(player.rings_in_hand) + on_board.count();
            if rings > supply {
                return Err(format!(
                    "game_state.players: player {seat} has {rings} of {supply} rings in hand and on the board"
                ));
            }
            pieces
                .rings
                .push((player.rings_in_hand, player.eliminated_rings));
        }
        Ok(pieces)
    }

    fn keyed_cell(&self, field: &str, key: &str) -> Result<Cell, String> {
        let geometry = Geometry::of(self.board()?);
        let cell = Coordinates::from_key(key).and_then(|at| at.cell(geometry));
        let board = &self.board_type;
        cell.ok_or_else(|| format!("game_state.{field}: `{key}` is not a cell of {board}"))
    }

    /// Returns the moves of the current turn. A player can have several turns in a row.
    fn turn(&self) -> &[ServerPastMove] {
        let is_other = |past: &ServerPastMove| past.player != self.current_player;
        let own = self.move_history.rsplit(is_other).next().unwrap_or(&[]);
        let begins = |past: &ServerPastMove| {
            ["place_ring", "skip_placement", "no_placement_action"].contains(&&*past.kind)
        };
        &own[own.iter().rposition(begins).unwrap_or(0)..]
    }

    /// Returns the stack that must move or capture. The game server usually leaves it to be read from the history.
    fn anchor(&self, phase: Phase) -> Result<Option<Cell>, String> {
        let last = self.turn().last();
        let (must_move, chain) = (&self.must_move_from_stack_key, self.chain_capture_position);
        let (field, at) = match (phase, must_move, chain) {
            (Phase::ChainCapture, _, Some(at)) => ("chainCapturePosition", Some(at)),
            (Phase::Capture | Phase::ChainCapture, ..) if last.is_some() => {
                ("moveHistory", last.and_then(|past| past.to))
            }
            (Phase::Movement | Phase::Capture, Some(key), _) => {
                return self.keyed_cell("mustMoveFromStackKey", key).map(Some);
            }
            (Phase::Movement, ..) if last.is_some_and(|past| past.kind == "place_ring") => {
                ("moveHistory", last.and_then(|past| past.to))
            }
            _ => return Ok(None),
        };
        at.map(|at| self.keyed_cell(field, &at.key())).transpose()
    }

    /// True if a line is to be paid. The sandbox does not say so; it asks for the price after the last line.
    fn is_line_due(&self, position: &Position) -> bool {
        let is_after_lines = || {
            let last = self.turn().last();
            last.is_some_and(|past| past.kind == "process_line")
                && position.own_lines().is_empty()
                && mover_has_stack(position)
        };
        position.phase() == Phase::Lines
            && self
                .pending_line_reward_elimination
                .unwrap_or_else(|| self.is_sandbox() && is_after_lines())
    }

    fn flags(&self, phase: Phase, line_due: bool) -> Flags {
        let has_begun = phase != Phase::Placement;
        let turn = if has_begun { self.turn() } else { &[] };
        let kinds = || turn.iter().map(|past| past.kind.as_str());
        let is_region =
            |kind| matches!(kind, "choose_territory_option" | "process_territory_region");
        let is_idle = |kind: &str| kind.starts_with("skip_") || kind.starts_with("no_");
        Flags {
            acted: line_due || !kinds().all(is_idle),
            line_due,
            recovered: kinds().any(|kind| kind == "recovery_slide"),
            territory_due: phase == Phase::Territory && kinds().next_back().is_some_and(is_region),
        }
    }

    /// Returns the tracker field of the canonical text. The game server sends only the completed rounds, so the
    /// current round is estimated from who can act now. Rounds open with player 2, as they do in `rules`.
    fn tracker(&self, position: &Position) -> String {
        let tracked = self.lps_tracking.unwrap_or_default();
        let leader = tracked.consecutive_exclusive_player.unwrap_or(0);
        let rounds = format!("{leader}:{}", tracked.consecutive_exclusive_rounds);
        if self.current_player == 1 && self.move_history.iter().all(|past| past.player == 1) {
            return format!("0::{rounds}");
        }
        let is_mover = |seat: Seat| position.to_move() == Some(seat);
        let mut seats: Vec<_> = position.configuration().seats().collect();
        seats.rotate_left(1);
        seats.retain(|seat| {
            is_mover(*seat) || position.score(*seat).hand + position.rings_on_board(*seat) > 0
        });
        seats.truncate(seats.iter().take_while(|seat| !is_mover(**seat)).count() + 1);
        let first = seats[0];
        seats.sort_unstable();
        let mark = |seat| match position.has_real_action(seat) {
            true => format!("{seat}+"),
            false => format!("{seat}-"),
        };
        let marks: String = seats.into_iter().map(mark).collect();
        format!("{first}:{marks}:{rounds}")
    }
}
