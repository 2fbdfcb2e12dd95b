//! Walks through the whole turns of a position: every sequence of actions until the next turn begins or the game ends.

use riftmesh_rules::{Action, Phase, Position};

/// The number of found turns that a walker tries first.
const REMEMBERED: usize = 8;

/// Searches the turns of one position after another. It never swaps seats.
///
/// Similar positions mostly have the same answer, so it first tries the placements and moves that it found before.
#[derive(Debug, Default)]
pub struct TurnWalker {
    /// The first two actions of the turns that were found, the latest first.
    found: Vec<Vec<Action>>,
    /// The actions that lead to the present position.
    line: Vec<Action>,
    spare_lists: Vec<Vec<Action>>,
    endings_max: Option<u64>,
    walked_before_move: u64,
    walked: u64,
}

impl TurnWalker {
    /// Returns a walker that follows each move to about `endings` ends. Chains of captures and orders of regions can
    /// give one move millions. The default walker follows them all.
    pub fn with_endings(endings: u64) -> Self {
        Self {
            endings_max: Some(endings),
            ..Self::default()
        }
    }

    /// The number of turns that were walked so far, as a measure of work.
    pub fn walked(&self) -> u64 {
        self.walked
    }

    /// Calls `is_wanted` with the actions and the end of each turn, or of each rest of a turn, until it returns true.
    /// Returns whether it did. `narrow` may remove or reorder the legal actions of each position on the way.
    ///
    /// A walker that has found a turn before may show some turns twice, and some that `narrow` would remove.
    pub fn find(
        &mut self,
        position: &Position,
        mut narrow: impl FnMut(&Position, &mut Vec<Action>),
        mut is_wanted: impl FnMut(&[Action], &Position) -> bool,
    ) -> bool {
        let mut found = std::mem::take(&mut self.found);
        let mut walk = |start: &[Action]| {
            self.line.clear();
            self.walked_before_move = self.walked;
            self.walk(&mut position.clone(), start, &mut narrow, &mut is_wanted)
        };
        let known = found.iter().position(|start| walk(start));
        let is_found = known.is_some() || walk(&[]);
        if let Some(at) = known {
            found[..=at].rotate_right(1);
        } else if is_found {
            found.truncate(REMEMBERED - 1);
            found.insert(0, self.line.iter().take(2).copied().collect());
        }
        self.found = found;
        is_found
    }

    /// True if an end of the turn under way is wanted. If `position` is between two turns, it is the only one.
    pub fn find_end(
        &mut self,
        position: &Position,
        mut is_wanted: impl FnMut(&Position) -> bool,
    ) -> bool {
        if is_between_turns(position) {
            return is_wanted(position);
        }
        self.find(position, |_, _| {}, |_, end| is_wanted(end))
    }

    /// Walks the turns that begin with `start`, and uses `position` up. A turn that is found stays in `self.line`.
    fn walk(
        &mut self,
        position: &mut Position,
        start: &[Action],
        narrow: &mut impl FnMut(&Position, &mut Vec<Action>),
        is_wanted: &mut impl FnMut(&[Action], &Position) -> bool,
    ) -> bool {
        let mut actions = self.spare_lists.pop().unwrap_or_default();
        position.legal(&mut actions);
        if let Some(next) = start.get(self.line.len()) {
            actions.retain(|action| action == next);
        } else {
            actions.retain(|action| *action != Action::Swap);
            narrow(position, &mut actions);
        }
        let is_early = position.phase() <= Phase::Movement;
        let mut is_found = false;
        for (at, &action) in actions.iter().enumerate() {
            let endings = self.walked - self.walked_before_move;
            if is_early {
                self.walked_before_move = self.walked;
            } else if at > 0 && self.endings_max.is_some_and(|most| endings >= most) {
                break;
            }
            // Most actions are forced, and the last one needs no copy.
            let mut copy = (at + 1 < actions.len()).then(|| position.clone());
            let next = copy.as_mut().unwrap_or(position);
            next.apply(action);
            self.line.push(action);
            is_found = if is_between_turns(next) {
                self.walked += 1;
                is_wanted(&self.line, next)
            } else {
                self.walk(next, start, narrow, is_wanted)
            };
            if is_found {
                break;
            }
            self.line.pop();
        }
        self.spare_lists.push(actions);
        is_found
    }
}

/// True if a turn begins in `position`, or the game is over.
pub fn is_between_turns(position: &Position) -> bool {
    matches!(position.phase(), Phase::Placement | Phase::Over)
}
