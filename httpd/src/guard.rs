//! Checks a request's API key, scope and limits before its handler runs. Nodes and `riftmesh serve` share it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use axum::{Extension, Json};
use futures::{StreamExt, stream};
use riftmesh_api::keys::{ApiKey, KEY_PREFIX, WhoAmI};
use riftmesh_base::Scope;
use riftmesh_statemachine::trust::keys::KeyFault;
use riftmesh_transport::RejectedPeers;
use riftmesh_transport::link::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::context::with_key;
use super::error::ApiError;
use super::keyless::Outsider;
use super::keys::ring::{KeyRefusal, KeyRing};
use super::limits::KeyLimits;
use super::route::{Access, Route, RouteSpec};
use super::slow_clients::run_with_body_deadline;

/// The interval at which the key of an open stream is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The routes at which a worker has the rights that the cluster gives it. Its other `admin` routes either concern only
/// its own machine, or send an order that the leader checks.
const CLUSTER_RIGHTS: [&str; 3] = ["/v1/whoami", "/v1/keys", "/v1/tokens"];

type NeedsKey = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// The access rules of a listener. Clones share keys, limits and counters.
#[derive(Clone)]
pub struct Guard {
    keys: KeyRing,
    limits: Arc<KeyLimits>,
    refusals: Arc<RejectedPeers>,
    /// The scope of requests without a key.
    anonymous: Option<Scope>,
    /// Tells whether the cluster asks this server itself for a key.
    needs_key: Option<NeedsKey>,
}

impl Guard {
    /// Creates a guard that asks for a key on every route that is not public.
    pub fn new(keys: KeyRing) -> Self {
        Self::counting_in(keys, Arc::default())
    }

    /// Like [`Guard::new`], but counts refused requests in `refusals`.
    pub fn counting_in(keys: KeyRing, refusals: Arc<RejectedPeers>) -> Self {
        Self {
            keys,
            limits: Arc::default(),
            refusals,
            anonymous: None,
            needs_key: None,
        }
    }

    /// Limits requests without a key to the rights of a worker, which may only read while it `needs_key`.
    #[must_use]
    pub fn with_worker_rights(
        self,
        needs_key: impl Fn() -> BoxFuture<'static, bool> + Send + Sync + 'static,
    ) -> Self {
        Self {
            needs_key: Some(Arc::new(needs_key)),
            ..self
        }
    }

    /// Returns a guard that gives `scope` to requests without a key. A key that is sent still applies.
    #[must_use]
    pub fn with_anonymous(&self, scope: Scope) -> Self {
        Self {
            anonymous: Some(scope),
            ..self.clone()
        }
    }

    /// Returns the number of refused requests by error code.
    pub fn refusals(&self) -> BTreeMap<&'static str, u64> {
        self.refusals.counts()
    }

    /// Puts the checks in front of a route's handler, which can then extract `Extension<WhoAmI>`.
    pub fn wrap(&self, spec: &RouteSpec, handler: MethodRouter) -> MethodRouter {
        let mut guard = self.clone();
        guard.needs_key = guard
            .needs_key
            .filter(|_| CLUSTER_RIGHTS.contains(&spec.path));
        let (guard, access) = (Arc::new(guard), spec.access);
        handler.route_layer(middleware::from_fn(move |request: Request, next: Next| {
            let guard = Arc::clone(&guard);
            async move {
                let outcome = guard.run(access, request, next).await;
                outcome.unwrap_or_else(|error| guard.refuse(error))
            }
        }))
    }

    async fn run(
        &self,
        access: Access,
        mut request: Request,
        next: Next,
    ) -> Result<Response, ApiError> {
        let Some(key) = self.key_in(request.headers())? else {
            let outsider = request.extensions_mut().remove::<Outsider>();
            let caller = self.keyless_caller(access, outsider).await?;
            request.extensions_mut().insert(caller);
            return run_with_body_deadline(request, next).await;
        };
        let needed = match access {
            Access::Key(scope) => scope,
            Access::Public => Scope::Read,
        };
        let record = self.keys.verify(&key, needed).await?;
        let caller = WhoAmI::from(&record);
        check_scope(&caller, access)?;
        let permit = self.limits.admit(&record, Instant::now())?;
        request.extensions_mut().insert(caller);
        let is_read = request.method().is_safe();
        let running = run_with_body_deadline(request, next);
        let response = match is_read {
            true => running.await?,
            false => with_key(key.clone(), running).await?,
        };
        Ok(response.map(|body| self.while_valid(body, key, needed, permit)))
    }

    async fn keyless_caller(
        &self,
        access: Access,
        outsider: Option<Outsider>,
    ) -> Result<WhoAmI, ApiError> {
        let mut caller = WhoAmI::default();
        let is_harmless = matches!(
            access,
            Access::Public | Access::Key(Scope::Read | Scope::Play)
        );
        match outsider {
            Some(outsider) if outsider.may_read_and_play && is_harmless => {
                caller.scope = self.anonymous.and(Some(Scope::Read));
                return Ok(caller);
            }
            Some(_) if access == Access::Public => return Ok(caller),
            Some(Outsider { reason, .. }) => {
                return Err(ApiError::new(
                    StatusCode::UNAUTHORIZED,
                    "key-missing",
                    reason,
                ));
            }
            None => caller.scope = self.anonymous,
        }
        if let Some(needs_key) = self.needs_key.as_ref().filter(|_| caller.scope.is_some())
            && needs_key().await
        {
            caller.scope = Some(Scope::Read);
        }
        check_scope(&caller, access)?;
        Ok(caller)
    }

    fn key_in(&self, headers: &HeaderMap) -> Result<Option<ApiKey>, ApiError> {
        let sent = headers.get(header::AUTHORIZATION).and_then(secret_in);
        // A proxy in front of an open listener may pass on credentials of its own.
        let own = sent.filter(|text| self.anonymous.is_none() || text.starts_with(KEY_PREFIX));
        let key = own.map(|text| text.parse::<ApiKey>()).transpose();
        key.map_err(|error| {
            ApiError::new(StatusCode::UNAUTHORIZED, "key-unknown", error.to_string())
        })
    }

    /// Makes a streamed body hold its permit, and break off when its key is no longer accepted.
    fn while_valid(
        &self,
        body: Body,
        key: ApiKey,
        needed: Scope,
        permit: OwnedSemaphorePermit,
    ) -> Body {
        if HttpBody::size_hint(&body).exact().is_some() {
            return body;
        }
        let keys = self.keys.clone();
        let refused = Box::pin(async move {
            let _running = permit;
            loop {
                sleep(RECHECK_INTERVAL).await;
                if let Err(refusal) = keys.verify(&key, needed).await {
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
        let mut response = error.into_response();
        if response.status() == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Bearer realm=\"riftmesh\"");
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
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

fn check_scope(caller: &WhoAmI, access: Access) -> Result<(), ApiError> {
    let Access::Key(needed) = access else {
        return Ok(());
    };
    match (caller.scope, caller.key) {
        (Some(scope), _) if scope.allows(needed) => Ok(()),
        (Some(scope), Some(id)) => {
            let message = format!("key {id} has the scope {scope}, and this needs {needed}");
            Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", message))
        }
        _ => {
            let message = format!(
                "this needs a key with the scope {needed}: give --key, RIFTMESH_KEY or `Authorization: Bearer KEY`"
            );
            Err(ApiError::new(
                StatusCode::UNAUTHORIZED,
                "key-missing",
                message,
            ))
        }
    }
}

impl From<KeyRefusal> for ApiError {
    fn from(refusal: KeyRefusal) -> Self {
        let KeyRefusal::Fault(fault) = refusal else {
            let message = "this server cannot fetch the current keys, so it cannot check yours; its log says why. Without a quorum, run the command on a voter's machine, with no key";
            return Self::new(StatusCode::SERVICE_UNAVAILABLE, "keys-unconfirmed", message)
                .retry_after(RECHECK_INTERVAL);
        };
        let code = match fault {
            KeyFault::Expired(_) => "key-expired",
            KeyFault::Revoked(_) => "key-revoked",
            _ => "key-unknown",
        };
        Self::new(StatusCode::UNAUTHORIZED, code, fault.to_string())
    }
}

/// Returns `GET /v1/whoami`.
pub fn whoami_route() -> Route {
    let handler = |Extension(caller): Extension<WhoAmI>| async { Json(caller) };
    Route::get(
        "/v1/whoami",
        Access::Public,
        "Returns the caller's rights.",
        handler,
        (),
    )
    .answers::<WhoAmI>()
}

#[cfg(test)]
#[path = "guard_tests.rs"]
mod tests;
