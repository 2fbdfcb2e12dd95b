//! Sends a join request to the seeds until one of them decides.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use riftmesh_transport::{CallError, JoinToken, request_join};
use tokio::time::{Instant, sleep};

use crate::peers::protocol::{JoinReply, JoinRequest};
use crate::runtime::config::hosts::{HostList, SHORT_TTL};

/// The head start of each seed over the next. A token may list addresses that this machine cannot reach.
const HEAD_START: Duration = Duration::from_millis(500);
const ASK_MAX: Duration = Duration::from_secs(12);
/// The total timeout for joining. The node then exits, and its supervisor restarts it.
const JOIN_MAX: Duration = Duration::from_secs(60);
const ROUND: Duration = Duration::from_secs(1);

enum JoinOutcome {
    Admitted(JoinReply),
    Rejected(String),
    Retry(String),
}

pub async fn ask(
    seeds: &HostList,
    token: &JoinToken,
    request: &JoinRequest,
) -> anyhow::Result<JoinReply> {
    let end = Instant::now() + JOIN_MAX;
    let bytes = Bytes::from(request.to_bytes());
    let mut logged = String::new();
    loop {
        let addresses = seeds.fresh(SHORT_TTL).await;
        let missing = seeds.missing().into_iter();
        let mut reasons: Vec<_> = missing.map(|reason| format!("  {reason}")).collect();
        let (is_complete, mut untrusted) = (reasons.is_empty(), 0);
        let calls = addresses.iter().zip(0..).map(|(seed, place)| {
            let call = request_join(
                *seed,
                token.cluster,
                token.authority,
                bytes.clone(),
                ASK_MAX,
            );
            async move {
                sleep(HEAD_START * place).await;
                (seed, call.await)
            }
        });
        let mut calls: FuturesUnordered<_> = calls.collect();
        while let Some((seed, answer)) = calls.next().await {
            untrusted += usize::from(matches!(answer, Err(CallError::Untrusted { .. })));
            match join_outcome(*seed, answer) {
                JoinOutcome::Admitted(reply) => return Ok(reply),
                JoinOutcome::Rejected(reason) => {
                    bail!("{seed} refuses to admit this node: {reason}")
                }
                JoinOutcome::Retry(reason) => reasons.push(format!("  {reason}")),
            }
        }
        let reasons = reasons.join("\n");
        if is_complete && untrusted == addresses.len() {
            bail!(
                "no seed belongs to the token's cluster {}:\n{reasons}",
                token.cluster
            );
        }
        if Instant::now() + ROUND >= end {
            bail!("no voter admitted this node within {JOIN_MAX:?}:\n{reasons}");
        }
        if logged != reasons {
            tracing::warn!("not admitted yet:\n{reasons}");
            logged = reasons;
        }
        sleep(ROUND).await;
    }
}

fn join_outcome(seed: SocketAddr, answer: Result<Bytes, CallError>) -> JoinOutcome {
    let check = format!(
        "check that a voter runs there, and that no firewall blocks UDP port {}",
        seed.port()
    );
    let bytes = match answer {
        Ok(bytes) => bytes,
        // A join request is idempotent, so it is repeated even if it has arrived.
        Err(CallError::Unknown(_)) => {
            return JoinOutcome::Retry(format!("{seed} does not answer; {check}"));
        }
        Err(error @ CallError::Unreachable { .. }) => {
            return JoinOutcome::Retry(format!("{error}; {check}"));
        }
        Err(error) => return JoinOutcome::Retry(error.to_string()),
    };
    match riftmesh_base::decode(&bytes) {
        Ok(reply @ (JoinReply::Certified { .. } | JoinReply::Entrusted { .. })) => {
            JoinOutcome::Admitted(reply)
        }
        Ok(JoinReply::Rejected { reason }) => JoinOutcome::Rejected(reason),
        Ok(JoinReply::RetryLater { reason }) => JoinOutcome::Retry(reason),
        Err(error) => JoinOutcome::Retry(format!("a malformed answer: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_seed_points_to_the_firewall() {
        let silence = Err(CallError::Unknown("no answer".to_owned()));
        let outcome = join_outcome(([127, 0, 0, 1], 7_701).into(), silence);
        assert!(matches!(outcome, JoinOutcome::Retry(reason) if reason.ends_with("UDP port 7701")));
    }
}
