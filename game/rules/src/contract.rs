//! Runs the reference project's hand-written contract cases: a position, one move, and the expected board. All of that
//! project's move types are supported.
//!
//! The positions are artificial and some moves would be illegal in a game, such as paying a price that is not due. So
//! moves are applied without a legality check, and only their effects are compared.

mod case;

use serde::Deserialize;

use crate::victory::sole;
use crate::{Action, CellContent, Phase, Position, Seat};
use case::{Case, Play};

/// A file of single-move cases.
#[derive(Debug, Deserialize)]
pub struct ContractCases {
    vectors: Vec<Case>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("case {case}: {problem}")]
pub struct ContractMismatch {
    pub case: String,
    /// The expected and the computed value, or the reason why the case cannot be played.
    pub problem: String,
}

impl std::str::FromStr for ContractCases {
    type Err = serde_json::Error;

    fn from_str(json: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(json)
    }
}

impl ContractCases {
    /// Plays every case, in the order of the file, and compares the outcome with the expectations.
    pub fn check(&self) -> impl Iterator<Item = Result<(), ContractMismatch>> {
        self.vectors.iter().map(|case| {
            case.check().map_err(|problem| ContractMismatch {
                case: case.id.clone(),
                problem,
            })
        })
    }
}

/// The reason for the end of a game in the reference project's words, and the winner.
type Ending = (&'static str, Option<Seat>);

impl Case {
    fn check(&self) -> Result<(), String> {
        match self.settled {
            Some(settled) => self.check_after(settled),
            None => self.check_after(false).or_else(|_| self.check_after(true)),
        }
    }

    /// Checks the expectations directly after the move or, if `settled`, after the no-line and no-territory moves that
    /// follow.
    fn check_after(&self, settled: bool) -> Result<(), String> {
        let before = self.input.position()?;
        let mut after = before.clone();
        let mut left = None;
        match self.input.play(&before)? {
            Play::Act(action) => {
                possible(&before, action)?;
                after.apply_unchecked(action);
            }
            Play::Process(cells) if !cells.is_empty() => after.process_cells(&cells),
            Play::Process(_) | Play::Nothing => {}
            // With two players the opponent wins; with more there is no winner.
            Play::Leave(reason) => {
                let is_other = |seat: &Seat| Some(*seat) != before.to_move();
                let others = before.configuration().seats().filter(is_other);
                left = Some((reason, sole(others)));
            }
        }
        if settled && left.is_none() {
            settle(&mut after);
        }
        let ending = left.or(after
            .outcome()
            .map(|it| (it.rule.reason(), Some(it.winner))));
        for (name, expected) in &self.expected_output.assertions {
            let computed = observe(name, &before, &after, ending)?;
            let as_text = match expected {
                serde_json::Value::Null => String::new(),
                serde_json::Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            // The reference leaves a stale player behind when a game ends.
            let stale = name == "currentPlayer" && ending.is_some();
            if !stale && as_text != computed {
                return Err(format!("{name}: expected {as_text}, computed {computed}"));
            }
        }
        Ok(())
    }
}

/// Checks that the pieces `action` uses exist, which is enough to apply it safely. Cases come from files and may be
/// invalid.
fn possible(position: &Position, action: Action) -> Result<(), String> {
    let holds_stack = |cell| matches!(position.content(cell), CellContent::Stack(_));
    let is_empty = |cell| position.content(cell) == CellContent::Empty;
    let lands = |cell| is_empty(cell) || matches!(position.content(cell), CellContent::Marker(_));
    let straight = |from, to| position.geometry().direction_and_distance(from, to);
    let fits = match action {
        Action::Place { to, count } => {
            let mover = position.to_move().unwrap_or(Seat(0));
            (is_empty(to) || holds_stack(to)) && u16::from(count) <= position.score(mover).hand
        }
        Action::Move { from, to } => holds_stack(from) && lands(to) && straight(from, to).is_some(),
        Action::Capture { from, over, to } | Action::ContinueCapture { from, over, to } => {
            let rays = straight(from, over).zip(straight(from, to));
            let between = rays.is_some_and(|(near, far)| near.0 == far.0 && near.1 < far.1);
            holds_stack(from) && holds_stack(over) && lands(to) && between && from != over
        }
        Action::PayLine { from } | Action::PayTerritory { from } | Action::Eliminate { from } => {
            holds_stack(from)
        }
        Action::PayExtraction { from } => position
            .rings(from)
            .skip(1)
            .any(|colour| Some(colour) == position.to_move()),
        _ => true,
    };
    let problem = || format!("{action:?} uses pieces that do not exist, in {position}");
    fits.then_some(()).ok_or_else(problem)
}

/// Plays no-line and no-territory moves until both phases end, even if lines or regions remain.
fn settle(position: &mut Position) {
    loop {
        match position.phase() {
            Phase::Lines => position.apply_unchecked(Action::NoLine),
            Phase::Territory => position.apply_unchecked(Action::NoTerritory),
            _ => break,
        }
    }
}

/// The reference project's names of the phases, in the order of [`Phase::ALL`].
const PHASES: [&str; 8] = [
    "ring_placement",
    "movement",
    "capture",
    "chain_capture",
    "line_processing",
    "territory_processing",
    "forced_elimination",
    "game_over",
];

/// Returns the phase that the reference project calls `name`, such as `ring_placement`.
pub fn phase_named(name: &str) -> Option<Phase> {
    Some(Phase::ALL[PHASES.iter().position(|known| *known == name)?])
}

/// Returns the value of the assertion `name` as text.
fn observe(
    name: &str,
    before: &Position,
    after: &Position,
    ending: Option<Ending>,
) -> Result<String, String> {
    if let Some(text) = observe_seat(name, after) {
        return Ok(text);
    }
    let winner = ending.and_then(|(_, winner)| winner);
    let value = match name {
        "currentPlayer" => after.to_move().map_or(0, Seat::number).to_string(),
        "currentPhase" if ending.is_some() => "game_over".to_owned(),
        "currentPhase" => PHASES[after.phase() as usize].to_owned(),
        "gameStatus" if ending.is_some() => "completed".to_owned(),
        "gameStatus" => "active".to_owned(),
        "stackCount" => count(after, Position::stacks_of).to_string(),
        "markerCount" => count(after, Position::markers_of).to_string(),
        "collapsedCount" => count(after, Position::territory_of).to_string(),
        "sInvariantDelta" => (progress(after) - progress(before)).to_string(),
        "victoryReason" => ending.map_or(String::new(), |(reason, _)| reason.to_owned()),
        "victoryWinner" => winner.map_or(String::new(), |winner| winner.to_string()),
        // The reference engine reports this on entering the phase, even if there is no line.
        "pendingDecisionType" if after.phase() == Phase::Lines => {
            "select_line_to_process".to_owned()
        }
        _ => return Err(format!("unsupported assertion `{name}`")),
    };
    Ok(value)
}

/// Quantities such as `player1RingsInHand`.
fn observe_seat(name: &str, after: &Position) -> Option<String> {
    let (number, quantity) = name.strip_prefix("player")?.split_at_checked(1)?;
    let seat = Seat(number.parse::<u8>().ok()?.checked_sub(1)?);
    if seat.index() >= after.configuration().players() {
        return None;
    }
    let score = after.score(seat);
    match quantity {
        "RingsInHand" => Some(score.hand.to_string()),
        "EliminatedRings" => Some(score.eliminated.to_string()),
        "TerritorySpaces" => Some(score.territory.to_string()),
        _ => None,
    }
}

fn count(position: &Position, set: fn(&Position, Seat) -> crate::CellSet) -> usize {
    let seats = position.configuration().seats();
    seats.map(|seat| set(position, seat).len()).sum()
}

/// Returns the total of markers, collapsed cells and eliminated rings. No move decreases it.
fn progress(position: &Position) -> i64 {
    let rings = |seat| usize::from(position.score(seat).eliminated);
    let eliminated: usize = position.configuration().seats().map(rings).sum();
    let cells = count(position, Position::markers_of) + count(position, Position::territory_of);
    (eliminated + cells) as i64
}
