//! The answer to `encode`: a position as a network's inputs, and its moves as indices of the network's policy.

use riftmesh_learning::decision::{Choice, Decision};
use riftmesh_learning::encode::codec::Codec;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{Encoder, GLOBALS, PackedSquare, planes_of};
use riftmesh_rules::{Position, notation};
use serde::Serialize;

/// One decision, in the layout of `data export` and of the ONNX file.
#[derive(Debug, Serialize)]
pub struct EncodedDecision {
    /// The input planes, by plane, row and column.
    pub planes: Vec<Vec<Vec<f32>>>,
    pub globals: Vec<f32>,
    pub actions: Vec<IndexedAction>,
}

#[derive(Debug, Serialize)]
pub struct IndexedAction {
    pub index: u32,
    #[serde(flatten)]
    pub meaning: ActionMeaning,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActionMeaning {
    /// The action plays this move.
    Move(String),
    /// The action begins a recovery with this slide, which a second decision completes.
    Slide(String),
}

impl EncodedDecision {
    /// Encodes the decision in `position`, or the second decision of the recovery that begins with `slide`. A forced
    /// move is an error, because networks never see such positions.
    pub fn new(position: &Position, slide: Option<&str>) -> Result<Self, String> {
        if let [forced] = position.legal_actions()[..] {
            return Err(format!(
                "`{}` is forced, and networks see only choices; play it, or set the option `skip_forced`",
                notation::format(position, forced)
            ));
        }
        let mut decision = Decision::after(position.clone(), &mut |_| {});
        if let Some(slide) = slide {
            let wanted = ActionMeaning::Slide(slide.to_owned());
            let mut choices = decision.choices().iter().copied();
            let choice = choices
                .find(|choice| meaning(&decision, *choice) == wanted)
                .ok_or_else(|| format!("`{slide}` is not among the slides that `encode` lists"))?;
            decision.choose(choice, &mut |_| {});
        }
        Ok(Self::of(&decision))
    }

    fn of(decision: &Decision) -> Self {
        let board = decision.position().configuration().board();
        let (encoder, side) = (Encoder::of(board), Frame::of(board).side());
        let mut squares = vec![PackedSquare::default(); encoder.area()];
        let mut globals = vec![0.0; GLOBALS];
        encoder.encode_into(decision, &mut squares, &mut globals);
        let rows = |plane: &[f32]| plane.chunks(side).map(<[f32]>::to_vec).collect();
        let action = |choice: &Choice| IndexedAction {
            index: Codec::of(board).encode(decision, *choice),
            meaning: meaning(decision, *choice),
        };
        Self {
            planes: planes_of(&squares).chunks(side * side).map(rows).collect(),
            globals,
            actions: decision.choices().iter().map(action).collect(),
        }
    }
}

fn meaning(decision: &Decision, choice: Choice) -> ActionMeaning {
    let action = match choice {
        Choice::Act(action) => action,
        Choice::Slide { from, to } => {
            // A slide that has only one completion is a whole move.
            let mut played = Vec::new();
            decision
                .clone()
                .choose(choice, &mut |action| played.push(action));
            match played.first() {
                Some(action) => *action,
                None => return ActionMeaning::Slide(format!("R{from}-{to}")),
            }
        }
    };
    ActionMeaning::Move(notation::format(decision.position(), action))
}

#[cfg(test)]
mod tests {
    use riftmesh_learning::encode::PLANES;
    use riftmesh_rules::Action;

    use super::*;
    use crate::engine::tests::random_game;

    /// Returns the moves that the actions lead to, and counts the slides on the way.
    fn reachable(position: &Position, slide: Option<&str>, slides: &mut u32) -> Vec<String> {
        let actions = EncodedDecision::new(position, slide).unwrap().actions;
        let mut indices: Vec<_> = actions.iter().map(|action| action.index).collect();
        indices.sort_unstable();
        assert!(indices.is_sorted_by(|a, b| a < b), "{position}");
        let moves = actions.into_iter().flat_map(|action| match action.meaning {
            ActionMeaning::Move(text) => vec![text],
            ActionMeaning::Slide(text) => {
                *slides += 1;
                reachable(position, Some(&text), slides)
            }
        });
        moves.collect()
    }

    #[test]
    fn the_actions_lead_to_exactly_the_legal_moves() {
        let recovers = |(position, _): &(Position, Action)| {
            position.legal_actions().contains(&Action::SkipRecovery)
        };
        let games = (0..2_000).map(|seed| random_game("square8_4p", seed));
        let mut slides = 0;
        for game in games.filter(|game| game.iter().any(recovers)) {
            for (position, _) in game {
                let legal = notation::format_all(&position, &position.legal_actions());
                match legal.len() {
                    1 => assert!(EncodedDecision::new(&position, None).is_err()),
                    _ => assert_eq!(reachable(&position, None, &mut slides), legal),
                }
            }
            if slides > 0 {
                return;
            }
        }
        panic!("no recovery had a second decision");
    }

    #[test]
    fn planes_are_indexed_by_plane_row_and_column() {
        let mut position = random_game("square8_2p", 1).remove(0).0;
        position.apply(notation::parse(&position, "P10x2").unwrap());
        let encoded = EncodedDecision::new(&position, None).unwrap();
        let own_stacks = &encoded.planes[1];
        assert_eq!((encoded.planes.len(), own_stacks.len()), (PLANES, 8));
        assert_eq!(own_stacks[1][2], 1.0);
        assert_eq!(own_stacks.concat().iter().sum::<f32>(), 1.0);
    }
}
