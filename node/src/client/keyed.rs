//! Carries the API key of an HTTP request to the leader, which decides what the key may change.
//!
//! The key is task-local, so that no route can forget to pass it on.

use std::borrow::Cow;

use riftmesh_api::keys::ApiKey;

use crate::protocol::{KeyedRequest, Request};

tokio::task_local! {
    static KEY: ApiKey;
}

/// Runs `work`, whose proposals then have the rights of `key` instead of this node's.
pub async fn with_key<T>(key: ApiKey, work: impl Future<Output = T>) -> T {
    KEY.scope(key, work).await
}

/// Attaches the current key, if there is one, to a request that changes the cluster.
pub(super) fn attach(request: &Request) -> Cow<'_, Request> {
    let Ok(key) = KEY.try_with(ApiKey::clone) else {
        return Cow::Borrowed(request);
    };
    let request = match request.clone() {
        Request::Propose(command) => KeyedRequest::Propose(command),
        Request::Members { order, expected } => KeyedRequest::Members { order, expected },
        other => return Cow::Owned(other),
    };
    Cow::Owned(Request::Keyed { key, request })
}
