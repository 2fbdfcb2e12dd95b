//! Turns effects and observations into events.

use std::collections::BTreeSet;

use riftmesh_api::answers::MeshLine;
use riftmesh_api::dates::rfc3339;
use riftmesh_api::event_history::{EventKind, StoredEvent};
use riftmesh_api::problem::ProblemEntry;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{ApiKeyId, Millis, NodeId, Term};
use riftmesh_statemachine::trust::TrustEvent;
use riftmesh_statemachine::trust::keys::KeyRecord;
use riftmesh_statemachine::{Effect, State};
use serde_json::{Value, json};

use crate::monitoring::metrics::jobs::JobContext;

/// Returns an event that concerns no node.
pub fn event(time: Millis, kind: EventKind, what: &str, text: String) -> StoredEvent {
    StoredEvent {
        unix_ms: time,
        date: rfc3339(time),
        kind,
        what: what.to_owned(),
        index: None,
        node: None,
        name: None,
        text,
        detail: Value::Null,
    }
}

/// Returns an event that this voter has just observed about a node.
pub fn observed(node: NodeId, kind: EventKind, what: &str, words: &str) -> StoredEvent {
    let mut event = event(wall_clock(), kind, what, format!("{node} {words}"));
    event.node = Some(node);
    event
}

/// Marks a period in which events may be missing.
pub fn gap(from: Millis, until: Millis, reason: &str) -> StoredEvent {
    let text = format!("earlier events may be missing: {reason}; try another voter");
    StoredEvent {
        detail: json!({ "from_unix_ms": from }),
        ..event(until, EventKind::Gap, "gap", text)
    }
}

/// Returns the text of an effect, with the names of the API keys that it is about.
pub fn effect_text(effect: &Effect, state: &State) -> String {
    let keys = match *effect {
        Effect::Trust(TrustEvent::KeyCreated { id } | TrustEvent::KeyRevoked { id }) => vec![id],
        Effect::Trust(TrustEvent::KeyRotated { old, new }) => vec![old, new],
        _ => Vec::new(),
    };
    keys.into_iter().fold(effect.to_string(), |text, id| {
        let name = state.api_keys().name(id).unwrap_or_default();
        text.replacen(&id.to_string(), &key_label(id, name), 1)
    })
}

/// Names need not be unique, so the id stays.
fn key_label(id: ApiKeyId, name: &str) -> String {
    match name {
        "" => id.to_string(),
        _ => format!("{name} ({id})"),
    }
}

/// Describes an order that was given with `key` at `node`, and carried out.
pub fn key_use(time: Millis, key: &KeyRecord, node: NodeId, order: &str) -> StoredEvent {
    let text = format!("key {} at {node}: {order}", key_label(key.id, &key.name));
    StoredEvent {
        node: Some(node),
        detail: json!({ "key": key.id, "key_name": key.name, "order": order }),
        ..event(time, EventKind::Trust, "key-used", text)
    }
}

pub fn effect(
    time: Millis,
    effect: &Effect,
    text: String,
    job: Option<&JobContext>,
) -> StoredEvent {
    let (what, detail) = match effect {
        Effect::Trust(inner) => split_variant(json!(inner)),
        _ => split_variant(json!(effect)),
    };
    // Only its tenant may read the error of a task.
    let attempt = job.and_then(|job| job.kind.and(job.attempt.as_ref()));
    let text = match (effect, attempt) {
        (Effect::JobFailed { .. }, Some(attempt)) => format!("{text}: {}", attempt.end),
        _ => text,
    };
    let named = detail["node"].as_str().and_then(|id| id.parse().ok());
    StoredEvent {
        node: job.and_then(|job| job.node).or(named),
        detail,
        ..event(time, kind_of(effect, &what), &what, text)
    }
}

pub fn mesh(line: MeshLine, now: Millis) -> StoredEvent {
    let MeshLine::Seen {
        at,
        node,
        name,
        what,
        ..
    } = line
    else {
        return gap(now, now, "the mesh changed too fast");
    };
    let (variant, detail) = split_variant(json!(what));
    let text = format!("{node} {what}");
    StoredEvent {
        node: Some(node),
        name: Some(name).filter(|name| !name.is_empty()),
        detail,
        ..event(at, EventKind::Mesh, &format!("member-{variant}"), text)
    }
}

pub fn leader((node, term): (NodeId, Term), leads: bool) -> StoredEvent {
    let (what, words) = if leads {
        ("leader-found", &*format!("leads in term {}", term.0))
    } else {
        ("leader-lost", "is no longer known to lead")
    };
    let mut event = observed(node, EventKind::Leader, what, words);
    event.detail = json!({ "term": term });
    event
}

/// Describes the problems that ended or began between two checks.
pub fn problems(time: Millis, before: &[ProblemEntry], now: &[ProblemEntry]) -> Vec<StoredEvent> {
    let describe = |problem: &ProblemEntry, what, text| StoredEvent {
        detail: json!({ "code": problem.code, "subject": problem.subject }),
        ..event(time, EventKind::Problem, what, text)
    };
    let ended = only_in(before, now).into_iter().map(|problem| {
        let text = format!("{} is over for {}", problem.code, problem.subject);
        describe(problem, "problem-ended", text)
    });
    let began = only_in(now, before).into_iter().map(|problem| {
        let text = format!("{}: {}", problem.code, problem.summary);
        describe(problem, "problem-began", text)
    });
    ended.chain(began).collect()
}

fn only_in<'a>(these: &'a [ProblemEntry], others: &[ProblemEntry]) -> Vec<&'a ProblemEntry> {
    let others: BTreeSet<_> = others.iter().map(|one| (one.code, &one.subject)).collect();
    let is_new = |one: &&ProblemEntry| !others.contains(&(one.code, &one.subject));
    these.iter().filter(is_new).collect()
}

/// Splits the JSON of an enum into the variant's name and its fields.
pub fn split_variant(value: Value) -> (String, Value) {
    match value {
        Value::Object(variant) => variant.into_iter().next().unwrap_or_default(),
        name => (name.as_str().unwrap_or_default().to_owned(), Value::Null),
    }
}

/// Effects are named after their subject, and their JSON names are part of the released API.
fn kind_of(effect: &Effect, name: &str) -> EventKind {
    if let Effect::Trust(_) = effect {
        return EventKind::Trust;
    }
    match name.split('-').next().unwrap_or_default() {
        "job" | "jobs" | "checkpoint" => EventKind::Job,
        "node" | "session" | "cooldown" => EventKind::Node,
        "model" | "match" => EventKind::Model,
        "segment" | "segments" | "archive" => EventKind::Data,
        "setting" | "tenant" => EventKind::Setting,
        "lock" => EventKind::Lock,
        _ => EventKind::Cluster,
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{FencingToken, JobId};
    use riftmesh_statemachine::attempt::{AttemptEnd, JobAttempt};
    use riftmesh_statemachine::job::JobKind;

    use super::*;

    #[test]
    fn effects_get_a_kind_a_type_and_their_node() {
        let described = |what| {
            let event = effect(Millis(0), &what, String::new(), None);
            format!("{} {} {:?}", event.kind.name(), event.what, event.node)
        };
        let (job, node) = (JobId(1), NodeId(7));
        assert_eq!(described(Effect::JobReady { job }), "job job-ready None");
        assert_eq!(
            described(Effect::CooldownEnded { node }),
            "node cooldown-ended Some(NodeId(7))"
        );
        assert_eq!(
            described(Effect::Trust(TrustEvent::NodeRevoked { node })),
            "trust node-revoked Some(NodeId(7))"
        );
    }

    #[test]
    fn the_error_of_a_named_task_stays_private() {
        let described = |kind| {
            let attempt = JobAttempt {
                node: NodeId(7),
                began: Millis(0),
                ended: Millis(0),
                end: AttemptEnd::Failed("secret".to_owned()),
            };
            let context = JobContext {
                kind,
                tenant: String::new(),
                is_array: false,
                node: Some(attempt.node),
                attempt: Some(attempt),
                waited: None,
            };
            let (job, token) = (JobId(1), FencingToken(1));
            let failed = Effect::JobFailed { job, token };
            let event = effect(Millis(0), &failed, String::new(), Some(&context));
            (event.node, event.text.contains("secret"))
        };
        assert_eq!(described(Some(JobKind::Train)), (Some(NodeId(7)), true));
        assert_eq!(described(None), (Some(NodeId(7)), false));
    }
}
