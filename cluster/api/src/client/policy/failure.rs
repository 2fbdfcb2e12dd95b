//! Turns the errors of the HTTP and TLS libraries into causes in plain words.

use std::fmt;
use std::io::{self, ErrorKind};

use rustls::{CertificateError, InvalidMessage};

use super::trust::certificate_detail;

/// The reason why a request got no usable response. No text holds a part of the address, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HttpCause {
    /// The name lookup failed.
    #[error("its host name cannot be resolved")]
    UnknownHost,
    /// The operating system reported an error.
    #[error("{0}")]
    Network(ErrorKind),
    /// The deadline passed.
    #[error("it did not answer in time")]
    Timeout,
    /// The server hung up.
    #[error("it closed the connection")]
    Closed,
    /// The server answered the TLS handshake with something else.
    #[error("it does not speak TLS at this port")]
    NotTls,
    /// The TLS handshake failed for a reason other than the certificate.
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    /// No trusted authority has signed the certificate. The text says why some authorities could not be read.
    #[error("its certificate is not from a trusted authority{}", .0.as_ref().map_or_default(|why| format!(" ({why})")))]
    Untrusted(Option<String>),
    /// The certificate does not list the name in the address.
    #[error("its certificate does not list this host name or address")]
    WrongName,
    /// The certificate's end has passed.
    #[error("its certificate has expired")]
    Expired,
    /// The certificate's start is in the future.
    #[error("its certificate is not valid yet")]
    NotYetValid,
    /// The certificate has another defect.
    #[error("its certificate {0}")]
    BadCertificate(&'static str),
    /// The response is not HTTP.
    #[error("its answer is not valid HTTP")]
    NotHttp,
    /// The response is too large, or its body is not what was asked for.
    #[error("{0}")]
    BadBody(String),
    /// The address or a header cannot be put into a request.
    #[error("its address is not valid")]
    BadAddress,
    /// The proxy did not open a tunnel. The text is its status.
    #[error("it refused to connect ({0})")]
    ProxyRefused(String),
    /// A proxy variable holds no HTTP or HTTPS address.
    #[error("its address must be http://HOST:PORT or https://HOST:PORT; SOCKS is not supported")]
    UnusableProxy,
}

/// A request that got no usable response.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpFailure {
    /// The reason.
    pub cause: HttpCause,
    /// True if the cause lies with the proxy and not with the server.
    pub is_at_proxy: bool,
    pub(super) proxy: Option<&'static str>,
    pub(super) is_unsent: bool,
}

impl HttpFailure {
    pub(super) fn unsent(cause: HttpCause) -> Self {
        Self {
            cause,
            is_at_proxy: false,
            proxy: None,
            is_unsent: true,
        }
    }

    /// Classifies an error that came before the connection was ready.
    pub(super) fn of_connecting(error: ureq::Error) -> Self {
        Self {
            is_unsent: true,
            ..error.into()
        }
    }

    /// False if the request was definitely not sent.
    pub fn may_have_arrived(&self) -> bool {
        !self.is_unsent
    }

    /// Wraps the failure so that it passes through the HTTP library unchanged.
    pub(super) fn wrapped(self) -> ureq::Error {
        ureq::Error::Other(Box::new(self))
    }
}

impl fmt::Display for HttpFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.proxy, self.is_at_proxy) {
            (Some(variable), true) => write!(f, "the proxy in {variable} failed: {}", self.cause),
            (Some(variable), false) => write!(f, "{}, through the proxy in {variable}", self.cause),
            (None, _) => self.cause.fmt(f),
        }
    }
}

impl std::error::Error for HttpFailure {}

impl From<ureq::Error> for HttpFailure {
    fn from(error: ureq::Error) -> Self {
        use ureq::Error as E;
        let cause = match error {
            E::Other(other) => match other.downcast::<Self>() {
                Ok(failure) => return *failure,
                Err(_) => HttpCause::NotHttp,
            },
            E::BadUri(_) | E::Http(_) => return Self::unsent(HttpCause::BadAddress),
            E::Timeout(_) => HttpCause::Timeout,
            E::Io(error) => of_io(&error),
            E::Rustls(error) => of_tls(&error),
            E::ConnectionFailed => HttpCause::Network(ErrorKind::ConnectionRefused),
            E::ConnectProxyFailed(reason) => {
                // The library writes the status twice, with a slash in between.
                HttpCause::ProxyRefused(reason.rsplit('/').next().unwrap_or_default().to_owned())
            }
            E::BodyExceedsLimit(bytes) => {
                HttpCause::BadBody(format!("it is longer than {bytes} bytes"))
            }
            E::Json(error) => HttpCause::BadBody(format!("it is not the expected JSON: {error}")),
            E::TooManyRedirects | E::RedirectFailed => {
                HttpCause::BadBody("it redirects the request".to_owned())
            }
            _ => HttpCause::NotHttp,
        };
        Self {
            is_unsent: false,
            ..Self::unsent(cause)
        }
    }
}

fn of_io(error: &io::Error) -> HttpCause {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref());
    match (tls, error.kind()) {
        (Some(tls), _) => of_tls(tls),
        (None, ErrorKind::TimedOut | ErrorKind::WouldBlock) => HttpCause::Timeout,
        (None, ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
            HttpCause::Closed
        }
        (None, kind) => HttpCause::Network(kind),
    }
}

fn of_tls(error: &rustls::Error) -> HttpCause {
    match error {
        rustls::Error::InvalidCertificate(error) => of_certificate(error),
        rustls::Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => HttpCause::NotTls,
        rustls::Error::PeerIncompatible(_) => {
            HttpCause::Handshake("it offers no TLS 1.2 or 1.3 with a modern cipher".to_owned())
        }
        other => HttpCause::Handshake(other.to_string()),
    }
}

fn of_certificate(error: &CertificateError) -> HttpCause {
    use CertificateError as E;
    match (error, certificate_detail(error)) {
        // A bad signature usually comes from another authority of the same name.
        (E::UnknownIssuer | E::BadSignature, _) | (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            HttpCause::Untrusted(None)
        }
        (E::NotValidForName | E::NotValidForNameContext { .. }, _) => HttpCause::WrongName,
        (E::Expired | E::ExpiredContext { .. }, _) => HttpCause::Expired,
        (E::NotValidYet | E::NotValidYetContext { .. }, _) => HttpCause::NotYetValid,
        (E::InvalidPurpose | E::InvalidPurposeContext { .. }, _) => {
            HttpCause::BadCertificate("is not meant for servers")
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => HttpCause::BadCertificate(
            "has X.509 version 1; version 3 with a subjectAltName is needed",
        ),
        _ => HttpCause::BadCertificate(
            "is malformed, or uses an algorithm or extension that is not supported",
        ),
    }
}
