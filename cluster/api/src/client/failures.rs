//! Collects what went wrong at each node, and sums it up with advice.

use std::fmt::Display;
use std::time::Duration;

use ureq::http::{Response, StatusCode};

use super::policy::{HttpCause, HttpFailure, retry_after};
use super::{AskError, CallFailure};

/// The shortest pause at a rate limit, and the pause if the response names none.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// A response with the status 429 Too Many Requests.
pub(super) struct ReachedLimit {
    pub pause: Duration,
    pub text: String,
}

/// The failures collected while trying nodes in turn.
#[derive(Default)]
pub(super) struct Failures {
    lines: String,
    /// True if some node may have applied the request.
    pub maybe_applied: bool,
    /// True if some node responded, though not successfully.
    answered: bool,
    /// True if some node responded with 503 Service Unavailable.
    unavailable: bool,
    /// The limit that ends first.
    limit: Option<ReachedLimit>,
    /// The advice for the first failure that a running node would not mend.
    advice: Option<&'static str>,
}

impl Failures {
    pub fn note(&mut self, address: &str, what: &dyn Display) {
        self.lines.push_str(&format!("  {address}: {what}\n"));
    }

    pub fn no_response(&mut self, address: &str, failure: &HttpFailure) {
        self.advice = self.advice.or_else(|| advice(&failure.cause));
        self.note(address, failure);
    }

    /// Records a response with an error status.
    pub fn error_status<B>(&mut self, address: &str, response: &Response<B>, text: String) {
        let status = response.status();
        self.answered = true;
        self.unavailable |= status == StatusCode::SERVICE_UNAVAILABLE;
        self.note(address, &format!("{status}: {text}"));
        let pause = retry_after(response).unwrap_or_default().max(PAUSE_MIN);
        if status == StatusCode::TOO_MANY_REQUESTS
            && self.limit.as_ref().is_none_or(|known| pause < known.pause)
        {
            let text = format!("{address} has a rate limit: {text}");
            self.limit = Some(ReachedLimit { pause, text });
        }
    }

    /// Records a response whose body could not be read.
    pub fn unreadable(&mut self, address: &str, failure: &HttpFailure) {
        self.answered = true;
        self.note(address, &format!("its answer cannot be read: {failure}"));
    }

    /// Returns the limit after which the request can be sent again. An unknown outcome must reach the caller instead.
    pub fn limit(&self) -> Option<&ReachedLimit> {
        self.limit.as_ref().filter(|_| !self.maybe_applied)
    }

    pub fn error(&self) -> AskError {
        let lines = self.lines.trim_end();
        if self.maybe_applied {
            return CallFailure::Unknown(format!("nodes tried:\n{lines}"));
        }
        let why = match (self.unavailable, self.answered) {
            (true, _) => {
                "nodes answered, but none can do this now; if there is no leader, `riftmesh quorum` shows which voters are missing:"
            }
            (false, true) if self.limit.is_some() => "the key has reached a limit:",
            (false, true) => "nodes gave unexpected answers:",
            (false, false) => self
                .advice
                .unwrap_or("no node answered; is the cluster running?"),
        };
        CallFailure::Unavailable(format!("{why}\n{lines}"))
    }
}

fn advice(cause: &HttpCause) -> Option<&'static str> {
    Some(match cause {
        HttpCause::UnknownHost => "a host name is not known; check --addr or RIFTMESH_ADDR:",
        HttpCause::NotTls => {
            "a port does not speak TLS; leave out https://, or use the --api port:"
        }
        HttpCause::Untrusted(_) => {
            "a node's certificate is not trusted; give --ca the output of\n`riftmesh cert authority`, or the node's --api-cert or its authority:"
        }
        HttpCause::WrongName => {
            "a node's certificate is for other names; use one of those, or add\nthis one with --api-name or to the subjectAltName of --api-cert:"
        }
        HttpCause::Expired | HttpCause::NotYetValid => {
            "a node's certificate is not valid now; check this machine's clock,\nor renew the node's --api-cert:"
        }
        HttpCause::BadCertificate(_) => {
            "a node's certificate cannot be used; give the node another --api-cert:"
        }
        HttpCause::Handshake(_) | HttpCause::NotHttp => {
            "something else than a node answered; check the port in --addr:"
        }
        _ => return None,
    })
}
