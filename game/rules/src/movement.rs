//! Generates placements, plain moves and captures (`docs/concepts/ringrift.md`, Placement, Movement, Capture).

use crate::content::Content;
use crate::rows::Rows;
use crate::state::{NO_CELL, State};
use crate::{Action, Cell, Seat};

/// A place where a stack can land, and the stack it captures on the way.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Landing {
    pub(crate) over: Option<Cell>,
    pub(crate) to: Cell,
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    /// True if a stack of this height and cap on `from` has a landing that `is_wanted`. Tries them direction by
    /// direction and outwards.
    #[inline]
    pub(crate) fn any_landing(
        &self,
        from: Cell,
        height: u16,
        cap: u16,
        mut is_wanted: impl FnMut(Landing) -> bool,
    ) -> bool {
        for ray in self.geometry.rays(from) {
            let mut over = None;
            for (to, distance) in ray.iter().copied().zip(1u16..) {
                let content = self.pieces.content(to);
                if content.is_passable() {
                    if distance >= height && is_wanted(Landing { over, to }) {
                        return true;
                    }
                } else if over.is_none() && content.is_stack() && self.pieces.stack(to).cap <= cap {
                    over = Some(to);
                } else {
                    break;
                }
            }
        }
        false
    }

    /// The number of cells a stack on `cell` can pass in its clearest direction, counted up to `enough`.
    #[inline]
    fn clear_reach(&self, cell: Cell, enough: u16) -> u16 {
        let mut best = 0;
        for ray in self.geometry.rays(cell) {
            let near = &ray[..ray.len().min(usize::from(enough))];
            let passable = |&&cell: &&Cell| self.pieces.content(cell).is_passable();
            best = best.max(near.iter().take_while(passable).count() as u16);
            if best == enough {
                break;
            }
        }
        best
    }

    /// True if a stack of this height and cap on `cell` has a move or a capture.
    #[inline]
    pub(crate) fn could_act(&self, cell: Cell, height: u16, cap: u16) -> bool {
        self.could_act_within(self.clear_reach(cell, height), cell, height, cap)
    }

    /// Like [`Self::could_act`], with a precomputed `reach`. That is a fast path, because a plain move nearly always
    /// exists.
    #[inline]
    fn could_act_within(&self, reach: u16, cell: Cell, height: u16, cap: u16) -> bool {
        reach >= height || self.any_landing(cell, height, cap, |_| true)
    }

    pub(crate) fn can_capture(&self, cell: Cell) -> bool {
        let stack = self.pieces.stack(cell);
        self.any_landing(cell, stack.height, stack.cap, |it| it.over.is_some())
    }

    pub(crate) fn any_stack_can_act(&self, seat: Seat) -> bool {
        self.pieces.stacks_of(seat).iter().any(|cell| {
            let stack = self.pieces.stack(cell);
            self.could_act(cell, stack.height, stack.cap)
        })
    }

    /// True if `seat` has a real action: a single-ring placement, a move or a capture.
    pub(crate) fn has_real_action(&self, seat: Seat) -> bool {
        let places =
            || (0..self.geometry.cells() as Cell).any(|cell| self.may_place_one(seat, cell));
        (self.score(seat).hand > 0 && places()) || self.any_stack_can_act(seat)
    }

    /// True if `seat` may place one ring on `cell`, assuming that it has rings in hand.
    #[inline]
    fn may_place_one(&self, seat: Seat, cell: Cell) -> bool {
        let content = self.pieces.content(cell);
        if content == Content::EMPTY {
            return self.could_act(cell, 1, 1);
        }
        let Some(stack) = self.pieces.stack_on(cell) else {
            return false;
        };
        let is_own = content.owner() == seat;
        let cap = if is_own { stack.cap + 1 } else { 1 };
        self.could_act(cell, stack.height + 1, cap)
    }

    pub(crate) fn legal_placements(&self, actions: &mut Vec<Action>) {
        let hand = self.score(self.mover).hand;
        if self.swap_open && self.mover == Seat(1) {
            actions.push(Action::Swap);
        }
        let before = actions.len();
        if hand > 0 {
            self.list_placements(hand, actions);
            if self.may_skip_placement() {
                actions.push(Action::SkipPlacement);
            }
        }
        if actions.len() == before {
            actions.push(Action::NoPlacement);
        }
    }

    /// Appends all placements in cell order. `hand` must not be 0.
    fn list_placements(&self, hand: u16, actions: &mut Vec<Action>) {
        let most = hand.min(3);
        let (stacks, collapsed) = (self.pieces.all_stacks(), self.pieces.all_collapsed());
        let passable = Rows::without(&(stacks | collapsed), self.geometry);
        let free = Rows::without(&(self.pieces.all_markers() | collapsed), self.geometry);
        let clear = passable.clear_paths(self.geometry, usize::from(most));
        for (number, row) in self.geometry.rows().iter().enumerate() {
            // The common case: empty cells from which even the tallest placeable stack has a plain move.
            let simple = passable.row(number) & clear.row(number);
            let mut columns = free.row(number);
            while columns != 0 {
                let column = columns.trailing_zeros();
                columns &= columns - 1;
                let to = (row.start + column as usize - row.column) as Cell;
                if simple >> column & 1 != 0 {
                    push_placements(to, most, actions);
                } else {
                    self.legal_placements_on(to, hand, actions);
                }
            }
        }
    }

    #[inline]
    fn legal_placements_on(&self, to: Cell, hand: u16, actions: &mut Vec<Action>) {
        if self.pieces.content(to) != Content::EMPTY {
            if self.may_place_one(self.mover, to) {
                actions.push(Action::Place { to, count: 1 });
            }
            return;
        }
        let most = hand.min(3);
        let reach = self.clear_reach(to, most);
        // Placing two or three rings requires that placing one is legal, even if the larger cap would allow a capture.
        if !self.could_act_within(reach, to, 1, 1) {
            return;
        }
        for count in 1..=most {
            if count == 1 || self.could_act_within(reach, to, count, count) {
                let count = count as u8;
                actions.push(Action::Place { to, count });
            }
        }
    }

    fn may_skip_placement(&self) -> bool {
        if self.controls_any(self.mover) {
            self.any_stack_can_act(self.mover)
        } else {
            self.may_recover(self.mover)
        }
    }

    pub(crate) fn legal_movements(&self, actions: &mut Vec<Action>) {
        if self.anchor != NO_CELL {
            self.moves_of(self.anchor, actions);
        } else if self.controls_any(self.mover) {
            for from in self.own_stacks().iter() {
                self.moves_of(from, actions);
            }
        } else if self.may_recover(self.mover) {
            self.legal_recoveries(actions);
            actions.push(Action::SkipRecovery);
        }
        if actions.is_empty() {
            actions.push(Action::NoMovement);
        }
    }

    fn moves_of(&self, from: Cell, actions: &mut Vec<Action>) {
        self.each_landing(from, |Landing { over, to }| {
            actions.push(match over {
                None => Action::Move { from, to },
                Some(over) => Action::Capture { from, over, to },
            });
        });
    }

    /// Appends the anchor stack's captures: an optional first segment, or a mandatory continuation if `chained`.
    pub(crate) fn legal_captures(&self, chained: bool, actions: &mut Vec<Action>) {
        let from = self.anchor;
        self.each_landing(from, |Landing { over, to }| match over {
            Some(over) if chained => actions.push(Action::ContinueCapture { from, over, to }),
            Some(over) => actions.push(Action::Capture { from, over, to }),
            None => {}
        });
        if !chained {
            actions.push(Action::SkipCapture);
        }
    }

    #[inline]
    fn each_landing(&self, from: Cell, mut visit: impl FnMut(Landing)) {
        let stack = self.pieces.stack(from);
        self.any_landing(from, stack.height, stack.cap, |landing| {
            visit(landing);
            false
        });
    }
}

/// Appends the placements of 1 to `most` rings on `to`. `most` is at most 3.
#[inline]
fn push_placements(to: Cell, most: u16, actions: &mut Vec<Action>) {
    let all = [1, 2, 3].map(|count| Action::Place { to, count });
    // A fixed-length copy compiles to a few stores; a variable-length copy calls `memcpy`.
    let end = actions.len() + usize::from(most);
    actions.extend_from_slice(&all);
    actions.truncate(end);
}
