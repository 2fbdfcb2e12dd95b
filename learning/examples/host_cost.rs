//! Measures the processor time that self-play needs per network evaluation, with a network that takes no time. This
//! cost limits how many evaluations a core can supply to a GPU.
//!
//! `cargo run --release -p riftmesh-learning --example host_cost [rounds [configuration...]]` prints a Markdown table.
//! The rounds are consecutive parts of one job, so later rounds see later phases of the games. A change that only
//! saves time must leave the hash of the finished games as it is.

use std::error::Error;
use std::io::{Write, stdout};
use std::sync::atomic::{AtomicBool, Ordering};

use riftmesh_base::{JobId, Seed};
use riftmesh_learning::NetEvaluator;
use riftmesh_learning::games::record::GameRecord;
use riftmesh_learning::games::selfplay::{SelfPlayJob, SelfPlayProgress, SelfPlaySettings, play};
use riftmesh_learning::net::infer::{Inference, NetEvaluation, PositionInput};
use riftmesh_rules::Configuration;
use riftmesh_search::SearchSettings;
use rustix::time::{ClockId, clock_gettime};

const ROUNDS_DEFAULT: usize = 15;
const EVALUATIONS_PER_ROUND: u64 = 100_000;

/// Answers with slices of a table of pseudo-random numbers between -1 and 1.
struct InstantNet {
    noise: Vec<f32>,
    start: usize,
}

impl InstantNet {
    fn new() -> Self {
        let number = |i: u32| (i.wrapping_mul(2_654_435_761) >> 16) as f32 / 32_768.0 - 1.0;
        Self {
            noise: (0..20_000).map(number).collect(),
            start: 1,
        }
    }
}

impl Inference for InstantNet {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> Vec<NetEvaluation> {
        let answer = |position: &PositionInput<'_>| {
            self.start = (self.start * 31 + 7) % 4_093;
            let noise = &self.noise[self.start..];
            let value = 0.5 + noise[0] / 8.0;
            NetEvaluation {
                logits: noise[..position.actions.len()].to_vec(),
                values: [value, 1.0 - value, 0.0, 0.0],
            }
        };
        batch.iter().map(answer).collect()
    }
}

/// Returns the processor time of all threads of this process, in microseconds.
fn processor_micros() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

/// Returns the microseconds per evaluation of each round, and the games that were finished.
fn measure(
    configuration: Configuration,
    rounds: usize,
) -> Result<(Vec<f64>, Vec<GameRecord>), Box<dyn Error>> {
    let job = SelfPlayJob {
        configuration,
        job: JobId(1),
        seed: Seed(1),
        model: None,
        settings: SelfPlaySettings {
            // No game takes fewer than 100 evaluations, so the job outlasts the rounds.
            games: rounds as u64 * EVALUATIONS_PER_ROUND / 100,
            concurrent: 128,
            play: SearchSettings::gumbel(64).into(),
            full_share: 0.25,
            ..SelfPlaySettings::default()
        },
    };
    let mut evaluator = NetEvaluator::with_inference(Box::new(InstantNet::new()), configuration);
    let (stop, mut games, mut costs) = (AtomicBool::new(false), Vec::new(), Vec::new());
    let (mut begin, mut counted) = (processor_micros(), 0);
    let mut progress = |progress: SelfPlayProgress| {
        let evaluations = progress.evaluator.evaluations - counted;
        if evaluations >= EVALUATIONS_PER_ROUND {
            let now = processor_micros();
            costs.push((now - begin) / evaluations as f64);
            (begin, counted) = (now, counted + evaluations);
            stop.store(costs.len() >= rounds, Ordering::Relaxed);
        }
    };
    let mut finished = |game| {
        games.push(game);
        Ok(())
    };
    play(&job, &mut evaluator, &mut finished, &mut progress, &stop)?;
    Ok((costs, games))
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let rounds: Option<usize> = arguments.next().map(|text| text.parse()).transpose()?;
    let mut names: Vec<String> = arguments.collect();
    if names.is_empty() {
        names = vec!["hex8_2p".into(), "square19_2p".into()];
    }
    let mut out = stdout();
    writeln!(
        out,
        "| configuration | median µs per evaluation | least | most | games | hash |"
    )?;
    writeln!(out, "|---|---|---|---|---|---|")?;
    for name in names {
        let (mut costs, games) = measure(name.parse()?, rounds.unwrap_or(ROUNDS_DEFAULT).max(1))?;
        let hash = blake3::hash(&postcard::to_stdvec(&games)?).to_hex();
        costs.sort_by(f64::total_cmp);
        let [least, median, most] = [0, costs.len() / 2, costs.len() - 1].map(|at| costs[at]);
        writeln!(
            out,
            "| {name} | {median:.2} | {least:.2} | {most:.2} | {} | {} |",
            games.len(),
            &hash[..12]
        )?;
    }
    Ok(())
}
