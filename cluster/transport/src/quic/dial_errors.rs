//! Classifies connection errors as network failures or certificate rejections.

use quinn::ConnectionError;

use super::REJECTED;
use super::pool::DialFailure;

/// QUIC reports a TLS alert as this number plus the alert's code.
const TLS_ALERT_BASE: u64 = 0x100;

pub(super) fn classify(error: &ConnectionError) -> DialFailure {
    let rejection = match error {
        ConnectionError::TransportError(ours) => alert(ours.code.into())
            .map(meaning)
            .map(|text| format!("the peer's certificate was refused here: {text}")),
        ConnectionError::ConnectionClosed(theirs) => alert(theirs.error_code.into())
            .map(|alert| format!("the peer refused our certificate: {}", meaning(alert))),
        ConnectionError::ApplicationClosed(close) if close.error_code == REJECTED => {
            let reason = String::from_utf8_lossy(&close.reason);
            Some(format!("the peer rejected this node: {reason}"))
        }
        ConnectionError::VersionMismatch => Some(error.to_string()),
        _ => None,
    };
    let unreachable = || DialFailure::Unreachable(error.to_string());
    rejection.map_or_else(unreachable, DialFailure::Untrusted)
}

fn alert(code: u64) -> Option<u64> {
    code.checked_sub(TLS_ALERT_BASE)
        .filter(|alert| *alert < 0x100)
}

/// Returns the metric label of the reason if this node rejected the peer's certificate.
pub(super) fn refused_here(error: &ConnectionError) -> Option<&'static str> {
    match error {
        ConnectionError::TransportError(ours) => alert(ours.code.into()).map(label),
        _ => None,
    }
}

/// Returns the metric label of the reason if the peer rejected this node's certificate.
pub(super) fn refused_there(error: &ConnectionError) -> Option<&'static str> {
    match error {
        ConnectionError::ConnectionClosed(theirs) => alert(theirs.error_code.into()).map(label),
        _ => None,
    }
}

fn label(alert: u64) -> &'static str {
    match alert {
        42 | 43 | 46 => "not-a-node",
        44 => "revoked",
        45 => "expired",
        48 | 51 => "wrong-cluster",
        112 | 120 => "other-protocol",
        116 => "no-certificate",
        _ => "handshake",
    }
}

/// Describes a certificate-related TLS alert (RFC 8446 section 6).
fn meaning(alert: u64) -> String {
    match alert {
        42 | 43 | 46 => "it is not a valid node certificate".to_owned(),
        44 => "it was revoked".to_owned(),
        45 => "it has expired, or a clock is wrong".to_owned(),
        48 => "it was issued by another cluster's authority".to_owned(),
        51 => "its signature does not match this cluster's authority".to_owned(),
        112 | 120 => "it speaks another protocol or belongs to another cluster".to_owned(),
        116 => "none was shown".to_owned(),
        other => format!("TLS alert {other}"),
    }
}
