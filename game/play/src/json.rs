//! Parses the JSON of a request.

use serde::de::DeserializeOwned;

/// Parses a whole body. An error starts with the place of the mistake.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let mut json = serde_json::Deserializer::from_slice(text);
    let value = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        match error.path().to_string().as_str() {
            "." | "?" => format!("body: {}", error.inner()),
            path => format!("{path}: {}", error.inner()),
        }
    })?;
    json.end().map_err(|error| format!("body: {error}"))?;
    Ok(value)
}
