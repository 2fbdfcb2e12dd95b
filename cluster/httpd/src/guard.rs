//! Checks a request's API key, scope and limits before its handler runs. Nodes and `riftmesh serve` share it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use axum::{Extension, Json};
use futures::{StreamExt, stream};
use riftmesh_api::client::policy::is_loopback_host;
use riftmesh_api::keys::{ApiKey, KEY_PREFIX, WhoAmI};
use riftmesh_base::{BlobHash, Scope};
use riftmesh_statemachine::trust::keys::KeyFault;
use riftmesh_transport::RejectedPeers;
use riftmesh_transport::link::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::context::with_key;
use super::error::ApiError;
use super::keys::ring::{KeyRefusal, KeyRing};
use super::limits::KeyLimits;
use super::route::{Access, Route, RouteMaker, RouteSpec};
use super::slow_clients::run_with_body_deadline;

const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The routes at which a worker has the rights that the cluster gives it. Its other `admin` routes either concern only
/// its own machine, or send an order that the leader checks.
const CLUSTER_RIGHTS: [&str; 3] = ["/v1/whoami", "/v1/keys", "/v1/tokens"];

/// The routes that the machine's own listener answers without a key, beside the public ones and those for moves.
const OPEN_READS: [&str; 7] = [
    "/metrics",
    "/v1/metrics/targets",
    "/v1/nodes/{node}/metrics",
    "/v1/leader",
    "/v1/quorum",
    "/v1/members",
    "/v1/status",
];

#[derive(Clone, Copy)]
struct LocalRules {
    /// The hash of the owner's key, if the server has routes that need one.
    owner: Option<BlobHash>,
    /// True if the operator has opened it to other machines, which may know it under any name.
    is_open: bool,
}

type NeedsKey = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// The access rules of a listener. Clones share keys, limits and counters.
#[derive(Clone)]
pub struct Guard {
    keys: KeyRing,
    limits: Arc<KeyLimits>,
    refusals: Arc<RejectedPeers>,
    local: Option<LocalRules>,
    /// Tells whether the cluster asks this server itself for a key.
    needs_key: Option<NeedsKey>,
}

impl Guard {
    /// Creates a guard that asks for a key on every route that is not public.
    pub fn new(keys: KeyRing) -> Self {
        Self::counting_in(keys, Arc::default())
    }

    pub fn counting_in(keys: KeyRing, refusals: Arc<RejectedPeers>) -> Self {
        Self {
            keys,
            limits: Arc::default(),
            refusals,
            local: None,
            needs_key: None,
        }
    }

    /// Limits the owner to the rights of a worker, which may only read while it `needs_key`.
    #[must_use]
    pub fn with_worker_rights(
        self,
        needs_key: impl Fn() -> BoxFuture<'static, bool> + Send + Sync + 'static,
    ) -> Self {
        let needs_key: Option<NeedsKey> = Some(Arc::new(needs_key));
        Self { needs_key, ..self }
    }

    /// Returns the guard of the machine's own listener. It answers moves and a few reads without a key, and takes
    /// `owner` as an admin's key, also without a quorum.
    #[must_use]
    pub fn for_this_machine(&self, owner: Option<&ApiKey>, is_open: bool) -> Self {
        let owner = owner.map(ApiKey::hash);
        Self {
            local: Some(LocalRules { owner, is_open }),
            ..self.clone()
        }
    }

    pub fn refusals(&self) -> BTreeMap<&'static str, u64> {
        self.refusals.counts()
    }

    /// Puts the checks in front of a route's handler, which can then extract `Extension<WhoAmI>`.
    pub fn wrap(&self, spec: &RouteSpec, handler: MethodRouter) -> MethodRouter {
        let mut guard = self.clone();
        if !CLUSTER_RIGHTS.contains(&spec.path) {
            guard.needs_key = None;
        }
        let is_open_read = spec.method.is_safe() && OPEN_READS.contains(&spec.path);
        let (guard, access) = (Arc::new(guard), spec.access);
        handler.route_layer(middleware::from_fn(move |request: Request, next: Next| {
            let guard = Arc::clone(&guard);
            async move {
                let outcome = guard.run(access, is_open_read, request, next).await;
                outcome.unwrap_or_else(|error| guard.refuse(error))
            }
        }))
    }

    async fn run(
        &self,
        access: Access,
        is_open_read: bool,
        mut request: Request,
        next: Next,
    ) -> Result<Response, ApiError> {
        let key = match self.key_in(request.headers())? {
            Some(key) if !key.is_for_owner() => key,
            // The leader does not know the owner's key, so these orders go out with the node's own rights.
            key => {
                let scope = match key {
                    Some(key) => Some(self.scope_of_owner(&key).await?),
                    None => self.scope_without_key(request.headers()),
                };
                let caller = WhoAmI {
                    scope,
                    ..WhoAmI::default()
                };
                if !(is_open_read && scope.is_some()) {
                    self.check_scope(&caller, access)?;
                }
                request.extensions_mut().insert(caller);
                return run_with_body_deadline(request, next).await;
            }
        };
        let record = self.keys.verify(&key).await?;
        let caller = WhoAmI::from(&record);
        self.check_scope(&caller, access)?;
        let permit = self.limits.admit(&record, Instant::now())?;
        request.extensions_mut().insert(caller);
        let is_read = request.method().is_safe();
        let running = run_with_body_deadline(request, next);
        let response = if is_read {
            running.await?
        } else {
            with_key(key.clone(), running).await?
        };
        Ok(response.map(|body| self.while_valid(body, key, permit)))
    }

    async fn scope_of_owner(&self, key: &ApiKey) -> Result<Scope, ApiError> {
        if self.local.and_then(|rules| rules.owner) != Some(key.hash()) {
            let message = "an owner's key works only at the --http address of its own node, and until that node restarts; `riftmesh key owner` prints the current one";
            return Err(unauthorized("key-unknown", message));
        }
        Ok(match &self.needs_key {
            Some(needs_key) if needs_key().await => Scope::Read,
            _ => Scope::Admin,
        })
    }

    /// A page of any site can point its own domain at loopback and then read the answers, so a domain opens nothing.
    fn scope_without_key(&self, headers: &HeaderMap) -> Option<Scope> {
        let is_domain = headers.get(header::HOST).is_some_and(is_domain);
        (self.local?.is_open || !is_domain).then_some(Scope::Play)
    }

    fn check_scope(&self, caller: &WhoAmI, access: Access) -> Result<(), ApiError> {
        let Access::Key(needed) = access else {
            return Ok(());
        };
        let cure = match (caller.scope, caller.key) {
            (Some(scope), _) if scope.allows(needed) => return Ok(()),
            (Some(scope), Some(id)) => {
                let message = format!("key {id} has the scope {scope}, and this needs {needed}");
                return Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", message));
            }
            (Some(Scope::Play), None) => {
                "be the node's user (for the service: root or in the group riftmesh), or give --key. For curl, add -H @<(riftmesh key owner --header)"
            }
            (None, _) if self.local.is_some() => {
                "ask by address or as `localhost`, or send `Authorization: Bearer KEY`"
            }
            _ => "give --key, RIFTMESH_KEY or `Authorization: Bearer KEY`",
        };
        let message = format!("this needs a key with the scope {needed}: {cure}");
        Err(unauthorized("key-missing", message))
    }

    fn key_in(&self, headers: &HeaderMap) -> Result<Option<ApiKey>, ApiError> {
        let sent = headers.get(header::AUTHORIZATION).and_then(secret_in);
        // A proxy in front of the machine's own listener may pass on credentials of its own.
        let own = sent.filter(|text| self.local.is_none() || text.starts_with(KEY_PREFIX));
        let key = own.map(|text| text.parse::<ApiKey>()).transpose();
        key.map_err(|error| unauthorized("key-unknown", error.to_string()))
    }

    /// Makes a streamed body hold its permit, and break off when its key is no longer accepted.
    fn while_valid(&self, body: Body, key: ApiKey, permit: OwnedSemaphorePermit) -> Body {
        if HttpBody::size_hint(&body).exact().is_some() {
            return body;
        }
        let keys = self.keys.clone();
        let refused = Box::pin(async move {
            let _running = permit;
            loop {
                sleep(RECHECK_INTERVAL).await;
                if let Err(refusal) = keys.verify(&key).await {
                    return axum::Error::new(ApiError::from(refusal));
                }
            }
        });
        Body::from_stream(stream::try_unfold(
            (body.into_data_stream(), refused),
            |(mut chunks, mut refused)| async move {
                let next = tokio::select! {
                    biased;
                    error = &mut refused => Err(error),
                    chunk = chunks.next() => chunk.transpose(),
                };
                next.map(|chunk| chunk.map(|chunk| (chunk, (chunks, refused))))
            },
        ))
    }

    fn refuse(&self, error: ApiError) -> Response {
        self.refusals.note(error.code);
        // Not a warning, because strangers could fill the log.
        tracing::debug!(%error, "refused an HTTP request");
        let challenge = [(header::WWW_AUTHENTICATE, "Bearer realm=\"riftmesh\"")];
        let challenge = (error.status == StatusCode::UNAUTHORIZED).then_some(challenge);
        (challenge, error).into_response()
    }
}

/// Returns a bearer token, or the password of basic authentication for clients that can only be given a URL.
fn secret_in(authorization: &HeaderValue) -> Option<String> {
    let (scheme, text) = authorization.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("basic") {
        let pair = data_encoding::BASE64.decode(text.trim().as_bytes()).ok()?;
        return Some(str::from_utf8(&pair).ok()?.split_once(':')?.1.to_owned());
    }
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| text.trim().to_owned())
}

/// True if a `Host` is malformed, or a name that somebody can own in the DNS.
fn is_domain(host: &HeaderValue) -> bool {
    let Ok(host) = Authority::try_from(host.as_bytes()) else {
        return true;
    };
    let name = host.host().trim_end_matches('.');
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    name.contains('.') && !is_address && !is_loopback_host(name)
}

fn unauthorized(code: &'static str, message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, code, message)
}

impl From<KeyRefusal> for ApiError {
    fn from(refusal: KeyRefusal) -> Self {
        let KeyRefusal::Fault(fault) = refusal else {
            let message = "this server cannot fetch the current keys, so it cannot check yours; its log says why. Without a quorum, run the command on a voter's machine as the node's user, without --key";
            return Self::new(StatusCode::SERVICE_UNAVAILABLE, "keys-unconfirmed", message)
                .retry_after(RECHECK_INTERVAL);
        };
        let code = match fault {
            KeyFault::Expired(_) => "key-expired",
            KeyFault::Revoked(_) => "key-revoked",
            _ => "key-unknown",
        };
        unauthorized(code, fault.to_string())
    }
}

pub fn whoami_route() -> Route {
    let handler = |Extension(caller): Extension<WhoAmI>| async { Json(caller) };
    RouteMaker(())
        .get("/v1/whoami", Access::Public, handler)
        .summary("Returns the caller's rights.")
        .answers::<WhoAmI>()
}

#[cfg(test)]
#[path = "guard_tests.rs"]
mod tests;
