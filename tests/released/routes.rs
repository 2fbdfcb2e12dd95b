//! The released HTTP routes, with the paths and types of their JSON fields.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::fixtures::{
    FILES, THREE_VOTERS, renew_credential, restored, start, start_alone, stub_models, unpack,
};
use super::state::{retire_lost_nodes, upgrade};
use crate::machine::{Machine, eventually};

/// This match outlasts the test and needs no network file.
const LONG_MATCH: &str = concat!(
    r#"{"do":"evaluate","seed":1,"shape":"tiny","#,
    r#""candidate":"heuristic","opponent":"random","games":1000000}"#,
);

/// Returns true if `value` has a field in the notation of `answers.json`, such as `.voters[].name:str`.
///
/// A `*` stands for any key. A field recorded as `null` is optional, so it has to exist but may have any type.
fn has_field(value: &Value, field: &str) -> bool {
    if let Some(rest) = field.strip_prefix("[]") {
        return value.as_array().is_some_and(|items| {
            rest.is_empty() || items.iter().any(|item| has_field(item, rest))
        });
    }
    if let Some(rest) = field.strip_prefix('.') {
        let (key, rest) = rest.split_at(rest.find(['.', '[', '{', ':']).unwrap());
        let mut members = value.as_object().into_iter().flatten();
        return members
            .any(|(name, member)| (key == "*" || key == name) && has_field(member, rest));
    }
    match field {
        "{}" => value.is_object(),
        ":str" => value.is_string(),
        ":int" => value.is_i64() || value.is_u64(),
        ":bool" => value.is_boolean(),
        ":null" => true,
        _ => panic!("unknown type {field}"),
    }
}

#[test]
fn missing_fields_and_changed_types_are_detected() {
    let value = json!({"jobs": [{"id": "j1", "note": null}], "locks": []});
    for field in [".jobs[].id:str", ".jobs[].note:null", ".locks[]", ".*[]"] {
        assert!(has_field(&value, field), "{field}");
    }
    for field in [
        ".jobs[].id:int",
        ".jobs[].gone:null",
        ".jobs[].note:str",
        ".locks[]:str",
        ".locks{}",
    ] {
        assert!(!has_field(&value, field), "{field}");
    }
}

#[test]
fn every_released_route_answers_with_its_fields() {
    // The snapshot supplies models and finished jobs. Other fields need a follower, a running job and a ready job.
    let folder = unpack(&[THREE_VOTERS, FILES]);
    renew_credential(&folder, "cluster.credential");
    let mut first = restored(&folder, "a");
    stub_models(&first);
    start_alone(&mut first, "");
    retire_lost_nodes(&first);
    // The restored models have no holders.
    first.until_exit(0, "model import network");
    for key in ["running", "ready"] {
        let job =
            format!("--configuration hex8_2p --priority 255 --key {key} --payload {LONG_MATCH}");
        first.until_exit(0, &format!("job submit {job}"));
    }
    let mut second = Machine::with_data(&folder, "b");
    start(&mut second, &first.address(), "--slots 1");
    first.until_exit(0, "raft add-voter b");
    assert_fields(&[&first, &second]);
    upgrade(&first);
    assert_fields(&[&first, &second]);
}

/// Polls until every field has been seen, because some appear only after gossip or a progress report.
fn assert_fields(voters: &[&Machine]) {
    let mut missing: BTreeMap<String, BTreeSet<String>> =
        serde_json::from_str(include_str!("data/answers.json")).unwrap();
    eventually(|| {
        for (route, fields) in &mut missing {
            for voter in voters {
                let response = voter.get(route.strip_prefix("GET ").unwrap())?;
                fields.retain(|field| !has_field(&response, field));
            }
        }
        missing.retain(|_, fields| !fields.is_empty());
        missing
            .is_empty()
            .ok_or_else(|| format!("missing fields: {missing:#?}"))
    });
}
