//! The finder of wins in one turn against a brute force, which tries every turn.

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use riftmesh_rules::{Action, Configuration, Phase, Position, RuleOptions, Seat, WinFinder};

use crate::common::{partial, start};

/// The actions after which the brute force leaves a position out.
const STEPS_MAX: u32 = 12_000;

/// Returns the fewest moves and captures with which `seat` wins in this turn. The answer means nothing if no `steps`
/// are left.
fn fewest_segments(position: &Position, seat: Seat, steps: &mut u32) -> Option<u16> {
    let legal = position.legal_actions();
    let after = |action: Action| {
        *steps = steps.checked_sub(1)?;
        let mut next = position.clone();
        next.apply(action);
        let rest = match next.phase() {
            Phase::Over => (next.outcome()?.winner == seat).then_some(0),
            Phase::Placement => None,
            _ => fewest_segments(&next, seat, steps),
        };
        let is_segment = matches!(
            action,
            Action::Move { .. } | Action::Capture { .. } | Action::ContinueCapture { .. }
        );
        Some(rest? + u16::from(is_segment))
    };
    legal.into_iter().filter_map(after).min()
}

/// Returns the positions of a random game. It places single rings, which keeps chains of captures short.
fn random_game(configuration: Configuration, rng: &mut TestRng) -> Vec<Position> {
    let (mut game, mut legal) = (Vec::new(), Vec::new());
    let mut position = start(configuration);
    while position.to_move().is_some() {
        game.push(position.clone());
        position.legal(&mut legal);
        legal.retain(|action| !matches!(action, Action::Place { count: 2.., .. }));
        position.apply(legal[rng.next_u32() as usize % legal.len()]);
    }
    game
}

#[test]
fn the_finder_agrees_with_brute_force_in_every_phase() {
    let mut rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    // On small and on large boards, the positions with no win, and with one in up to one, two and more segments.
    let mut counts = [[0; 4]; 2];
    for configuration in Configuration::ALL {
        let is_large = configuration.board().cells() > 64;
        let (games, last) = if is_large { (2, 40) } else { (6, 150) };
        let games: Vec<_> = (0..games)
            .map(|_| random_game(configuration, &mut rng))
            .collect();
        for position in games.iter().flat_map(|game| game.iter().rev().take(last)) {
            let mut steps = STEPS_MAX;
            let fewest = fewest_segments(position, position.to_move().unwrap(), &mut steps);
            if steps == 0 {
                continue;
            }
            let kind = fewest.map_or(0, |it| usize::from(it.clamp(1, 3)));
            counts[usize::from(is_large)][kind] += 1;
            for most in [1, 2, u16::MAX] {
                let is_found = WinFinder::new(most, u64::MAX).can_win(position);
                let expected = fewest.is_some_and(|it| it <= most);
                assert_eq!(is_found, expected, "{most}: {position}");
            }
        }
    }
    let [small, large] = counts.map(|counts| counts.into_iter().min());
    assert!(small >= Some(15) && large >= Some(2), "{counts:?}");
}

#[test]
fn a_threat_is_a_win_of_the_player_who_is_not_to_move() {
    let text = "RR1;hex8;2;A;1;RP;-;-;0::0:0;0;18,0,0/1,17,0;;/30;/";
    let position = Position::parse(text, RuleOptions::default()).unwrap();
    let mut finder = WinFinder::new(1, u64::MAX);
    assert!(!finder.can_win(&position) && finder.threatens(&position, Seat(1)));
}

/// The largest board has some 50,000 turns.
#[test]
fn a_wall_that_lacks_one_marker_is_found_in_few_steps() {
    for (markers, wins) in [("1,13/", true), ("1/", false), ("/1,13", false)] {
        let text = format!("RR1;hexagonal;2;A;1;RP;-;-;0::0:0;0;50,0,0/50,0,0;44:2;{markers};/");
        let position = partial(&text);
        let mut finder = WinFinder::new(1, u64::MAX);
        assert_eq!(finder.can_win(&position), wins, "{markers}");
        assert!(finder.steps() < 50, "{markers}: {}", finder.steps());
    }
}

/// In the order of the cells, each of these takes over 20,000 steps.
#[test]
fn a_chain_that_builds_a_wall_on_a_large_board_is_found_in_few_steps() {
    for text in [
        "RR1;square19;2;A;2;RP;-;-;2:2+:0:0;0;69,2,1/66,0,0;46:222,176:21,292:22;1,159/50,158,216;6/",
        "RR1;square19;2;A;1;RP;-;-;2:1+2+:0:0;0;66,3,3/66,0,0;105:222,133:21,180:211,306:2;101,113,248/0,19,234,360;17-18,37/",
    ] {
        let position = Position::parse(text, RuleOptions::default()).unwrap();
        assert!(WinFinder::new(u16::MAX, 5_000).can_win(&position), "{text}");
    }
}
