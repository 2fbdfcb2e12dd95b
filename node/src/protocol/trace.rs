//! Carries a request's trace id from HTTP to the leader, and from there through the log to all voters and the worker.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::TraceId;
use riftmesh_raft::{Change, RaftNode};
use riftmesh_statemachine::Effect;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::submission::JobOption;
use riftmesh_transport::link::{CallError, Lane, SharedLink, Target};
use tokio::time::Instant;

use riftmesh_httpd::context::current_trace;

/// The first byte of a client call that starts with a trace id. No variant of `Request` has this number.
const TRACED: u8 = 0x7f;

/// Sends a client request, with the current trace id if the peer's build knows traces.
pub async fn call(
    link: &SharedLink,
    target: Target,
    lane: Lane,
    request: &Bytes,
    deadline: Duration,
) -> Result<Bytes, CallError> {
    let Some(trace) = current_trace() else {
        return link.call(target, lane, request.clone(), deadline).await;
    };
    let began = Instant::now();
    match link
        .call(target, lane, prefixed(trace, request), deadline)
        .await
    {
        Err(CallError::Refused(reason)) if reason.contains("malformed request") => {
            let left = deadline.saturating_sub(began.elapsed());
            link.call(target, lane, request.clone(), left).await
        }
        outcome => outcome,
    }
}

fn prefixed(trace: TraceId, request: &[u8]) -> Bytes {
    [&[TRACED][..], &trace.0, request].concat().into()
}

/// Splits a client call into its trace id, if it has one, and the encoded request.
pub fn split(call: &[u8]) -> (Option<TraceId>, &[u8]) {
    match call
        .strip_prefix(&[TRACED])
        .and_then(|rest| rest.split_first_chunk())
    {
        Some((trace, request)) => (Some(TraceId(*trace)), request),
        None => (None, call),
    }
}

/// Records the current trace in the jobs that `body` submits. Needs level 8.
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

/// Logs the changes of traced jobs as this voter applies them, in one line per entry and trace.
pub async fn log_applied(raft: RaftNode) {
    let mut changes = raft.subscribe(None);
    while let Some(change) = changes.next().await {
        let Change::Applied { index, effects, .. } = change else {
            continue;
        };
        let mut traces: BTreeMap<TraceId, (&Effect, usize)> = BTreeMap::new();
        for effect in effects.iter() {
            if let Some(trace) =
                job_of(effect).and_then(|job| raft.read(|_, state| state.trace(job)))
            {
                traces.entry(trace).or_insert((effect, 0)).1 += 1;
            }
        }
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

#[cfg(test)]
mod tests {
    use riftmesh_base::{decode, encode};

    use super::*;
    use crate::protocol::Request;

    const TRACE: TraceId = TraceId(*b"0123456789abcdef");

    #[test]
    fn golden_bytes() {
        assert_eq!(
            &prefixed(TRACE, &encode(&Request::Level))[..],
            b"\x7f0123456789abcdef\x07"
        );
        assert_eq!(encode(&JobOption::Trace(TRACE)), b"\x010123456789abcdef");
    }

    #[test]
    fn truncated_and_unsplit_calls_are_malformed() {
        let request = encode(&Request::Level);
        let call = prefixed(TRACE, &request);
        assert_eq!(split(&call), (Some(TRACE), &request[..]));
        assert_eq!(split(&request), (None, &request[..]));
        assert!(decode::<Request>(&call).is_err());
        for end in 0..call.len() {
            assert!(decode::<Request>(split(&call[..end]).1).is_err(), "{end}");
        }
    }
}
