//! [`Position`], the main entry point of this crate.

use std::fmt;
use std::num::NonZeroU8;

use crate::state::{NO_CELL, State};
use crate::text::{Fields, TextError};
use crate::{
    Action, Board, Cell, CellContent, CellSet, Configuration, Flags, Geometry, IllegalAction,
    Inconsistency, Line, Outcome, Phase, ProcessableRegion, Rings, RuleOptions, Score, Seat,
    Tracker, WinFinder, notation, text_hash,
};

/// Boards of up to 64 cells.
type Small = State<1, 64, 72>;
/// Boards of up to 469 cells.
type Large = State<8, 469, 384>;

const _: () = assert!(
    size_of::<Small>() <= 768 && size_of::<Large>() <= 5_120,
    "search copies positions all the time"
);

/// The complete state of a game. Its size is fixed: under 1 KiB on small boards and 5 KiB (boxed) on large boards.
///
/// Equality compares the state, not the moves that led to it.
pub struct Position(Inner);

impl Clone for Position {
    #[inline]
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }

    /// Copies the state in place, without allocating on large boards.
    fn clone_from(&mut self, source: &Self) {
        match (&mut self.0, &source.0) {
            (Inner::Small(state), Inner::Small(source)) => *state = *source,
            (Inner::Large(state), Inner::Large(source)) => **state = **source,
            (inner, source) => *inner = source.clone(),
        }
    }
}

#[derive(Clone)]
#[expect(
    clippy::large_enum_variant,
    reason = "search clones small positions all the time: they stay inline"
)]
enum Inner {
    Small(Small),
    Large(Box<Large>),
}

/// Runs an expression on the state, whichever size it has.
macro_rules! on_state {
    ($inner:expr, $state:ident => $body:expr) => {
        match $inner {
            Inner::Small($state) => $body,
            Inner::Large($state) => $body,
        }
    };
}

impl Position {
    pub fn start(configuration: Configuration, options: RuleOptions) -> Self {
        Self(match configuration.board() {
            Board::Square8 | Board::Hex8 => Inner::Small(State::start(configuration, options)),
            Board::Square19 | Board::Hexagonal => {
                Inner::Large(Box::new(State::start(configuration, options)))
            }
        })
    }

    /// Parses a canonical text as the start of a game. With the pie rule, player 2 may swap in its first turn if player
    /// 1 moves first or has made the standard game's first turn. Disable the pie rule for later positions.
    ///
    /// A finished game is an error, and so is a text that contradicts the rules, ring conservation included.
    pub fn parse(text: &str, options: RuleOptions) -> Result<Self, TextError> {
        let position = Self::parse_fields(text, options)?;
        position.validate()?;
        Ok(position)
    }

    /// Like [`Self::parse`], but does not check ring conservation. For hand-made positions.
    pub fn parse_partial(text: &str, options: RuleOptions) -> Result<Self, TextError> {
        let position = Self::parse_fields(text, options)?;
        on_state!(&position.0, state => state.validate_structure())?;
        Ok(position)
    }

    fn parse_fields(text: &str, options: RuleOptions) -> Result<Self, TextError> {
        let fields = Fields::split(text)?;
        let mut position = Self::start(fields.configuration, options);
        on_state!(&mut position.0, state => state.read_fields(&fields))?;
        Ok(position)
    }

    /// Changes the rounds after which the last player standing wins, which are [`crate::LAST_STANDING_ROUNDS`] by
    /// default. The canonical text does not record this rule.
    #[must_use]
    pub fn with_last_standing_rounds(mut self, rounds: NonZeroU8) -> Self {
        on_state!(&mut self.0, state => state.last_standing_rounds = rounds.get());
        self
    }

    /// Returns this board at the start of a turn of `seat`, to ask what that seat threatens. The game must not be over.
    #[must_use]
    pub fn with_turn_of(&self, seat: Seat) -> Self {
        let mut position = self.clone();
        on_state!(&mut position.0, state => {
            (state.mover, state.phase) = (seat, Phase::Placement);
            (state.anchor, state.flags) = (NO_CELL, Flags::default());
        });
        position
    }

    /// The rounds after which the only player with real actions wins.
    #[inline]
    pub fn last_standing_rounds(&self) -> u16 {
        on_state!(&self.0, state => u16::from(state.last_standing_rounds))
    }

    pub fn canonical_text(&self) -> String {
        self.to_string()
    }

    /// FNV-1a of the canonical text, as recorded games use it.
    pub fn text_hash(&self) -> u64 {
        text_hash(&self.canonical_text())
    }

    /// Returns an incrementally updated hash of the state. Equal positions have equal keys. Do not store it: the value
    /// may change between versions.
    pub fn key(&self) -> u64 {
        on_state!(&self.0, state => state.key())
    }

    /// Returns the first contradiction in the position. After legal moves from a valid position there is none.
    pub fn validate(&self) -> Result<(), Inconsistency> {
        on_state!(&self.0, state => state.validate())
    }

    /// Overwrites `actions` with the legal actions. There are none if the game is over.
    ///
    /// The order is deterministic: by cell, then by ring count, with directions and axes in the order of the rules and
    /// landings nearest first. A whole line precedes its windows. Regions are ordered by wall colour, and a region
    /// without a wall appears where it is first found. Swapping comes first and skipping last.
    pub fn legal(&self, actions: &mut Vec<Action>) {
        on_state!(&self.0, state => state.legal(actions));
    }

    /// Like [`Self::legal`], with a new list.
    pub fn legal_actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        self.legal(&mut actions);
        actions
    }

    /// Plays `action`, which must be legal. An illegal action may corrupt the position or panic, so use
    /// [`Self::try_apply`] for untrusted input. With the `validate` feature, panics if the action makes a valid
    /// position invalid.
    pub fn apply(&mut self, action: Action) {
        if cfg!(feature = "validate") && self.validate().is_ok() {
            let before = self.clone();
            self.apply_unchecked(action);
            assert_eq!(self.validate(), Ok(()), "after {action:?} in {before}");
        } else {
            self.apply_unchecked(action);
        }
    }

    /// Like [`Self::apply`], but skips the `validate` feature's checks, because contract cases play illegal moves.
    #[inline]
    pub(crate) fn apply_unchecked(&mut self, action: Action) {
        on_state!(&mut self.0, state => state.apply(action));
    }

    /// Plays `action` if it is legal. Otherwise the error lists the legal actions and the position is unchanged.
    pub fn try_apply(&mut self, action: Action) -> Result<(), IllegalAction> {
        let legal = self.legal_actions();
        if !legal.contains(&action) {
            return Err(IllegalAction {
                action: format!("{action:?}"),
                position: self.canonical_text(),
                legal: notation::format_all(self, &legal),
            });
        }
        self.apply(action);
        Ok(())
    }

    #[inline]
    pub fn configuration(&self) -> Configuration {
        on_state!(&self.0, state => state.configuration)
    }

    pub fn geometry(&self) -> &'static Geometry {
        on_state!(&self.0, state => state.geometry)
    }

    /// The player who decides next; `None` when the game is over.
    #[inline]
    pub fn to_move(&self) -> Option<Seat> {
        on_state!(&self.0, state => (state.phase != Phase::Over).then_some(state.mover))
    }

    #[inline]
    pub fn outcome(&self) -> Option<&Outcome> {
        on_state!(&self.0, state => state.outcome.as_ref())
    }

    #[inline]
    pub fn phase(&self) -> Phase {
        on_state!(&self.0, state => state.phase)
    }

    /// The stack that must move, may capture or must go on capturing, depending on the phase.
    #[inline]
    pub fn anchor(&self) -> Option<Cell> {
        on_state!(&self.0, state => (state.anchor != NO_CELL).then_some(state.anchor))
    }

    #[inline]
    pub fn flags(&self) -> Flags {
        on_state!(&self.0, state => state.flags)
    }

    #[inline]
    pub fn tracker(&self) -> Tracker {
        on_state!(&self.0, state => state.tracker)
    }

    /// True if player 2 can still use the pie rule, now or at its first turn.
    #[inline]
    pub fn swap_open(&self) -> bool {
        on_state!(&self.0, state => state.swap_open)
    }

    pub fn swapped(&self) -> bool {
        on_state!(&self.0, state => state.swapped)
    }

    #[inline]
    pub fn score(&self, seat: Seat) -> Score {
        on_state!(&self.0, state => *state.score(seat))
    }

    /// Rings of this colour on the board, buried ones included.
    #[inline]
    pub fn rings_on_board(&self, seat: Seat) -> u16 {
        on_state!(&self.0, state => state.pieces.rings_of(seat))
    }

    pub fn content(&self, cell: Cell) -> CellContent {
        on_state!(&self.0, state => state.pieces.content(cell).describe())
    }

    #[inline]
    pub fn height(&self, cell: Cell) -> u16 {
        on_state!(&self.0, state => state.pieces.stack_on(cell).map_or(0, |stack| stack.height))
    }

    /// Returns the cap height on `cell`: the number of consecutive rings of one colour at the top of the stack.
    #[inline]
    pub fn cap(&self, cell: Cell) -> u16 {
        on_state!(&self.0, state => state.pieces.stack_on(cell).map_or(0, |stack| stack.cap))
    }

    /// The colours of the rings on `cell`, top first.
    #[inline]
    pub fn rings(&self, cell: Cell) -> Rings<'_> {
        on_state!(&self.0, state => state.pieces.rings(cell))
    }

    /// Cells with stacks that `seat` controls.
    #[inline]
    pub fn stacks_of(&self, seat: Seat) -> CellSet {
        on_state!(&self.0, state => state.pieces.stacks_of(seat).widen())
    }

    #[inline]
    pub fn markers_of(&self, seat: Seat) -> CellSet {
        on_state!(&self.0, state => state.pieces.markers_of(seat).widen())
    }

    #[inline]
    pub fn territory_of(&self, seat: Seat) -> CellSet {
        on_state!(&self.0, state => state.pieces.collapsed_of(seat).widen())
    }

    /// Lines that the player to move could process if this were its line phase.
    pub fn own_lines(&self) -> Vec<Line> {
        on_state!(&self.0, state => state.own_lines().collect())
    }

    /// The `length` cells from `low` along `axis`, ascending; fewer where the board ends.
    pub fn cells_along(
        &self,
        axis: u8,
        low: Cell,
        length: usize,
    ) -> impl Iterator<Item = Cell> + use<> {
        self.geometry().cells_along(axis, low, length)
    }

    /// Returns the run of the mover's markers through `cell` along `axis`, assuming that `cell` has a marker.
    pub fn line_around(&self, axis: u8, cell: Cell) -> Line {
        on_state!(&self.0, state => state.line_around(axis, cell))
    }

    /// Regions that the player to move could process if this were its territory phase.
    pub fn processable_regions(&self) -> Vec<ProcessableRegion> {
        on_state!(&self.0, state => state.processable_regions())
    }

    /// The cells of the region that [`Action::Territory`] names by `wall` and `low`.
    pub fn region_cells(&self, wall: u8, low: Cell) -> CellSet {
        on_state!(&self.0, state => state.region_cells(wall, low).widen())
    }

    /// True if `seat` could place a ring, move or capture if it were its turn.
    pub fn has_real_action(&self, seat: Seat) -> bool {
        on_state!(&self.0, state => state.has_real_action(seat))
    }

    pub(crate) fn has_win(&self, seat: Seat, finder: &mut WinFinder) -> bool {
        on_state!(&self.0, state => state.has_win(seat, finder))
    }

    /// Processes arbitrary cells as a region, as contract cases require.
    pub(crate) fn process_cells(&mut self, cells: &[Cell]) {
        on_state!(&mut self.0, state => state.process_cells(cells.iter().copied().collect()));
    }

    /// Returns the position with the content of each cell moved to `map[cell]`.
    pub(crate) fn mapped(&self, map: &[Cell]) -> Self {
        let mut mapped = self.clone();
        on_state!(&mut mapped.0, state => state.map_cells(map));
        mapped
    }
}

impl PartialEq for Position {
    fn eq(&self, other: &Self) -> bool {
        // Compare the cheap key first. The text covers everything except the other fields compared here.
        self.key() == other.key()
            && self.swap_open() == other.swap_open()
            && self.outcome() == other.outcome()
            && self.canonical_text() == other.canonical_text()
    }
}

impl Eq for Position {}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        on_state!(&self.0, state => state.write_text(f))
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Position({self})")
    }
}
