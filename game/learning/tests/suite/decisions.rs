//! Tests decisions, action indices and input encoding on random games of every configuration.

use std::collections::BTreeMap;

use rand::RngExt;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::SeedableRng;
use riftmesh_learning::decision::{Choice, Decision};
use riftmesh_learning::encode::codec::Codec;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{Encoder, GLOBALS, PackedSquare, WORDS, planes_of};
use riftmesh_rules::{Action, Configuration, Position, RuleOptions, Symmetry};
use riftmesh_search::Game;

/// Synthetic positions that exercise rare rules.
const POSITIONS: &str = include_str!("../data/positions.txt");

const PLAIN: RuleOptions = RuleOptions { swap: false };

/// Returns an endless mix of standard and synthetic starting positions for `configuration`.
fn starts(configuration: Configuration) -> impl Iterator<Item = Decision> {
    let parse = |text: &str| Position::parse(text, PLAIN).unwrap();
    let ours = move |position: &Position| position.configuration() == configuration;
    let artificial: Vec<Position> = POSITIONS.lines().map(parse).filter(ours).collect();
    assert!(!artificial.is_empty());
    let swap = configuration.players() == 2;
    (0..).map(move |game: usize| match game % 3 {
        0 => Decision::start(configuration, RuleOptions { swap }),
        _ => Decision::after(artificial[game / 3 % artificial.len()].clone(), &mut |_| {}),
    })
}

/// Calls `visit` with `count` decisions of random games and the choice made in each.
fn walk(configuration: Configuration, count: usize, mut visit: impl FnMut(&Decision, Choice)) {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(count as u64);
    let mut starts = starts(configuration);
    let mut decision = starts.next().unwrap();
    for _ in 0..count {
        while decision.choices().is_empty() {
            decision = starts.next().unwrap();
        }
        let choices = decision.choices();
        let choice = choices[rng.random_range(0..choices.len())];
        visit(&decision, choice);
        decision.choose(choice, &mut |_| {});
    }
}

fn kind(choice: Choice) -> String {
    let text = format!("{choice:?}");
    let name = text.trim_start_matches("Act(");
    name.split([' ', ')']).next().unwrap().to_owned()
}

/// A shared or missing index would train on a wrong move. In 10,000 decisions per configuration, every choice has a
/// unique index that decodes back to it, and every kind of choice occurs.
#[test]
fn choices_are_numbered_without_collision() {
    let mut kinds = BTreeMap::<String, usize>::new();
    for configuration in Configuration::ALL {
        let codec = Codec::of(configuration.board());
        let mut indices = Vec::new();
        walk(configuration, 10_000, |decision, choice| {
            assert!(decision.choices().len() >= 2);
            codec.encode_all(decision, &mut indices);
            assert_eq!(indices.len(), decision.choices().len());
            let index = codec.encode(decision, choice);
            assert_eq!(codec.decode(decision, index), Some(choice));
            indices.sort_unstable();
            let unique = indices.windows(2).all(|pair| pair[0] < pair[1]);
            assert!(unique, "shared index in {}", decision.position());
            assert!((*indices.last().unwrap() as usize) < codec.size());
            *kinds.entry(kind(choice)).or_default() += 1;
        });
    }
    let names: Vec<&str> = kinds.keys().map(String::as_str).collect();
    let expected = "Capture ContinueCapture Eliminate LineAll LineWindow Move PayExtraction PayLine PayTerritory \
                    Place RecoverFallback RecoverLineAll RecoverLineWindow RecoverStrike SkipCapture SkipPlacement \
                    SkipRecovery SkipTerritory Slide Swap Territory";
    assert_eq!(names.join(" "), expected);
}

/// A stored game is a list of actions. Replaying it visits the same decisions and choices, split slides and forced
/// actions included.
#[test]
fn recorded_actions_lead_through_the_same_decisions() {
    for configuration in Configuration::ALL {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(7);
        for start in starts(configuration).take(12) {
            let (mut decision, mut actions, mut keys) = (start.clone(), Vec::new(), Vec::new());
            for _ in 0..60 {
                let choices = decision.choices();
                if choices.is_empty() {
                    break;
                }
                let choice = choices[rng.random_range(0..choices.len())];
                keys.push((decision.key(), choice));
                decision.choose(choice, &mut |action| actions.push(action));
            }
            let mut replayed = start;
            let mut ahead = actions.iter().copied().peekable();
            let mut visited = Vec::new();
            while let Some(&action) = ahead.peek() {
                let choice = replayed.choice_toward(action);
                assert!(replayed.choices().contains(&choice));
                visited.push((replayed.key(), choice));
                replayed.choose(choice, &mut |played| assert_eq!(ahead.next(), Some(played)));
            }
            assert_eq!(visited, keys[..visited.len()]);
            // Only the first step of a slide can be missing, because it plays no action.
            assert!(keys.len() - visited.len() <= 1);
        }
    }
}

/// Slides are split for the search without changing what can be reached: the completions of all slides and the whole
/// actions are exactly the legal ones.
#[test]
fn split_slides_offer_exactly_the_legal_actions() {
    for configuration in Configuration::ALL {
        walk(configuration, 1_000, |decision, _| {
            if decision.prefix().is_some() {
                return;
            }
            let mut legal = Vec::new();
            decision.position().legal(&mut legal);
            let mut offered = Vec::new();
            for &choice in decision.choices() {
                match choice {
                    Choice::Act(action) => offered.push(action),
                    Choice::Slide { .. } => {
                        let toward = |action: &&Action| decision.choice_toward(**action) == choice;
                        offered.extend(legal.iter().filter(toward));
                        let mut slid = decision.clone();
                        slid.choose(choice, &mut |_| {});
                        assert!(slid.prefix().is_none() || slid.mover() == decision.mover());
                    }
                }
            }
            legal.sort_unstable();
            offered.sort_unstable();
            assert_eq!(legal, offered);
        });
    }
}

fn encoded(decision: &Decision) -> (Vec<f32>, Vec<f32>) {
    let encoder = Encoder::of(decision.position().configuration().board());
    let mut squares = vec![PackedSquare([u32::MAX; WORDS]); encoder.area()];
    let mut globals = vec![f32::NAN; GLOBALS];
    encoder.encode_into(decision, &mut squares, &mut globals);
    (planes_of(&squares), globals)
}

/// A position parsed from its own text encodes identically. Every input value is written, finite and small.
#[test]
fn encoding_is_a_function_of_the_position() {
    for configuration in Configuration::ALL {
        walk(configuration, 600, |decision, _| {
            let (planes, globals) = encoded(decision);
            let mut inputs = planes.iter().chain(&globals);
            assert!(inputs.all(|value| (0.0..=30.0).contains(value)));
            if decision.prefix().is_some() || decision.position().swap_open() {
                return;
            }
            let text = decision.position().canonical_text();
            let read = Position::parse(&text, PLAIN).unwrap();
            let mut forced = 0;
            let read = Decision::after(read, &mut |_| forced += 1);
            assert_eq!(forced, 0);
            assert_eq!(encoded(&read), (planes, globals));
        });
    }
}

/// A symmetry permutes the planes, leaves the globals unchanged and commutes with playing, so training may use it for
/// augmentation. Recovery slides are skipped because their rules are not symmetric.
#[test]
fn allowed_symmetries_commute_with_playing_and_encoding() {
    for configuration in Configuration::ALL {
        let frame = Frame::of(configuration.board());
        let area = frame.area();
        let symmetries = Symmetry::of(configuration.board());
        let mut turn = 0;
        walk(configuration, 500, |decision, choice| {
            let Choice::Act(action) = choice else { return };
            let is_slide = |choice: &Choice| matches!(choice, Choice::Slide { .. });
            if decision.prefix().is_some() || decision.choices().iter().any(is_slide) {
                return;
            }
            turn += 1;
            let symmetry = &symmetries[turn % symmetries.len()];
            let turned = Decision::after(symmetry.position(decision.position()), &mut |_| {});
            let (planes, globals) = encoded(decision);
            let (turned_planes, turned_globals) = encoded(&turned);
            assert_eq!(globals, turned_globals);
            for (cell, &square) in (0u16..).zip(frame.squares()) {
                let target = usize::from(frame.squares()[usize::from(symmetry.cell(cell))]);
                for plane in (0..planes.len()).step_by(area) {
                    let value = planes[plane + usize::from(square)];
                    assert_eq!(value, turned_planes[plane + target]);
                }
            }
            let turned_choice = Choice::Act(symmetry.action(decision.position(), action));
            let is_offered = turned.choices().contains(&turned_choice);
            assert!(is_offered, "{turned_choice:?} in {}", turned.position());
            let (mut after, mut turned_after) = (decision.clone(), turned);
            after.choose(choice, &mut |_| {});
            turned_after.choose(turned_choice, &mut |_| {});
            let expected = symmetry.position(after.position());
            assert_eq!(expected, *turned_after.position());
        });
    }
}

/// State that is not visible on the board must still affect the input, or the network could not learn from it.
#[test]
fn non_board_state_affects_the_encoding() {
    let look = |text: &str| {
        let position = Position::parse_partial(text, PLAIN).unwrap();
        encoded(&Decision::after(position, &mut |_| {}))
    };
    let same_but =
        |what: &str, one: &str, other: &str| assert_ne!(look(one), look(other), "{what}");
    same_but(
        "must-move cell",
        "RR1;square8;2;A;1;MV;0;a;0::0:0;0;10,0,0/10,0,0;0:1,27:1,63:2;/;/",
        "RR1;square8;2;A;1;MV;27;a;0::0:0;0;10,0,0/10,0,0;0:1,27:1,63:2;/;/",
    );
    same_but(
        "chain cell",
        "RR1;square8;2;A;1;CC;0;a;0::0:0;0;0,10,0/0,10,0;0:1,1:2,9:1,10:2;/;/",
        "RR1;square8;2;A;1;CC;9;a;0::0:0;0;0,10,0/0,10,0;0:1,1:2,9:1,10:2;/;/",
    );
    same_but(
        "tracker rounds",
        "RR1;square8;2;A;1;RP;-;-;2:1+2-:1:1;0;10,0,0/10,0,0;0:1,63:2;/;/",
        "RR1;square8;2;A;1;RP;-;-;2:1+2-:1:2;0;10,0,0/10,0,0;0:1,63:2;/;/",
    );
    same_but(
        "tracker mask",
        "RR1;square8;2;A;1;RP;-;-;2:1+2-:0:0;0;10,0,0/10,0,0;0:1,63:2;/;/",
        "RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;10,0,0/10,0,0;0:1,63:2;/;/",
    );
    same_but(
        "colour under the cap",
        "RR1;square8;3;A;1;RP;-;-;0::0:0;0;10,0,0/10,0,0/10,0,0;0:123,63:2;//;//",
        "RR1;square8;3;A;1;RP;-;-;0::0:0;0;10,0,0/10,0,0/10,0,0;0:132,63:2;//;//",
    );
    same_but(
        "acted in this turn",
        "RR1;square8;2;A;1;MV;-;-;0::0:0;0;0,10,0/0,10,0;0:1,1:2,63:2;/;/",
        "RR1;square8;2;A;1;MV;-;a;0::0:0;0;0,10,0/0,10,0;0:1,1:2,63:2;/;/",
    );
}
