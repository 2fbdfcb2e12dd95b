//! Finds the ways in which a game can end in this turn or in the next one.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_rules::{Action, Outcome, Phase, Position, Seat, VictoryRule, notation};
use riftmesh_search::turns::TurnWalker;
use schemars::JsonSchema;
use serde::Serialize;

use super::lookahead::Lookahead;
use super::replay::advance_to_decision;
use super::view::MoveView;

/// The work for the warnings of a position. Every move of a game waits for it.
const WORK: u64 = 500_000;
/// The most rings that one turn places.
const PLACED_MAX: u16 = 3;

/// The ways in which the game may soon end.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BoardWarnings {
    /// The endings that were found.
    pub endings: Vec<NearEnding>,
    /// False if the position had too many turns to try, so that there may be others.
    pub is_complete: bool,
}

/// A victory that is near.
#[derive(Debug, Serialize, JsonSchema)]
pub struct NearEnding {
    /// The seat that would win.
    pub seat: u8,
    /// The rule by which it would, as in `rule` of the board.
    pub rule: &'static str,
    /// What would bring it about.
    #[serde(flatten)]
    pub cause: EndingCause,
}

/// What brings a victory about.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "cause", rename_all = "kebab-case")]
pub enum EndingCause {
    /// The seat is to move, and can win in this turn.
    Chance,
    /// The seat could win in one turn, if the board stayed as it is.
    Threat {
        /// One such turn.
        line: Vec<MoveView>,
    },
    /// After some choices the game is over, or can be after the next turn, whatever else this turn brings.
    Choice {
        /// Those choices.
        moves: Vec<String>,
    },
    /// The others can only pass, and the player to move could lose by its own next turn.
    Slip,
    /// Only this seat can place, move or capture.
    Countdown {
        /// The rounds for which that has to last before it wins.
        rounds: u16,
    },
}

impl NearEnding {
    fn new(seat: Seat, rule: VictoryRule, cause: EndingCause) -> Self {
        Self {
            seat: seat.number(),
            rule: rule.name(),
            cause,
        }
    }
}

impl BoardWarnings {
    pub(super) fn new(position: &Position) -> Self {
        let mut lookahead = Lookahead::new(position, WORK);
        let mut endings = Vec::new();
        if let Some(mover) = position.to_move() {
            let own = lookahead.winning_turn(position);
            endings.extend(own.map(|(_, it)| NearEnding::new(mover, it.rule, EndingCause::Chance)));
            endings.extend(threats(position, mover, &mut lookahead));
            endings.extend(by_choices(position, mover, &mut lookahead));
        }
        // The finder sees this rule only by accident, and the countdown says more.
        if let Some(countdown) = countdown(position) {
            endings.retain(|ending| (ending.seat, ending.rule) != (countdown.seat, countdown.rule));
            endings.push(countdown);
        }
        Self {
            endings,
            is_complete: lookahead.is_complete(),
        }
    }
}

fn countdown(position: &Position) -> Option<NearEnding> {
    let (tracker, needed) = (position.tracker(), position.last_standing_rounds());
    let seats = position.configuration().seats();
    let active = Vec::from_iter(seats.filter(|seat| position.has_real_action(*seat)));
    let has_rings = |seat| position.score(seat).hand + position.rings_on_board(seat) > 0;
    // A rival's turn with a real action breaks the row when the round ends. A row that is long enough may win before.
    let is_broken = |seat: Seat| {
        let mut rivals = position.configuration().seats().filter(|it| *it != seat);
        rivals.any(|it| tracker.had_action[it.index()] == Some(true) && has_rings(it))
    };
    let leader = tracker.exclusive;
    let leader = leader.filter(|seat| tracker.rounds >= needed || !is_broken(*seat));
    let (seat, rounds) = match (leader, &active[..]) {
        _ if position.outcome().is_some() => return None,
        (Some(seat), _) => (seat, needed.saturating_sub(tracker.rounds).max(1)),
        (None, &[seat]) => (seat, needed),
        (None, _) => return None,
    };
    let cause = EndingCause::Countdown { rounds };
    Some(NearEnding::new(seat, VictoryRule::LastRounds, cause))
}

/// Once the turn has changed the board, its choices say more about the next player than a threat does. The threats of
/// later players stand until the stack has moved.
fn threats(position: &Position, mover: Seat, lookahead: &mut Lookahead) -> Vec<NearEnding> {
    let seats = position.configuration().seats();
    let next = (mover.index() + 1) % position.configuration().players();
    let stands = |seat: Seat| {
        !position.flags().acted || (seat.index() != next && position.phase() == Phase::Movement)
    };
    let rivals = seats.filter(|seat| *seat != mover && stands(*seat));
    let threat = |seat| {
        let position = position.with_turn_of(seat);
        let (line, outcome) = lookahead.winning_turn(&position)?;
        let line = MoveView::of_line(&position, &line);
        let cause = EndingCause::Threat { line };
        Some(NearEnding::new(seat, outcome.rule, cause))
    };
    rivals.filter_map(threat).collect()
}

/// Every turn has a last decision, so the choices that end it show every ending of the next turn. An earlier move is
/// named too if every way to go on from it loses, because the last decision then comes too late.
fn by_choices(position: &Position, mover: Seat, lookahead: &mut Lookahead) -> Vec<NearEnding> {
    let mut found: BTreeMap<_, Vec<Action>> = BTreeMap::new();
    let mut note = |action, outcome: &Outcome| {
        let actions = found.entry((outcome.winner, outcome.rule)).or_default();
        if !actions.contains(&action) {
            actions.push(action);
        }
    };
    let (mut unclear, mut going_on) = (Vec::new(), Vec::new());
    for action in position.legal_actions() {
        let mut next = position.clone();
        let mut has_ended = false;
        advance_to_decision(&mut next, Some(action), |_| has_ended = true);
        match next.outcome() {
            Some(outcome) if outcome.winner != mover => note(action, outcome),
            None if has_ended => {
                let win = lookahead.winning_turn(&next);
                win.iter().for_each(|(_, outcome)| note(action, outcome));
                if win.is_some() || may_end_for_another(&next) {
                    unclear.push((action, next));
                }
            }
            None if position.phase() > Phase::Placement => going_on.push((action, next)),
            _ => {}
        }
    }
    for (action, next) in going_on {
        sure_loss(&next, mover, lookahead).inspect(|outcome| note(action, outcome));
    }
    // The finder stops at one win, and ignores the turns with which a player ends the game for another.
    let mut slips = BTreeSet::new();
    for (action, next) in unclear {
        let (is_own, mut losses, mut can_avoid) =
            (next.to_move() == Some(mover), Vec::new(), false);
        lookahead.find_turn(&mut TurnWalker::default(), &next, |_, end| {
            match end.outcome() {
                Some(outcome) if is_own && outcome.winner != mover => losses.push(*outcome),
                outcome => {
                    outcome.inspect(|outcome| note(action, outcome));
                    can_avoid = true;
                }
            }
            None
        });
        if can_avoid || !lookahead.is_complete() {
            slips.extend(losses.iter().map(|it| (it.winner, it.rule)));
        } else {
            losses.iter().for_each(|outcome| note(action, outcome));
        }
    }
    let ending = |((seat, rule), actions): (_, Vec<_>)| {
        let moves = notation::format_all(position, &actions);
        NearEnding::new(seat, rule, EndingCause::Choice { moves })
    };
    let slip = |(seat, rule)| NearEnding::new(seat, rule, EndingCause::Slip);
    let slips = slips.into_iter().map(slip);
    found.into_iter().map(ending).chain(slips).collect()
}

/// Returns how another player wins, if one can after every rest of the turn.
fn sure_loss(position: &Position, mover: Seat, lookahead: &mut Lookahead) -> Option<Outcome> {
    let mut loss = None;
    TurnWalker::default().find_end(position, |end| {
        let win = || lookahead.winning_turn(end).map(|(_, outcome)| outcome);
        let outcome = end.outcome().copied().or_else(win);
        loss = outcome.filter(|it| it.winner != mover && lookahead.spend());
        loss.is_none()
    });
    loss
}

/// The player to move must lose its last ring for that, or leave no room for another.
fn may_end_for_another(position: &Position) -> bool {
    let seats = position.configuration().seats();
    let closed = seats.map(|it| (position.territory_of(it) | position.markers_of(it)).len());
    let is_low = |seat| position.score(seat).hand <= PLACED_MAX;
    position.to_move().is_some_and(is_low)
        || 2 * closed.sum::<usize>() > position.geometry().cells()
}
