//! Carries the API key of an HTTP request to the leader, which decides what the key may change.

use std::borrow::Cow;

use crate::peers::protocol::{KeyedRequest, Request};
use riftmesh_httpd::context::current_key;

/// Attaches the current key, if there is one, to a request that changes the cluster.
pub(super) fn attach(request: &Request) -> Cow<'_, Request> {
    let Some(key) = current_key() else {
        return Cow::Borrowed(request);
    };
    let request = match request.clone() {
        Request::Propose(command) => KeyedRequest::Propose(command),
        Request::Members { order, expected } => KeyedRequest::Members { order, expected },
        other => return Cow::Owned(other),
    };
    Cow::Owned(Request::Keyed { key, request })
}
