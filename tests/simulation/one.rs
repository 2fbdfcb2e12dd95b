//! Runs a single seed in this process.

use std::future::Future;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use riftmesh_tests::scenarios::{self, Scenario};
use riftmesh_tests::simulation::{self, Plan};

use crate::entropy;

/// The real time after which a run counts as hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs `work` on paused time with the entropy of `seed`, and aborts the process when it hangs.
fn run_deterministic<T>(seed: u64, work: impl Future<Output = T>) -> T {
    entropy::plant(seed);
    // A real node exits when a task panics. Without this hook, the other tasks would keep running.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::abort();
    }));
    let (done, wait) = sync_channel::<()>(1);
    std::thread::spawn(move || {
        if wait.recv_timeout(HANG_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            eprintln!("seed {seed} hangs: {HANG_TIMEOUT:?} have passed");
            std::process::abort();
        }
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    let outcome = runtime.expect("a runtime").block_on(work);
    drop(done);
    outcome
}

/// Runs the random-fault simulation and prints its report. Returns true if it passed.
pub fn run(seed: u64, trace: bool) -> bool {
    let plan = Plan::of(seed);
    let report = run_deterministic(seed, simulation::run(plan));
    if trace {
        println!("{}", report.text);
    }
    println!("plan {plan:?}");
    println!("faults {:?}", report.faults);
    println!("{} grants resumed from a checkpoint", report.resumed);
    let (submitted, granted, completed, reads) = report.counts;
    println!(
        "{} entries, {} leaders, {submitted} submitted, {granted} granted, {completed} completed, {reads} read, {} \
         sessions expired, healed after {:?}",
        report.committed, report.leaders, report.expired, report.healed_after
    );
    println!("trace {}", report.trace);
    for breach in &report.breaches {
        println!("breach {breach}");
    }
    let has_served = submitted.min(granted).min(completed).min(reads) > 0;
    if !has_served {
        println!("breach a kind of request never succeeded");
    }
    report.breaches.is_empty() && has_served
}

/// Runs a fixed scenario and prints its result. Returns true if it passed.
pub fn play(scenario: Scenario, seed: u64, trace: bool) -> bool {
    let outcome = run_deterministic(seed, scenarios::play(scenario, seed));
    if trace {
        println!("{}", outcome.text);
    }
    println!("trace {}", outcome.trace);
    match &outcome.result {
        Ok(after) => println!("after {} ms", after.as_millis()),
        Err(breach) => println!("breach {breach}"),
    }
    outcome.result.is_ok()
}
