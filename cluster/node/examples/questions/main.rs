//! Measures the effect of constant status queries on commit latency and elections, in a cluster with a large state.
//!
//! The state has 500 networks in each of three configurations, and 100,000 unclaimed jobs. One client writes settings
//! sequentially; for half of the time, 20 others query the status in a closed loop. The three voters are processes of
//! the given binary, so that two builds can be compared. Their logs are fsynced below the current directory. The
//! clients are threads of this process. At the end, the leader's metrics are scraped while the writes go on.
//!
//! `cargo run -p riftmesh-node --example questions -- target/debug/riftmesh [ROUNDS]`. A round takes six seconds, and
//! the default is five rounds.

mod history;
mod voters;

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use riftmesh_api::client::ApiClient;
use riftmesh_api::orders::{Order, OrderId};
use riftmesh_statemachine::setting::{Expected, SettingWrite};

use self::voters::Voters;

const CONFIGURATIONS: [&str; 3] = ["hex8_2p", "square8_2p", "hexagonal_2p"];
const JOBS: usize = 100_000;
const CLIENTS: usize = 20;
/// The length of each half of a round: first without queries, then with them.
const TURN: Duration = Duration::from_secs(3);
const STATUS_BYTES_MAX: u64 = 64 << 20;

fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let program = arguments.next().context("name the program to measure")?;
    let rounds: u32 = arguments.next().map_or(Ok(5), |rounds| rounds.parse())?;
    let folder = tempfile::tempdir_in(".")?;
    let saved = history::saved(&CONFIGURATIONS, JOBS, Vec::new())?;
    let voters = Voters::start(program.as_ref(), folder.path(), &saved)?;
    let (address, term) = voters.leader()?;
    let (mut alone, mut asked) = (Writes::default(), Writes::default());
    let (mut answers, mut longest) = (0, Duration::ZERO);
    for _ in 0..rounds {
        alone.write(&address, TURN);
        let clients: Vec<_> = (0..CLIENTS).map(|_| QueryLoop::start(&address)).collect();
        asked.write(&address, TURN);
        for client in clients {
            let (count, slowest) = client.stop()?;
            answers += count;
            longest = longest.max(slowest);
        }
    }
    let (_, last_term) = voters.leader()?;
    let mut out = std::io::stdout();
    writeln!(out, "without questions: {}", alone.figures())?;
    writeln!(out, "with questions:    {}", asked.figures())?;
    writeln!(
        out,
        "{:.1} answers a second, the slowest after {longest:.0?}; elections: {}",
        f64::from(answers) / (TURN * rounds).as_secs_f64(),
        last_term - term
    )?;
    writeln!(
        out,
        "metrics: {}",
        scrape_during_writes(&voters.leader()?.0)?
    )?;
    Ok(())
}

/// Scrapes in a closed loop for longer than the leader's sampling interval, and describes the latencies.
fn scrape_during_writes(address: &str) -> anyhow::Result<String> {
    let client = ApiClient::new(&[address.to_owned()]);
    std::thread::scope(|scope| {
        let mut writes = Writes::default();
        let writer = scope.spawn(move || {
            writes.write(address, 4 * TURN);
            writes.figures()
        });
        let (mut took, mut bytes) = (Vec::new(), 0);
        while took.is_empty() || !writer.is_finished() {
            let sent = Instant::now();
            bytes = client.download("/metrics", STATUS_BYTES_MAX)?.len();
            took.push(sent.elapsed());
        }
        took.sort_unstable();
        let [median, high] = [50, 99].map(|percent| took[took.len() * percent / 100]);
        let writes = writer.join().ok().context("the writer has panicked")?;
        Ok(format!(
            "{bytes} bytes, median {median:.2?}, 99 of 100 within {high:.2?}; beside {writes}"
        ))
    })
}

#[derive(Default)]
struct Writes {
    took: Vec<Duration>,
    failed: u32,
}

impl Writes {
    /// Writes settings sequentially for `length`.
    fn write(&mut self, address: &str, length: Duration) {
        let client = ApiClient::new(&[address.to_owned()]);
        let begin = Instant::now();
        while begin.elapsed() < length {
            let order = Order::WriteSetting(SettingWrite {
                key: "questions".to_owned(),
                value: Some(self.took.len().to_string()),
                expected: Expected::Any,
                author: "questions".to_owned(),
                guard: None,
            });
            let sent = Instant::now();
            match client.order(OrderId::new(rand::random(), &order), &order) {
                Ok(_) => self.took.push(sent.elapsed()),
                Err(_) => self.failed += 1,
            }
        }
    }

    fn figures(&mut self) -> String {
        self.took.sort_unstable();
        let at = |percent: usize| {
            let place = self.took.len() * percent / 100;
            self.took.get(place).copied().unwrap_or_default()
        };
        format!(
            "{} writes, median {:.2?}, 95 of 100 within {:.2?}, 99 within {:.2?}, {} failed",
            self.took.len(),
            at(50),
            at(95),
            at(99),
            self.failed
        )
    }
}

/// A client that queries the status in a closed loop.
struct QueryLoop {
    stop: Arc<AtomicBool>,
    asking: JoinHandle<(u32, Duration)>,
}

impl QueryLoop {
    fn start(address: &str) -> Self {
        let (stop, client) = (
            Arc::new(AtomicBool::new(false)),
            ApiClient::new(&[address.to_owned()]),
        );
        let stopped = Arc::clone(&stop);
        let asking = std::thread::spawn(move || {
            let (mut answers, mut slowest) = (0, Duration::ZERO);
            while !stopped.load(Ordering::Relaxed) {
                let sent = Instant::now();
                if client.download("/v1/status", STATUS_BYTES_MAX).is_ok() {
                    answers += 1;
                }
                slowest = slowest.max(sent.elapsed());
            }
            (answers, slowest)
        });
        Self { stop, asking }
    }

    /// Returns the number of responses and the highest latency.
    fn stop(self) -> anyhow::Result<(u32, Duration)> {
        self.stop.store(true, Ordering::Relaxed);
        self.asking.join().ok().context("a client has panicked")
    }
}
