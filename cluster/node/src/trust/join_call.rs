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

pub async fn ask(
    seeds: &HostList,
    token: &JoinToken,
    request: &JoinRequest,
) -> anyhow::Result<JoinReply> {
    let end = Instant::now() + JOIN_MAX;
    let (bytes, cluster) = (Bytes::from(request.to_bytes()), token.cluster);
    let mut logged = String::new();
    loop {
        let addresses = seeds.fresh(SHORT_TTL).await;
        let missing = seeds.missing().into_iter();
        let mut reasons: Vec<_> = missing.map(|reason| format!("  {reason}")).collect();
        let (is_complete, mut untrusted) = (reasons.is_empty(), 0);
        let calls = addresses.iter().zip(0..).map(|(seed, place)| {
            let call = request_join(*seed, cluster, token.authority, bytes.clone(), ASK_MAX);
            async move {
                sleep(HEAD_START * place).await;
                (seed, call.await)
            }
        });
        let mut calls: FuturesUnordered<_> = calls.collect();
        while let Some((seed, answer)) = calls.next().await {
            untrusted += usize::from(matches!(answer, Err(CallError::Untrusted { .. })));
            match reply_in(*seed, answer) {
                JoinReply::Rejected { reason } => {
                    bail!("{seed} refuses to admit this node: {reason}")
                }
                JoinReply::RetryLater { reason } => reasons.push(format!("  {reason}")),
                admitted => return Ok(admitted),
            }
        }
        let reasons = reasons.join("\n");
        if is_complete && untrusted == addresses.len() {
            bail!("no seed belongs to the token's cluster {cluster}:\n{reasons}");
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

/// A call that has failed counts as a reply that asks for a retry.
fn reply_in(seed: SocketAddr, answer: Result<Bytes, CallError>) -> JoinReply {
    let port = seed.port();
    let check =
        format!("check that a voter runs there, and that no firewall blocks UDP port {port}");
    let reason = match answer.map(|bytes| riftmesh_base::decode(&bytes)) {
        Ok(Ok(reply)) => return reply,
        Ok(Err(error)) => format!("a malformed answer: {error}"),
        // A join request is idempotent, so it is repeated even if it has arrived.
        Err(CallError::Unknown(_)) => format!("{seed} does not answer; {check}"),
        Err(error @ CallError::Unreachable { .. }) => format!("{error}; {check}"),
        Err(error) => error.to_string(),
    };
    JoinReply::RetryLater { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_seed_points_to_the_firewall() {
        let silence = Err(CallError::Unknown("no answer".to_owned()));
        let reply = reply_in(([127, 0, 0, 1], 7_701).into(), silence);
        assert!(
            matches!(reply, JoinReply::RetryLater { reason } if reason.ends_with("UDP port 7701"))
        );
    }
}
