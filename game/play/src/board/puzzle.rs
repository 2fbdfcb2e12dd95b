//! Judges the turn of a puzzle, and finds a right turn or the reply to a wrong one.

use riftmesh_rules::{Action, Position, Seat};
use riftmesh_search::proofs::TurnGoal;
use riftmesh_search::turns::TurnWalker;
use schemars::JsonSchema;
use serde::Serialize;

use super::lookahead::{Lookahead, work_on};
use super::view::MoveView;

/// The work for a verdict, a solution or a reply.
const WORK: u64 = 2_000_000;

/// How the first turn stands with its goal.
#[derive(Debug, Serialize, JsonSchema)]
pub struct PuzzleView {
    /// `open` until the turn ends. Then `met`, `missed`, or `undecided` if there are too many turns to try.
    pub state: &'static str,
    /// While it is open, the rest of a turn that meets the goal. After a miss, a reply that shows it. Empty if none
    /// was found.
    pub line: Vec<MoveView>,
}

pub(super) fn parse_goal(name: &str, start: &Position) -> Result<TurnGoal, String> {
    match TurnGoal::ALL.into_iter().find(|goal| goal.name() == name) {
        None => Err("goal: expected `win`, `defend` or `win-in-two`".to_owned()),
        Some(TurnGoal::WinInTwo) if start.configuration().players() > 2 => {
            Err("goal: `win-in-two` is for two players".to_owned())
        }
        Some(goal) => Ok(goal),
    }
}

impl PuzzleView {
    /// Describes a turn that is under way in `position`.
    pub(super) fn open(goal: TurnGoal, position: &Position) -> Self {
        let line = solution(goal, position).unwrap_or_default();
        Self {
            state: "open",
            line: MoveView::of_line(position, &line),
        }
    }

    /// Judges the turn from `start` to `end`.
    pub(super) fn ended(goal: TurnGoal, start: &Position, end: &Position) -> Self {
        let (state, reply) = match goal.is_met_within(start, end, work_on(start, WORK)) {
            Some(true) => ("met", None),
            Some(false) => ("missed", refutation(goal, start, end)),
            None => ("undecided", None),
        };
        let line = MoveView::of_line(end, &reply.unwrap_or_default());
        Self { state, line }
    }
}

fn solution(goal: TurnGoal, position: &Position) -> Option<Vec<Action>> {
    let (seat, mut lookahead) = (position.to_move()?, Lookahead::new(position, WORK));
    let win = lookahead.winning_turn(position).map(|(line, _)| line);
    if win.is_some() || goal == TurnGoal::Win {
        return win;
    }
    let mut replies = TurnWalker::default();
    let is_met = |lookahead: &mut Lookahead, end: &Position| match end.to_move()? {
        next if next == seat => wins(lookahead, seat, end).map(|it| it || goal == TurnGoal::Defend),
        _ if goal == TurnGoal::Defend => lookahead.can_win(end).map(|it| !it),
        _ => {
            let may_escape =
                |it: &mut Lookahead, end: &Position| Some(wins(it, seat, end) != Some(true));
            Some(lookahead.find_turn(&mut replies, end, may_escape).is_none() && lookahead.spend())
        }
    };
    lookahead.find_turn(&mut TurnWalker::default(), position, is_met)
}

fn refutation(goal: TurnGoal, start: &Position, end: &Position) -> Option<Vec<Action>> {
    let (seat, mut lookahead) = (start.to_move()?, Lookahead::new(end, WORK));
    end.to_move().filter(|next| *next != seat)?;
    match goal {
        TurnGoal::Win => None,
        TurnGoal::Defend => lookahead.winning_turn(end).map(|(line, _)| line),
        TurnGoal::WinInTwo => {
            let escapes =
                |it: &mut Lookahead, end: &Position| wins(it, seat, end).map(|wins| !wins);
            lookahead.find_turn(&mut TurnWalker::default(), end, escapes)
        }
    }
}

/// Returns whether `seat` has won, or is to move and can.
fn wins(lookahead: &mut Lookahead, seat: Seat, position: &Position) -> Option<bool> {
    match position.outcome() {
        Some(outcome) => Some(outcome.winner == seat),
        None if position.to_move() == Some(seat) => lookahead.can_win(position),
        None => Some(false),
    }
}
