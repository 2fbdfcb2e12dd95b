//! The HTTP client. It tries nodes in turn under one overall deadline.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use riftmesh_base::TraceId;
use riftmesh_base::mutex::Mutex;
use riftmesh_userio::path::parse_path;
use serde::Serialize;
use serde::de::DeserializeOwned;
use ureq::RequestBuilder;
use ureq::http::StatusCode;

use super::access::from_variable;
use super::address::{is_private, url};
use super::failures::Failures;
use super::policy::{HttpFailure, direct_agent};
use super::{
    CA_VARIABLE, CallFailure, KEY_VARIABLE, RatePatience, TrustRoots, parse_addresses, read_key,
};
use crate::answers::Envelope;
use crate::keys::ApiKey;
use crate::orders::{Order, OrderAnswer, OrderId, OrderMark, OrderRequest};
use crate::owner_key::OwnerKey;
use crate::trace::{inherited_or_new, traceparent};

/// The overall deadline of a call, across all nodes.
const DEADLINE: Duration = Duration::from_millis(1_900);
/// The deadline of an upload or download.
const FILE_DEADLINE: Duration = Duration::from_secs(60);
/// The deadline for fetching the [`OrderMark`] of a new order.
const MARK_TIMEOUT: Duration = Duration::from_millis(200);
/// The connect timeout for each node.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The error of an HTTP call.
pub type AskError = CallFailure<String>;

type HttpResponse = ureq::http::Response<ureq::Body>;
type HttpResult = Result<HttpResponse, ureq::Error>;

/// One request, in the form in which it is sent to each node in turn.
#[derive(Clone, Copy)]
enum Call<'a> {
    /// A read with a deadline for all nodes together.
    Get(Duration),
    /// A write of a JSON body, with such a deadline.
    Post(&'a [u8], Duration),
    /// A write of a binary body, with such a deadline.
    Upload(&'a [u8], Duration),
    /// A read of a file, perhaps from an offset on. Each node has [`FILE_DEADLINE`].
    Download(Option<u64>),
    /// A read without a deadline.
    Stream,
}

/// Reads a successful response.
type Reader<'a, T> = &'a dyn Fn(HttpResponse) -> Result<T, ureq::Error>;

/// A client of the HTTP API that every node serves. Queries and orders return or fail within two seconds, unless the
/// client [waits at rate limits](ApiClient::with_patience). Without a key of its own, it shows a node of this machine
/// [its owner's key](crate::owner_key), if the user may read that. Every call fails with a [`CallFailure`].
#[derive(Debug, Clone)]
pub struct ApiClient {
    /// The `host:port` of each node, or the error from parsing the addresses.
    addresses: Result<Vec<String>, String>,
    agent: ureq::Agent,
    key: Option<ApiKey>,
    /// The connections to each node of this machine, with the owner's key for which they were opened.
    owner_agents: Arc<Mutex<HashMap<SocketAddr, (ApiKey, ureq::Agent)>>>,
    trace: TraceId,
    patience: Option<RatePatience>,
    prefers_tasks: bool,
}

impl ApiClient {
    /// Creates a client that tries these addresses in order until one responds. They are parsed by [`parse_addresses`].
    /// If one is invalid, every call is refused with the parse error.
    pub fn new(addresses: &[String]) -> Self {
        Self {
            addresses: parse_addresses(&addresses.join(",")),
            agent: direct_agent(None),
            key: None,
            owner_agents: Arc::default(),
            trace: inherited_or_new(),
            patience: None,
            prefers_tasks: false,
        }
    }

    /// Like [`Self::new`], with the key in `RIFTMESH_KEY` and the authorities in the file `RIFTMESH_CA`, where set.
    ///
    /// # Errors
    /// Names the variable whose value is invalid.
    pub fn from_env(addresses: &[String]) -> Result<Self, String> {
        let mut client = Self::new(addresses);
        client.key = from_variable(KEY_VARIABLE, read_key)?;
        let read_roots = |path: &str| TrustRoots::read(&parse_path(path)?);
        client.agent = direct_agent(from_variable(CA_VARIABLE, read_roots)?.as_ref());
        Ok(client)
    }

    /// Sends `key` with every request. Calls are then refused unless each address is `https://` or loopback.
    #[must_use]
    pub fn with_key(mut self, key: ApiKey) -> Self {
        self.key = Some(key);
        self
    }

    /// Trusts these certificate authorities instead of the system's and the public ones.
    #[must_use]
    pub fn with_roots(mut self, roots: &TrustRoots) -> Self {
        self.agent = direct_agent(Some(roots));
        self
    }

    /// Waits as long as a rate limit asks for and then goes on. A limit that outlasts the patience refuses the call.
    /// With `None`, which is the default, a rate limit is [`CallFailure::Unavailable`] at once.
    #[must_use]
    pub fn with_patience(mut self, patience: Option<RatePatience>) -> Self {
        self.patience = patience;
        self
    }

    /// Asks `/v1/jobs` and `/v1/history` for tasks too, so that their jobs are [`AnyJob`](crate::answers::AnyJob). A
    /// voter with a quorum adds the tasks that the key may see, and the lists of any other node are then unavailable.
    #[must_use]
    pub fn with_tasks(mut self) -> Self {
        self.prefers_tasks = true;
        self
    }

    /// Returns the trace id under which nodes log this client's requests.
    pub fn trace(&self) -> TraceId {
        self.trace
    }

    /// Adds the headers and the deadline, if there is one, to a request.
    fn prepare<B>(&self, request: RequestBuilder<B>, left: Option<Duration>) -> RequestBuilder<B> {
        let connect = match request.uri_ref().and_then(|uri| uri.scheme_str()) {
            // The TLS handshake takes a second round trip.
            Some("https") => 2 * CONNECT_TIMEOUT,
            _ => CONNECT_TIMEOUT,
        };
        let connect = left.map_or(connect, |left| left.min(connect));
        let mut request = request.header("traceparent", traceparent(self.trace));
        if self.prefers_tasks {
            request = request.header("prefer", "tasks");
        }
        if let Some(key) = &self.key {
            request = request.header("authorization", format!("Bearer {}", key.to_text()));
        }
        let config = request.config().timeout_global(left);
        config.timeout_connect(Some(connect)).build()
    }

    fn addresses(&self) -> Result<&[String], AskError> {
        let addresses = self.addresses.as_deref();
        let addresses = addresses.map_err(|wrong| CallFailure::Refused(wrong.clone()))?;
        let exposes_key = |address: &&String| self.key.is_some() && !is_private(address);
        match addresses.iter().find(exposes_key) {
            Some(address) => Err(CallFailure::Refused(format!(
                "the key would travel to {address} unencrypted; write https://{address} if that is a node's --api address"
            ))),
            None => Ok(addresses),
        }
    }

    /// Sends `GET path`, such as `/v1/status`, and returns the response.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Envelope<T>, AskError> {
        self.get_within(path, DEADLINE)
    }

    /// Like [`ApiClient::get`], but with another deadline, for responses of many megabytes.
    pub fn get_within<T: DeserializeOwned>(
        &self,
        path: &str,
        deadline: Duration,
    ) -> Result<Envelope<T>, AskError> {
        Ok(self.call(path, Call::Get(deadline), &read_answer)?.0)
    }

    /// Like [`ApiClient::get`], but also returns a client that talks only to the node that responded.
    pub fn get_and_pin<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<(Envelope<T>, Self), AskError> {
        let (envelope, address) = self.call(path, Call::Get(DEADLINE), &read_answer)?;
        let pinned = Self {
            addresses: Ok(vec![address.to_owned()]),
            ..self.clone()
        };
        Ok((envelope, pinned))
    }

    /// Sends `POST path` with a JSON body. The request must be idempotent, because it is resent to the next node if one
    /// does not respond. Use [`ApiClient::order`] for orders.
    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Envelope<T>, AskError> {
        self.post_within(path, body, DEADLINE)
    }

    /// Like [`ApiClient::post`], but with another deadline, for requests that take long.
    pub fn post_within<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        deadline: Duration,
    ) -> Result<Envelope<T>, AskError> {
        let json = serde_json::to_vec_pretty(body);
        let json = json.map_err(|error| CallFailure::Refused(error.to_string()))?;
        let call = Call::Post(&json, deadline);
        Ok(self.call(path, call, &read_answer)?.0)
    }

    /// Returns an id for a new order. If a node responds quickly, the id includes an [`OrderMark`], which prevents a
    /// second execution even after the cluster has forgotten the order.
    pub fn new_id(&self, order: &Order) -> OrderId {
        // A stale read is enough, because any index that it returns precedes the order.
        let response = self.get_within::<OrderMark>("/v1/orders?read=stale", MARK_TIMEOUT);
        let mark = response.map_or_default(|envelope| envelope.answer);
        OrderId::new(rand::random(), order).marked(mark)
    }

    /// Sends `POST path` with a binary body. The request must be idempotent, because it is resent to the next node if
    /// one does not respond.
    pub fn upload<T: DeserializeOwned>(
        &self,
        path: &str,
        bytes: &[u8],
    ) -> Result<Envelope<T>, AskError> {
        self.upload_within(path, bytes, FILE_DEADLINE)
    }

    /// Like [`Self::upload`], with another deadline.
    pub fn upload_within<T: DeserializeOwned>(
        &self,
        path: &str,
        bytes: &[u8],
        deadline: Duration,
    ) -> Result<Envelope<T>, AskError> {
        let call = Call::Upload(bytes, deadline);
        Ok(self.call(path, call, &read_answer)?.0)
    }

    /// Sends an order. Retries with the same id are deduplicated.
    pub fn order(&self, id: OrderId, order: &Order) -> Result<Envelope<OrderAnswer>, AskError> {
        let path = format!("/v1/orders{}", id.mark());
        self.post(&path, &OrderRequest::new(id, order.clone()))
    }

    /// Sends an order under a new id, for a caller that need not repeat it under the same id.
    pub fn new_order(&self, order: &Order) -> Result<Envelope<OrderAnswer>, AskError> {
        self.order(self.new_id(order), order)
    }

    /// Downloads `path`, at most `max` bytes, from the first node that serves it.
    pub fn download(&self, path: &str, max: u64) -> Result<Vec<u8>, AskError> {
        let read = |mut it: HttpResponse| it.body_mut().with_config().limit(max).read_to_vec();
        Ok(self.call(path, Call::Download(None), &read)?.0)
    }

    /// Opens a file from `offset` on. Reading fails after the deadline of a download, and the caller then goes on.
    pub(super) fn download_from(
        &self,
        path: &str,
        offset: u64,
    ) -> Result<impl Read + use<>, AskError> {
        let read = |response: HttpResponse| match response.status() {
            // A proxy that ignores the range would send the file's beginning.
            StatusCode::OK if offset > 0 => Err(ureq::Error::StatusCode(200)),
            _ => Ok(response.into_body().into_reader()),
        };
        Ok(self.call(path, Call::Download(Some(offset)), &read)?.0)
    }

    pub(super) fn address_count(&self) -> usize {
        self.addresses.as_ref().map_or(0, Vec::len)
    }

    /// Returns a client that begins `turn` addresses later.
    pub(super) fn rotated(&self, turn: usize) -> Self {
        let mut client = self.clone();
        if let Ok(addresses) = &mut client.addresses {
            let first = turn % addresses.len().max(1);
            addresses.rotate_left(first);
        }
        client
    }

    /// Opens a streaming response from the first node that accepts the request. Reading has no deadline.
    pub fn stream(&self, path: &str) -> Result<impl BufRead + use<>, AskError> {
        let read = |response: HttpResponse| Ok(BufReader::new(response.into_body().into_reader()));
        Ok(self.call(path, Call::Stream, &read)?.0)
    }

    /// Returns the first successful response and the address that gave it, after waiting at rate limits.
    fn call<T>(&self, path: &str, call: Call, read: Reader<T>) -> Result<(T, &str), AskError> {
        let mut waited = Duration::ZERO;
        loop {
            let mut failures = Failures::default();
            if let Some(answer) = self.try_nodes(path, call, read, &mut failures)? {
                self.patience.iter().for_each(RatePatience::note_answer);
                return Ok(answer);
            }
            let Some((patience, limit)) = self.patience.as_ref().zip(failures.limit()) else {
                return Err(failures.error());
            };
            waited = waited.saturating_add(limit.pause);
            if !patience.wait(limit.pause, waited) {
                return Err(CallFailure::Refused(limit.text.clone()));
            }
        }
    }

    /// Sends a request to a URL. `left` is the rest of its deadline.
    fn send_to(&self, url: &str, call: Call, left: Duration) -> HttpResult {
        let get = |left| self.prepare(self.agent.get(url), left);
        let post = |kind| self.prepare(self.agent.post(url).content_type(kind), Some(left));
        match call {
            Call::Get(_) => get(Some(left)).call(),
            Call::Post(json, _) => post("application/json; charset=utf-8").send(json),
            // A node that refuses the key hangs up without reading the body, and its answer would be lost.
            Call::Upload(bytes, _) => post("application/octet-stream")
                .header("expect", "100-continue")
                .send(bytes),
            Call::Download(None) => get(Some(FILE_DEADLINE)).call(),
            Call::Download(Some(offset)) => get(Some(FILE_DEADLINE))
                .header("range", format!("bytes={offset}-"))
                .call(),
            Call::Stream => get(None).call(),
        }
    }

    /// Sends a request to one node, with its owner's key unless this client has a key.
    fn send(&self, address: &str, path: &str, call: Call, left: Duration) -> HttpResult {
        let find = || OwnerKey::find(address).filter(|_| self.key.is_none());
        let send_with = |owner: &Option<OwnerKey>, left| match owner {
            Some(owner) => {
                let url = url(&owner.address.to_string(), path);
                self.as_owner(owner).send_to(&url, call, left)
            }
            None => self.send_to(&url(address, path), call, left),
        };
        let (began, owner) = (Instant::now(), find());
        let response = send_with(&owner, left)?;
        if response.status() == StatusCode::UNAUTHORIZED {
            // The node may have started between the lookup and the request.
            let newer = find();
            if newer != owner {
                return send_with(&newer, left.saturating_sub(began.elapsed()));
            }
        }
        Ok(response)
    }

    /// A connection that is older than the key may lead to another account, which had the port while the node was
    /// down. So each key gets connections of its own.
    fn as_owner(&self, owner: &OwnerKey) -> Self {
        let mut agents = self.owner_agents.lock();
        let fresh = || (owner.key.clone(), direct_agent(None));
        let known = agents.entry(owner.address).or_insert_with(fresh);
        if known.0 != owner.key {
            *known = fresh();
        }
        Self {
            agent: known.1.clone(),
            key: Some(owner.key.clone()),
            ..self.clone()
        }
    }

    /// Tries each node once, until one succeeds or refuses for good.
    fn try_nodes<T>(
        &self,
        path: &str,
        call: Call,
        read: Reader<T>,
        failures: &mut Failures,
    ) -> Result<Option<(T, &str)>, AskError> {
        // A node may have applied a write even if its response was lost.
        let (changes, deadline) = match call {
            Call::Get(deadline) => (false, Some(deadline)),
            Call::Post(_, deadline) | Call::Upload(_, deadline) => (true, Some(deadline)),
            Call::Download(_) | Call::Stream => (false, None),
        };
        let (addresses, began) = (self.addresses()?, Instant::now());
        for address in addresses {
            let left = deadline.map_or(Duration::MAX, |deadline| {
                let left = deadline.saturating_sub(began.elapsed());
                match addresses.len() {
                    1 => left,
                    // Leave some time for the other addresses.
                    _ => left.min(deadline * 5 / 6),
                }
            });
            if left < Duration::from_millis(50) {
                failures.note(address, &"not asked, no time left");
                continue;
            }
            let mut response = match self.send(address, path, call, left) {
                Ok(response) => response,
                Err(error) => {
                    let failure = HttpFailure::from(error);
                    failures.maybe_applied |= changes && failure.may_have_arrived();
                    failures.no_response(address, &failure);
                    continue;
                }
            };
            let status = response.status();
            if status.is_success() {
                match read(response) {
                    Ok(answer) => return Ok(Some((answer, address))),
                    Err(error) => {
                        failures.maybe_applied |= changes;
                        failures.unreadable(address, &error.into());
                    }
                }
                continue;
            }
            let text = response.body_mut().read_to_string();
            let text = text.unwrap_or_else(|error| HttpFailure::from(error).to_string());
            if status == StatusCode::GONE {
                return Err(CallFailure::Forgotten(text));
            }
            // A conflict comes from the log, so it is final whatever earlier nodes did. Any other refusal only
            // describes this node.
            if status == StatusCode::CONFLICT || (is_refusal(status) && !failures.maybe_applied) {
                return Err(CallFailure::Refused(if text.is_empty() {
                    format!("{address} answered {status}; is it another version of riftmesh?")
                } else {
                    text
                }));
            }
            // Of a server's errors, only 503 guarantees that nothing was done.
            failures.maybe_applied |=
                changes && status != StatusCode::SERVICE_UNAVAILABLE && !status.is_client_error();
            failures.error_status(address, &response, text);
        }
        Ok(None)
    }
}

/// True if a retry will not help.
fn is_refusal(status: StatusCode) -> bool {
    status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS
}

/// Parses a JSON body. It has no size limit, because the request's deadline bounds it.
fn read_answer<T: DeserializeOwned>(mut response: HttpResponse) -> Result<T, ureq::Error> {
    let body = response.body_mut().with_config().limit(u64::MAX);
    Ok(serde_json::from_slice(&body.read_to_vec()?)?)
}

#[cfg(test)]
#[path = "http_tests.rs"]
mod tests;
