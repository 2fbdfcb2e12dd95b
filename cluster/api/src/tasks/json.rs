//! Users' parameters, items and results.

use std::borrow::Cow;
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

/// Any JSON value, as text on one line. It is never parsed into numbers, so it keeps every digit and the order of keys.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(transparent)]
pub struct JsonText(Box<RawValue>);

impl JsonText {
    /// Returns the text.
    pub fn as_str(&self) -> &str {
        self.0.get()
    }
}

impl<'de> Deserialize<'de> for JsonText {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let raw = Box::<RawValue>::deserialize(from)?;
        // A search for one character is many times as fast as one for either.
        if !raw.get().contains('\n') && !raw.get().contains('\r') {
            return Ok(Self(raw));
        }
        // Inside a string, a line break is always escaped.
        let lines = raw.get().split(['\n', '\r']).map(str::trim);
        let joined = RawValue::from_string(lines.collect());
        joined.map(Self).map_err(serde::de::Error::custom)
    }
}

impl FromStr for JsonText {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(text)
    }
}

impl From<Value> for JsonText {
    fn from(value: Value) -> Self {
        // A `Value` always serializes.
        Self(to_raw_value(&value).unwrap_or_default())
    }
}

impl Display for JsonText {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl PartialEq for JsonText {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for JsonText {}

impl JsonSchema for JsonText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "JsonText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_and_order_survive_and_line_breaks_do_not() {
        let text = "{\r\n  \"z\": 123456789012345678901234567890,\n  \"a\": \" x\\n \"\n}";
        let line = r#"{"z": 123456789012345678901234567890,"a": " x\n "}"#;
        assert_eq!(text.parse::<JsonText>().unwrap().as_str(), line);
    }
}
