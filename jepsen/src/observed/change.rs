//! The lines of an event stream: log entries and their effects.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::Context;
use serde_json::Value;

use crate::edn::Edn;

/// The name prefixes of the effects that checkers inspect. Other effects are compared only by digest.
const FOLLOWED: [&str; 3] = ["job-", "session-", "model-"];

/// The key prefixes of the leader's own records, which have their own revisions from level 9 on.
const LEADER_RECORDS: [&str; 3] = ["health.drained.", "health.silence.", "health.told."];

/// One line of an event stream: the effects of one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedChange {
    pub index: i64,
    /// A digest of all effects.
    pub digest: String,
    /// The revisions of the settings written, which are consecutive across all settings. A record of the leader is
    /// `None`: it takes one of these revisions only below level 9, so any revision may follow it.
    pub revisions: Vec<Option<i64>>,
    /// The effects on jobs, sessions and models, in order.
    pub steps: Vec<ObservedEffect>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedEffect {
    /// The effect's name, such as `job-granted`.
    pub what: String,
    /// The effect's fields, as returned by the API.
    pub about: Edn,
}

impl ObservedEffect {
    /// Returns a text field, such as `job`.
    pub fn text(&self, field: &str) -> Option<&str> {
        self.about.text_at(field)
    }

    fn from_json(effect: &Value) -> Option<Self> {
        let (what, about) = effect.as_object()?.iter().next()?;
        let followed = FOLLOWED.iter().any(|kind| what.starts_with(kind));
        followed.then(|| Self {
            what: what.clone(),
            about: Edn::from_json(about),
        })
    }

    fn to_edn(&self) -> Edn {
        Edn::Vector(vec![Edn::keyword(&self.what), self.about.clone()])
    }

    fn from_edn(value: &Edn) -> Option<Self> {
        let [what, about] = value.items()? else {
            return None;
        };
        Some(Self {
            what: what.text()?.to_owned(),
            about: about.clone(),
        })
    }
}

impl ObservedChange {
    /// Parses a line of `/v1/events`. Returns `None` for a gap.
    pub fn from_line(line: &str) -> anyhow::Result<Option<Self>> {
        let line: Value = serde_json::from_str(line)?;
        if line == "gap" {
            return Ok(None);
        }
        let index = line["applied"]["index"].as_i64().context("no `index`")?;
        let effects = line["applied"]["effects"]
            .as_array()
            .context("no `effects`")?;
        let revision = |effect: &Value| {
            let change = &effect["setting-changed"];
            let key = change["key"].as_str().unwrap_or_default();
            let is_record = LEADER_RECORDS.iter().any(|start| key.starts_with(start));
            let revision = change["revision"].as_i64()?;
            Some((!is_record).then_some(revision))
        };
        let mut digest = DefaultHasher::new();
        line["applied"]["effects"].to_string().hash(&mut digest);
        Ok(Some(Self {
            index,
            digest: format!("{:016x}", digest.finish()),
            revisions: effects.iter().filter_map(revision).collect(),
            steps: effects
                .iter()
                .filter_map(ObservedEffect::from_json)
                .collect(),
        }))
    }

    /// Encodes a line for a history as `[index digest revision... [what about]...]`, or a gap as nil.
    pub fn to_edn(change: Option<&Self>) -> Edn {
        change.map_or(Edn::Nil, |change| {
            let first = [Edn::Int(change.index), Edn::from(change.digest.as_str())];
            let revisions = change.revisions.iter().copied().map(Edn::from);
            let steps = change.steps.iter().map(ObservedEffect::to_edn);
            Edn::Vector(first.into_iter().chain(revisions).chain(steps).collect())
        })
    }

    /// Decodes a history value. Returns `Some(None)` for a gap, and `None` for a value of another shape.
    pub fn from_edn(value: &Edn) -> Option<Option<Self>> {
        if *value == Edn::Nil {
            return Some(None);
        }
        let [index, digest, rest @ ..] = value.items()? else {
            return None;
        };
        let revision = |item: &Edn| match item {
            Edn::Nil => Some(None),
            _ => item.int().map(Some),
        };
        let revisions: Vec<_> = rest.iter().map_while(revision).collect();
        let steps = rest[revisions.len()..].iter().map(ObservedEffect::from_edn);
        Some(Some(Self {
            index: index.int()?,
            digest: digest.text()?.to_owned(),
            steps: steps.collect::<Option<_>>()?,
            revisions,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_watch_are_read() {
        let line = r#"{"applied":{"index":7,"effects":[{"job-granted":{"job":"j1","token":"t9"}},{"setting-changed":{"key":"a","revision":4}}]}}"#;
        let change = ObservedChange::from_line(line).unwrap();
        let seen = change.clone().unwrap();
        assert_eq!((seen.index, seen.revisions), (7, vec![Some(4)]));
        let [step] = &seen.steps[..] else {
            panic!("{:?}", seen.steps);
        };
        assert_eq!(
            (step.what.as_str(), step.text("job")),
            ("job-granted", Some("j1"))
        );
        let other = ObservedChange::from_line(&line.replace("\"a\"", "\"b\"")).unwrap();
        assert_ne!(change, other, "everything that happened is compared");
        let record =
            ObservedChange::from_line(&line.replace("\"a\"", "\"health.told.x\"")).unwrap();
        assert_eq!(record.as_ref().unwrap().revisions, [None]);
        for change in [
            change,
            record,
            ObservedChange::from_line("\"gap\"").unwrap(),
        ] {
            let edn = ObservedChange::to_edn(change.as_ref());
            assert_eq!(ObservedChange::from_edn(&edn), Some(change));
        }
        assert!(ObservedChange::from_line("{}").is_err());
    }
}
