//! The runner process. It runs one assignment and exits, or stays warm on a GPU and runs each assignment that it is
//! given on a thread of its own. It never outlives its node.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use riftmesh_base::build::uses_linux;
use riftmesh_learning::device::choice::keep_kernels_in;
use riftmesh_node::runtime::fault::MachineFault;
use riftmesh_node::worker::wire::{self, Addressed, ChildLine, SAVE_LINE, Saved};
use rustix::time::{ClockId, clock_gettime};
use tokio::signal::unix::{SignalKind, signal};

use super::assignment::{Assignment, FinishedJob, GpuUse, JobOutput};
use super::run::{self, FailureCause, JobError, RemainingWork, ResumePoint};
use super::save::{CHECKPOINT_FILE, write_checkpoint};
use super::warm::{GpuWatch, TRAINED_ROWS, WarmSettings, self_test};

/// The OOM score adjustment, from -1,000 to 1,000. It is above the node's default of 0, because a job is cheaper to
/// lose than a voter.
const OOM_SCORE: u16 = 500;

/// The longest time between two looks at the GPU.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// The events that may wait for the main thread.
const EVENTS_MAX: usize = 16;

enum Event {
    Run(Box<Addressed<Assignment>>),
    Save(Option<u64>),
    /// The last line of a job, or its error.
    Ended(Option<u64>, Result<ChildLine, JobError>),
    Tested(ChildLine),
    Malformed(anyhow::Error),
    NodeGone,
}

/// Runs the assignment on stdin, or with `warm` all assignments until stdin closes. True if a single job was done.
///
/// All work has threads of its own, so the main thread always notices the end of stdin. Returning from it ends the
/// process.
pub fn run(warm: Option<&WarmSettings>) -> bool {
    if let Some(warm) = warm {
        keep_kernels_in(&warm.kernels);
    }
    let node = ToNode {
        grant: None,
        is_warm: warm.is_some(),
    };
    let last = serve(warm, node).unwrap_or_else(|error| Some(JobError::from(error).line()));
    if let Some(last) = &last {
        node.send(last);
    }
    matches!(last, Some(ChildLine::Done { .. }))
}

/// Makes a node's child process yield the processor to the node, and die first when memory runs out.
pub fn lower_priority() {
    if let Err(error) = wire::lower_priority(OOM_SCORE) {
        run::print_warning(&format!("cannot lower this process's priority: {error}"));
    }
}

/// A terminal, Slurm and service managers signal all of a node's processes. The node then asks its jobs to save.
fn ignore_stop_signals() -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let _in = runtime.enter();
    // The handlers stay when their streams are dropped.
    signal(SignalKind::interrupt())
        .and(signal(SignalKind::terminate()))
        .and(signal(SignalKind::hangup()))
        .map(drop)
}

/// Handles events. Returns the runner's last line, or `None` if the node is gone.
fn serve(warm: Option<&WarmSettings>, node: ToNode) -> anyhow::Result<Option<ChildLine>> {
    // In addition to watching stdin, have the kernel kill this process when its parent thread exits.
    #[cfg(target_os = "linux")]
    if uses_linux() {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    }
    lower_priority();
    ignore_stop_signals()?;
    let (sender, events) = sync_channel(EVENTS_MAX);
    watch_stdin(sender.clone())?;
    let mut watch = warm.map(GpuWatch::new);
    let tested = Arc::new(OnceLock::new());
    match warm.map(|warm| warm.gpu) {
        Some(gpu) => spawn("self-test", &sender, move || Event::Tested(self_test(gpu)))?,
        None => *tested.get_or_init(|| ()),
    }
    let mut stops = BTreeMap::<_, Arc<AtomicBool>>::new();
    let mut uses = BTreeMap::new();
    loop {
        match events.recv_timeout(WATCH_INTERVAL).ok() {
            Some(Event::Run(order)) => {
                let (grant, tested) = (order.grant, Arc::clone(&tested));
                let stop = Arc::clone(stops.entry(grant).or_default());
                uses.insert(grant, order.line.gpu_use);
                if uses.values().any(|it| *it == GpuUse::Takes) {
                    let giving_way = uses.iter().filter(|(_, it)| **it == GpuUse::GivesWay);
                    giving_way.for_each(|(other, _)| stops[other].store(true, Ordering::Relaxed));
                }
                let started = spawn("job", &sender, move || {
                    tested.wait();
                    Event::Ended(grant, work(&order.line, ToNode { grant, ..node }, &stop))
                });
                started.context("cannot start the job's thread")?;
            }
            Some(Event::Save(grant)) => {
                if let Some(stop) = stops.get(&grant) {
                    stop.store(true, Ordering::Relaxed);
                }
            }
            Some(Event::Ended(grant, Err(error))) if node.is_warm && error.is_of_gpu() => {
                // A fault of the batcher ends all jobs, and it is chance which of them notices first.
                let is_shared = watch.as_ref().is_some_and(|it| it.failure().is_some());
                let newest = stops.into_keys().next_back().flatten();
                return Ok(Some(give_up(
                    error,
                    if is_shared { newest } else { grant },
                    node,
                )));
            }
            Some(Event::Ended(grant, ended)) => {
                let line = ended.unwrap_or_else(|error| error.line());
                if !node.is_warm {
                    return Ok(Some(line));
                }
                stops.remove(&grant);
                uses.remove(&grant);
                ToNode { grant, ..node }.send(&line);
            }
            Some(Event::Tested(line)) if line.is_last() => return Ok(Some(line)),
            Some(Event::Tested(line)) => {
                node.send(&line);
                tested.get_or_init(|| ());
            }
            Some(Event::Malformed(error)) => return Err(error),
            Some(Event::NodeGone) => return Ok(None),
            None => {}
        }
        if let Some(watch) = &mut watch {
            watch.news().iter().for_each(|line| node.send(line));
            if let Some(error) = watch.failure() {
                let newest = stops.into_keys().next_back().flatten();
                return Ok(Some(give_up(error, newest, node)));
            }
        }
    }
}

/// Returns the line with which all jobs of a failed GPU go back. A lack of memory costs only the `suspect` an attempt,
/// because a job that never fits would otherwise come back for ever.
fn give_up(mut error: JobError, suspect: Option<u64>, node: ToNode) -> ChildLine {
    if let grant @ Some(_) = suspect {
        ToNode { grant, ..node }.send(&error.line());
    }
    error.cause = FailureCause::Machine(MachineFault::NoDevice);
    error.line()
}

/// Returns the final message to the node. Writes a checkpoint only if training was interrupted.
fn last_line(outcome: run::JobOutcome, out: &Path, is_warm: bool) -> anyhow::Result<ChildLine> {
    let saved = match (outcome.left, &outcome.made) {
        (RemainingWork::Nothing, _) => {
            let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?;
            let made = serde_json::to_value(FinishedJob {
                output: outcome.made,
                processor_ms: (!is_warm).then_some(used.as_millis() as u64),
            })?;
            return Ok(ChildLine::Done { made });
        }
        (RemainingWork::Rest(ResumePoint::Games(done)), JobOutput::Segment { file, .. }) => {
            let file = file.clone();
            Some(Saved { file, done })
        }
        (RemainingWork::Rest(ResumePoint::Training(pause)), _) => {
            Some(write_checkpoint(&pause, out.join(CHECKPOINT_FILE))?)
        }
        (RemainingWork::Rest(ResumePoint::Games(_)) | RemainingWork::All, _) => None,
    };
    Ok(ChildLine::Stopped { saved })
}

fn watch_stdin(sender: SyncSender<Event>) -> std::io::Result<()> {
    spawn("lifeline", &sender.clone(), move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            let event = parse(&line).unwrap_or_else(Event::Malformed);
            if sender.send(event).is_err() {
                break;
            }
        }
        Event::NodeGone
    })
}

fn parse(line: &str) -> anyhow::Result<Event> {
    Ok(match line.strip_prefix(SAVE_LINE).map(str::trim) {
        Some("") => Event::Save(None),
        Some(grant) => Event::Save(Some(grant.parse().context("the grant is malformed")?)),
        None => Event::Run(serde_json::from_str(line).context("the assignment is malformed")?),
    })
}

/// Runs `work` on a new thread and sends its result to the main thread.
fn spawn(
    name: &str,
    sender: &SyncSender<Event>,
    work: impl FnOnce() -> Event + Send + 'static,
) -> std::io::Result<()> {
    let sender = sender.clone();
    // Search, training and the kernel compiler recurse and keep arrays on the stack; be generous.
    let thread = std::thread::Builder::new()
        .name(name.to_owned())
        .stack_size(64 << 20);
    // The main thread may already be exiting.
    thread.spawn(move || drop(sender.send(work()))).map(drop)
}

fn work(
    assignment: &Assignment,
    mut node: ToNode,
    stop: &AtomicBool,
) -> Result<ChildLine, JobError> {
    let outcome = run::run(assignment, &mut node, stop)?;
    Ok(last_line(outcome, &assignment.out, node.is_warm)?)
}

/// Writes the lines of one job, or of the runner itself, to the node.
#[derive(Clone, Copy)]
struct ToNode {
    grant: Option<u64>,
    is_warm: bool,
}

impl ToNode {
    /// Errors are ignored, because a dead node is detected through stdin.
    fn send(self, line: &ChildLine) {
        // A GPU's driver may have left an unfinished line of its own on stdout.
        let start = if self.is_warm { "\n" } else { "" };
        let grant = self.grant;
        let written = serde_json::to_string(&Addressed { grant, line }).map(|text| {
            let mut stdout = std::io::stdout().lock();
            stdout
                .write_all(format!("{start}{text}\n").as_bytes())
                .and_then(|()| stdout.flush())
        });
        if !matches!(written, Ok(Ok(()))) {
            tracing::debug!("cannot write to the node");
        }
    }
}

impl run::JobListener for ToNode {
    fn advance(&mut self, advance: run::ProgressReport) {
        let run::ProgressReport { done, total, .. } = advance;
        self.send(&ChildLine::Progress { done, total });
    }

    fn saved(&mut self, saved: Saved) {
        self.send(&ChildLine::Saved { saved });
    }

    fn working(&mut self) {
        self.send(&ChildLine::Working);
    }

    fn trains_on(&mut self, rows: u32) {
        TRAINED_ROWS.fetch_add(rows.into(), Ordering::Relaxed);
    }
}
