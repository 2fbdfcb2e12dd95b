//! The log position of the state behind a response.

use serde_json::Value;

use super::{is_linearizable, number, text};
use crate::edn::Edn;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedPosition {
    /// The id of the node that answered. It differs from the queried node if the query was forwarded.
    pub by: String,
    /// True if the response reflects every write acknowledged before the query.
    pub linearizable: bool,
    /// The applied index. It may lag slightly, because a node publishes it after applying.
    pub applied: i64,
    /// The cluster time, which is part of the state and never decreases.
    pub now: i64,
}

impl ObservedPosition {
    /// Parses a response of `/v1/queue`.
    pub fn from_json(answer: &Value) -> anyhow::Result<Self> {
        Ok(Self {
            by: text(answer, "node")?,
            linearizable: is_linearizable(answer)?,
            applied: number(answer, "applied_index")?,
            now: number(&answer["answer"], "now")?,
        })
    }

    pub fn to_edn(&self, node: &str) -> Edn {
        Edn::map([
            ("node", Edn::from(node)),
            ("by", Edn::from(self.by.as_str())),
            ("linearizable", Edn::Bool(self.linearizable)),
            ("applied", Edn::Int(self.applied)),
            ("now", Edn::Int(self.now)),
        ])
    }

    pub fn from_edn(value: &Edn) -> Option<Self> {
        Some(Self {
            by: value.text_at("by")?.to_owned(),
            linearizable: *value.get("linearizable")? == Edn::Bool(true),
            applied: value.int_at("applied")?,
            now: value.int_at("now")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_parsed() {
        let answer = serde_json::json!({
            "node": "0a", "mode": "stale", "applied_index": 7, "answer": {"now": 1_500},
        });
        let position = ObservedPosition::from_json(&answer).unwrap();
        assert_eq!((position.applied, position.now), (7, 1_500));
        assert!(!position.linearizable);
        assert_eq!(
            ObservedPosition::from_edn(&position.to_edn("v1")),
            Some(position)
        );
        let stateless = serde_json::json!({"node": "0a", "mode": "gossip", "applied_index": null});
        assert!(ObservedPosition::from_json(&stateless).is_err());
    }
}
