//! The search takes wins and avoids losses that its evaluator knows nothing of. A brute force judges its turns.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_learning::decision::{Choice, Decision};
use riftmesh_rules::{Phase, Position, RuleOptions};
use riftmesh_search::proofs::TurnGoal;
use riftmesh_search::turns::is_between_turns;
use riftmesh_search::{
    Algorithm, GumbelSettings, Search, SearchOutcome, SearchSettings, Tactics, UniformEvaluator,
    run,
};

fn parse(text: &str) -> Decision {
    Decision::after(
        Position::parse(text, RuleOptions::default()).unwrap(),
        &mut |_| {},
    )
}

fn search(decision: &Decision, tactics: Tactics) -> SearchOutcome<Choice> {
    let algorithm = Algorithm::Gumbel(GumbelSettings {
        tactics,
        ..GumbelSettings::default()
    });
    let settings = SearchSettings {
        simulations: 4,
        algorithm,
    };
    run(
        &mut Search::with_noise(decision.clone(), settings, Vec::new()),
        &mut UniformEvaluator,
    )
}

/// Plays a turn, and returns its end.
fn turn(position: &Position, tactics: Tactics) -> Position {
    let (mut end, mut played) = (position.clone(), Vec::new());
    let mut decision = Decision::after(position.clone(), &mut |action| played.push(action));
    loop {
        for action in played.drain(..) {
            end.apply(action);
            if is_between_turns(&end) {
                return end;
            }
        }
        let choice = search(&decision, tactics).action();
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
            let meets = |tactics| goal.is_met(&position, &turn(&position, tactics));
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
    let outcome = search(&decision, Tactics::Quick);
    for index in (0..outcome.policy.len()).filter(|it| outcome.policy[*it] > 0.0) {
        let mut next = decision.clone();
        next.choose(outcome.actions[index], &mut |_| {});
        assert_eq!(TurnGoal::Win.can_be_met(next.position()), Some(true));
        assert_eq!(outcome.move_values[index].unwrap()[0], 1.0);
    }
}

/// The opponent needs one ring, and has four markers to land on. A quick search runs out of steps before it knows.
#[test]
fn a_lost_position_makes_no_favourite_and_is_reported_as_lost() {
    let decision = parse("RR1;square8;2;A;1;RP;-;-;0::0:0;0;14,2,0/1,17,0;27:1,45:1;/0,7,56,63;/");
    let policy = search(&decision, Tactics::Quick).policy;
    assert!(policy.iter().all(|share| *share < 0.5), "{policy:?}");
    let outcome = search(&decision, Tactics::Thorough);
    assert_eq!(outcome.move_values[outcome.chosen].unwrap()[0], 0.0);
}
