//! Limits on one player's moves, for a host that does not offer or cannot play every legal move.

use riftmesh_rules::{Action, Cell, Phase, Position};

use crate::decision::{Choice, Decision};

/// The most positions visited to find a safe end of the turn after one move. Chains of captures can branch widely.
const LOOKAHEAD_MAX: u32 = 512;

/// The restrictions on the player to move, now and in its later turns. The default allows every legal move.
///
/// A restriction that would leave no move does not apply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MoveRestrictions {
    pub must_capture: bool,
    pub must_take_regions: bool,
    pub must_place: bool,
    pub places_single_rings: bool,
    /// Forbids a move after which the turn must come to a line that is longer than needed.
    pub avoids_long_lines: bool,
    /// Stacks with their heights. The first that can pay for a line or a region does so. One that has been captured
    /// over since is newer than any other stack, and pays last.
    pub payers: Vec<(Cell, u16)>,
}

impl MoveRestrictions {
    /// Returns for each choice of `decision` whether it is allowed.
    ///
    /// Below the root, placements are not followed to the end of the turn: they are many, and the search meets the
    /// moves after them anyway.
    pub(crate) fn allowed(&self, decision: &Decision, is_root: bool) -> Vec<bool> {
        let (position, choices) = (decision.position(), decision.choices());
        let mut allowed = vec![true; choices.len()];
        let mut require = |holds: &dyn Fn(Action) -> bool| {
            narrow(&mut allowed, |index| match choices[index] {
                Choice::Act(action) => holds(action),
                Choice::Slide { .. } => true,
            });
        };
        require(&|action| self.offers(action));
        if matches!(position.phase(), Phase::Lines | Phase::Territory) {
            let payments = |is_cut: bool| {
                let stacks = self
                    .payers
                    .iter()
                    .filter(move |(cell, height)| is_cut == (position.height(*cell) < *height));
                stacks.flat_map(|&(from, _)| {
                    [Action::PayLine { from }, Action::PayTerritory { from }]
                })
            };
            match payments(false).find(|action| choices.contains(&Choice::Act(*action))) {
                Some(first) => require(&|action| action == first),
                None => require(&|action| payments(true).all(|last| last != action)),
            }
        } else if is_root || position.phase() != Phase::Placement {
            require(&|action| !self.leads_to_long_line(position, action));
        }
        allowed
    }

    fn offers(&self, action: Action) -> bool {
        match action {
            Action::SkipCapture => !self.must_capture,
            Action::SkipTerritory => !self.must_take_regions,
            Action::SkipPlacement => !self.must_place,
            Action::Place { count, .. } => count == 1 || !self.places_single_rings,
            _ => true,
        }
    }

    /// True if long lines are avoided, and no way was found to end the turn without one after the legal `action`.
    pub fn leads_to_long_line(&self, position: &Position, action: Action) -> bool {
        let mut visits_left = LOOKAHEAD_MAX;
        self.avoids_long_lines
            && position.phase() < Phase::Lines
            && !self.can_end_safely(position, action, &mut visits_left)
    }

    fn can_end_safely(&self, before: &Position, action: Action, visits_left: &mut u32) -> bool {
        if *visits_left == 0 {
            return false;
        }
        *visits_left -= 1;
        let mut position = before.clone();
        position.apply(action);
        if position.phase() >= Phase::Lines {
            let needed = position.configuration().line_length();
            let lines = position.own_lines();
            return lines.iter().all(|line| line.length <= needed);
        }
        let mut legal = position.legal_actions().into_iter();
        legal.any(|next| self.offers(next) && self.can_end_safely(&position, next, visits_left))
    }
}

/// Keeps allowed only the indices for which `holds` is true, unless none would be left.
pub(crate) fn narrow(allowed: &mut Vec<bool>, holds: impl Fn(usize) -> bool) {
    let narrowed: Vec<_> = (0..allowed.len())
        .map(|index| allowed[index] && holds(index))
        .collect();
    if narrowed.contains(&true) {
        *allowed = narrowed;
    }
}
