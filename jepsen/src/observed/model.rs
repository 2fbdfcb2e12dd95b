//! Registry models as returned by the API.

use serde_json::Value;

use super::{number, state_name, text, truth};
use crate::edn::Edn;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedModel {
    pub configuration: String,
    /// The model's hash.
    pub model: String,
    pub state: String,
    /// True if the model is the champion.
    pub leads: bool,
    /// The opponent in the promotion match, or `None` for an untrained network.
    pub opponent: Option<String>,
    /// Simulations per decision in these games.
    pub simulations: i64,
    pub wins: i64,
    pub losses: i64,
    /// The numbers of openings in which the model won no game, one game, and so on, if the matches counted them.
    pub openings: Vec<i64>,
}

impl ObservedModel {
    /// Parses one element of a response of `/v1/models`.
    pub fn from_json(answer: &Value) -> anyhow::Result<Self> {
        let entry = &answer["entry"];
        let evidence = &entry["evidence"];
        let counts = evidence["openings"].as_array().into_iter().flatten();
        Ok(Self {
            configuration: text(answer, "configuration")?,
            model: text(&entry["record"], "hash")?,
            state: state_name(&entry["state"])?,
            leads: truth(answer, "champion")?,
            opponent: evidence["opponent"].as_str().map(str::to_owned),
            simulations: number(evidence, "simulations")?,
            wins: number(evidence, "wins")?,
            losses: number(evidence, "losses")?,
            openings: counts.filter_map(Value::as_i64).collect(),
        })
    }

    pub fn to_edn(&self) -> Edn {
        Edn::map([
            ("configuration", Edn::from(self.configuration.as_str())),
            ("model", Edn::from(self.model.as_str())),
            ("state", Edn::keyword(&self.state)),
            ("leads", Edn::Bool(self.leads)),
            ("opponent", self.opponent.as_deref().into()),
            ("simulations", Edn::Int(self.simulations)),
            ("wins", Edn::Int(self.wins)),
            ("losses", Edn::Int(self.losses)),
            ("openings", self.openings.iter().copied().collect()),
        ])
    }

    pub fn from_edn(value: &Edn) -> Option<Self> {
        let text = |name: &str| Some(value.text_at(name)?.to_owned());
        let number = |name: &str| value.int_at(name);
        let counts = value.items_at("openings").iter();
        Some(Self {
            configuration: text("configuration")?,
            model: text("model")?,
            state: text("state")?,
            leads: *value.get("leads")? == Edn::Bool(true),
            opponent: text("opponent"),
            simulations: number("simulations")?,
            wins: number("wins")?,
            losses: number("losses")?,
            openings: counts.filter_map(Edn::int).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_are_read() {
        let answer = serde_json::json!({
            "configuration": "hex8_2p",
            "champion": false,
            "entry": {
                "record": {"hash": "ab"},
                "state": {"rejected": {"reason": "weak"}},
                "evidence": {"opponent": null, "simulations": 2, "wins": 3, "losses": 9},
            },
        });
        let model = ObservedModel::from_json(&answer).unwrap();
        assert_eq!((model.state.as_str(), model.losses), ("rejected", 9));
        assert_eq!(ObservedModel::from_edn(&model.to_edn()), Some(model));
        let error = ObservedModel::from_json(&Value::Null).unwrap_err();
        assert_eq!(error.to_string(), "`configuration` is missing");
    }
}
