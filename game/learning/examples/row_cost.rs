//! Measures what training rows cost: the processor time to validate and to draw one, and the rows drawn per second on
//! one and on two threads. The games are played with Gumbel 64 and random evaluations, and a quarter of their decisions
//! are rows.
//!
//! `cargo run --release -p riftmesh-learning --example row_cost` prints a Markdown table of medians.

use std::error::Error;
use std::io::{Write, stdout};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::{JobId, Seed};
use riftmesh_learning::NetEvaluator;
use riftmesh_learning::games::replay::outline;
use riftmesh_learning::net::batch::NetEvaluations;
use riftmesh_learning::net::infer::{Inference, PositionInput};
use riftmesh_learning::selfplay::{SelfPlayJob, SelfPlaySettings, play};
use riftmesh_learning::train::window::WindowGame;
use riftmesh_learning::train::{RowStream, RowStreamSettings};
use riftmesh_rules::{Configuration, RuleOptions};
use riftmesh_search::SearchSettings;
use rustix::time::{ClockId, clock_gettime};

type Fallible<T> = Result<T, Box<dyn Error>>;

/// The games are copied until they have this many rows, so that they do not fit the processor's caches.
const WINDOW_ROWS: usize = 30_000;
const BATCH: usize = 1_024;
const RUNS: usize = 3;
const RUN_TIME: Duration = Duration::from_secs(2);

fn main() -> Fallible<()> {
    let mut out = stdout();
    writeln!(
        out,
        "| configuration | work | threads | µs per row | rows a second |\n|---|---|---|---|---|"
    )?;
    for (name, count) in [("hex8_2p", 64), ("square19_2p", 4)] {
        let configuration = name.parse()?;
        let games = window(configuration, count)?;
        let mut next = 0;
        let (cost, rate) = measure(|| {
            next = (next + 1) % games.len();
            let game = &games[next];
            outline(configuration, game.options, &game.record)?;
            Ok(game.rows())
        })?;
        writeln!(out, "| {name} | validate | 1 | {cost:.1} | {rate:.0} |")?;
        for threads in [1, 2] {
            let settings = RowStreamSettings {
                threads,
                ..RowStreamSettings::new(Seed(1))
            };
            let mut stream = RowStream::new(games.clone(), settings)?;
            let (cost, rate) = measure(|| Ok(stream.draw(BATCH).len()))?;
            writeln!(out, "| {name} | draw | {threads} | {cost:.1} | {rate:.0} |")?;
        }
    }
    Ok(())
}

/// Repeats `work`, which returns its number of rows. Returns the medians of µs per row and of rows per second.
fn measure(mut work: impl FnMut() -> Fallible<usize>) -> Fallible<(f64, f64)> {
    work()?;
    let (mut costs, mut rates) = (Vec::new(), Vec::new());
    for _ in 0..RUNS {
        let (begin, used, mut rows) = (Instant::now(), processor_seconds(), 0.0);
        while begin.elapsed() < RUN_TIME {
            rows += work()? as f64;
        }
        costs.push((processor_seconds() - used) * 1e6 / rows);
        rates.push(rows / begin.elapsed().as_secs_f64());
    }
    costs.sort_by(f64::total_cmp);
    rates.sort_by(f64::total_cmp);
    Ok((costs[RUNS / 2], rates[RUNS / 2]))
}

/// The user and system time of all threads of this process.
fn processor_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn window(configuration: Configuration, games: u64) -> Fallible<Arc<[WindowGame]>> {
    let job = SelfPlayJob {
        configuration,
        job: JobId(1),
        seed: Seed(1),
        model: None,
        settings: SelfPlaySettings {
            games,
            full_share: 0.25,
            play: SearchSettings::gumbel(64).into(),
            ..SelfPlaySettings::default()
        },
    };
    let noise = || Noise(Xoshiro256PlusPlus::seed_from_u64(1));
    let evaluator = || NetEvaluator::with_inference(Box::new(noise()));
    let mut records = Vec::new();
    let mut finished = |record| {
        records.push(record);
        Ok(())
    };
    let stop = AtomicBool::new(false);
    play(
        &job,
        Vec::new(),
        1,
        evaluator,
        &mut finished,
        &mut |_| {},
        &stop,
    )?;
    let (mut window, mut rows) = (Vec::new(), 0);
    for record in records.iter().cycle() {
        let outline = outline(configuration, RuleOptions::default(), record)?;
        window.push(WindowGame::new(&job.header(), record.clone(), outline));
        rows += record.rows();
        if rows >= WINDOW_ROWS {
            break;
        }
    }
    Ok(window.into())
}

/// Stands in for a network of two players.
struct Noise(Xoshiro256PlusPlus);

impl Inference for Noise {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> NetEvaluations {
        let evaluate = |position: &PositionInput<'_>| {
            let value = self.0.random_range(0.375..0.625);
            let logit = |_| self.0.random_range(-1.0..1.0);
            (
                position.actions.iter().map(logit).collect(),
                [value, 1.0 - value, 0.0, 0.0],
            )
        };
        batch.iter().map(evaluate).collect()
    }
}
