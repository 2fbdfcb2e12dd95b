//! Tests self-play, game records, game validation and matches.

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::AtomicBool;

use riftmesh_base::{Engine, EngineMix, Seed};
use riftmesh_learning::device::choice::{Gpu, GpuKind};
use riftmesh_learning::device::load::LoadMeter;
use riftmesh_learning::device::load_of;
use riftmesh_learning::games::game_validation::GameValidator;
use riftmesh_learning::games::record::{DecisionRecord, GameRecord};
use riftmesh_learning::games::replay::{GameDefect, replay};
use riftmesh_learning::matches::arena::{MatchEntrant, MatchSettings, Seating, play_match_on};
use riftmesh_learning::players::engine::Play;
use riftmesh_learning::players::heuristic_evaluator::HeuristicEvaluator;
use riftmesh_learning::selfplay::play_single_game;
use riftmesh_learning::{Backend, NetEvaluator};
use riftmesh_rules::{Action, Board, RuleOptions};
use riftmesh_search::SearchSettings;

use crate::common::{
    configuration, evaluator, games, games_of, hex8, job, resumed_games, segment, tiny_weights,
    window,
};

/// The same seed gives the same file, and a game does not depend on how many others run beside it.
#[test]
fn self_play_is_reproducible_to_the_bit() {
    let folder = tempfile::tempdir().unwrap();
    let first = segment(&job(hex8(), 3, 8, 5), folder.path(), "a");
    let second = segment(&job(hex8(), 3, 8, 5), folder.path(), "b");
    assert_eq!(fs::read(first).unwrap(), fs::read(second).unwrap());
    let mut alone = job(hex8(), 3, 8, 5);
    alone.settings.concurrent = 1;
    let mut together = games(&job(hex8(), 3, 8, 5));
    together.sort_by_key(|game| game.number);
    assert_eq!(games(&alone), together);
    let stop = AtomicBool::new(false);
    let again = |stop| play_single_game(&alone, 2, &mut evaluator(hex8()), stop);
    assert_eq!(again(&stop).as_ref(), Some(&together[2]));
    assert_eq!(again(&AtomicBool::new(true)), None);
}

/// Each test has its own device, because a device's totals belong to the process.
fn simulated(number: u16) -> Gpu {
    Gpu {
        number,
        ..Gpu::first(GpuKind::Simulated)
    }
}

/// Threads that share a GPU play the games that one thread would have played. A job counts its own evaluations.
#[test]
fn threaded_self_play_matches_single_thread() {
    let mut spec = job(hex8(), 7, 2, 8);
    spec.settings.concurrent = 1;
    let (weights, backend) = (tiny_weights(hex8(), 1), Backend::Gpu(simulated(1)));
    let mut alone = games(&spec);
    let (meter, other_job) = (LoadMeter::start(backend), LoadMeter::start(backend));
    let metered = || NetEvaluator::new(&weights, hex8(), backend).metered(&meter);
    let (mut played, done) = resumed_games(&spec, alone[6..].to_vec(), 3, metered, u64::MAX);
    played.sort_by_key(|game| game.number);
    alone.sort_by_key(|game| game.number);
    assert_eq!((played, done.games), (alone, 7));
    let (own, other) = (meter.figures(), other_job.figures());
    assert_eq!(own.evaluations, done.evaluator.evaluations);
    assert_eq!(own.evaluations, load_of(simulated(1)).positions);
    assert_eq!((other.evaluations, other.batch), (0, own.batch));
    assert!(other.busy > 0.0);
    assert_eq!(LoadMeter::start(backend).figures().batch, 0.0);
}

/// A match on the threads of a GPU has the result that it has on one thread of the CPU.
#[test]
fn threaded_match_matches_single_thread() {
    let weights = [1, 2].map(|seed| tiny_weights(hex8(), seed));
    let play = SearchSettings::gumbel(2).into();
    let entrants = weights.map(|weights| MatchEntrant::Network { weights, play });
    let settings = MatchSettings {
        games: 8,
        concurrent: 3,
        ..MatchSettings::default()
    };
    let stop = AtomicBool::new(false);
    let [on_gpu, on_cpu] = [Backend::Gpu(simulated(2)), Backend::Cpu]
        .map(|backend| play_match_on(backend, 1, hex8(), &entrants, &settings, &mut |_| {}, &stop));
    assert_eq!((&on_gpu, on_gpu.games()), (&on_cpu, 8));
    assert!(load_of(simulated(2)).positions > 0);
}

#[test]
fn heavier_values_sharpen_the_policy_target() {
    let largest_share = |value_weight| {
        let mut spec = job(hex8(), 1, 16, 5);
        spec.settings.recipe.value_weight = value_weight;
        let game = games_of(&spec, HeuristicEvaluator::default).remove(0);
        let policy = game.decisions[0].policy.iter();
        policy.map(|entry| entry.1).fold(0.0, f32::max)
    };
    assert!(largest_share(3) > largest_share(1));
}

/// The mean over all visits would also count the moves that do not win.
#[test]
fn a_search_that_finds_the_win_records_it_as_certain() {
    let spec = job(hex8(), 8, 16, 5);
    for game in games_of(&spec, HeuristicEvaluator::material) {
        let last = game.decisions.last().unwrap().values;
        assert!(last[usize::from(game.winner)] > 0.99, "{last:?}");
    }
}

#[test]
fn material_replaces_its_share_of_each_value() {
    let spec = |share, simulations| {
        let mut spec = job(hex8(), 1, simulations, 5);
        spec.settings.recipe.material_percent = share;
        spec
    };
    // Without a search, the values change no move.
    let [own, mixed, counted] =
        [0, 25, 100].map(|share| games(&spec(share, 0)).remove(0).decisions);
    assert_ne!(own, counted);
    for ((own, mixed), counted) in own.iter().zip(&mixed).zip(&counted) {
        let expected = 0.75 * own.values[0] + 0.25 * counted.values[0];
        assert!((mixed.values[0] - expected).abs() < 1e-6);
    }
    // Each leaf of a batch gets its own count.
    let [plain, replaced] =
        [0, 100].map(|share| games_of(&spec(share, 8), HeuristicEvaluator::material));
    assert_eq!(plain, replaced);
}

#[test]
fn every_engine_plays() {
    for engine in Engine::ALL {
        let mut spec = job(hex8(), 1, 12, 3);
        spec.settings.play = Play::Mix {
            engines: EngineMix::only(engine),
            simulations: 12,
        };
        let game = games(&spec).remove(0);
        let mut gate = GameValidator::new();
        gate.admit_game(&spec.header(), hex8(), &game).unwrap();
        let rows = usize::from(engine.searches()) * game.decisions.len();
        assert_eq!(game.rows(), rows, "{engine:?}");
    }
}

/// A resumed job keeps its finished games, plays the same remaining games, and ignores duplicate or out-of-range games.
#[test]
fn stopped_self_play_resumes() {
    let mut spec = job(hex8(), 4, 2, 6);
    spec.settings.concurrent = 1;
    let whole = games(&spec);
    let resume = |earlier, most| resumed_games(&spec, earlier, 1, || evaluator(hex8()), most).0;
    let part = resume(Vec::new(), 2);
    assert_eq!(part, whole[..2]);
    let mut earlier = vec![part[1].clone(), part[0].clone(), part[1].clone()];
    let mut foreign = part[0].clone();
    foreign.number = 4;
    earlier.push(foreign);
    let mut all = resume(earlier, u64::MAX);
    all.sort_by_key(|game| game.number);
    assert_eq!(all, whole);
}

#[test]
fn recorded_games_replay() {
    for (board, players) in [
        (Board::Hex8, 2),
        (Board::Square8, 2),
        (Board::Square8, 3),
        (Board::Hex8, 4),
    ] {
        let mut job = job(configuration(board, players), 2, 4, 7);
        job.settings.full_share = 0.5;
        job.settings.swap = players == 2;
        let mut gate = GameValidator::new();
        for game in games(&job) {
            let replayed = gate
                .admit_game(&job.header(), job.configuration, &game)
                .unwrap();
            assert_eq!(replayed.decisions.len(), game.decisions.len());
            assert!(game.rows() < game.decisions.len() && game.rows() > 0);
        }
        assert_eq!(gate.accepted, 2);
    }
}

#[test]
fn invalid_records_get_specific_reasons() {
    use GameDefect::*;
    let job = job(hex8(), 1, 4, 11);
    let good = games(&job).remove(0);
    let verdict = |change: &dyn Fn(&mut GameRecord)| {
        let mut game = good.clone();
        change(&mut game);
        replay(job.configuration, RuleOptions::default(), &game).err()
    };
    assert_eq!(verdict(&|_| {}), None);
    let illegal = u32::MAX;
    let refused =
        |defect, change: &dyn Fn(&mut GameRecord)| assert_eq!(verdict(change), Some(defect));
    refused(IllegalMove, &|game| game.decisions[3].chosen = illegal);
    refused(WinnerDiffers, &|game| game.winner = 1 - game.winner);
    refused(EndDiffers, &|game| game.end ^= 1);
    refused(MovesDiffer, &|game| game.moves.truncate(4));
    refused(PolicySum, &|game| game.decisions[0].policy[0].1 += 0.01);
    refused(NotANumber, &|game| game.decisions[0].policy[0].1 = f32::NAN);
    let infinite = |game: &mut GameRecord| game.decisions[0].values[0] = f32::INFINITY;
    refused(NotANumber, &infinite);
    let foreign = |game: &mut GameRecord| game.decisions[0].policy.push((illegal, 0.0));
    refused(PolicyIllegal, &foreign);
    let legal_earlier = |game: &mut GameRecord| {
        let (earlier, later) = (game.decisions[0].policy[0].0, &mut game.decisions[1].policy);
        later.insert(0, (earlier, 0.0));
    };
    refused(PolicyIllegal, &legal_earlier);
    let cut = |game: &mut GameRecord| {
        let replayed = replay(job.configuration, RuleOptions::default(), game).unwrap();
        assert!(replayed.decisions.len() > 2);
        game.decisions.pop();
    };
    assert_matches!(verdict(&cut), Some(MovesDiffer | Unfinished));
}

#[test]
fn duplicates_and_incompatible_segments_are_rejected() {
    let job = job(hex8(), 1, 4, 13);
    let game = games(&job).remove(0);
    let mut gate = GameValidator::new();
    let mut header = job.header();
    assert!(gate.admit_segment(&header, 5, hex8()).is_ok());
    assert!(gate.admit_game(&header, hex8(), &game).is_ok());
    let again = gate.admit_game(&header, hex8(), &game);
    assert_eq!(again.err(), Some(GameDefect::Duplicate));
    let square = gate.admit_segment(&header, 5, configuration(Board::Square8, 2));
    assert_eq!(square, Err(GameDefect::WrongConfiguration));
    header.codec += 1;
    let newer = gate.admit_segment(&header, 5, hex8());
    assert_eq!(newer, Err(GameDefect::CodecVersion));
    assert_eq!(gate.rejected[&GameDefect::Duplicate], 1);
    assert_eq!(gate.rejected[&GameDefect::WrongConfiguration], 5);
    let report = gate.report(2);
    assert_eq!(report.samples[&GameDefect::Duplicate], (job.job, 0));
}

#[test]
fn matches_are_paired_and_reproducible() {
    let settings = MatchSettings {
        games: 12,
        seating: Seating::Balanced,
        seed: Seed(3),
        ..MatchSettings::default()
    };
    let candidate = MatchEntrant::Network {
        weights: tiny_weights(hex8(), 1),
        play: SearchSettings::gumbel(0).into(),
    };
    let entrants = [candidate, MatchEntrant::Fixed(Engine::Random)];
    let (cpu, stop) = (Backend::Cpu, AtomicBool::new(false));
    let play = || play_match_on(cpu, 1, hex8(), &entrants, &settings, &mut |_| {}, &stop);
    let score = play();
    assert_eq!(score, play());
    let [lost, split, won] = score.openings[..] else {
        panic!("{score:?}");
    };
    assert_eq!(score.wins, split + 2 * won);
    assert_eq!((lost + split + won, score.games()), (6, 12));
}

#[test]
fn random_openings_vary_in_length_and_make_no_rows() {
    let mut spec = job(hex8(), 24, 2, 9);
    (spec.settings.recipe.opening, spec.settings.swap) = (4, true);
    let games = games_of(&spec, HeuristicEvaluator::material);
    let mut lengths = BTreeSet::new();
    for game in &games {
        let is_random = |decision: &&DecisionRecord| decision.simulations == 0;
        let length = game.decisions.iter().take_while(is_random).count();
        assert_eq!(game.rows(), game.decisions.len() - length);
        assert!(length <= 2 || !game.moves.contains(&Action::Swap));
        lengths.insert(length);
    }
    assert!(lengths.into_iter().eq(0..=4));
    // Training accepts them.
    assert_eq!(window(&spec, games).len(), 24);
}

#[test]
fn a_decision_that_becomes_no_row_gets_a_part_of_the_budget() {
    let mut spec = job(hex8(), 4, 16, 3);
    spec.settings.full_share = 0.5;
    let games = games_of(&spec, HeuristicEvaluator::material);
    let decisions = games.iter().flat_map(|game| &game.decisions);
    let budgets: BTreeSet<_> = decisions.map(|it| (it.is_row(), it.simulations)).collect();
    assert_eq!(budgets, [(false, 4), (true, 16)].into());
}
