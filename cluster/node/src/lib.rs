//! A riftmesh node: Raft, gossip, the scheduler, the HTTP API and the worker agent.
//!
//! The folders from `runtime` to `monitoring` have one subject each. `queries`, `voter` and `http` take requests about
//! all subjects, and `compose` starts everything. `ARCHITECTURE.md` lists them in the order of their imports.
//!
//! Three runtimes isolate latency-sensitive work. The first runs only Raft. The second runs gossip and the QUIC
//! endpoint, which carries the heartbeats. The third runs client requests, queries, HTTP, the worker agent and blob
//! transfers. Jobs run in child processes.

pub mod cluster;
pub mod compose;
pub mod files;
pub mod http;
#[cfg(test)]
mod instant_disk;
pub mod jobs;
pub mod monitoring;
pub mod peers;
pub mod queries;
pub mod runtime;
pub mod trust;
mod voter;
pub mod worker;
pub mod workload;

use std::io::Write;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::FutureExt;
use rand::RngExt;
use riftmesh_base::ClusterId;
use riftmesh_base::time::wall_clock;
use riftmesh_storage::panic_guard::is_panic_caught;
use riftmesh_transport::ClusterAuthority;
use riftmesh_userio::output::{OutputFile, Replace};
use tokio::runtime::{Builder, Runtime};
use zeroize::Zeroizing;

use crate::cluster::restart::Handover;
pub use crate::jobs::sessions::LiveProgress;
pub use crate::monitoring::event_history::store::{EventSearch, EventStore, RecordedUpTo};
use crate::runtime::config::NodeConfig;
use crate::runtime::{disk, logging};
use crate::workload::Workload;

const RUNTIME_END: Duration = Duration::from_secs(2);
/// The pause before a node with a full disk starts again. The voters learn of its disk meanwhile, and it does not spin
/// if its failure had another cause.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(3);

/// The reason why a node has stopped without an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeEnd {
    /// It was signalled or asked to leave.
    Asked,
    /// It had no job for the time that it was given.
    Idle,
    /// It failed while its disk was full. A new process waits for room.
    DiskFull(Box<Handover>),
    /// It was asked to restart. A new process takes over.
    Restart(Box<Handover>),
    /// Its trial has shown that the build works.
    Proven,
}

/// Runs a node until it is signalled, is asked to leave, or fails. With `lifeline`, it also stops when stdin closes.
/// After an error, a supervisor should restart it.
pub fn run(
    config: NodeConfig,
    workload: Arc<dyn Workload>,
    lifeline: bool,
) -> anyhow::Result<NodeEnd> {
    logging::LogSettings::from_environment()?.start();
    riftmesh_httpd::open_files::raise_limit();
    abort_on_panic();
    #[cfg(feature = "mutants")]
    if let Ok(name) = std::env::var("RIFTMESH_MUTANT") {
        riftmesh_raft::mutants::plant_named(&name).map_err(anyhow::Error::msg)?;
    }
    let (consensus, network, work) = (runtime("consensus")?, runtime("network")?, runtime("work")?);
    let mut end_within = RUNTIME_END;
    // Install signal handlers before slow work, because PID 1 in a container ignores unhandled signals.
    let mut ending = pin!(network.block_on(async { asked_to_end(lifeline) })?.fuse());
    let mut outcome = network.block_on(async {
        let (dir, is_trial) = (config.dir.clone(), config.is_trial);
        let starting = async {
            disk::ballast::wait_for_room(&dir).await;
            compose::start(config, workload, consensus.handle(), work.handle()).await
        };
        let node = tokio::select! {
            node = starting => match node {
                Err(error) if disk::ballast::is_full(&dir) => {
                    tracing::error!("cannot start with a full disk: {error:#}");
                    return Ok(pause_for_disk(&mut ending, Handover::of_this_process()?).await);
                }
                node => node?,
            },
            reason = &mut ending => {
                tracing::info!(reason, "stopping before the node has started");
                end_within = Duration::ZERO;
                return Ok(NodeEnd::Asked);
            }
        };
        let reason = tokio::select! {
            reason = &mut ending => {
                tracing::info!(reason, "stopping");
                Ok(NodeEnd::Asked)
            }
            reason = node.failure() => if disk::ballast::is_exhausted(&dir) {
                tracing::error!(reason, "stopping with a full disk");
                node.halt().await;
                Ok(pause_for_disk(&mut ending, node.restarts.after_full_disk()).await)
            } else {
                Err(anyhow::anyhow!(reason))
            },
            idle = node.idle() => {
                tracing::info!("leaving after {idle} without a job");
                Ok(NodeEnd::Idle)
            }
            handover = node.restarts.prepared() => {
                tracing::info!("stopping for a restart");
                Ok(NodeEnd::Restart(Box::new(handover)))
            }
            () = node.ready(), if is_trial => {
                tracing::info!("the trial of this build has passed");
                Ok(NodeEnd::Proven)
            }
            () = node.leave_requested() => {
                tracing::info!("leaving on an HTTP request");
                Ok(NodeEnd::Asked)
            }
        };
        node.stop().await;
        reason
    });
    work.shutdown_timeout(end_within);
    consensus.shutdown_timeout(end_within);
    // The next process would not know of a signal that came meanwhile.
    if matches!(outcome, Ok(NodeEnd::Restart(_) | NodeEnd::DiskFull(_)))
        && ending.now_or_never().is_some()
    {
        outcome = Ok(NodeEnd::Asked);
    }
    network.shutdown_timeout(end_within);
    logging::recent::save_at_exit(outcome.as_ref().err().map(|error| format!("{error:#}")));
    outcome
}

async fn pause_for_disk(ending: impl Future, next: Handover) -> NodeEnd {
    match tokio::time::timeout(FULL_DISK_PAUSE, ending).await {
        Ok(_) => NodeEnd::Asked,
        Err(_) => NodeEnd::DiskFull(Box::new(next)),
    }
}

fn runtime(name: &str) -> anyhow::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(2).thread_name(name).enable_all();
    let runtime = builder.build();
    runtime.with_context(|| format!("cannot start the {name} threads"))
}

/// Aborts on uncaught panics. A clean crash and restart is safer than running without one of the background loops
/// (`docs/internals/safety-rules.md`).
fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        if !is_panic_caught() {
            logging::recent::save_at_exit(Some(panic.to_string()));
            std::process::abort();
        }
    }));
}

/// True if this process was started with SIGHUP ignored, as by `nohup`.
pub fn ignores_hangup() -> bool {
    if !riftmesh_base::build::uses_linux() {
        // A child inherits an ignored signal, and then survives it.
        let child = std::process::Command::new("/bin/sh")
            .args(["-c", "kill -HUP $$"])
            .output();
        return child.is_ok_and(|child| child.status.success());
    }
    // SIGHUP is signal 1, and so the lowest bit of the mask.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}

/// Installs signal handlers now, and returns a future that yields the reason for a shutdown request.
fn asked_to_end(lifeline: bool) -> anyhow::Result<impl Future<Output = &'static str>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup()));
    let mut hangup = hangup.transpose()?;
    Ok(async move {
        tokio::select! {
            Some(()) = async { hangup.as_mut()?.recv().await } => "the terminal has closed",
            _ = interrupt.recv() => "interrupted",
            _ = terminate.recv() => "asked to terminate",
            () = stdin_closed(), if lifeline => "the parent process closed stdin",
        }
    })
}

/// Waits until stdin closes. Uses its own thread, because tokio's stdin would block runtime shutdown.
async fn stdin_closed() {
    let (open, closed) = tokio::sync::oneshot::channel::<()>();
    let read = move || {
        // An error, like the end of the input, means that the parent is gone.
        std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).ok();
        drop(open);
    };
    let reader = std::thread::Builder::new().name("lifeline".to_owned());
    if let Err(error) = reader.spawn(read) {
        tracing::error!(%error, "cannot watch stdin");
        return std::future::pending().await;
    }
    closed.await.ok();
}

/// Writes the credential of a new cluster to `path`, which must not exist.
pub fn make_credential(path: &Path) -> anyhow::Result<()> {
    let mut file = OutputFile::create_private(path, Replace::Nothing)?;
    let authority = ClusterAuthority::create(ClusterId(rand::rng().random()), wall_clock())?;
    file.write_all(Zeroizing::new(authority.to_pem()).as_bytes())?;
    file.finish()?;
    Ok(())
}
