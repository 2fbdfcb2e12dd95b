//! Resolves a model named on the command line.

use std::collections::BTreeMap;

use riftmesh_api::answers::ModelAnswer;
use riftmesh_api::client::{ApiClient, AskError};

use crate::cli::common::query::{missing, percent_encode};

/// Returns the API path of the model `wanted`. The bare aliases `champion` and `latest` are resolved here, because
/// nodes of the first release accept only numbers and hashes.
pub fn model_path(client: &ApiClient, wanted: &str) -> Result<String, AskError> {
    let known = match wanted {
        "champion" | "latest" => {
            let models = client.get::<Vec<ModelAnswer>>("/v1/models")?;
            let found = resolve_alias(&models.answer, wanted).map_err(AskError::Refused)?;
            let why = format!("no model is the {wanted} yet; `model list` shows all models");
            found.ok_or_else(|| missing(&models, why))?
        }
        _ => percent_encode(wanted),
    };
    Ok(format!("/v1/models/{known}"))
}

/// Resolves `champion` or `latest` to a hash. Each configuration has its own, so the alias may be ambiguous.
fn resolve_alias(models: &[ModelAnswer], wanted: &str) -> Result<Option<String>, String> {
    let mut found = BTreeMap::new();
    // Each configuration's models are listed newest first.
    for model in models {
        if wanted == "latest" || model.champion {
            let hash = model.entry.record.hash;
            found.entry(&model.configuration).or_insert(hash);
        }
    }
    let mut hashes = found.values();
    match (hashes.next(), hashes.next()) {
        (only, None) => Ok(only.map(ToString::to_string)),
        (_, Some(_)) => {
            let each = found
                .iter()
                .map(|(of, hash)| format!("{} of {of}", hash.short()));
            let each: Vec<_> = each.collect();
            Err(format!(
                "more than one model is the {wanted}, name it as {wanted}:CONFIGURATION or by its hash: {}",
                each.join(", ")
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn model(configuration: &str, digit: &str, champion: bool) -> ModelAnswer {
        let hash = digit.repeat(64);
        let answer = json!({
            "configuration": configuration, "champion": champion, "rating_milli_elo": null,
            "entry": {
                "record": {
                    "hash": hash, "bytes": 1, "manifest": hash, "parent": null, "shape": "tiny", "rows": 1, "steps": 1,
                    "holder": "0000000000000001",
                },
                "number": 1, "state": "candidate", "verdict": "", "holders": [], "registered": 0, "changed": 0,
                "evidence": serde_json::to_value(riftmesh_statemachine::models::Evidence::default()).unwrap(),
            },
        });
        serde_json::from_value(answer).unwrap()
    }

    #[test]
    fn alias_must_match_exactly_one_model() {
        let (newer, older) = (model("hex8_2p", "b", false), model("hex8_2p", "a", true));
        let mut models = vec![newer, older];
        assert_eq!(resolve_alias(&models, "latest"), Ok(Some("b".repeat(64))));
        assert_eq!(resolve_alias(&models, "champion"), Ok(Some("a".repeat(64))));
        models.push(model("square8_2p", "c", true));
        let several = resolve_alias(&models, "champion").unwrap_err();
        assert!(
            several.ends_with("aaaaaaaa of hex8_2p, cccccccc of square8_2p"),
            "{several}"
        );
        assert_eq!(resolve_alias(&[], "latest"), Ok(None));
    }
}
