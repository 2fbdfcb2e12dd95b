//! Finds turns of a game of two after which the player wins in its next turn, whatever the other replies.

use riftmesh_rules::{Action, Cell, Position, Seat, WinFinder};

use crate::turns::TurnWalker;

/// The ends of the own turn that are tried after each move. Every reply is tried, because the result is a proof.
const ENDINGS: u64 = 16;

/// A finder examines only the turns that threaten a win with one move or capture, which few do.
pub(crate) struct ForcingFinder {
    seat: Seat,
    threats: WinFinder,
    wins: WinFinder,
    steps_max: u64,
    /// It remembers the replies that stopped earlier threats.
    replies: TurnWalker,
}

impl ForcingFinder {
    pub fn new(seat: Seat, steps_max: u64) -> Self {
        Self {
            seat,
            threats: WinFinder::new(1, 160),
            wins: WinFinder::new(2, 400),
            steps_max,
            replies: TurnWalker::default(),
        }
    }

    pub fn has_steps(&self) -> bool {
        self.threats.steps() + self.wins.steps() < self.steps_max
    }

    /// True if the turn under way in `position` can end so that every reply loses.
    pub fn can_force(&mut self, position: &Position) -> bool {
        TurnWalker::with_endings(ENDINGS).find_end(position, |end| self.is_forced(end))
    }

    fn is_forced(&mut self, end: &Position) -> bool {
        let has_reply = end.to_move().is_some_and(|next| next != self.seat);
        if !(has_reply && self.has_steps() && self.threats.threatens(end, self.seat)) {
            return false;
        }
        // A marker on the cell where the winning ring would be placed stops most threats.
        let threat = self.threats.found().and_then(placed_on);
        let blocks_first = |_: &Position, actions: &mut Vec<Action>| {
            let block = actions.iter().position(|it| placed_on(*it) == threat);
            actions.swap(0, block.unwrap_or(0));
        };
        let mut replies = std::mem::take(&mut self.replies);
        let has_defence = replies.find(end, blocks_first, |_, end| {
            !(self.has_steps() && end.to_move() == Some(self.seat) && self.wins.can_win(end))
        });
        self.replies = replies;
        !has_defence
    }
}

fn placed_on(action: Action) -> Option<Cell> {
    match action {
        Action::Place { to, .. } => Some(to),
        _ => None,
    }
}
