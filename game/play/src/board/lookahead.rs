//! Looks a turn ahead with the real rules, within a limit of work for each request.

use riftmesh_rules::{Action, Outcome, Position, WinFinder};
use riftmesh_search::turns::{TurnWalker, is_between_turns};

/// The work of one request, in actions and turns times the cells of the board, which make each of them slower.
const WORK_CELLS: u64 = 32 << 20;
/// One position may use this part of the work, so that a chain of captures leaves some for the others.
const POSITION_SHARE: u64 = 16;

pub(super) struct Lookahead {
    finder: WinFinder,
    turns: u64,
    work_max: u64,
    is_complete: bool,
}

impl Lookahead {
    pub fn new(position: &Position) -> Self {
        let work_max = WORK_CELLS / position.geometry().cells() as u64;
        Self {
            finder: WinFinder::new(u16::MAX, work_max / POSITION_SHARE),
            turns: 0,
            work_max,
            is_complete: true,
        }
    }

    /// False if a question was left open for lack of work.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Counts one turn, and returns whether any work is left.
    pub fn spend(&mut self) -> bool {
        self.turns += 1;
        let has_work = self.turns + self.finder.steps() < self.work_max;
        self.is_complete &= has_work;
        has_work
    }

    /// Returns whether the player to move can win in this turn, or `None` if that takes too much work.
    pub fn can_win(&mut self, position: &Position) -> Option<bool> {
        let before = self.finder.steps();
        let can_win = self.spend().then(|| self.finder.can_win(position))?;
        let is_sure = can_win || self.finder.steps() - before < self.work_max / POSITION_SHARE;
        self.is_complete &= is_sure;
        is_sure.then_some(can_win)
    }

    /// Returns the rest of a turn with which the player to move wins.
    pub fn winning_turn(&mut self, position: &Position) -> Option<(Vec<Action>, Outcome)> {
        let (mut position, mut line) = (position.clone(), Vec::new());
        loop {
            let can_win = self.can_win(&position)?;
            let action = self.finder.found().filter(|_| can_win)?;
            position.apply(action);
            line.push(action);
            if is_between_turns(&position) {
                return Some((line, *position.outcome()?));
            }
        }
    }

    /// Returns the rest of the first turn whose end is wanted. An answer of `None` is not.
    pub fn find_turn(
        &mut self,
        walker: &mut TurnWalker,
        position: &Position,
        mut is_wanted: impl FnMut(&mut Self, &Position) -> Option<bool>,
    ) -> Option<Vec<Action>> {
        let mut found = None;
        let is_done = |line: &[Action], end: &Position| {
            if is_wanted(self, end) == Some(true) {
                found = Some(line.to_vec());
            }
            found.is_some() || !self.spend()
        };
        walker.find(position, |_, _| {}, is_done);
        found
    }
}
