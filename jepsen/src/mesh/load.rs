//! Controls CPU load during trials, in which one machine hosts nodes that would normally each have their own.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::phase::RunPhase;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// Background threads that run until this value is dropped.
pub struct Load {
    phase: Arc<RunPhase>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts `busy` spinning threads. If `jobs_rest` is set, also suspends every job of `binary`, so that jobs stay
    /// leased but use no CPU.
    pub fn start(busy: usize, jobs_rest: bool, binary: &Path) -> Self {
        let phase = Arc::new(RunPhase::default());
        let mut threads = Vec::new();
        for _ in 0..busy {
            let phase = Arc::clone(&phase);
            threads.push(std::thread::spawn(move || {
                while phase.wait(Duration::ZERO) {
                    // Spin between checks, because the threads would otherwise block on the mutex in `wait`.
                    (0..1 << 16).for_each(|_| std::hint::spin_loop());
                }
            }));
        }
        if jobs_rest {
            let (phase, binary) = (Arc::clone(&phase), binary.to_owned());
            threads.push(std::thread::spawn(move || {
                while phase.wait(SCAN_INTERVAL) {
                    jobs_of(&binary).for_each(stop);
                }
            }));
        }
        Self { phase, threads }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.phase.end();
        for thread in self.threads.drain(..) {
            thread.join().ok();
        }
    }
}

fn jobs_of(binary: &Path) -> impl Iterator<Item = Pid> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.filter_map(move |process| {
        let id = process.file_name().to_str()?.parse().ok()?;
        // These reads fail if the process has exited.
        let program = std::fs::read_link(process.path().join("exe")).ok()?;
        let arguments = std::fs::read(process.path().join("cmdline")).ok()?;
        let mut arguments = arguments.split(|byte| *byte == 0).skip(1);
        let is_job = (arguments.next(), arguments.next()) == (Some(b"job"), Some(b"exec"));
        (is_job && program == binary)
            .then(|| Pid::from_raw(id))
            .flatten()
    })
}

fn stop(process: Pid) {
    // The process may have exited since the scan.
    kill_process(process, Signal::STOP).ok();
}
