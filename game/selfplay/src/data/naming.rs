//! Finds the model that a request names.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_httpd::answer::AnswerError;

/// Finds a model by hash prefix, number, `champion` or `latest`, each optionally followed by `:CONFIGURATION`. Each
/// configuration's `models` are listed newest first. A name that fits different models of several configurations is an
/// error.
pub fn named<'a>(models: &'a [ModelAnswer], wanted: &str) -> Result<&'a ModelAnswer, AnswerError> {
    let (name, configuration) = match wanted.split_once(':') {
        Some((name, configuration)) => (name, Some(configuration)),
        None => (wanted, None),
    };
    let mut found = models.iter().filter(|model| {
        configuration.is_none_or(|wanted| model.configuration.as_str() == wanted)
            && fits(model, name)
    });
    let first = found.next().ok_or_else(|| {
        let of = configuration.map_or_default(|name| format!(" of {name}"));
        AnswerError::NotFound(match name {
            "champion" | "latest" => format!("no model{of} is the {name} yet; `model list` shows all models"),
            _ => format!("no model{of} has the number {name}, or a hash that begins with it (six digits or more)"),
        })
    })?;
    let hash = first.entry.record.hash;
    match found.find(|it| it.configuration != first.configuration && it.entry.record.hash != hash) {
        None => Ok(first),
        Some(other) => Err(AnswerError::Invalid(format!(
            "several configurations have a model `{name}`: name one, such as {name}:{} or {name}:{}",
            other.configuration, first.configuration
        ))),
    }
}

fn fits(model: &ModelAnswer, name: &str) -> bool {
    match name {
        "champion" => model.champion,
        "latest" => true,
        _ => {
            name.trim_start_matches('#').parse() == Ok(model.entry.number)
                || (name.len() >= 6 && model.entry.record.hash.to_string().starts_with(name))
        }
    }
}
