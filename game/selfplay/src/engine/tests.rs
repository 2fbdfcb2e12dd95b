//! Tests of the text protocol and of the analysis behind it.

use std::cell::RefCell;
use std::io::Cursor;
use std::num::NonZeroU8;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use riftmesh_api::play::MoveRequest;
use riftmesh_learning::Backend;
use riftmesh_learning::matches::analysis::{Analysis, AnalysisResult, AnalysisSpec, SearchEffort};
use riftmesh_rules::{Action, Position, RuleOptions, VictoryRule, notation};
use riftmesh_search::{Evaluator, Step, UniformEvaluator};

use super::command::{EngineCommand, EngineOptions};
use super::external::words_of;
use super::game::position_of;
use super::levels::effort_of;
use super::models::ModelSet;
use super::session::EngineSession;

pub fn random_game(configuration: &str, seed: u64) -> Vec<(Position, Action)> {
    let mut position = Position::start(configuration.parse().unwrap(), RuleOptions::default());
    let (mut rng, mut game) = (StdRng::seed_from_u64(seed), Vec::new());
    while let Some(&action) = position.legal_actions().choose(&mut rng) {
        game.push((position.clone(), action));
        position.apply(action);
    }
    game
}

/// Runs an analysis in which each evaluation takes a millisecond.
fn analyse(spec: AnalysisSpec) -> AnalysisResult {
    let (mut analysis, mut elapsed) = (Analysis::new(spec), Duration::ZERO);
    while analysis.step(elapsed) == Step::Evaluate {
        let evaluations = UniformEvaluator.evaluate(&analysis.leaves().collect::<Vec<_>>());
        elapsed += Duration::from_millis(evaluations.len() as u64);
        analysis.resume(evaluations);
    }
    analysis.result()
}

fn talk(input: impl Into<Vec<u8>>) -> Vec<String> {
    let mut models = ModelSet::default();
    models.fill_with_heuristic();
    let lines = RefCell::new(Vec::new());
    let say = |line: &str| lines.borrow_mut().push(line.to_owned());
    EngineSession::new(models, Backend::Cpu, &say)
        .run(Cursor::new(input.into()))
        .unwrap();
    lines.take()
}

#[test]
fn every_position_gets_a_legal_line_and_whole_distributions() {
    let mut recoveries = 0;
    let recovers =
        |(_, action): &(Position, Action)| matches!(action, Action::RecoverFallback { .. });
    let seeds = (0..2_000).filter(|seed| random_game("square8_4p", *seed).iter().any(recovers));
    for (seed, level) in seeds.zip(1..=7) {
        for (mut position, _) in random_game("square8_4p", seed) {
            let effort = effort_of(level).unwrap();
            let result = analyse(AnalysisSpec::new(position.clone(), effort, seed));
            let (moves, shares): (Vec<_>, Vec<f32>) = result.probabilities.into_iter().unzip();
            assert_eq!(moves, position.legal_actions());
            for shares in [shares, result.values] {
                let sum: f32 = shares.iter().sum();
                assert!((sum - 1.0).abs() < 1e-3, "{position}");
            }
            recoveries += u32::from(notation::format(&position, result.line[0]).starts_with('R'));
            for action in result.line {
                position.try_apply(action).unwrap();
            }
        }
    }
    assert!(recoveries > 0);
}

#[test]
fn excluded_moves_are_never_played() {
    let mut captures = 0;
    for (position, played) in (0..3).flat_map(|seed| random_game("hex8_2p", seed)) {
        for level in [1, 6] {
            let mut spec = AnalysisSpec::new(position.clone(), effort_of(level).unwrap(), 1);
            if position.legal_actions().contains(&Action::SkipCapture) {
                captures += 1;
                let mut spec = spec.clone();
                spec.restrictions.must_capture = true;
                assert_ne!(analyse(spec).line[0], Action::SkipCapture);
            }
            if matches!(played, Action::Move { .. }) {
                spec.candidates = vec![played];
                assert_eq!(analyse(spec).line[0], played);
            }
        }
    }
    assert!(captures > 10);
}

/// The only region is the whole board but for the corner, in which the stack stands.
#[test]
fn the_lowest_levels_do_not_wall_a_beginner_off() {
    let text = "RR1;square8;2;A;1;TP;-;a;0::0:0;0;16,1,0/17,0,0;0:1,44:2;1,8/;/";
    let position = Position::parse_partial(text, RuleOptions::default()).unwrap();
    let takes = |level, seed| {
        let spec = AnalysisSpec::new(position.clone(), effort_of(level).unwrap(), seed);
        analyse(spec).line[0] != Action::SkipTerritory
    };
    assert!((1..=4).all(|level| (0..20).all(|seed| !takes(level, seed))));
    assert!(takes(7, 0));
}

#[test]
fn a_time_limit_keeps_every_simulation() {
    let (start, _) = random_game("hex8_2p", 1).remove(0);
    // The root takes the first millisecond, and a batch of up to 16 that has begun is finished.
    for (ms, expected) in [
        (0, 0..=0),
        (80, 79..=95),
        (150, 149..=165),
        (9_000, 200..=200),
    ] {
        let effort = SearchEffort {
            simulations: 200,
            time: Some(Duration::from_millis(ms)),
            deepens: true,
            ..SearchEffort::default()
        };
        let simulations = analyse(AnalysisSpec::new(start.clone(), effort, 1)).simulations;
        assert!(expected.contains(&simulations), "{simulations} in {ms} ms");
    }
}

#[test]
fn two_rounds_end_a_game_that_three_would_continue() {
    let two = NonZeroU8::new(2).unwrap();
    let mut moves = (0..200).flat_map(|seed| random_game("hex8_2p", seed));
    let ends_early = moves.any(|(mut long, action)| {
        let mut short = long.clone().with_last_standing_rounds(two);
        assert_ne!(short.key(), long.key());
        short.apply(action);
        long.apply(action);
        long.tracker().rounds == 2
            && short
                .outcome()
                .is_some_and(|end| end.rule == VictoryRule::LastRounds)
    });
    assert!(ends_early);
}

#[test]
fn forced_moves_may_be_written_or_left_out() {
    let game = random_game("hex8_3p", 1);
    let is_choice = |(position, _): &(Position, Action)| position.legal_actions().len() > 1;
    let end = game[..80].iter().rposition(is_choice).unwrap() + 1;
    for writes_forced in [true, false] {
        let steps = game[..end].iter();
        let written = steps.filter(|step| writes_forced || is_choice(step));
        let moves = written.map(|(position, action)| notation::format(position, *action));
        let request = MoveRequest {
            configuration: "hex8_3p".parse().ok(),
            moves: moves.collect(),
            ..MoveRequest::default()
        };
        assert_eq!(position_of(&request).unwrap(), game[end].0);
    }
}

#[test]
fn commands_wait_for_the_search_before_them() {
    let lines = talk(
        "\u{feff}newgame hex8_2p\r\n\nsetoption name simulations value 5\nposition startpos moves P30x2\ngo\nlegal",
    );
    let [.., info, best, legal] = &lines[..] else {
        panic!("{lines:?}")
    };
    let best = best.strip_prefix("bestmove ").unwrap();
    assert!(
        info.starts_with("info simulations 5 ") && info.contains(&format!(" pv {best}")),
        "{info}"
    );
    assert!(legal.split(' ').any(|text| text == best), "{legal}");
}

#[test]
fn skip_forced_reaches_the_next_choice() {
    let turn = "newgame hex8_2p\nposition startpos moves P30x2 M30-32\ngo simulations 2";
    assert_eq!(talk(turn).last().unwrap(), "bestmove nl");
    let lines = talk(format!("setoption name skip_forced value true\n{turn}"));
    assert_eq!(lines[0], "info seat 2 forced nl nt");
    assert!(lines.last().unwrap().starts_with("bestmove P"), "{lines:?}");
}

#[test]
fn show_ends_with_the_command_that_sets_its_position() {
    let lines = talk("newgame hex8_2p\nposition startpos moves P30x2\nshow");
    assert!(
        lines[0].starts_with("hex8_2p: player 1 to move"),
        "{lines:?}"
    );
    assert_eq!(talk(format!("{}\nshow", lines.last().unwrap())), lines);
}

#[test]
fn help_names_every_command() {
    let help = talk("help").concat();
    let error = talk("what").concat();
    let (_, expected) = error.split_once("expected ").unwrap();
    let (commands, _) = expected.split_once(", found").unwrap();
    for command in commands.replace(" or ", ", ").split(", ") {
        assert!(help.contains(&format!(" {command}")), "{command}");
    }
}

#[test]
fn encode_prints_one_line_of_json() {
    let lines = talk("newgame square8_2p\nencode\nencode R1-2");
    let json = lines[0].strip_prefix("encoding ").unwrap();
    let json: serde_json::Value = serde_json::from_str(json).unwrap();
    let first = serde_json::json!({"index": 0, "move": "P0x1"});
    assert_eq!(json["actions"][0], first);
    assert!(lines[1].starts_with("error `R1-2` is not among"));
}

#[test]
fn a_carriage_return_ends_a_line() {
    assert_eq!(
        talk("newgame hex8_2p\rlegal\r"),
        talk("newgame hex8_2p\nlegal\n")
    );
}

#[test]
fn long_searches_end_on_request() {
    for (limit, end) in [
        ("infinite", "stop"),
        ("infinite", ""),
        ("movetime 9999999", "stop"),
        ("simulations 100000", "quit"),
    ] {
        let lines = talk(format!("newgame hex8_2p\ngo {limit}\nisready\n{end}\n"));
        assert!(lines.contains(&"readyok".to_owned()), "{lines:?}");
        assert!(lines.last().unwrap().starts_with("bestmove P"), "{lines:?}");
    }
}

#[test]
fn errors_name_the_mistake_and_leave_no_stale_position() {
    let long = "x".repeat(1 << 20);
    let lines = talk(format!(
        "newgame hex8_2p\nposition startpos moves P30x2 P3x1\ngo\ngo level 11\n{long}\nisready"
    ));
    let expected = [
        "error moves[1]: `P3x1` is not legal",
        "error there is no position",
        "error level: expected",
        "error a line is longer",
        "readyok",
    ];
    assert_eq!(lines.len(), expected.len());
    for (line, start) in lines.iter().zip(expected) {
        assert!(line.starts_with(start), "{line}");
    }
}

#[test]
fn random_input_never_stops_the_engine() {
    let starts = [
        "go level",
        "go simulations 1",
        "position",
        "position startpos moves",
        "newgame",
        "setoption name swap value",
        "legal",
        "show",
        "encode",
        "setoption name skip_forced value",
        "",
    ];
    let words = [
        "1", "-1", "hex8_2p", "P30x2", "sw", "true", "T1-9", "O1,2=", "RR1;;", "é", "moves",
    ];
    let (mut rng, mut input) = (StdRng::seed_from_u64(1), Vec::new());
    for _ in 0..3_000 {
        input.extend(starts.choose(&mut rng).unwrap().bytes());
        for _ in 0..rng.random_range(0..3) {
            input.extend(format!(" {}", words.choose(&mut rng).unwrap()).bytes());
        }
        input.push(if rng.random_bool(0.1) {
            rng.random()
        } else {
            b'\n'
        });
    }
    input.extend(b"\nhello");
    assert_eq!(talk(input).last().unwrap(), "hellook 1");
}

#[test]
fn no_command_delays_the_urgent_ones() {
    let held = "setoption name level value 3\n".repeat(100);
    for end in ["stop", "quit"] {
        let lines = talk(format!(
            "newgame hex8_2p\ngo simulations 100000\n{held}go movetime 600000\nisready\n{end}\n"
        ));
        let words = lines.iter().filter_map(|line| line.split(' ').next());
        let words: Vec<_> = words.filter(|word| *word != "info").collect();
        assert_eq!(words, ["readyok", "bestmove", "bestmove"]);
    }
}

#[test]
fn a_stop_does_not_end_a_later_search() {
    let lines = talk("newgame hex8_2p\ngo infinite\nlegal\nstop\ngo simulations 5");
    assert!(
        lines[lines.len() - 2].starts_with("info simulations 5 "),
        "{lines:?}"
    );
}

#[test]
fn a_limit_replaces_only_its_own_option() {
    for (options, go, expected) in [
        ("level=1", "go movetime 100", (0, Some(100), 0.85)),
        ("level=1", "go simulations 8", (8, None, 0.85)),
        ("level=1 movetime=5", "go infinite", (999, None, 0.85)),
        ("simulations=5 level=9", "go", (800, None, 0.0)),
        ("level=9 simulations=5", "go", (5, None, 0.0)),
        ("simulations=5 mistakes=50", "go level 9", (800, None, 0.5)),
        ("movetime=7", "go simulations 5 level 9", (5, Some(7), 0.0)),
    ] {
        let mut set = EngineOptions::default();
        for (name, value) in options.split(' ').filter_map(|pair| pair.split_once('=')) {
            set.set(name, value).unwrap();
        }
        let Ok(EngineCommand::Go(limits)) = EngineCommand::parse(go) else {
            panic!("{go}")
        };
        let effort = limits.over(set.limits).effort(999);
        let time = effort.time.map(|time| time.as_millis());
        assert_eq!(
            (effort.simulations, time, effort.mistakes),
            expected,
            "{options}, {go}"
        );
    }
    let setup = "setoption name level value 1\nnewgame hex8_2p";
    let answer = |go| talk(format!("{setup}\n{go}")).pop();
    assert_eq!(answer("go simulations 8"), answer("go"));
}

#[test]
fn a_failed_position_or_game_leaves_none() {
    let long = format!("position startpos moves {}", "nl ".repeat(100_000));
    for bad in [
        "position startpos P30x2",
        "position",
        &long,
        "newgame",
        "newgame square8\nposition startpos",
    ] {
        let lines = talk(format!("newgame hex8_2p\n{bad}\nlegal\ngo"));
        assert!(
            lines.iter().all(|line| line.starts_with("error ")),
            "{lines:?}"
        );
    }
}

#[test]
fn a_command_is_split_like_a_shell_only_if_it_quotes() {
    for (command, expected) in [
        (
            r#""./my engines/rm" engine"#,
            &["./my engines/rm", "engine"][..],
        ),
        (
            r"./my\ engines/rm 'a b' ''",
            &["./my engines/rm", "a b", ""],
        ),
        (r#"rm --model="a b""#, &["rm", "--model=a b"]),
        (
            r#"./bob's  {"a":1} #2 a\b"#,
            &["./bob's", r#"{"a":1}"#, "#2", r"a\b"],
        ),
        (r#"rm {"a":1}"#, &["rm", r#"{"a":1}"#]),
    ] {
        assert_eq!(words_of(command).unwrap(), expected);
    }
    assert!(words_of("'./my engines/rm engine").is_err());
}
