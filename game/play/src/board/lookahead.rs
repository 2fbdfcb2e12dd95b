//! Looks a turn ahead with the real rules, within a limit of work for each request.

use riftmesh_rules::{Action, Outcome, Position, WinFinder};
use riftmesh_search::turns::{TurnWalker, is_between_turns};

/// One position may use this part of the work, so that a chain of captures leaves some for the others.
const POSITION_SHARE: u64 = 16;
/// The finders of short turns stop at this multiple of the work.
const OVERRUN_MAX: u64 = 4;

/// Converts `work`, in actions and turns on a small board. A large one gets fewer, because each takes longer.
pub(super) fn work_on(position: &Position, work: u64) -> u64 {
    work * 64 / position.geometry().cells() as u64
}

pub(super) struct Lookahead {
    /// Finders of turns with one and with two moves or captures. They come first, because a short turn is easier to
    /// understand, and they go on when the work is used up, because they cost little and find most wins.
    short: [WinFinder; 2],
    thorough: WinFinder,
    /// The first action of the last win that was found.
    found: Option<Action>,
    turns: u64,
    work_max: u64,
    is_complete: bool,
}

impl Lookahead {
    pub fn new(position: &Position, work: u64) -> Self {
        let work_max = work_on(position, work);
        Self {
            short: [WinFinder::new(1, 160), WinFinder::new(2, 400)],
            thorough: WinFinder::new(u16::MAX, work_max / POSITION_SHARE),
            found: None,
            turns: 0,
            work_max,
            is_complete: true,
        }
    }

    /// False if a question was left open for lack of work.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    fn work(&self) -> u64 {
        let steps: u64 = self.short.iter().map(WinFinder::steps).sum();
        self.turns + steps + self.thorough.steps()
    }

    /// Counts one turn, and returns whether any work is left.
    pub fn spend(&mut self) -> bool {
        self.turns += 1;
        let has_work = self.work() < self.work_max;
        self.is_complete &= has_work;
        has_work
    }

    /// Returns whether the player to move can win in this turn, or `None` if that takes too much work.
    pub fn can_win(&mut self, position: &Position) -> Option<bool> {
        if self.work() >= OVERRUN_MAX * self.work_max {
            self.is_complete = false;
            return None;
        }
        let find = |finder: &mut WinFinder| finder.can_win(position).then(|| finder.found())?;
        self.found = self.short.iter_mut().find_map(find);
        let before = self.thorough.steps();
        if self.found.is_none() {
            self.found = self.spend().then(|| find(&mut self.thorough))?;
        }
        let can_win = self.found.is_some();
        let is_sure = can_win || self.thorough.steps() - before < self.work_max / POSITION_SHARE;
        self.is_complete &= is_sure;
        is_sure.then_some(can_win)
    }

    /// Returns the rest of a turn with which the player to move wins.
    pub fn winning_turn(&mut self, position: &Position) -> Option<(Vec<Action>, Outcome)> {
        let (mut position, mut line) = (position.clone(), Vec::new());
        loop {
            self.can_win(&position)?;
            let action = self.found?;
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
