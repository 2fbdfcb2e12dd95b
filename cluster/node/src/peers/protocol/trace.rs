//! Carries a request's trace id from HTTP to the leader, and from there through the log to all voters and the worker.

use std::collections::BTreeMap;

use riftmesh_base::TraceId;
use riftmesh_httpd::context::{current_trace, is_requested};
use riftmesh_raft::{Change, RaftNode};
use riftmesh_statemachine::Effect;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::submission::JobOption;

/// Records the current trace in the jobs that `body` submits.
pub fn attach(body: &mut Body) {
    let (Body::Submit(submission), Some(trace)) = (body, current_trace()) else {
        return;
    };
    for job in &mut submission.jobs {
        if !job.options.iter().any(|option| option.trace().is_some()) {
            job.options.push(JobOption::Trace(trace));
        }
    }
}

/// Logs the changes of jobs with a requested trace as this voter applies them, in one line per entry and trace.
pub async fn log_applied(raft: RaftNode) {
    let mut changes = raft.subscribe(None);
    while let Some(change) = changes.next().await {
        let Change::Applied { index, effects, .. } = change else {
            continue;
        };
        let mut traces: BTreeMap<TraceId, (&Effect, usize)> = BTreeMap::new();
        raft.read(|_, state| {
            for effect in effects.iter() {
                let trace = job_of(effect).and_then(|job| state.trace(job));
                if let Some(trace) = trace.filter(|trace| is_requested(*trace)) {
                    traces.entry(trace).or_insert((effect, 0)).1 += 1;
                }
            }
        });
        for (trace, (first, changes)) in traces {
            let _entered = tracing::error_span!("job", %trace).entered();
            tracing::info!(index = index.0, changes, "applied: {first}");
        }
    }
}

fn job_of(effect: &Effect) -> Option<riftmesh_base::JobId> {
    match effect {
        Effect::JobsOrdered { jobs, .. } => jobs.first().copied(),
        Effect::JobReady { job }
        | Effect::JobGranted { job, .. }
        | Effect::JobLost { job, .. }
        | Effect::JobReturned { job, .. }
        | Effect::JobGaveWay { job, .. }
        | Effect::JobFailed { job, .. }
        | Effect::JobDone { job }
        | Effect::JobCancelled { job }
        | Effect::JobDead { job } => Some(*job),
        _ => None,
    }
}
