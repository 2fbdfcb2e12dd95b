//! The full state of a game, generic over the board's size class; [`crate::Position`] wraps its two instances.

use serde::{Deserialize, Serialize};

use crate::hash::mix;
use crate::pieces::Pieces;
use crate::{
    BitSet, Cell, Configuration, Flags, Geometry, LAST_STANDING_ROUNDS, Outcome, PLAYERS_MAX,
    Phase, Score, Seat, Tracker,
};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RuleOptions {
    /// The pie rule: in a two-player game player 2 may take player 1's seat as the first thing it does.
    pub swap: bool,
}

/// The value of `anchor` when there is no anchor stack.
pub(crate) const NO_CELL: Cell = Cell::MAX;

#[derive(Debug, Clone, Copy)]
pub(crate) struct State<const WORDS: usize, const CELLS: usize, const RINGS: usize> {
    pub(crate) configuration: Configuration,
    pub(crate) geometry: &'static Geometry,
    pub(crate) pieces: Pieces<WORDS, CELLS, RINGS>,
    pub(crate) scores: [Score; PLAYERS_MAX],
    /// The player to move; the last mover once the game is over.
    pub(crate) mover: Seat,
    pub(crate) phase: Phase,
    /// The stack that must move or capture in this phase, or [`NO_CELL`].
    pub(crate) anchor: Cell,
    pub(crate) flags: Flags,
    pub(crate) tracker: Tracker,
    /// The rounds after which the only player with real actions wins.
    pub(crate) last_standing_rounds: u8,
    /// The pie rule is on, has not been used, and player 2 has not moved yet.
    pub(crate) swap_open: bool,
    pub(crate) swapped: bool,
    pub(crate) outcome: Option<Outcome>,
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    pub(crate) fn start(configuration: Configuration, options: RuleOptions) -> Self {
        let hand = configuration.board().rings_per_player() as u16;
        let mut scores = [Score::default(); PLAYERS_MAX];
        configuration
            .seats()
            .for_each(|seat| scores[seat.index()].hand = hand);
        Self {
            configuration,
            geometry: Geometry::of(configuration.board()),
            pieces: Pieces::new(),
            scores,
            mover: Seat(0),
            phase: Phase::Placement,
            anchor: NO_CELL,
            flags: Flags::default(),
            tracker: Tracker::default(),
            last_standing_rounds: LAST_STANDING_ROUNDS as u8,
            swap_open: options.swap && configuration.players() == 2,
            swapped: false,
            outcome: None,
        }
    }

    #[inline]
    pub(crate) fn seats(&self) -> impl Iterator<Item = Seat> + Clone {
        self.configuration.seats()
    }

    #[inline]
    pub(crate) fn score(&self, seat: Seat) -> &Score {
        &self.scores[seat.index()]
    }

    #[inline]
    pub(crate) fn mover_score(&mut self) -> &mut Score {
        &mut self.scores[self.mover.index()]
    }

    #[inline]
    pub(crate) fn own_stacks(&self) -> &BitSet<WORDS> {
        self.pieces.stacks_of(self.mover)
    }

    #[inline]
    pub(crate) fn controls_any(&self, seat: Seat) -> bool {
        !self.pieces.stacks_of(seat).is_empty()
    }

    /// True if `seat` has any ring, in hand or on the board.
    #[inline]
    pub(crate) fn has_rings(&self, seat: Seat) -> bool {
        self.score(seat).hand > 0 || self.pieces.rings_of(seat) > 0
    }

    /// True if `seat` may recover: no stack, a marker, a buried ring (`docs/concepts/ringrift.md`, Recovery).
    pub(crate) fn may_recover(&self, seat: Seat) -> bool {
        !self.controls_any(seat)
            && !self.pieces.markers_of(seat).is_empty()
            && self.pieces.rings_of(seat) > 0
    }

    /// Returns a hash of all state that affects the rest of the game.
    pub(crate) fn key(&self) -> u64 {
        let flags = u64::from(self.flags.acted)
            | u64::from(self.flags.line_due) << 1
            | u64::from(self.flags.recovered) << 2
            | u64::from(self.flags.territory_due) << 3
            | u64::from(self.swap_open) << 4
            | u64::from(self.swapped) << 5;
        let turn = u64::from(self.mover.0)
            | (self.phase as u64) << 8
            | u64::from(self.anchor) << 16
            | flags << 32
            | (self.configuration.board() as u64) << 40
            | (self.configuration.players() as u64) << 48;
        let mut key = mix(mix(turn) ^ self.tracker_code());
        for score in &self.scores[..self.configuration.players()] {
            let counts = u64::from(score.hand)
                | u64::from(score.eliminated) << 16
                | u64::from(score.territory) << 32;
            key = mix(key ^ counts);
        }
        key ^ self.pieces.key()
    }

    fn tracker_code(&self) -> u64 {
        let seat = |seat: Option<Seat>| seat.map_or(7, |seat| u64::from(seat.0));
        let had = |had: Option<bool>| had.map_or(2, u64::from);
        let actions = self.tracker.had_action.iter();
        let actions = actions.fold(0, |code, &action| code << 2 | had(action));
        seat(self.tracker.first)
            | seat(self.tracker.exclusive) << 3
            | actions << 8
            | u64::from(self.tracker.rounds) << 16
            | u64::from(self.last_standing_rounds) << 32
    }

    /// Moves the content of each cell to `map[cell]`.
    pub(crate) fn map_cells(&mut self, map: &[Cell]) {
        self.pieces = self.pieces.mapped(map);
        if self.anchor != NO_CELL {
            self.anchor = map[usize::from(self.anchor)];
        }
    }
}
