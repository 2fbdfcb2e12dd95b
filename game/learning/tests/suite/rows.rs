//! Training rows equal their plain definition, and streams of them are reproducible and well mixed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::Seed;
use riftmesh_learning::decision::{Choice, Decision};
use riftmesh_learning::encode::codec::Codec;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{Encoder, GLOBALS, PackedSquare};
use riftmesh_learning::games::record::{DecisionRecord, FLAG_ROW, GameRecord};
use riftmesh_learning::games::replay::{ReplayedGame, outline, replay};
use riftmesh_learning::step::rows::{ABSENT, TrainingRow, rows_as_played, write_rows};
use riftmesh_learning::train::window::WindowGame;
use riftmesh_learning::train::{RowStream, RowStreamSettings, ValueTarget};
use riftmesh_rules::{Action, Configuration, Phase, Position, RuleOptions, Seat, Symmetry};

use crate::common::{hex8, job, window};

const SWAP: RuleOptions = RuleOptions { swap: true };
const TARGET: ValueTarget = ValueTarget {
    search_share: 0.25,
    lambda: 0.5,
};

/// A game of random moves with random targets. A player who may recover does not place, and with the pie rule odd seeds
/// swap. Every decision about a recovery, a line or a region is a row, and `share` of the others.
fn random_game(
    configuration: Configuration,
    options: RuleOptions,
    share: f64,
    seed: u64,
) -> GameRecord {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let codec = Codec::of(configuration.board());
    let (mut moves, mut decisions, mut legal) = (Vec::new(), Vec::new(), Vec::new());
    let start = Position::start(configuration, options);
    let mut decision = Decision::after(start, &mut |action| moves.push(action));
    while let [first, ..] = *decision.choices() {
        let has_stacks = |seat| !decision.position().stacks_of(seat).is_empty();
        let skip = Choice::Act(Action::SkipPlacement);
        let may_recover =
            !decision.decider().is_some_and(has_stacks) && decision.choices().contains(&skip);
        let choice = match first {
            _ if may_recover => skip,
            Choice::Act(Action::Swap) if seed % 2 == 1 => first,
            _ => decision.choices()[rng.random_range(0..decision.choices().len())],
        };
        let mut record = DecisionRecord {
            chosen: codec.encode(&decision, choice),
            values: std::array::from_fn(|_| rng.random()),
            ..DecisionRecord::default()
        };
        if rng.random_bool(share) || rare_kind(&decision).is_some() {
            codec.encode_all(&decision, &mut legal);
            legal.sort_unstable();
            // A target need not list every choice.
            legal.retain(|&index| index == record.chosen || rng.random_bool(0.8));
            let weights: Vec<f32> = legal.iter().map(|_| rng.random_range(1.0..2.0)).collect();
            let sum: f32 = weights.iter().sum();
            let entries = legal.iter().zip(weights);
            record.policy = entries.map(|(index, part)| (*index, part / sum)).collect();
            record.flags = FLAG_ROW;
        }
        decisions.push(record);
        decision.choose(choice, &mut |action| moves.push(action));
    }
    GameRecord {
        number: seed,
        moves,
        decisions,
        winner: decision.position().outcome().unwrap().winner.0,
        end: decision.position().text_hash(),
    }
}

fn rare_kind(decision: &Decision) -> Option<&'static str> {
    match (decision.position().phase(), decision.choices()[0]) {
        _ if decision.prefix().is_some() => Some("second step"),
        (_, Choice::Slide { .. }) => Some("slide"),
        (_, Choice::Act(Action::Swap)) => Some("swap"),
        (Phase::Lines, _) => Some("line"),
        (Phase::Territory, _) => Some("region"),
        _ => None,
    }
}

/// The definition of a row: transform the position, list its choices and encode it. Returns `None` if the choices are
/// not the transformed ones.
fn plain_row(
    game: &GameRecord,
    replayed: &ReplayedGame,
    number: usize,
    symmetry: &Symmetry,
    value_target: ValueTarget,
) -> Option<TrainingRow> {
    let (decision, record) = (&replayed.decisions[number], &game.decisions[number]);
    let configuration = replayed.end.configuration();
    let (board, players) = (configuration.board(), configuration.players());
    let turn = |choice| match choice {
        Choice::Act(action) => Choice::Act(symmetry.action(decision.position(), action)),
        Choice::Slide { from, to } => Choice::Slide {
            from: symmetry.cell(from),
            to: symmetry.cell(to),
        },
    };
    let mut forced = false;
    let position = symmetry.position(decision.position());
    let mut turned = Decision::after(position, &mut |_| forced = true);
    if decision.prefix().is_some() {
        // A slide is never the only choice, so the decision before this one chose it.
        let before = &replayed.decisions[number - 1];
        let slide = Codec::of(board).decode(before, game.decisions[number - 1].chosen);
        let slide = Some(turn(slide.unwrap())).filter(|slide| turned.choices().contains(slide))?;
        turned.choose(slide, &mut |_| forced = true);
    }
    let mut expected: Vec<_> = decision.choices().iter().copied().map(turn).collect();
    let mut offered = turned.choices().to_vec();
    expected.sort_unstable();
    offered.sort_unstable();
    if forced || expected != offered {
        return None;
    }
    let targets: BTreeMap<u32, f32> = record.policy.iter().copied().collect();
    let entry = |&choice: &Choice| {
        let target = targets.get(&Codec::of(board).encode(decision, choice));
        let index = Codec::of(board).encode(&turned, turn(choice));
        (index, target.copied().unwrap_or(0.0))
    };
    let frame = Frame::of(board);
    let unowned = |mask: f32| if mask > 0.0 { 0 } else { ABSENT };
    let mut row = TrainingRow {
        squares: vec![PackedSquare::default(); frame.area()],
        globals: vec![0.0; GLOBALS],
        policy: decision.choices().iter().map(entry).collect(),
        value: [0.0; 4],
        owner: frame.mask().into_iter().map(unowned).collect(),
        rank: [ABSENT; 4],
        scores: [[0.0; 2]; 4],
        players,
    };
    Encoder::of(board).encode_into(&turned, &mut row.squares, &mut row.globals);
    let end = symmetry.position(&replayed.end);
    for slot in 0..players {
        let now = (decision.decider().unwrap().index() + slot) % players;
        let moves_over = now < 2 && number < replayed.before_swap;
        let seat = Seat((if moves_over { 1 - now } else { now }) as u8);
        let won = f64::from(seat.0 == game.winner);
        let ValueTarget {
            search_share,
            lambda,
        } = value_target;
        let searched = (number..game.decisions.len()).rfold(won, |later, at| {
            let then = if at < replayed.before_swap {
                now
            } else {
                seat.index()
            };
            (1.0 - lambda) * f64::from(game.decisions[at].values[then]) + lambda * later
        });
        row.value[slot] = ((1.0 - search_share) * won + search_share * searched) as f32;
        row.rank[slot] = replayed.outcome.rank(seat) - 1;
        row.scores[slot] = [
            f32::from(end.score(seat).eliminated) / configuration.elimination_threshold() as f32,
            f32::from(end.score(seat).territory) / configuration.territory_threshold() as f32,
        ];
        for cell in end.territory_of(seat).iter() {
            row.owner[usize::from(frame.squares()[usize::from(cell)])] = 1 + slot as u8;
        }
    }
    Some(row)
}

/// Compares all rows of a random game under every symmetry, and adds their kinds to `seen`. The rows
/// overwrite those of other games in `built`.
fn compare(
    configuration: Configuration,
    share: f64,
    seed: u64,
    built: &mut Vec<TrainingRow>,
    seen: &mut BTreeSet<&str>,
) {
    let game = random_game(configuration, SWAP, share, seed);
    let replayed = replay(configuration, SWAP, &game).unwrap();
    let outline = outline(configuration, SWAP, &game).unwrap();
    let symmetries = Symmetry::of(configuration.board());
    let plain = |number, symmetry, target| plain_row(&game, &replayed, number, symmetry, target);
    let played = rows_as_played(&game, &replayed);
    assert_eq!(played.len(), game.rows());
    for (number, row) in &played {
        assert_eq!(
            plain(*number, &symmetries[0], ValueTarget::WINNER).as_ref(),
            Some(row)
        );
    }
    for symmetry in symmetries {
        built.resize_with(played.len(), TrainingRow::default);
        built.rotate_left(1);
        let (early, late) = built.split_at_mut(played.len() / 2);
        write_rows(&game, SWAP, &outline, symmetry, TARGET, 0, early);
        write_rows(&game, SWAP, &outline, symmetry, TARGET, early.len(), late);
        for (row, &(number, _)) in built.iter().zip(&played) {
            let kind = rare_kind(&replayed.decisions[number]);
            seen.insert(kind.unwrap_or("common"));
            let expected =
                plain(number, symmetry, TARGET).or_else(|| plain(number, &symmetries[0], TARGET));
            let place = format!("{configuration}, game {seed}, decision {number}");
            assert_eq!(Some(row), expected.as_ref(), "{place}");
        }
    }
}

/// On every board, a row equals the encoding of the transformed position.
#[test]
fn rows_equal_their_plain_definition() {
    let (mut built, mut seen) = (Vec::new(), BTreeSet::new());
    for configuration in Configuration::ALL {
        let is_small = configuration.board().cells() < 100;
        let (games, share) = if is_small { (6, 0.5) } else { (1, 0.02) };
        (1..=games).for_each(|seed| compare(configuration, share, seed, &mut built, &mut seen));
    }
    let kinds = ["common", "line", "region", "second step", "slide", "swap"];
    assert_eq!(seen, kinds.into());
}

/// Row `n` of game `g` has the label `g * LABELS_PER_GAME + n`, as a search value.
const LABELS_PER_GAME: usize = 1 << 10;
const LABEL_SCALE: f32 = (1 << 20) as f32;

/// Games in which every decision is a row with a label, and all the labels.
fn labelled_games(count: usize) -> (Arc<[WindowGame]>, Vec<usize>) {
    let mut labels = Vec::new();
    let game = |number: usize| {
        let mut game = random_game(hex8(), RuleOptions::default(), 1.0, number as u64);
        for (label, decision) in (number * LABELS_PER_GAME..).zip(&mut game.decisions) {
            decision.values = [(label as f32 + 0.5) / LABEL_SCALE; 4];
            labels.push(label);
        }
        game
    };
    let games = window(&job(hex8(), 0, 0, 1), (0..count).map(game).collect());
    (games, labels)
}

fn stream(games: &Arc<[WindowGame]>, seed: u64, start: u64, threads: usize) -> RowStream {
    let settings = RowStreamSettings {
        seed: Seed(seed),
        value_target: ValueTarget {
            search_share: 1.0,
            lambda: 0.0,
        },
        start,
        threads,
    };
    RowStream::new(games.clone(), settings).unwrap()
}

fn labels_of(rows: &[TrainingRow]) -> Vec<usize> {
    let label = |row: &TrainingRow| (row.value[0] * LABEL_SCALE) as usize;
    rows.iter().map(label).collect()
}

/// Neither the threads, nor the sizes of the draws, nor the row at which a stream starts change a row. The larger set
/// of games has blocks that span two passes.
#[test]
fn rows_depend_only_on_the_seed_and_their_number() {
    for count in [2, 150] {
        let (games, labels) = labelled_games(count);
        let length = 5 * labels.len() / 2;
        let whole = stream(&games, 1, 0, 1).draw(length).to_vec();
        assert_eq!(whole.len(), length);
        assert!(whole[..50] != *stream(&games, 2, 0, 1).draw(50));
        let mut threaded = stream(&games, 1, 0, 3);
        for batch in whole.chunks(97) {
            assert!(batch == threaded.draw(batch.len()));
        }
        for start in [1, labels.len() - 1, labels.len(), length - 50] {
            assert!(whole[start..][..50] == *stream(&games, 1, start as u64, 2).draw(50));
        }
        // This would never end if a start drew the rows before it.
        let far = stream(&games, 1, 1 << 60, 2).draw(60).to_vec();
        assert!(far[10..] == *stream(&games, 1, (1 << 60) + 10, 2).draw(50));
    }
}

#[test]
fn each_pass_shows_every_row_once_in_a_new_order() {
    let (games, labels) = labelled_games(5);
    let mut stream = stream(&games, 1, 0, 2);
    let mut passes = [(); 2].map(|()| stream.draw(labels.len()).to_vec());
    assert_ne!(labels_of(&passes[0]), labels_of(&passes[1]));
    for pass in &mut passes {
        pass.sort_by(|a, b| a.value[0].total_cmp(&b.value[0]));
        assert_eq!(labels_of(pass), labels);
    }
    assert!(passes[0] != passes[1], "the symmetries are drawn anew");
}

/// A usual training draws one pass, so it would never see a row that came later.
#[test]
fn a_pass_of_several_blocks_shows_every_row_before_it_repeats_one() {
    let (games, labels) = labelled_games(250);
    assert!((11_000..19_000).contains(&labels.len()));
    for start in [0, labels.len() as u64] {
        let mut drawn = labels_of(stream(&games, 1, start, 2).draw(labels.len()));
        drawn.sort_unstable();
        drawn.dedup();
        assert_eq!(drawn.len(), labels.len());
    }
}

/// A batch has no more pairs of rows from one game than a shuffle buffer of 4,096 rows gives, and no row is ahead of
/// another by more than a pass.
#[test]
fn batches_mix_games_as_well_as_a_shuffle_buffer() {
    const DRAWN: usize = 60_000;
    let (games, labels) = labelled_games(400);
    assert!(labels.len() > 20_000, "a pass has several blocks");
    let mut stream = stream(&games, 1, 0, 2);
    let batches = (0..DRAWN / 1_000).flat_map(|_| labels_of(stream.draw(1_000)));
    let drawn: Vec<_> = batches.collect();

    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut source = labels.iter().copied().cycle();
    let mut buffer: Vec<_> = source.by_ref().take(4_096).collect();
    let exchange = |label| std::mem::replace(&mut buffer[rng.random_range(0..4_096)], label);
    let buffered: Vec<_> = source.map(exchange).take(2 * DRAWN).skip(DRAWN).collect();

    let counts = |keys: &mut dyn Iterator<Item = usize>| {
        let mut counts = BTreeMap::new();
        keys.for_each(|key| *counts.entry(key).or_insert(0) += 1);
        counts.into_values()
    };
    let pairs = |labels: &[usize]| -> usize {
        let games = |batch: &[usize]| counts(&mut batch.iter().map(|row| row / LABELS_PER_GAME));
        let groups = labels.chunks(1_000).flat_map(games);
        groups.map(|rows: usize| rows * (rows - 1) / 2).sum()
    };
    let (ours, theirs) = (pairs(&drawn), pairs(&buffered));
    assert!(ours <= theirs, "{ours} pairs against {theirs}");
    let (passes, shown) = (DRAWN / labels.len(), counts(&mut drawn.into_iter()));
    assert_eq!(shown.len(), labels.len());
    assert!(shown.into_iter().all(|n| n == passes || n == passes + 1));
}

#[test]
fn games_without_rows_give_none() {
    let mut game = random_game(hex8(), RuleOptions::default(), 0.0, 1);
    for decision in &mut game.decisions {
        (decision.flags, decision.policy) = (0, Vec::new());
    }
    for games in [Vec::new(), vec![game]] {
        let games = window(&job(hex8(), 0, 0, 1), games);
        assert_eq!(stream(&games, 1, 7, 2).draw(3), []);
    }
}

#[test]
fn no_thread_holds_the_games_after_the_stream_is_dropped() {
    let (games, _) = labelled_games(50);
    drop(stream(&games, 1, 0, 2));
    assert_eq!(Arc::strong_count(&games), 1);
}

#[test]
fn a_panic_of_a_drawing_thread_reaches_the_caller() {
    let mut games = labelled_games(1).0.to_vec();
    games[0].record.moves.clear();
    let games = games.into();
    assert!(std::panic::catch_unwind(|| stream(&games, 1, 0, 2).draw(1).len()).is_err());
}
