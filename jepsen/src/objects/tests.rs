//! Tests history parsing, and the checker against public histories with known verdicts.

use super::*;
use crate::verdict::Validity::{Invalid, Valid};

fn judged(text: &str, keys: Keys) -> Finding {
    let history = History::parse(text).unwrap();
    registers_are_linearizable(&history, keys, Budget::default())
}

/// A sample of Porcupine's etcd test histories. `porcupine/ORIGIN.md` gives their source and how to check the full set.
#[test]
fn public_histories_get_their_known_verdicts() {
    for (name, text, expected) in [
        ("000", include_str!("porcupine/etcd_000.log"), Invalid),
        ("002", include_str!("porcupine/etcd_002.log"), Valid),
        ("005", include_str!("porcupine/etcd_005.log"), Valid),
        ("099", include_str!("porcupine/etcd_099.log"), Invalid),
    ] {
        let finding = judged(text, Keys::None);
        assert_eq!(finding.validity, expected, "{name}: {finding}");
    }
}

/// Jepsen's own format has keys in values, no index, and omitted nil values.
#[test]
fn keyed_histories_are_split() {
    let text = "
{:process 0, :type :invoke, :f :write, :value [1 5]}
{:process 1, :type :invoke, :f :write, :value [2 6]}
{:process 0, :type :ok, :f :write, :value [1 5]}
{:process 1, :type :ok, :f :write, :value [2 6]}
{:process :nemesis, :type :info, :f :start}
{:process 0, :type :invoke, :f :read, :value [1 nil]}
{:process 0, :type :ok, :f :read, :value [1 5]}";
    let finding = judged(text, Keys::InValue);
    assert_eq!(finding.detail, "3 operations on 2 registers");
    let crossed = text.replace(":read, :value [1 5]", ":read, :value [1 6]");
    let finding = judged(&crossed, Keys::InValue);
    let expected = "no order explains Read(Some(6)), called at event 5";
    assert!(finding.detail.contains(expected), "{finding}");
}

/// 24 unacknowledged writes have too many orderings to try, so the search must skip those that were never observed.
#[test]
fn unobserved_writes_do_not_exhaust_the_budget() {
    let writes = (0..24).map(|number| {
        format!("{{:process {number}, :type :invoke, :f :write, :value {number}}}\n")
    });
    let read = "
{:process 90, :type :invoke, :f :read, :value nil}
{:process 90, :type :ok, :f :read, :value nil}
{:process 90, :type :invoke, :f :write, :value 70}
{:process 90, :type :ok, :f :write, :value 70}
{:process 90, :type :invoke, :f :read, :value nil}
{:process 90, :type :ok, :f :read, :value 7}";
    let text = writes.collect::<String>() + read;
    let finding = judged(&text, Keys::None);
    assert_eq!(finding.validity.to_string(), "valid", "{finding}");
}

#[test]
fn malformed_or_empty_history_is_unknown() {
    let text = "{:process 0, :type :invoke, :f :write, :value \"x\"}";
    let finding = judged(text, Keys::None);
    assert_eq!(finding.validity.to_string(), "unknown");
    let expected = "event 0: `\"x\"` is not a register value";
    assert!(finding.detail.starts_with(expected), "{finding}");
    assert_eq!(judged("", Keys::None).validity.to_string(), "unknown");
}
