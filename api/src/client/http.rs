//! The HTTP client. It tries nodes in turn under one overall deadline.

use std::io::{BufRead, BufReader, ErrorKind};
use std::time::{Duration, Instant};

use riftmesh_base::TraceId;
use riftmesh_userio::path::parse_path;
use serde::Serialize;
use serde::de::DeserializeOwned;
use ureq::tls::{RootCerts, TlsConfig};

use super::access::from_variable;
use super::address::{is_private, url};
use super::{CA_VARIABLE, CallFailure, KEY_VARIABLE, TrustRoots, parse_addresses, read_key};
use crate::answers::Envelope;
use crate::keys::ApiKey;
use crate::orders::{Order, OrderAnswer, OrderId, OrderMark, OrderRequest};
use crate::trace::{inherited_or_new, traceparent};

/// The overall deadline of a call, across all nodes.
const DEADLINE: Duration = Duration::from_millis(1_900);
/// The deadline of an upload or download.
const FILE_DEADLINE: Duration = Duration::from_secs(60);
/// The deadline for fetching the [`OrderMark`] of a new order.
const MARK_TIMEOUT: Duration = Duration::from_millis(200);
/// The connect timeout for each node.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The message of rustls for a rejected certificate, which reaches this crate only as an I/O error.
const BAD_CERTIFICATE: &str = "invalid peer certificate";

/// The error of an HTTP call.
pub type AskError = CallFailure<String>;

type HttpResult = Result<ureq::http::Response<ureq::Body>, ureq::Error>;

/// The failures collected while trying nodes in turn.
#[derive(Default)]
struct Failures {
    lines: String,
    /// True if some node may have applied the request.
    maybe_applied: bool,
    /// True if some node responded, though not successfully.
    answered: bool,
    /// True if some node responded with 503 Service Unavailable.
    unavailable: bool,
    /// True if some node responded with 429 Too Many Requests.
    limited: bool,
}

impl Failures {
    fn note(&mut self, address: &str, what: &dyn std::fmt::Display) {
        self.lines.push_str(&format!("  {address}: {what}\n"));
    }

    /// Records a response with an error status.
    fn error_status(&mut self, address: &str, status: ureq::http::StatusCode, text: &str) {
        self.answered = true;
        self.limited |= status == LIMITED;
        self.unavailable |= status == UNAVAILABLE;
        self.note(address, &format!("{status}: {text}"));
    }

    /// Records a response whose body could not be read.
    fn unreadable(&mut self, address: &str, error: &dyn std::fmt::Display) {
        self.answered = true;
        self.note(address, &format!("its answer cannot be read: {error}"));
    }

    fn error(self) -> AskError {
        let lines = self.lines.trim_end();
        if self.maybe_applied {
            return CallFailure::Unknown(format!("nodes tried:\n{lines}"));
        }
        let why = match (self.unavailable, self.answered) {
            (true, _) => {
                "nodes answered, but none can do this now; if there is no leader, `riftmesh quorum` shows which voters are missing:"
            }
            (false, true) if self.limited => "the key has reached a limit:",
            (false, false) if lines.contains(BAD_CERTIFICATE) => {
                "a node's certificate is not trusted; give --ca the output of `riftmesh cert authority`, and use a name that the certificate lists:"
            }
            (false, true) => "nodes gave unexpected answers:",
            (false, false) => "no node answered; is the cluster running?",
        };
        CallFailure::Unavailable(format!("{why}\n{lines}"))
    }
}

/// True if the request was definitely not sent.
fn was_never_sent(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Io(io) if io.to_string().starts_with(BAD_CERTIFICATE) => true,
        ureq::Error::Io(io) => matches!(
            io.kind(),
            ErrorKind::ConnectionRefused
                | ErrorKind::HostUnreachable
                | ErrorKind::NetworkUnreachable
                | ErrorKind::AddrNotAvailable
        ),
        ureq::Error::ConnectionFailed
        | ureq::Error::HostNotFound
        | ureq::Error::BadUri(_)
        | ureq::Error::Timeout(ureq::Timeout::Connect | ureq::Timeout::Resolve) => true,
        _ => false,
    }
}

/// A client of the HTTP API that every node serves. Queries and orders return or fail within two seconds.
#[derive(Debug, Clone)]
pub struct Asker {
    /// The `host:port` of each node, or the error from parsing the addresses.
    addresses: Result<Vec<String>, String>,
    agent: ureq::Agent,
    key: Option<ApiKey>,
    trace: TraceId,
}

impl Asker {
    /// Creates a client that tries these addresses in order until one responds. They are parsed by [`parse_addresses`].
    /// If one is invalid, every call is refused with the parse error.
    pub fn new(addresses: &[String]) -> Self {
        Self {
            addresses: parse_addresses(&addresses.join(",")),
            agent: agent(RootCerts::WebPki),
            key: None,
            trace: inherited_or_new(),
        }
    }

    /// Like [`Asker::new`], with the key in `RIFTMESH_KEY` and the authorities in the file `RIFTMESH_CA`, where set.
    ///
    /// # Errors
    /// Names the variable whose value is invalid.
    pub fn from_env(addresses: &[String]) -> Result<Self, String> {
        let mut asker = Self::new(addresses);
        asker.key = from_variable(KEY_VARIABLE, read_key)?;
        Ok(
            match from_variable(CA_VARIABLE, |path| TrustRoots::read(&parse_path(path)?))? {
                Some(roots) => asker.with_roots(&roots),
                None => asker,
            },
        )
    }

    /// Sends `key` with every request. Calls are then refused unless each address is `https://` or loopback.
    #[must_use]
    pub fn with_key(mut self, key: ApiKey) -> Self {
        self.key = Some(key);
        self
    }

    /// Trusts these certificate authorities instead of the public ones.
    #[must_use]
    pub fn with_roots(mut self, roots: &TrustRoots) -> Self {
        self.agent = agent(roots.0.clone());
        self
    }

    /// Returns the trace id under which nodes log this client's requests.
    pub fn trace(&self) -> TraceId {
        self.trace
    }

    fn with_headers<B>(&self, request: ureq::RequestBuilder<B>) -> ureq::RequestBuilder<B> {
        let request = request.header("traceparent", traceparent(self.trace));
        match &self.key {
            Some(key) => request.header("authorization", format!("Bearer {}", key.to_text())),
            None => request,
        }
    }

    /// Adds the headers and the deadline to a request.
    fn prepare<B>(
        &self,
        request: ureq::RequestBuilder<B>,
        left: Duration,
    ) -> ureq::RequestBuilder<B> {
        let connect = connect_timeout(&request).min(left);
        let config = self
            .with_headers(request)
            .config()
            .timeout_global(Some(left));
        config.timeout_connect(Some(connect)).build()
    }

    fn addresses(&self) -> Result<&[String], AskError> {
        let addresses = self.addresses.as_deref();
        let addresses = addresses.map_err(|wrong| CallFailure::Refused(wrong.clone()))?;
        match addresses
            .iter()
            .find(|address| self.key.is_some() && !is_private(address))
        {
            Some(address) => Err(CallFailure::Refused(format!(
                "the key would travel to {address} unencrypted; write https://{address} if that is a node's --api address"
            ))),
            None => Ok(addresses),
        }
    }

    /// Sends `GET path`, such as `/v1/status`, and returns the response.
    ///
    /// # Errors
    /// See [`CallFailure`].
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Envelope<T>, AskError> {
        self.get_within(path, DEADLINE)
    }

    /// Like [`Asker::get`], but with another deadline, for responses of many megabytes.
    ///
    /// # Errors
    /// See [`CallFailure`].
    pub fn get_within<T: DeserializeOwned>(
        &self,
        path: &str,
        deadline: Duration,
    ) -> Result<Envelope<T>, AskError> {
        self.try_nodes(
            |agent, url, left| self.prepare(agent.get(url), left).call(),
            path,
            false,
            deadline,
        )
    }

    /// Like [`Asker::get`], but also returns a client that talks only to the node that responded.
    ///
    /// # Errors
    /// See [`CallFailure`].
    pub fn get_and_pin<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<(Envelope<T>, Self), AskError> {
        let (envelope, address) = self.first_response(
            |agent, url, left| self.prepare(agent.get(url), left).call(),
            path,
            false,
            DEADLINE,
        )?;
        let pinned = Self {
            addresses: Ok(vec![address.to_owned()]),
            ..self.clone()
        };
        Ok((envelope, pinned))
    }

    /// Sends `POST path` with a JSON body. The request must be idempotent, because it is resent to the next node if one
    /// does not respond. Use [`Asker::order`] for orders.
    ///
    /// # Errors
    /// See [`CallFailure`].
    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Envelope<T>, AskError> {
        self.try_nodes(
            |agent, url, left| self.prepare(agent.post(url), left).send_json(body),
            path,
            true,
            DEADLINE,
        )
    }

    /// Returns an id for a new order. If a node responds quickly, the id includes an [`OrderMark`], which prevents a
    /// second execution even after the cluster has forgotten the order.
    pub fn new_id(&self, order: &Order) -> OrderId {
        // A stale read is enough, because any index that it returns precedes the order.
        let response: Result<Envelope<OrderMark>, _> = self.try_nodes(
            |agent, url, left| self.prepare(agent.get(url), left).call(),
            "/v1/orders?read=stale",
            false,
            MARK_TIMEOUT,
        );
        let mark = response.map(|envelope| envelope.answer).unwrap_or_default();
        OrderId::new(rand::random(), order).marked(mark)
    }

    /// Sends `POST path` with a binary body. The request must be idempotent, because it is resent to the next node if
    /// one does not respond.
    ///
    /// # Errors
    /// See [`CallFailure`].
    pub fn upload<T: DeserializeOwned>(
        &self,
        path: &str,
        bytes: &[u8],
    ) -> Result<Envelope<T>, AskError> {
        self.try_nodes(
            |agent, url, left| {
                let request = agent.post(url).content_type("application/octet-stream");
                self.prepare(request, left).send(bytes)
            },
            path,
            true,
            FILE_DEADLINE,
        )
    }

    /// Sends an order. Retries with the same id are deduplicated.
    ///
    /// # Errors
    /// See [`CallFailure`].
    pub fn order(&self, id: OrderId, order: &Order) -> Result<Envelope<OrderAnswer>, AskError> {
        let path = format!("/v1/orders{}", id.mark());
        self.post(&path, &OrderRequest::new(id, order.clone()))
    }

    /// Downloads `path`, at most `max` bytes, from the first node that serves it.
    ///
    /// # Errors
    /// See [`CallFailure`].
    pub fn download(&self, path: &str, max: u64) -> Result<Vec<u8>, AskError> {
        let addresses = self.addresses()?;
        let mut failures = Failures::default();
        for address in addresses {
            let request = self.agent.get(url(address, path));
            let read = self
                .prepare(request, FILE_DEADLINE)
                .call()
                .and_then(|mut response| {
                    let status = response.status();
                    let body = response.body_mut().with_config().limit(max);
                    Ok((status, body.read_to_vec()?))
                });
            match read {
                Ok((status, bytes)) if status.is_success() => return Ok(bytes),
                Ok((status, text)) => {
                    let text = String::from_utf8_lossy(&text);
                    if is_refusal(status) && !text.is_empty() {
                        return Err(CallFailure::Refused(text.into_owned()));
                    }
                    failures.error_status(address, status, &text);
                }
                Err(error) => failures.note(address, &error),
            }
        }
        Err(failures.error())
    }

    /// Opens a streaming response from the first node that accepts the request. Reading has no deadline.
    ///
    /// # Errors
    /// See [`CallFailure`].
    pub fn stream(&self, path: &str) -> Result<impl BufRead + use<>, AskError> {
        let addresses = self.addresses()?;
        let mut failures = Failures::default();
        for address in addresses {
            let request = self.agent.get(url(address, path));
            let connect = connect_timeout(&request);
            let request = self
                .with_headers(request)
                .config()
                .timeout_connect(Some(connect));
            match request.build().call() {
                Ok(response) if response.status().is_success() => {
                    let body = response.into_body();
                    return Ok(BufReader::new(body.into_reader()));
                }
                Ok(mut response) => {
                    let text = response.body_mut().read_to_string().unwrap_or_default();
                    if is_refusal(response.status()) && !text.is_empty() {
                        return Err(CallFailure::Refused(text));
                    }
                    failures.error_status(address, response.status(), &text);
                }
                Err(error) => failures.note(address, &error),
            }
        }
        Err(failures.error())
    }

    /// Tries the nodes in turn and returns the first successful response. `changes` marks a write, which a node may
    /// have applied even if its response was lost.
    fn try_nodes<T: DeserializeOwned>(
        &self,
        call: impl Fn(&ureq::Agent, &str, Duration) -> HttpResult,
        path: &str,
        changes: bool,
        deadline: Duration,
    ) -> Result<Envelope<T>, AskError> {
        Ok(self.first_response(call, path, changes, deadline)?.0)
    }

    /// Like [`Self::try_nodes`], but also returns the address that responded.
    fn first_response<T: DeserializeOwned>(
        &self,
        call: impl Fn(&ureq::Agent, &str, Duration) -> HttpResult,
        path: &str,
        changes: bool,
        deadline: Duration,
    ) -> Result<(Envelope<T>, &str), AskError> {
        let addresses = self.addresses()?;
        let end = Instant::now() + deadline;
        let mut failures = Failures::default();
        for address in addresses {
            let left = end.saturating_duration_since(Instant::now());
            let left = match addresses.len() {
                1 => left,
                // Leave some time for the other addresses.
                _ => left.min(deadline * 5 / 6),
            };
            if left < Duration::from_millis(50) {
                failures.note(address, &"not asked, no time left");
                continue;
            }
            let mut response = match call(&self.agent, &url(address, path), left) {
                Ok(response) => response,
                Err(error) => {
                    failures.maybe_applied |= changes && !was_never_sent(&error);
                    failures.note(address, &error);
                    continue;
                }
            };
            let status = response.status();
            if status.is_success() {
                match read_answer(&mut response) {
                    Ok(answer) => return Ok((answer, address)),
                    Err(error) => {
                        failures.maybe_applied |= changes;
                        failures.unreadable(address, &error);
                    }
                }
                continue;
            }
            let text = response.body_mut().read_to_string();
            let text = text.unwrap_or_else(|error| error.to_string());
            if status == GONE {
                return Err(CallFailure::Forgotten(text));
            }
            // A conflict comes from the log, so it is final whatever earlier nodes did. Any other refusal only
            // describes this node.
            if status == CONFLICT || (is_refusal(status) && !failures.maybe_applied) {
                return Err(CallFailure::Refused(match text.is_empty() {
                    true => {
                        format!("{address} answered {status}; is it another version of riftmesh?")
                    }
                    false => text,
                }));
            }
            failures.maybe_applied |= changes && status != UNAVAILABLE && !status.is_client_error();
            failures.error_status(address, status, &text);
        }
        Err(failures.error())
    }
}

/// The only status that guarantees that nothing was done and that another node may succeed.
const UNAVAILABLE: ureq::http::StatusCode = ureq::http::StatusCode::SERVICE_UNAVAILABLE;
const CONFLICT: ureq::http::StatusCode = ureq::http::StatusCode::CONFLICT;
const LIMITED: ureq::http::StatusCode = ureq::http::StatusCode::TOO_MANY_REQUESTS;
const GONE: ureq::http::StatusCode = ureq::http::StatusCode::GONE;

/// True if a retry will not help.
fn is_refusal(status: ureq::http::StatusCode) -> bool {
    status.is_client_error() && status != LIMITED
}

/// Parses a JSON body. It has no size limit, because the request's deadline bounds it.
fn read_answer<T: DeserializeOwned>(
    response: &mut ureq::http::Response<ureq::Body>,
) -> Result<T, ureq::Error> {
    let body = response.body_mut().with_config().limit(u64::MAX);
    Ok(serde_json::from_slice(&body.read_to_vec()?)?)
}

fn agent(roots: RootCerts) -> ureq::Agent {
    let config = ureq::Agent::config_builder()
        .http_status_as_error(false)
        // Ignore proxies from the environment. Nodes are on the local network, which a web proxy may not reach, and
        // the proxy could read every order.
        .proxy(None)
        .tls_config(TlsConfig::builder().root_certs(roots).build())
        .build();
    config.into()
}

fn connect_timeout<B>(request: &ureq::RequestBuilder<B>) -> Duration {
    match request.uri_ref().and_then(|uri| uri.scheme_str()) {
        // The TLS handshake takes a second round trip.
        Some("https") => 2 * CONNECT_TIMEOUT,
        _ => CONNECT_TIMEOUT,
    }
}

#[cfg(test)]
#[path = "http_tests.rs"]
mod tests;
