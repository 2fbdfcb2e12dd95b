//! Tests how the client classifies error responses and missing responses.

use std::assert_matches;
use std::net::TcpListener;

use serde_json::Value;

use super::*;

#[path = "fake_node.rs"]
mod fake_node;
use fake_node::fake_node as node;

/// Returns a local address whose port is closed.
/// Its host differs from that of the fake nodes, one of which may get the same port.
fn closed_port() -> String {
    let listener = TcpListener::bind("127.0.0.2:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

fn outcome(of: Result<Envelope<Value>, AskError>) -> &'static str {
    match of.unwrap_err() {
        CallFailure::Refused(_) => "refused",
        CallFailure::Unavailable(_) => "unavailable",
        CallFailure::Unknown(_) => "unknown",
        CallFailure::Forgotten(_) => "forgotten",
    }
}

/// A refusal is final unless an earlier node may have applied the order. A refusal from the log is always final,
/// whichever node proposed the order.
#[test]
fn unknown_outcome_outlasts_later_refusals() {
    const INVALID: Option<&str> = Some("400 Bad Request");
    const LOG: Option<&str> = Some("409 Conflict");
    const NO_LEADER: Option<&str> = Some("503 Service Unavailable");
    const NOT_KNOWN: Option<&str> = Some("504 Gateway Timeout");
    const FORGOTTEN: Option<&str> = Some("410 Gone");
    let cases = [
        (vec![node(INVALID)], "refused"),
        (vec![closed_port(), node(INVALID)], "refused"),
        (vec![node(NO_LEADER), node(INVALID)], "refused"),
        (vec![node(None), node(INVALID)], "unknown"),
        (vec![node(NOT_KNOWN), node(INVALID)], "unknown"),
        (vec![node(NOT_KNOWN), node(LOG)], "refused"),
        (vec![node(NOT_KNOWN), node(NO_LEADER)], "unknown"),
        (vec![node(NOT_KNOWN), node(FORGOTTEN)], "forgotten"),
        (vec![closed_port(), node(NO_LEADER)], "unavailable"),
    ];
    for (nodes, expected) in cases {
        let posted = ApiClient::new(&nodes).post("/v1/orders", &());
        assert_eq!(outcome(posted), expected, "{nodes:?}");
    }
    // A query changes nothing, so its outcome is never unknown.
    let asked = |nodes: &[String]| outcome(ApiClient::new(nodes).get("/v1/status"));
    assert_eq!(asked(&[node(None)]), "unavailable");
    assert_eq!(asked(&[node(NOT_KNOWN), node(INVALID)]), "refused");
}

/// "Is the cluster running?" sends the user looking for dead processes, so it is only asked if nothing has responded.
#[test]
fn the_error_says_whether_any_node_has_responded() {
    let no_leader = node(Some("503 Service Unavailable"));
    for (nodes, expected) in [
        (vec![closed_port(), no_leader], "`riftmesh quorum`"),
        (vec![node(Some("200 OK"))], "nodes gave unexpected answers"),
        (vec![closed_port()], "is the cluster running?"),
    ] {
        let asked = ApiClient::new(&nodes).get::<Value>("/v1/queue");
        let error = asked.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(error.contains("running?"), expected.contains("running?"));
    }
}

/// An invalid address fails the first call, before any node is contacted.
#[test]
fn a_wrong_address_is_refused() {
    let client = ApiClient::new(&["::1:7900".to_owned()]);
    let refused = client.get::<Value>("/v1/status").unwrap_err();
    let right = |why: &String| why.contains("write [::1]:7900");
    assert_matches!(&refused, CallFailure::Refused(why) if right(why),
        "{refused}");
}

/// The handshake fails before the request is sent, so a write is definitely not applied.
#[test]
fn https_at_a_plain_port_is_named_and_changes_nothing() {
    let plain = format!("https://{}", node(Some("400 Bad Request")));
    let posted = ApiClient::new(&[plain]).post::<Value>("/v1/orders", &());
    assert_matches!(&posted, Err(CallFailure::Unavailable(why)) if why.contains("leave out https://"));
}

#[test]
fn a_rate_limit_is_final_only_when_patience_has_run_out() {
    const LIMITED: Option<&str> = Some("429 Too Many Requests\r\nretry-after: 600");
    let patience = RatePatience::new(Duration::from_secs(5), Duration::MAX, |_| ());
    let post = |nodes: &[String], patience: Option<&RatePatience>| {
        let client = ApiClient::new(nodes).with_patience(patience.cloned());
        outcome(client.post("/v1/orders", &()))
    };
    assert_eq!(post(&[node(LIMITED)], None), "unavailable");
    for (first, expected) in [(closed_port(), "refused"), (node(None), "unknown")] {
        assert_eq!(post(&[first, node(LIMITED)], Some(&patience)), expected);
    }
}
