//! Builds training rows: encoded decisions with their prediction targets.

use std::mem::take;

use riftmesh_rules::{Configuration, Position, RuleOptions, Seat, Symmetry};

use super::value_target::ValueTarget;
use crate::decision::{Choice, Decision, SlidePrefix};
use crate::encode::codec::Codec;
use crate::encode::frame::Frame;
use crate::encode::{Encoder, GLOBALS, PackedSquare};
use crate::games::record::{DecisionRecord, GameRecord};
use crate::games::replay::{GameOutline, ReplayedGame};
use crate::net::weights::{SCORES_PER_SEAT, SEATS};

/// A training row. Players are relative to the decider.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TrainingRow {
    /// The input planes of each of the `side * side` squares.
    pub squares: Vec<PackedSquare>,
    pub globals: Vec<f32>,
    /// Every legal action's dense index with its probability in the target.
    pub policy: Vec<(u32, f32)>,
    /// Each player's chance of winning, as a [`ValueTarget`] defines it. Sums to 1.
    pub value: [f32; SEATS],
    /// The final owner of each square: 0 for none, 1 + the owner's slot, or 255 off the board.
    pub owner: Vec<u8>,
    /// The zero-based final rank of each slot; 255 for empty seats.
    pub rank: [u8; SEATS],
    /// Final eliminated rings and territory, divided by their victory thresholds.
    pub scores: [[f32; SCORES_PER_SEAT]; SEATS],
    pub players: usize,
}

/// Marks squares off the board and absent players.
pub const ABSENT: u8 = u8::MAX;

/// Overwrites `rows` with a game's rows from its row `first` on, transformed by `symmetry`. A row whose choices the
/// symmetry would change stays as it was played. `outline` must come from `game` and `options`.
pub fn write_rows(
    game: &GameRecord,
    options: RuleOptions,
    outline: &GameOutline,
    symmetry: &Symmetry,
    value_target: ValueTarget,
    first: usize,
    rows: &mut [TrainingRow],
) {
    let mut builder = RowBuilder::new(game, outline, symmetry);
    let mut position = Position::start(builder.configuration, options);
    let mut played = 0;
    let targets = value_target.of_decisions(game, outline.before_swap);
    for (place, row) in outline.decisions[first..][..rows.len()].iter().zip(rows) {
        for &action in &game.moves[played..place.moves] {
            position.apply(action);
        }
        played = place.moves;
        let mut decision = Decision::after(position.clone(), &mut |_| {});
        if let Some(SlidePrefix { from, to }) = place.prefix {
            decision.choose(Choice::Slide { from, to }, &mut |_| {});
        }
        builder.write(place.decision, &decision, row);
        row.value = by_slot(&decision, |seat| targets[place.decision][seat] as f32);
    }
}

/// Returns the rows of a game with their decision indices, without a symmetry and with the winner as the value target.
pub fn rows_as_played(game: &GameRecord, replayed: &ReplayedGame) -> Vec<(usize, TrainingRow)> {
    let mut builder = RowBuilder::as_played(game, replayed);
    let decisions = replayed.decisions.iter().enumerate();
    decisions
        .filter(|(number, _)| game.decisions[*number].is_row())
        .map(|(number, decision)| (number, builder.row(number, decision)))
        .collect()
}

/// The search's value of each player at the root, relative to the decider.
pub fn expected_values(decision: &Decision, record: &DecisionRecord) -> [f32; SEATS] {
    by_slot(decision, |seat| record.values[seat])
}

/// Returns the value of each seat, from the decider on.
fn by_slot(decision: &Decision, of_seat: impl Fn(usize) -> f32) -> [f32; SEATS] {
    let players = decision.position().configuration().players();
    let decider = decision.decider().map_or(0, Seat::index);
    let mut values = [0.0; SEATS];
    for (slot, value) in values.iter_mut().take(players).enumerate() {
        *value = of_seat((decider + slot) % players);
    }
    values
}

/// True if the transformed position offers exactly the transformed choices. Only recovery slides can differ, because
/// their rule prefers the first axis.
fn keeps_choices(symmetry: &Symmetry, decision: &Decision) -> bool {
    // The slides come first among the choices.
    let offers_slides = matches!(decision.choices().first(), Some(Choice::Slide { .. }));
    if !offers_slides && decision.prefix().is_none() {
        return true;
    }
    let mut forced = false;
    let position = symmetry.position(decision.position());
    let mut turned = Decision::after(position, &mut |_| forced = true);
    if let Some(SlidePrefix { from, to }) = decision.prefix() {
        let slide = transform(symmetry, decision, Choice::Slide { from, to });
        if forced || !turned.choices().contains(&slide) {
            return false;
        }
        turned.choose(slide, &mut |_| forced = true);
    }
    let is_offered = |choice: &Choice| {
        let choice = transform(symmetry, decision, *choice);
        turned.choices().contains(&choice)
    };
    !forced
        && turned.choices().len() == decision.choices().len()
        && decision.choices().iter().all(is_offered)
}

fn transform(symmetry: &Symmetry, decision: &Decision, choice: Choice) -> Choice {
    match choice {
        Choice::Act(action) => Choice::Act(symmetry.action(decision.position(), action)),
        Choice::Slide { from, to } => Choice::Slide {
            from: symmetry.cell(from),
            to: symmetry.cell(to),
        },
    }
}

/// Builds the training rows of one game under one symmetry.
struct RowBuilder<'a, T> {
    game: &'a GameRecord,
    replayed: &'a ReplayedGame<T>,
    configuration: Configuration,
    symmetry: &'a Symmetry,
    /// For each square of a row, the square of the played position that it shows.
    sources: Vec<u16>,
    /// The final owner of each square of a row: 0 for none, 1 + the owner's final seat, or [`ABSENT`].
    owners: Vec<u8>,
    /// A buffer for the squares of the played position.
    played: Vec<PackedSquare>,
    /// A buffer for the policy target by index, which is zero between rows.
    targets: Vec<f32>,
}

impl<'a, T> RowBuilder<'a, T> {
    fn new(game: &'a GameRecord, replayed: &'a ReplayedGame<T>, symmetry: &'a Symmetry) -> Self {
        let configuration = replayed.end.configuration();
        let frame = Frame::of(configuration.board());
        let target = |cell| usize::from(frame.squares()[usize::from(symmetry.cell(cell))]);
        let mut sources: Vec<u16> = (0..).take(frame.area()).collect();
        let mut owners = vec![ABSENT; frame.area()];
        for (cell, &square) in (0..).zip(frame.squares()) {
            sources[target(cell)] = square;
            owners[target(cell)] = 0;
        }
        for seat in configuration.seats() {
            for cell in replayed.end.territory_of(seat).iter() {
                owners[target(cell)] = 1 + seat.0;
            }
        }
        Self {
            game,
            replayed,
            configuration,
            symmetry,
            sources,
            owners,
            played: vec![PackedSquare::default(); frame.area()],
            targets: vec![0.0; Codec::of(configuration.board()).size()],
        }
    }

    fn as_played(game: &'a GameRecord, replayed: &'a ReplayedGame<T>) -> Self {
        let identity = &Symmetry::of(replayed.end.configuration().board())[0];
        Self::new(game, replayed, identity)
    }

    fn row(&mut self, number: usize, decision: &Decision) -> TrainingRow {
        let mut row = TrainingRow::default();
        self.write(number, decision, &mut row);
        row
    }

    /// Overwrites `row` with that of `decision`, which has the index `number` in the game. The symmetry is left out if
    /// it would change the choices.
    fn write(&mut self, number: usize, decision: &Decision, row: &mut TrainingRow) {
        if keeps_choices(self.symmetry, decision) {
            self.write_inputs(decision, row);
            self.write_policy(decision, &self.game.decisions[number], row);
            self.write_ending(number, decision, row);
        } else {
            Self::as_played(self.game, self.replayed).write(number, decision, row);
        }
    }

    fn write_inputs(&mut self, decision: &Decision, row: &mut TrainingRow) {
        let encoder = Encoder::of(self.configuration.board());
        row.players = self.configuration.players();
        row.globals.resize(GLOBALS, 0.0);
        encoder.encode_into(decision, &mut self.played, &mut row.globals);
        // No input depends on the board's orientation, so moving the squares equals encoding the transformed position.
        let square = |source: &u16| self.played[usize::from(*source)];
        row.squares.clear();
        row.squares.extend(self.sources.iter().map(square));
    }

    fn write_policy(
        &mut self,
        decision: &Decision,
        record: &DecisionRecord,
        row: &mut TrainingRow,
    ) {
        let codec = Codec::of(self.configuration.board());
        for &(index, probability) in &record.policy {
            self.targets[index as usize] = probability;
        }
        // Every index of a valid target is a choice, so taking the choices clears the buffer.
        let entry = |&choice: &Choice| {
            let probability = take(&mut self.targets[codec.encode(decision, choice) as usize]);
            // An index depends on the decision only through the decider, whom no symmetry changes.
            let turned = transform(self.symmetry, decision, choice);
            (codec.encode(decision, turned), probability)
        };
        row.policy.clear();
        row.policy.reserve_exact(decision.choices().len());
        row.policy.extend(decision.choices().iter().map(entry));
    }

    fn write_ending(&self, number: usize, decision: &Decision, row: &mut TrainingRow) {
        row.value = [0.0; SEATS];
        row.rank = [ABSENT; SEATS];
        row.scores = [[0.0; SCORES_PER_SEAT]; SEATS];
        row.owner.clone_from(&self.owners);
        let ReplayedGame { end, outcome, .. } = self.replayed;
        for (slot, seat) in self.final_seats(number, decision).enumerate() {
            let score = end.score(seat);
            row.value[slot] = f32::from(seat == outcome.winner);
            row.rank[slot] = outcome.rank(seat).clamp(1, SEATS as u8) - 1;
            row.scores[slot] = [
                f32::from(score.eliminated) / self.configuration.elimination_threshold() as f32,
                f32::from(score.territory) / self.configuration.territory_threshold() as f32,
            ];
            let (by_seat, by_slot) = (1 + seat.0, 1 + slot as u8);
            for (owner, &last) in row.owner.iter_mut().zip(&self.owners) {
                *owner = if last == by_seat { by_slot } else { *owner };
            }
        }
    }

    /// Returns the final seat of each player, from the decider on.
    fn final_seats(&self, number: usize, decision: &Decision) -> impl Iterator<Item = Seat> {
        let players = self.configuration.players();
        let decider = decision.decider().map_or(0, Seat::index);
        let is_exchanged = number < self.replayed.before_swap;
        (0..players).map(move |slot| match (decider + slot) % players {
            now @ (0 | 1) if is_exchanged => Seat(1 - now as u8),
            now => Seat(now as u8),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Player 1 has no stack, and can slide the marker on 20 to 27, where a row and a column of its markers cross.
    fn crossing(markers: &str) -> Decision {
        let text = format!("RR1;square8;2;A;1;MV;-;-;0::0:0;0;0,0,0/0,0,0;7:21,63:21;{markers}/;/");
        let position = Position::parse_partial(&text, RuleOptions::default()).unwrap();
        Decision::after(position, &mut |_| {})
    }

    /// Counts the symmetries of the square that give the row as it was played.
    fn unchanged_rows(decision: &Decision) -> usize {
        let mut end = decision.clone();
        while let Some(&choice) = end.choices().first() {
            end.choose(choice, &mut |_| {});
        }
        let replayed = ReplayedGame {
            decisions: vec![decision.clone()],
            end: end.position().clone(),
            outcome: *end.position().outcome().unwrap(),
            before_swap: 0,
        };
        let game = GameRecord {
            number: 0,
            moves: Vec::new(),
            decisions: vec![DecisionRecord::default()],
            winner: replayed.outcome.winner.0,
            end: 0,
        };
        let symmetries = Symmetry::of(replayed.end.configuration().board()).iter();
        let row = |symmetry| RowBuilder::new(&game, &replayed, symmetry).row(0, decision);
        let rows: Vec<_> = symmetries.map(row).collect();
        rows.iter().filter(|row| **row == rows[0]).count()
    }

    /// Four of the eight symmetries exchange rows and columns. Random games almost never reach such positions.
    #[test]
    fn a_symmetry_that_changes_a_recovery_is_left_out() {
        // A row of four alone: only the identity leaves the row as it is.
        assert_eq!(unchanged_rows(&crossing("20,24-26")), 1);
        // A row of four and a column of three: the slide is legal only if the longer run has the first axis.
        assert_eq!(unchanged_rows(&crossing("20,24-26,35,43")), 1 + 4);
        // Two runs of five: this slide is always legal, and offers the windows of the run on the first axis.
        let mut tied = crossing("11,19-20,25-26,28-29,35,43");
        tied.choose(Choice::Slide { from: 20, to: 27 }, &mut |_| {});
        assert_eq!(unchanged_rows(&tied), 1 + 4);
    }
}
