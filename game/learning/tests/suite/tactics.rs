//! The search takes wins and avoids losses that its evaluator knows nothing of. A brute force judges its turns.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_learning::decision::{Choice, Decision};
use riftmesh_rules::{Action, Phase, Position, RuleOptions, Seat, WinFinder};
use riftmesh_search::material::lead;
use riftmesh_search::proofs::TurnGoal;
use riftmesh_search::turns::is_between_turns;
use riftmesh_search::{
    Algorithm, Game, GumbelSettings, Search, SearchOutcome, SearchSettings, SiftLimits, Sifted,
    Tactics, UniformEvaluator, run,
};

fn parse(text: &str) -> Decision {
    let position = Position::parse(text, RuleOptions::default()).unwrap();
    Decision::after(position, &mut |_| {})
}

fn search(decision: &Decision, tactics: Tactics, simulations: u32) -> SearchOutcome<Choice> {
    let algorithm = Algorithm::Gumbel(GumbelSettings {
        tactics,
        ..GumbelSettings::default()
    });
    let settings = SearchSettings {
        simulations,
        algorithm,
    };
    let mut search = Search::with_noise(decision.clone(), settings, Vec::new());
    run(&mut search, &mut UniformEvaluator)
}

/// Plays a turn, and returns its end.
fn turn(position: &Position, tactics: Tactics, simulations: u32) -> Position {
    let (mut end, mut played) = (position.clone(), Vec::new());
    let mut decision = Decision::after(position.clone(), &mut |action| played.push(action));
    loop {
        for action in played.drain(..) {
            end.apply(action);
            if is_between_turns(&end) {
                return end;
            }
        }
        let choice = search(&decision, tactics, simulations).action();
        decision.choose(choice, &mut |action| played.push(action));
    }
}

/// Returns the start of each turn of a random game.
fn random_game(name: &str, seed: u64) -> Vec<Position> {
    let mut decision = Decision::start(name.parse().unwrap(), RuleOptions::default());
    let (mut rng, mut starts) = (Xoshiro256PlusPlus::seed_from_u64(seed), Vec::new());
    while decision.decider().is_some() {
        starts.push(decision.position().clone());
        let choices = decision.choices();
        decision.choose(choices[rng.random_range(0..choices.len())], &mut |_| {});
    }
    starts.retain(|position| position.phase() == Phase::Placement);
    starts
}

#[test]
fn a_thorough_search_takes_every_win_and_stops_every_one_that_it_can() {
    // The wins and the defences that a search without tactics misses.
    let mut hard = [0; 2];
    let names = ["square8_2p", "hex8_2p", "square8_4p", "hex8_3p"];
    for (name, seed) in names.into_iter().cycle().zip(0..12) {
        for position in random_game(name, seed) {
            let (kind, goal) = match TurnGoal::Win.can_be_met(&position) {
                Some(true) => (0, TurnGoal::Win),
                Some(false) => (1, TurnGoal::Defend),
                None => continue,
            };
            let meets = |tactics| goal.is_met(&position, &turn(&position, tactics, 4));
            if meets(Tactics::Thorough) == Some(false) {
                assert_ne!(goal.can_be_met(&position), Some(true), "{position}");
            } else if meets(Tactics::Off) == Some(false) {
                hard[kind] += 1;
            }
        }
    }
    assert!(hard.iter().all(|count| *count >= 10), "{hard:?}");
}

#[test]
fn the_policy_of_a_quick_search_holds_only_winning_moves() {
    let decision = parse(
        "RR1;hex8;2;A;1;RP;-;-;2:1+2+:0:0;0;9,9,2/3,8,2;49:2,50:2,56:2,57:2222;/8,52;18,35/23,44",
    );
    let outcome = search(&decision, Tactics::Quick, 4);
    for index in (0..outcome.policy.len()).filter(|it| outcome.policy[*it] > 0.0) {
        let mut next = decision.clone();
        next.choose(outcome.actions[index], &mut |_| {});
        assert_eq!(TurnGoal::Win.can_be_met(next.position()), Some(true));
        assert_eq!(outcome.move_values[index].unwrap()[0], 1.0);
    }
}

#[test]
fn a_quick_search_takes_a_win_by_a_long_chain() {
    let decision =
        parse("RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;13,0,0/13,3,4;32:2211,58:111;61/39;/2-4,11");
    let start = decision.position();
    assert!(!WinFinder::new(2, u64::MAX).can_win(start));
    let end = turn(start, Tactics::Quick, 4);
    assert_eq!(TurnGoal::Win.is_met(start, &end), Some(true));
}

/// One more marker of the third player walls the corner 60 in.
#[test]
fn a_thorough_search_stops_the_player_after_the_next() {
    let start = parse("RR1;hex8;3;A;1;RP;-;-;0::0:0;0;18,0,0/18,0,0/18,0,0;;//55,59;//");
    let leaves_threat = |tactics| {
        let end = turn(start.position(), tactics, 4);
        WinFinder::new(u16::MAX, u64::MAX).threatens(&end, Seat(2))
    };
    assert!(leaves_threat(Tactics::Quick) && !leaves_threat(Tactics::Thorough));
}

/// The opponent needs one ring, and has four markers to land on. A quick search runs out of steps before it knows.
#[test]
fn a_lost_position_makes_no_favourite_and_is_reported_as_lost() {
    let decision = parse("RR1;square8;2;A;1;RP;-;-;0::0:0;0;14,2,0/1,17,0;27:1,45:1;/0,7,56,63;/");
    let policy = search(&decision, Tactics::Quick, 4).policy;
    // The count prefers one move, but none is left over as the only one that was not refuted.
    assert!(policy.iter().all(|share| *share < 0.9), "{policy:?}");
    let outcome = search(&decision, Tactics::Thorough, 4);
    assert_eq!(outcome.move_values[outcome.chosen].unwrap()[0], 0.0);
}

#[test]
fn a_deep_search_forces_a_win_in_two_turns() {
    for text in [
        "RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;15,2,0/14,2,0;55:221;/18,34,50;/",
        "RR1;square8;2;A;2;RP;-;-;2:2+:0:0;0;15,0,0/17,1,0;5:111;53/56;/",
        "RR1;hex8;2;A;2;RP;-;-;2:2+:0:0;0;0,11,0/5,13,3;8:111,16:1,19:1,26:11;13,56-57/;/1,53-54",
    ] {
        let start = parse(text).position().clone();
        let end = turn(&start, Tactics::Thorough, 128);
        let is_met = TurnGoal::WinInTwo.is_met(&start, &end);
        assert_eq!(is_met, Some(true), "{text}");
    }
}

/// The brute force checks each claim, and the mover's last turns before the end of a game have many.
#[test]
fn a_forced_win_is_claimed_only_where_there_is_one() {
    let mut claims = 0;
    for (name, seed) in ["square8_2p", "hex8_2p"].into_iter().cycle().zip(0..8) {
        for start in random_game(name, seed).iter().rev().take(6) {
            let decision = Decision::after(start.clone(), &mut |_| {});
            if decision.position() != start || TurnGoal::Win.can_be_met(start) != Some(false) {
                continue;
            }
            let order: Vec<_> = (0..decision.choices().len()).collect();
            let limits = SiftLimits {
                forcing_steps: 384_000,
                ..SiftLimits::thorough(1_000_000)
            };
            if let Sifted::Winning(_) = decision.sift(&order, limits) {
                let end = turn(start, Tactics::Thorough, 128);
                let is_met = TurnGoal::WinInTwo.is_met(start, &end);
                assert_ne!(is_met, Some(false), "{start}");
                claims += 1;
            }
        }
    }
    assert!(claims > 0);
}

/// Three rings that jump to and fro over a stack land on their own markers, and are eliminated in one turn.
#[test]
fn the_count_leads_a_search_to_the_turn_that_gains_most() {
    let start = parse("RR1;hex8;2;A;1;RP;-;-;0::0:0;0;15,0,0/17,0,0;20:2,22:111;1/;/");
    let lead = |tactics| lead(&turn(start.position(), tactics, 32), Seat(0));
    assert!(lead(Tactics::Quick) > lead(Tactics::Off) + 1.0);
}

#[test]
fn the_count_changes_neither_the_bare_policy_nor_the_value_of_the_root() {
    let decision = parse("RR1;hex8;2;A;1;MV;30;a;0::0:0;0;12,5,0/17,1,0;30:1;/32;/");
    let bare = search(&decision, Tactics::Thorough, 0);
    assert!(bare.policy.iter().all(|share| *share == bare.policy[0]));
    let searched = search(&decision, Tactics::Quick, 4);
    assert_eq!(
        searched.action(),
        Choice::Act(Action::Move { from: 30, to: 32 })
    );
    assert_eq!(searched.raw_values, bare.raw_values);
    // The search saw nothing below its choice that would change the evaluator's even value.
    let value = searched.move_values[searched.chosen].unwrap()[0];
    assert!((value - 0.5).abs() < 0.1, "{value}");
}

#[test]
fn more_than_two_players_have_no_count() {
    let decision = Decision::start("hex8_3p".parse().unwrap(), RuleOptions::default());
    let mut logits = vec![0.0; decision.choices().len()];
    assert_eq!(decision.count(&mut logits, 1_000), None);
}
