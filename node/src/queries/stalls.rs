//! Detects leased jobs that make no progress.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use riftmesh_base::{FencingToken, JobId, NodeId};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::job::{JobPhase, StoredJob};
use riftmesh_statemachine::query::JobFilter;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The interval between checks.
const INTERVAL: Duration = Duration::from_secs(15);
/// A job is reported after this time without progress. It is long because thousands of concurrent games on a GPU all
/// finish near the end of their job.
const STALLED_AFTER: Duration = Duration::from_secs(30 * 60);

/// A job without progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StalledJob {
    pub job: JobId,
    pub node: NodeId,
    /// The time since this node last saw progress.
    pub since: Duration,
}

/// Tracks when each leased job last made progress, because the state does not record that.
#[derive(Default)]
pub struct StallWatch(Mutex<BTreeMap<JobId, Seen>>);

#[derive(Debug, Clone, Copy)]
struct Seen {
    token: FencingToken,
    node: NodeId,
    progress: (u64, u64),
    at: Instant,
}

impl StallWatch {
    /// Checks periodically until `stopping` becomes true.
    pub async fn run(self: Arc<Self>, raft: RaftNode, mut stopping: watch::Receiver<bool>) {
        tokio::select! {
            () = self.checks(&raft) => {}
            // An error means that the node was dropped, which also counts as a stop.
            _ = stopping.wait_for(|stop| *stop) => {}
        }
    }

    async fn checks(&self, raft: &RaftNode) {
        let held = JobFilter {
            phase: Some(JobPhase::Leased),
            limit: usize::MAX,
            ..JobFilter::default()
        };
        loop {
            self.note(raft.read(|_, state| {
                let jobs = state.jobs(&held).into_iter();
                jobs.filter_map(progress).collect()
            }));
            sleep(INTERVAL).await;
        }
    }

    fn note(&self, held: Vec<(JobId, Seen)>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = held.into_iter().map(|(job, now)| {
            let before = known.get(&job);
            let same = before.filter(|b| (b.token, b.progress) == (now.token, now.progress));
            (job, same.copied().unwrap_or(now))
        });
        let seen = seen.collect();
        *known = seen;
    }

    /// Returns the stalled jobs, longest stalled first.
    pub fn stalled(&self) -> Vec<StalledJob> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let jobs = known.iter().map(|(job, seen)| StalledJob {
            job: *job,
            node: seen.node,
            since: seen.at.elapsed(),
        });
        let mut stalled: Vec<_> = jobs.filter(|job| job.since >= STALLED_AFTER).collect();
        stalled.sort_by_key(|job| std::cmp::Reverse(job.since));
        stalled
    }
}

fn progress(job: &StoredJob) -> Option<(JobId, Seen)> {
    let lease = job.state.lease()?;
    let seen = Seen {
        token: lease.token,
        node: lease.node,
        progress: job.progress,
        at: Instant::now(),
    };
    Some((job.id, seen))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Progress or a new grant resets the timer. Finished jobs are dropped.
    #[tokio::test(start_paused = true)]
    async fn job_without_progress_is_reported() {
        let watch = StallWatch::default();
        let look = |jobs: &[(u64, u64, u64)]| {
            let jobs = jobs.iter().map(|(job, token, done)| {
                let seen = Seen {
                    token: FencingToken(*token),
                    node: NodeId(1),
                    progress: (*done, 9),
                    at: Instant::now(),
                };
                (JobId(*job), seen)
            });
            watch.note(jobs.collect());
            let stalled = watch.stalled().into_iter();
            stalled.map(|stalled| stalled.job.0).collect::<Vec<_>>()
        };
        assert!(look(&[(1, 1, 0), (2, 2, 0), (3, 3, 0), (4, 4, 0)]).is_empty());
        sleep(STALLED_AFTER - INTERVAL).await;
        assert!(look(&[(1, 1, 0), (2, 2, 5), (3, 9, 0), (4, 4, 0)]).is_empty());
        sleep(INTERVAL).await;
        assert_eq!(look(&[(1, 1, 0), (2, 2, 5), (3, 9, 0)]), [1]);
    }
}
