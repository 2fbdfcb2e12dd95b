//! `/healthz` and `/readyz`, for supervisors and load balancers. They need no key, so they name no other node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use riftmesh_api::answers::{Query, ReadConsistency};
use riftmesh_base::Millis;
use riftmesh_httpd::connections;
use riftmesh_httpd::error::{ApiError, with_json_errors};
use riftmesh_httpd::route::{Access, Route, RouteMaker};
use riftmesh_membership::Membership;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::queries::QueryService;
use crate::runtime::background::Background;

const LOOP_TIMEOUT: Duration = Duration::from_secs(2);
/// A voter stays ready for this long after its last contact with a quorum, which covers an election.
const CONTACT_AGE_MAX: Millis = Millis::from_secs(5);
/// The time for which a result is reused, so that callers without a key cannot load the loops or the voters.
const REUSE_FOR: Duration = Duration::from_millis(500);
const CONNECTIONS_MAX: usize = 32;

type Finding = Result<(), String>;

pub(crate) struct ProbedParts {
    pub queries: Arc<QueryService>,
    pub membership: Membership,
    pub consensus: Handle,
    pub background: Background,
}

impl ProbedParts {
    async fn check_loops(&self) -> Finding {
        if self.background.has_failed() {
            return Err("a component has failed; see the node's log".to_owned());
        }
        self.background.watchdog.check()?;
        let spawned = async { self.consensus.spawn(async {}).await.is_ok() };
        responds("the consensus runtime", spawned).await?;
        responds("the gossip loop", self.membership.is_running()).await
    }

    async fn check_quorum(&self) -> Finding {
        let recent = ReadConsistency::Bounded(CONTACT_AGE_MAX);
        let answer = self.queries.answer(Query::OrderMark, recent).await;
        let reason =
            "this node reaches no quorum of voters; `riftmesh quorum` shows which are missing";
        answer.map(drop).map_err(|_| reason.to_owned())
    }
}

async fn responds(part: &str, ping: impl Future<Output = bool>) -> Finding {
    match timeout(LOOP_TIMEOUT, ping).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!("{part} has stopped")),
        Err(_) => Err(format!("{part} has not responded for {LOOP_TIMEOUT:?}")),
    }
}

#[derive(Default)]
struct Recent(Mutex<Option<(Instant, Finding)>>);

impl Recent {
    async fn or_check(&self, check: impl Future<Output = Finding>) -> Finding {
        let mut last = self.0.lock().await;
        if let Some((at, finding)) = &*last
            && at.elapsed() < REUSE_FOR
        {
            return finding.clone();
        }
        let finding = check.await;
        *last = Some((Instant::now(), finding.clone()));
        finding
    }
}

struct Probes {
    parts: ProbedParts,
    loops: Recent,
    quorum: Recent,
}

/// Returns the probes' routes, and also serves them alone at `address` on the runtime `work`.
pub(crate) async fn start(
    parts: ProbedParts,
    address: Option<SocketAddr>,
    work: &Handle,
) -> anyhow::Result<Vec<Route>> {
    let probes = Arc::new(Probes {
        parts,
        loops: Recent::default(),
        quorum: Recent::default(),
    });
    if let Some(address) = address {
        let listener = work.spawn(TcpListener::bind(address)).await?.with_context(|| {
            format!("cannot serve health checks at {address}; stop what uses it or give another --health")
        })?;
        // Every other path is the health check, because platforms differ in the path that they ask for.
        let router = Router::new().route("/readyz", get(readyz));
        let router = router.fallback_service(get(healthz).with_state(Arc::clone(&probes)));
        let router = with_json_errors(router.with_state(Arc::clone(&probes)));
        work.spawn(connections::serve(listener, router, CONNECTIONS_MAX));
    }
    let api = RouteMaker(probes);
    let routes = [
        api.get("/healthz", Access::Public, healthz)
            .summary("Checks that the node's loops run."),
        api.get("/readyz", Access::Public, readyz)
            .summary("Checks that the node reaches a quorum."),
    ];
    Ok(routes.map(|route| route.answers_with("text/plain")).into())
}

fn failure(code: &'static str, reason: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, reason).retry_after(REUSE_FOR)
}

async fn healthz(State(probes): State<Arc<Probes>>) -> Result<&'static str, ApiError> {
    let finding = probes.loops.or_check(probes.parts.check_loops()).await;
    finding.map_err(|reason| failure("unhealthy", reason))?;
    Ok("ok\n")
}

async fn readyz(State(probes): State<Arc<Probes>>) -> Result<&'static str, ApiError> {
    if probes.parts.background.is_stopping() {
        return Err(failure("not-ready", "this node is stopping"));
    }
    healthz(State(Arc::clone(&probes))).await?;
    let finding = probes.quorum.or_check(probes.parts.check_quorum()).await;
    finding.map_err(|reason| failure("not-ready", reason))?;
    Ok("ready\n")
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stuck_loop_is_named_until_it_responds_again() {
        let recent = Recent::default();
        let stuck = Err("gossip has not responded for 2s".to_owned());
        let answering = |is_running| responds("gossip", ready(is_running));
        assert_eq!(recent.or_check(responds("gossip", pending())).await, stuck);
        assert_eq!(recent.or_check(answering(true)).await, stuck);
        tokio::time::sleep(REUSE_FOR).await;
        assert_eq!(recent.or_check(answering(true)).await, Ok(()));
        assert_eq!(answering(false).await, Err("gossip has stopped".to_owned()));
    }
}
