//! Encodes a decision as the network's input: planes over the square frame of the board, and a row of globals.
//!
//! Players are numbered relative to the decider (the player to move): slot 0 is the decider and slot `i` sits `i`
//! places later. Empty slots are zero. The encoding depends only on the decision, not on the game's history.
//!
//! Planes, in order (cell-wise, zero off the board):
//!
//! | planes | value |
//! | --- | --- |
//! | on the board | 1 |
//! | controller of a stack, by slot (4) | 1 |
//! | owner of a marker, by slot (4) | 1 |
//! | owner of territory, by slot (4) | 1 |
//! | height 1, 2, 3, 4, 5 or more (5) | 1 |
//! | height | log2(1 + height) / 4 |
//! | cap 1, 2, 3, 4 or more (4) | 1 |
//! | cap | log2(1 + cap) / 4 |
//! | buried rings, by slot (4) | rings of the colour below the top ring / 4 |
//! | colour just under the cap, by slot (4) | 1 |
//! | actor | 1 on the stack that must move, may capture or must go on; on the marker of a chosen slide |
//! | prefix | 1 on the target of a chosen slide |
//! | regions | 1 on cells of processable regions, when one is to be chosen |
//! | lines | 1 on cells of own finished lines, when one is to be chosen |
//!
//! Globals, in order: phase (7), line price due, territory price due, second step of a slide, players 2/3/4 (3), board
//! in the order of [`Board::ALL`] (4), lines of three cells; per slot: rings in hand / r, eliminated / E, territory /
//! T, markers / N, has rings, controls a stack, took its turn in this round with a real action, or without one (8
//! each); last-standing candidate by slot (4) and its rounds / 3, opener of the round by slot (4), the decider's
//! absolute seat (4), acted, recovered, swap open.

pub mod codec;
pub mod frame;
pub(crate) mod globals;
mod packed;

use std::sync::LazyLock;

use riftmesh_rules::{
    Board, Cell, CellSet, LAST_STANDING_ROUNDS, PLAYERS_MAX, Phase, Position, Seat,
};

pub use self::packed::{PLANE_FIELDS, PackedSquare, PlaneField, WORDS, planes_of, squares_of};
use crate::decision::Decision;
use crate::encode::frame::Frame;

/// Changes whenever an input feature moves or changes its meaning. Stored with weights; games do not depend on it.
pub const ENCODER_VERSION: u16 = 1;

pub const PLANES: usize = 36;

pub const GLOBALS: usize = 66;

/// The only plane that an empty cell has.
pub(crate) const ON_BOARD: usize = 0;
const CONTROLLER: usize = 1;
const MARKER: usize = 5;
const TERRITORY: usize = 9;
const HEIGHT: usize = 13;
const HEIGHT_CLASSES: usize = 5;
const HEIGHT_SCALED: usize = 18;
const CAP: usize = 19;
const CAP_CLASSES: usize = 4;
const CAP_SCALED: usize = 23;
const BURIED: usize = 24;
const UNDER_CAP: usize = 28;
const ACTOR: usize = 32;
const PREFIX: usize = 33;
const REGIONS: usize = 34;
const LINES: usize = 35;

/// The first plane of each group that has one for every slot.
pub(crate) const SLOT_PLANES: [usize; 5] = [CONTROLLER, MARKER, TERRITORY, BURIED, UNDER_CAP];

/// The number of phases in which a player can have a decision.
const PHASES: usize = 7;

static ENCODERS: LazyLock<[Encoder; 4]> = LazyLock::new(|| Board::ALL.map(Encoder::new));

#[derive(Debug)]
pub struct Encoder {
    frame: &'static Frame,
    /// The squares of the empty board.
    empty: Vec<PackedSquare>,
}

impl Encoder {
    pub fn of(board: Board) -> &'static Self {
        &ENCODERS[board as usize]
    }

    fn new(board: Board) -> Self {
        let frame = Frame::of(board);
        let mut empty = vec![PackedSquare::default(); frame.area()];
        for &square in frame.squares() {
            empty[usize::from(square)].set(ON_BOARD, 1);
        }
        Self { frame, empty }
    }

    pub fn area(&self) -> usize {
        self.frame.area()
    }

    /// Encodes `decision` from the decider's perspective: `squares` as `[side, side]`, row-major, and `globals` as
    /// `[GLOBALS]`. Both are overwritten completely. The game must not be over.
    pub fn encode_into(
        &self,
        decision: &Decision,
        squares: &mut [PackedSquare],
        globals: &mut [f32],
    ) {
        assert_eq!(
            (squares.len(), globals.len()),
            (self.area(), GLOBALS),
            "buffer lengths must match the board"
        );
        let position = decision.position();
        let Some(decider) = decision.decider() else {
            panic!("a finished game has nothing to decide: {position}");
        };
        let view = View {
            position,
            decider,
            players: position.configuration().players(),
        };
        let mut writer = PlaneWriter {
            frame: self.frame,
            squares,
        };
        writer.squares.copy_from_slice(&self.empty);
        writer.write_cells(view);
        writer.write_marks(decision);
        globals.fill(0.0);
        let mut row = GlobalRow {
            values: globals,
            next: 0,
        };
        row.write_turn(decision);
        row.write_players(view);
        row.write_rounds(view);
        debug_assert_eq!(row.next, GLOBALS);
    }
}

/// A position as one player sees it.
#[derive(Clone, Copy)]
struct View<'a> {
    position: &'a Position,
    decider: Seat,
    players: usize,
}

impl View<'_> {
    fn slot(self, seat: Seat) -> usize {
        let (seat, decider) = (seat.index(), self.decider.index());
        seat + if seat < decider { self.players } else { 0 } - decider
    }

    /// Returns the occupied seats in slot order.
    fn seats(self) -> impl Iterator<Item = Seat> {
        let (decider, players) = (self.decider.0, self.players as u8);
        (decider..decider + players)
            .map(move |seat| Seat(if seat < players { seat } else { seat - players }))
    }

    /// Returns the planes of the stack on `cell`, which the player in `slot` controls.
    fn stack(self, cell: Cell, slot: usize) -> PackedSquare {
        let (height, cap) = (self.position.height(cell), self.position.cap(cell));
        let mut square = PackedSquare::default();
        square.set(CONTROLLER + slot, 1);
        square.set(HEIGHT + usize::from(height).min(HEIGHT_CLASSES) - 1, 1);
        square.set(HEIGHT_SCALED, height.into());
        square.set(CAP + usize::from(cap).min(CAP_CLASSES) - 1, 1);
        square.set(CAP_SCALED, cap.into());
        if height == cap {
            square.set(BURIED + slot, u32::from(cap) - 1);
            return square;
        }
        let mut buried = [0; PLAYERS_MAX];
        for (depth, colour) in (1..).zip(self.position.rings(cell).skip(1)) {
            let slot = self.slot(colour);
            buried[slot] += 1;
            if depth == cap {
                square.set(UNDER_CAP + slot, 1);
            }
        }
        for (slot, rings) in buried.into_iter().enumerate() {
            square.set(BURIED + slot, rings);
        }
        square
    }
}

struct PlaneWriter<'a> {
    frame: &'static Frame,
    squares: &'a mut [PackedSquare],
}

impl PlaneWriter<'_> {
    fn add(&mut self, cell: Cell, planes: PackedSquare) {
        let square = usize::from(self.frame.squares()[usize::from(cell)]);
        self.squares[square] |= planes;
    }

    fn set(&mut self, plane: usize, cell: Cell) {
        self.add(cell, PackedSquare::flag(plane));
    }

    fn set_all(&mut self, plane: usize, cells: CellSet) {
        let flag = PackedSquare::flag(plane);
        cells.iter().for_each(|cell| self.add(cell, flag));
    }

    fn write_cells(&mut self, view: View<'_>) {
        for (slot, seat) in view.seats().enumerate() {
            self.set_all(MARKER + slot, view.position.markers_of(seat));
            self.set_all(TERRITORY + slot, view.position.territory_of(seat));
            let stacks = view.position.stacks_of(seat).iter();
            stacks.for_each(|cell| self.add(cell, view.stack(cell, slot)));
        }
    }

    fn write_marks(&mut self, decision: &Decision) {
        let position = decision.position();
        if let Some(anchor) = position.anchor() {
            self.set(ACTOR, anchor);
        }
        if let Some(prefix) = decision.prefix() {
            self.set(ACTOR, prefix.from);
            self.set(PREFIX, prefix.to);
        }
        if position.phase() == Phase::Territory && !position.flags().territory_due {
            for region in position.processable_regions() {
                self.set_all(REGIONS, region.cells);
            }
        }
        if position.phase() == Phase::Lines && !position.flags().line_due {
            for line in position.own_lines() {
                let cells = position.cells_along(line.axis, line.low, line.length);
                cells.for_each(|cell| self.set(LINES, cell));
            }
        }
    }
}

/// The globals of one decision, written from left to right over zeros.
struct GlobalRow<'a> {
    values: &'a mut [f32],
    next: usize,
}

impl GlobalRow<'_> {
    fn push(&mut self, value: f32) {
        self.values[self.next] = value;
        self.next += 1;
    }

    fn push_flag(&mut self, flag: bool) {
        self.push(f32::from(u8::from(flag)));
    }

    fn push_share(&mut self, part: usize, whole: usize) {
        self.push(part as f32 / whole as f32);
    }

    fn push_one_of(&mut self, classes: usize, class: Option<usize>) {
        if let Some(class) = class {
            self.values[self.next..][..classes][class] = 1.0;
        }
        self.next += classes;
    }

    fn push_player(&mut self, player: Option<usize>) {
        debug_assert!(globals::SLOT_FLAGS.contains(&self.next));
        self.push_one_of(PLAYERS_MAX, player);
    }

    fn write_turn(&mut self, decision: &Decision) {
        let position = decision.position();
        let configuration = position.configuration();
        let flags = position.flags();
        self.push_one_of(PHASES, Some(position.phase() as usize));
        self.push_flag(flags.line_due);
        self.push_flag(flags.territory_due);
        self.push_flag(decision.prefix().is_some());
        debug_assert_eq!(self.next, globals::PLAYERS);
        self.push_one_of(PLAYERS_MAX - 1, Some(configuration.players() - 2));
        self.push_one_of(Board::ALL.len(), Some(configuration.board() as usize));
        self.push_flag(configuration.line_length() == 3);
        debug_assert_eq!(self.next, globals::SLOTS);
    }

    fn write_players(&mut self, view: View<'_>) {
        let position = view.position;
        let configuration = position.configuration();
        for seat in view.seats() {
            let score = position.score(seat);
            let hand = usize::from(score.hand);
            let rings = hand + usize::from(position.rings_on_board(seat));
            let had_action = position.tracker().had_action[seat.index()];
            let (eliminated, territory) = (score.eliminated.into(), score.territory.into());
            let markers = position.markers_of(seat).len();
            self.push_share(hand, configuration.board().rings_per_player());
            self.push_share(eliminated, configuration.elimination_threshold());
            self.push_share(territory, configuration.territory_threshold());
            self.push_share(markers, configuration.board().cells());
            self.push_flag(rings > 0);
            self.push_flag(!position.stacks_of(seat).is_empty());
            self.push_flag(had_action == Some(true));
            self.push_flag(had_action == Some(false));
        }
        self.next += (PLAYERS_MAX - view.players) * globals::PER_SLOT;
    }

    fn write_rounds(&mut self, view: View<'_>) {
        let tracker = view.position.tracker();
        let flags = view.position.flags();
        self.push_player(tracker.exclusive.map(|seat| view.slot(seat)));
        // Networks learn with the standard rule. Under another, they see the count that leaves as many rounds to go.
        let rounds = match tracker.rounds {
            0 => 0,
            rounds => rounds
                .saturating_add(LAST_STANDING_ROUNDS)
                .saturating_sub(view.position.last_standing_rounds()),
        };
        self.push_share(usize::from(rounds), usize::from(LAST_STANDING_ROUNDS));
        self.push_player(tracker.first.map(|seat| view.slot(seat)));
        self.push_player(Some(view.decider.index()));
        self.push_flag(flags.acted);
        self.push_flag(flags.recovered);
        self.push_flag(view.position.swap_open());
    }
}
