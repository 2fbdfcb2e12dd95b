//! Finds out whether the player to move can win in this turn.
//!
//! The search plays the real rules, so every win that it reports is one. It leaves out the turns for which
//! [`prospects`](crate::prospects) rules a win out.

use crate::movement::Landing;
use crate::prospects::{Prospect, Walls};
use crate::rows::Rows;
use crate::state::State;
use crate::{Action, BitSet, Cell, Phase, Position, Seat};

/// Searches one position after another for a win in one turn.
///
/// It misses a win only beyond its limits. Some are needed, because chains of captures and orders of regions can give
/// one move millions of endings. Similar positions mostly have the same answer, so it first tries the placement with
/// which it last won.
#[derive(Debug, Clone)]
pub struct WinFinder {
    segments_max: u16,
    steps_max: u64,
    steps: u64,
    deadline: u64,
    found: Option<Action>,
}

impl WinFinder {
    /// Returns a finder of turns with up to `segments_max` moves and captures, which gives up on a position when it has
    /// played `steps_max` actions.
    pub fn new(segments_max: u16, steps_max: u64) -> Self {
        Self {
            segments_max,
            steps_max,
            steps: 0,
            deadline: 0,
            found: None,
        }
    }

    /// True if the player to move can win the game before its turn ends, without a swap of seats.
    pub fn can_win(&mut self, position: &Position) -> bool {
        let mover = position.to_move();
        mover.is_some_and(|seat| self.threatens(position, seat))
    }

    /// True if `seat` could win in one turn, were it to move. If it is not, `position` must be the start of a turn.
    pub fn threatens(&mut self, position: &Position, seat: Seat) -> bool {
        self.steps += 1;
        self.deadline = self.steps.saturating_add(self.steps_max);
        position.to_move().is_some() && position.has_win(seat, self)
    }

    /// The first action of the last win that was found.
    pub fn found(&self) -> Option<Action> {
        self.found
    }

    /// The number of actions that were played so far, as a measure of work.
    pub fn steps(&self) -> u64 {
        self.steps
    }
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    pub(crate) fn has_win(&self, mover: Seat, finder: &mut WinFinder) -> bool {
        if mover != self.mover {
            return Self { mover, ..*self }.has_win(mover, finder);
        }
        // Each segment after the first takes a ring from another stack, and a race leaves few on the board.
        let seats = self.seats();
        let rings: u16 = seats.map(|seat| self.pieces.rings_of(seat)).sum();
        let walls = self.walls();
        let most = usize::from(finder.segments_max.min(1 + rings));
        let mut search = WinSearch {
            finder,
            capture_starts: self.capture_starts(most),
            detours: None,
            has_left_out: false,
        };
        // The chains of a small board are few enough to be tried in any order.
        if most > 2 && WORDS > 1 {
            return search.wins_with_fewest_detours(self, &walls, most);
        }
        // Short turns come first, before chains of captures use up the steps.
        most > 2 && search.wins(self, &walls, 2) || search.wins(self, &walls, most)
    }

    /// Returns the cells from which a segment after the first might capture. Stacks do not end a ray here, because they
    /// may have left by then.
    fn capture_starts(&self, segments: usize) -> Rows<WORDS> {
        let is_open = |cell: &Cell| !self.pieces.content(*cell).is_collapsed();
        let mut starts = BitSet::<WORDS>::EMPTY;
        for target in self.pieces.all_stacks().iter().filter(|_| segments > 1) {
            for (direction, ray) in self.geometry.rays(target).enumerate() {
                let behind = self.geometry.ray(target, self.geometry.opposite(direction));
                if behind.first().is_some_and(is_open) {
                    starts |= ray.iter().copied().take_while(is_open).collect();
                }
            }
        }
        Rows::without(&!starts, self.geometry)
    }

    /// True if a stack of any height and cap on `from` has a landing that is `wanted`.
    #[inline]
    fn has_landing(&self, from: Cell, is_wanted: impl FnMut(Landing) -> bool) -> bool {
        self.any_landing(from, 1, u16::MAX, is_wanted)
    }
}

/// The search of one position. A *segment* is a move or a capture, and a *detour* is a segment that leaves its marker
/// on none of the [sites](Walls::sites) of a wall.
struct WinSearch<'a, const WORDS: usize, const CELLS: usize, const RINGS: usize> {
    finder: &'a mut WinFinder,
    capture_starts: Rows<WORDS>,
    /// The detours that the rest of the turn may make, if they are limited.
    detours: Option<usize>,
    /// True if that limit may have left a turn out.
    has_left_out: bool,
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize>
    WinSearch<'_, WORDS, CELLS, RINGS>
{
    /// Like [`Self::wins`], but allows one more detour in each pass. On a large board, the chains after the first few
    /// placements would use up all steps, and most chains that win build a wall on their way.
    fn wins_with_fewest_detours(
        &mut self,
        state: &State<WORDS, CELLS, RINGS>,
        walls: &Walls<WORDS>,
        segments: usize,
    ) -> bool {
        // Short turns come first, but many markers can make even them too many.
        let deadline = self.finder.deadline;
        self.finder.deadline = self.finder.steps + self.finder.steps_max / 2;
        if self.wins(state, walls, 2) {
            return true;
        }
        self.finder.deadline = deadline;
        for detours in 0.. {
            (self.detours, self.has_left_out) = (Some(detours), false);
            if self.wins(state, walls, segments) {
                return true;
            }
            if !self.has_left_out || self.finder.steps >= self.finder.deadline {
                break;
            }
        }
        false
    }

    /// True if the rest of the turn can win with at most this many more `segments`. `walls` has at least the markers of
    /// `state`.
    fn wins(
        &mut self,
        state: &State<WORDS, CELLS, RINGS>,
        walls: &Walls<WORDS>,
        segments: usize,
    ) -> bool {
        if state.phase == Phase::Placement {
            return self.wins_by_placing(state, walls, segments);
        }
        let flags = state.flags;
        let is_bounded = state.phase >= Phase::Lines
            && flags.acted
            && !(flags.recovered || flags.line_due || flags.territory_due);
        if is_bounded && !matches!(state.prospect(walls, 0), Prospect::Anywhere) {
            return false;
        }
        let mut actions = Vec::with_capacity(64);
        state.legal(&mut actions);
        // The moves of one stack are adjacent in the list.
        let mut groups = actions.chunk_by(|a, b| origin(*a) == origin(*b));
        groups.any(|group| match origin(group[0]) {
            None => group.iter().any(|it| self.wins_after(state, *it, walls, 0)),
            Some(_) if segments == 0 => false,
            Some(from) => self.wins_by_moving(state, walls, segments, from, group),
        })
    }

    /// True if one of the `actions`, which are the segments that leave `from`, leads to a win.
    fn wins_by_moving(
        &mut self,
        state: &State<WORDS, CELLS, RINGS>,
        walls: &Walls<WORDS>,
        segments: usize,
        from: Cell,
        actions: &[Action],
    ) -> bool {
        let (geometry, starts, allowed) = (state.geometry, self.capture_starts, self.detours);
        if let Some(detours) = allowed {
            let is_detour = !walls.sites(&starts, geometry).contains(from, geometry);
            if is_detour && detours == 0 {
                self.has_left_out = true;
                return false;
            }
            self.detours = Some(detours - usize::from(is_detour));
        }
        let walls = walls.with_marker(from, geometry);
        let prospect = state.prospect(&walls, 1);
        let sites = (self.detours == Some(0)).then(|| walls.sites(&starts, geometry));
        let is_promising = |search: &mut Self, to| {
            if prospect.includes(to, geometry) {
                return true;
            }
            let can_go_on = segments > 1 && starts.contains(to, geometry);
            let is_left_out = can_go_on && sites.is_some_and(|it| !it.contains(to, geometry));
            search.has_left_out |= is_left_out;
            can_go_on && !is_left_out
        };
        let wins = actions.iter().any(|&action| {
            landing(action).is_some_and(|to| is_promising(self, to))
                && self.wins_after(state, action, &walls, segments - 1)
        });
        self.detours = allowed;
        wins
    }

    fn wins_by_placing(
        &mut self,
        state: &State<WORDS, CELLS, RINGS>,
        walls: &Walls<WORDS>,
        segments: usize,
    ) -> bool {
        let outlook = Outlook::new(state, *walls, segments);
        let is_hopeless = segments == 1 && outlook.is_hopeless(|gaps| !gaps.is_empty());
        if is_hopeless && !state.may_recover(state.mover) {
            return false;
        }
        let mut actions = Vec::with_capacity(3 * CELLS + 2);
        state.legal(&mut actions);
        if let Some(last) = self.finder.found.filter(|it| actions.contains(it))
            && self.wins_after(state, last, walls, segments)
        {
            return true;
        }
        if let Some(detours) = self.detours {
            let sites = walls.sites(&self.capture_starts, state.geometry);
            let is_detour = |action: &mut Action| {
                landing(*action).is_some_and(|cell| !sites.contains(cell, state.geometry))
            };
            let later: Vec<_> = actions.extract_if(.., is_detour).collect();
            self.has_left_out |= detours == 0;
            actions.extend(later.into_iter().filter(|_| detours > 0));
        }
        let mut groups = actions.chunk_by(|a, b| landing(*a) == landing(*b));
        groups.any(|group| {
            let mut placements = group.iter().filter(|it| **it != Action::Swap);
            landing(group[0]).is_none_or(|cell| self.is_promising(&outlook, cell))
                && placements.any(|it| self.wins_after(state, *it, walls, segments))
        })
    }

    /// False if no rings that are placed on `cell` can win with the outlook's segments. That saves playing them.
    fn is_promising(&self, outlook: &Outlook<'_, WORDS, CELLS, RINGS>, cell: Cell) -> bool {
        let (state, geometry) = (outlook.state, outlook.state.geometry);
        if outlook.segments == 1 {
            return outlook.could_finish_from(cell, |_| true);
        }
        if outlook.segments > 2 || state.pieces.content(cell).is_stack() {
            return true;
        }
        let moved = outlook.with_marker(cell);
        if moved.is_hopeless(|gaps| !gaps.and(&self.capture_starts).is_empty()) {
            return false;
        }
        state.has_landing(cell, |Landing { over, to }| {
            // A capture changes the stacks, so the landings of the next one are not known here.
            moved.prospect.includes(to, geometry)
                || self.capture_starts.contains(to, geometry)
                    && match over {
                        None => moved.could_finish_from(to, |it| it.over.is_some()),
                        Some(_) => !matches!(moved.with_marker(to).prospect, Prospect::Nowhere),
                    }
        })
    }

    fn wins_after(
        &mut self,
        state: &State<WORDS, CELLS, RINGS>,
        action: Action,
        walls: &Walls<WORDS>,
        segments: usize,
    ) -> bool {
        if self.finder.steps >= self.finder.deadline {
            return false;
        }
        self.finder.steps += 1;
        let mut next = *state;
        next.apply(action);
        let wins = match next.phase {
            Phase::Over => next.outcome.is_some_and(|it| it.winner == state.mover),
            Phase::Placement => false,
            _ if state.phase == Phase::Territory => self.wins(&next, &next.walls(), 0),
            _ => self.wins(&next, walls, segments),
        };
        if wins {
            self.finder.found = Some(action);
        }
        wins
    }
}

/// The prospect of a turn that has not begun, with the markers that it is supposed to leave.
#[derive(Clone, Copy)]
struct Outlook<'a, const WORDS: usize, const CELLS: usize, const RINGS: usize> {
    state: &'a State<WORDS, CELLS, RINGS>,
    segments: usize,
    walls: Walls<WORDS>,
    prospect: Prospect<WORDS>,
    /// If false, only a marker in a gap of the walls can change the prospect.
    could_win_by_lines: bool,
}

impl<'a, const WORDS: usize, const CELLS: usize, const RINGS: usize>
    Outlook<'a, WORDS, CELLS, RINGS>
{
    fn new(state: &'a State<WORDS, CELLS, RINGS>, walls: Walls<WORDS>, segments: usize) -> Self {
        Self {
            state,
            segments,
            prospect: state.prospect(&walls, segments),
            walls,
            could_win_by_lines: state.could_win_by_lines(segments),
        }
    }

    fn is_changed_by(&self, marker: Cell) -> bool {
        self.could_win_by_lines || self.walls.gaps.contains(marker, self.state.geometry)
    }

    /// True if there is no prospect, and none that a further marker can make unless it `can_close` a gap.
    fn is_hopeless(&self, can_close: impl FnOnce(&Rows<WORDS>) -> bool) -> bool {
        matches!(self.prospect, Prospect::Nowhere)
            && !self.could_win_by_lines
            && !can_close(&self.walls.gaps)
    }

    fn with_marker(&self, cell: Cell) -> Self {
        let walls = self.walls.with_marker(cell, self.state.geometry);
        if self.is_changed_by(cell) {
            Self::new(self.state, walls, self.segments)
        } else {
            Self { walls, ..*self }
        }
    }

    /// True if a last segment from `from` to a landing that `is_allowed` might win.
    fn could_finish_from(&self, from: Cell, is_allowed: impl Fn(Landing) -> bool) -> bool {
        let reaches = |prospect: &Prospect<WORDS>| {
            let is_wanted = |it| is_allowed(it) && prospect.includes(it.to, self.state.geometry);
            !matches!(prospect, Prospect::Nowhere) && self.state.has_landing(from, is_wanted)
        };
        if self.is_changed_by(from) {
            self.state.has_landing(from, &is_allowed) && reaches(&self.with_marker(from).prospect)
        } else {
            reaches(&self.prospect)
        }
    }
}

/// The cell that a move or a capture leaves.
fn origin(action: Action) -> Option<Cell> {
    match action {
        Action::Move { from, .. }
        | Action::Capture { from, .. }
        | Action::ContinueCapture { from, .. } => Some(from),
        _ => None,
    }
}

/// The cell on which a placement, a move or a capture leaves a stack.
fn landing(action: Action) -> Option<Cell> {
    match action {
        Action::Place { to, .. }
        | Action::Move { to, .. }
        | Action::Capture { to, .. }
        | Action::ContinueCapture { to, .. } => Some(to),
        _ => None,
    }
}
