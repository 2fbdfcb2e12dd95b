//! The job process. It reads one assignment, runs it and reports the result. It never outlives its node.

use std::io::{BufRead, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use anyhow::Context;
use riftmesh_learning::device::panic_text;

use super::fault::MachineFault;
use super::run;
use super::run::{RemainingWork, ResumePoint};
use super::save::{CHECKPOINT_FILE, write_checkpoint};
use super::wire::{Assignment, ChildLine, JobOutput, SAVE_LINE, Saved};

/// Jobs run at low priority, so that heartbeats and interactive programs go first.
const NICE: i32 = 10;

/// The OOM score adjustment, from -1,000 to 1,000. It is above the node's default of 0, because a job is cheaper to
/// lose than a voter.
const OOM_SCORE: i32 = 500;
const OOM_SCORE_FILE: &str = "/proc/self/oom_score_adj";

/// A message to the main thread from the job thread or the stdin thread.
enum Event {
    Ended(Result<run::JobOutcome, run::JobError>),
    NodeGone,
}

/// Runs the assignment on stdin. True if the job was done.
///
/// The work has a thread of its own: the main thread waits for it or for the end of stdin, whichever comes first, and
/// returning from the main thread ends the process.
pub fn run() -> bool {
    match start() {
        Ok(done) => done,
        Err(error) => {
            send(&ChildLine::Failed {
                error: format!("{error:#}"),
                retry: true,
                machine: MachineFault::of(&error),
            });
            false
        }
    }
}

/// Makes a node's child process yield the processor to the node, and die first when memory runs out.
///
/// # Errors
/// Fails if the priority cannot be set.
pub fn lower_priority() -> std::io::Result<()> {
    rustix::process::nice(NICE)?;
    if let Err(error) = raise_oom_score() {
        run::print_warning(&format!("cannot write {OOM_SCORE_FILE}: {error}"));
    }
    Ok(())
}

fn start() -> anyhow::Result<bool> {
    // In addition to watching stdin, have the kernel kill this process when its parent thread exits.
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    lower_priority()?;
    let mut line = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut line)
        .context("cannot read the assignment")?;
    let assignment: Assignment =
        serde_json::from_str(&line).context("the assignment is malformed")?;
    let (sender, events) = sync_channel(2);
    let stop = Arc::new(AtomicBool::new(false));
    let out = assignment.out.clone();
    watch_stdin(sender.clone(), Arc::clone(&stop))?;
    work(assignment, sender, stop)?;
    Ok(match events.recv() {
        Ok(Event::Ended(Ok(outcome))) => {
            let line = last_line(outcome, &out)?;
            let done = matches!(line, ChildLine::Done { .. });
            send(&line);
            done
        }
        Ok(Event::Ended(Err(error))) => {
            send(&ChildLine::Failed {
                error: format!("{:#}", error.error),
                retry: error.cause != run::FailureCause::Job,
                machine: match error.cause {
                    run::FailureCause::Machine(fault) => Some(fault),
                    run::FailureCause::Unknown | run::FailureCause::Job => None,
                },
            });
            false
        }
        Ok(Event::NodeGone) => false,
        Err(_) => anyhow::bail!("the job's thread exited without a result"),
    })
}

/// Makes the OOM killer prefer this process to its node. Never lowers the score, which would need privileges.
fn raise_oom_score() -> std::io::Result<()> {
    let score = std::fs::read_to_string(OOM_SCORE_FILE)?;
    if score
        .trim()
        .parse()
        .is_ok_and(|score: i32| score >= OOM_SCORE)
    {
        return Ok(());
    }
    std::fs::write(OOM_SCORE_FILE, OOM_SCORE.to_string())
}

/// Returns the final message to the node. Writes a checkpoint only if training was interrupted.
fn last_line(outcome: run::JobOutcome, out: &Path) -> anyhow::Result<ChildLine> {
    let saved = match (outcome.left, &outcome.made) {
        (RemainingWork::Nothing, _) => return Ok(ChildLine::Done { made: outcome.made }),
        (RemainingWork::Rest(ResumePoint::Games(done)), JobOutput::Segment { file, .. }) => {
            Some(Saved {
                file: file.clone(),
                done,
            })
        }
        (RemainingWork::Rest(ResumePoint::Training(pause)), _) => {
            Some(write_checkpoint(&pause, out.join(CHECKPOINT_FILE))?)
        }
        (RemainingWork::Rest(ResumePoint::Games(_)) | RemainingWork::All, _) => None,
    };
    Ok(ChildLine::Stopped { saved })
}

fn watch_stdin(sender: SyncSender<Event>, stop: Arc<AtomicBool>) -> std::io::Result<()> {
    std::thread::Builder::new()
        .name("lifeline".to_owned())
        .spawn(move || {
            for line in std::io::stdin().lock().lines() {
                match line {
                    Ok(line) if line == SAVE_LINE => stop.store(true, Ordering::Relaxed),
                    Ok(_) => {}
                    Err(_) => break,
                }
            }
            // The main thread may already be exiting.
            drop(sender.send(Event::NodeGone));
        })?;
    Ok(())
}

fn work(
    assignment: Assignment,
    sender: SyncSender<Event>,
    stop: Arc<AtomicBool>,
) -> std::io::Result<()> {
    // Search and training recurse and keep arrays on the stack; be generous.
    std::thread::Builder::new()
        .name("job".to_owned())
        .stack_size(64 << 20)
        .spawn(move || {
            let outcome = std::panic::catch_unwind(|| run::run(&assignment, &mut ToNode, &stop));
            let outcome = outcome.unwrap_or_else(|panic| {
                let text = panic_text(panic.as_ref());
                let cause = match MachineFault::of_panic(&text) {
                    Some(fault) => run::FailureCause::Machine(fault),
                    None => run::FailureCause::Unknown,
                };
                let error = anyhow::anyhow!("the job panicked: {text}");
                Err(run::JobError { error, cause })
            });
            drop(sender.send(Event::Ended(outcome)));
        })?;
    Ok(())
}

/// Forwards job progress to the node.
struct ToNode;

impl run::JobListener for ToNode {
    fn advance(&mut self, advance: run::ProgressReport) {
        let run::ProgressReport { done, total, .. } = advance;
        send(&ChildLine::Progress { done, total });
    }

    fn saved(&mut self, saved: Saved) {
        send(&ChildLine::Saved { saved });
    }

    fn working(&mut self) {
        send(&ChildLine::Working);
    }
}

/// Writes a message to the node. Errors are ignored, because a dead node is detected through stdin.
fn send(line: &ChildLine) {
    let written = serde_json::to_string(line).map(|text| {
        let mut stdout = std::io::stdout().lock();
        writeln!(stdout, "{text}").and_then(|()| stdout.flush())
    });
    if !matches!(written, Ok(Ok(()))) {
        tracing::debug!("cannot write to the node");
    }
}
