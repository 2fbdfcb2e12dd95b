//! Reads and writes the subset of EDN that histories use. Clojure tools can read the output.

use std::fmt;

use serde_json::Value;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edn {
    Nil,
    Bool(bool),
    Int(i64),
    Str(String),
    Keyword(String),
    /// `[a b]`. A list `(a b)` is also parsed as a vector.
    Vector(Vec<Edn>),
    /// `{:a 1}`, in the order written.
    Map(Vec<(Edn, Edn)>),
}

/// The nesting limit, which prevents stack overflow. Real histories stay far below it.
const DEPTH_MAX: usize = 32;

impl Edn {
    pub fn keyword(name: impl Into<String>) -> Self {
        Self::Keyword(name.into())
    }

    pub fn map<const N: usize>(entries: [(&str, Edn); N]) -> Self {
        let keyed = entries.map(|(name, value)| (Self::keyword(name), value));
        Self::Map(keyed.into())
    }

    /// Returns the value for the keyword `name`, if this is a map that contains it.
    pub fn get(&self, name: &str) -> Option<&Edn> {
        let Self::Map(entries) = self else {
            return None;
        };
        let is_name = |key: &Edn| matches!(key, Self::Keyword(k) if k == name);
        Some(&entries.iter().find(|(key, _)| is_name(key))?.1)
    }

    pub fn int(&self) -> Option<i64> {
        match self {
            Self::Int(n) => Some(*n),
            _ => None,
        }
    }

    /// Returns the text of a string or the name of a keyword.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Str(text) | Self::Keyword(text) => Some(text),
            _ => None,
        }
    }

    pub fn items(&self) -> Option<&[Edn]> {
        match self {
            Self::Vector(items) => Some(items),
            _ => None,
        }
    }

    pub fn int_at(&self, name: &str) -> Option<i64> {
        self.get(name)?.int()
    }

    pub fn text_at(&self, name: &str) -> Option<&str> {
        self.get(name)?.text()
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.get(name) == Some(&Self::Bool(true))
    }

    /// Returns the items of the vector at `name`, or none if there is no such vector.
    pub fn items_at(&self, name: &str) -> &[Edn] {
        self.get(name).and_then(Self::items).unwrap_or_default()
    }

    /// Converts JSON, turning field names into keywords.
    pub fn from_json(value: &Value) -> Self {
        match value {
            Value::Null => Self::Nil,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => number
                .as_i64()
                .map_or_else(|| Self::Str(number.to_string()), Self::Int),
            Value::String(text) => Self::from(text.as_str()),
            Value::Array(items) => Self::Vector(items.iter().map(Self::from_json).collect()),
            Value::Object(fields) => {
                let fields = fields.iter();
                let pair = |(name, value)| (Self::keyword(name), Self::from_json(value));
                Self::Map(fields.map(pair).collect())
            }
        }
    }

    /// Parses `text` as exactly one value, ignoring surrounding whitespace.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let mut reader = Reader { text, at: 0 };
        let value = reader.value(0)?;
        reader.skip_space();
        if reader.at == text.len() {
            Ok(value)
        } else {
            Err(reader.expected("the end"))
        }
    }
}

impl From<&str> for Edn {
    fn from(text: &str) -> Self {
        Self::Str(text.to_owned())
    }
}

impl<T: Into<Edn>> FromIterator<T> for Edn {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::Vector(items.into_iter().map(Into::into).collect())
    }
}

impl From<i64> for Edn {
    fn from(n: i64) -> Self {
        Self::Int(n)
    }
}

impl<T: Into<Edn>> From<Option<T>> for Edn {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Nil, Into::into)
    }
}

impl fmt::Display for Edn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            Self::Str(text) => write_string(f, text),
            Self::Keyword(name) => write!(f, ":{name}"),
            Self::Vector(items) => {
                f.write_str("[")?;
                for (i, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if i == 0 { "" } else { " " })?;
                }
                f.write_str("]")
            }
            Self::Map(entries) => {
                f.write_str("{")?;
                for (i, (key, value)) in entries.iter().enumerate() {
                    write!(f, "{}{key} {value}", if i == 0 { "" } else { ", " })?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Writes a quoted string. Control characters without an EDN escape become spaces; histories do not depend on them.
fn write_string(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_str("\"")?;
    for c in text.chars() {
        match c {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            c if c.is_control() => f.write_str(" ")?,
            c => write!(f, "{c}")?,
        }
    }
    f.write_str("\"")
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl Reader<'_> {
    fn expected(&self, expected: &str) -> anyhow::Error {
        anyhow::anyhow!("expected {expected} at byte {}", self.at)
    }

    fn peek(&self) -> Option<char> {
        self.text[self.at..].chars().next()
    }

    fn skip_space(&mut self) {
        while let Some(c) = self.peek().filter(|c| c.is_whitespace() || *c == ',') {
            self.at += c.len_utf8();
        }
    }

    /// Consumes characters up to the next delimiter.
    fn word(&mut self) -> &str {
        let start = self.at;
        let ends = |c: char| c.is_whitespace() || "\",[](){}:".contains(c);
        let length = self.text[start..].find(ends);
        self.at = length.map_or(self.text.len(), |length| start + length);
        &self.text[start..self.at]
    }

    fn value(&mut self, depth: usize) -> anyhow::Result<Edn> {
        if depth > DEPTH_MAX {
            return Err(self.expected("a value that is not nested so deep"));
        }
        self.skip_space();
        match self.peek() {
            Some('"') => self.string(),
            Some(':') => {
                self.at += 1;
                match self.word() {
                    "" => Err(self.expected("the name of a keyword")),
                    name => Ok(Edn::Keyword(name.to_owned())),
                }
            }
            Some('[') => self.sequence(']', depth).map(Edn::Vector),
            Some('(') => self.sequence(')', depth).map(Edn::Vector),
            Some('{') => {
                let items = self.sequence('}', depth)?;
                if items.len() % 2 == 1 {
                    return Err(self.expected("a value for the last key"));
                }
                let mut items = items.into_iter();
                let mut entries = Vec::new();
                while let (Some(key), Some(value)) = (items.next(), items.next()) {
                    entries.push((key, value));
                }
                Ok(Edn::Map(entries))
            }
            _ => self.literal(),
        }
    }

    fn literal(&mut self) -> anyhow::Result<Edn> {
        let start = self.at;
        match self.word() {
            "nil" => Ok(Edn::Nil),
            "true" => Ok(Edn::Bool(true)),
            "false" => Ok(Edn::Bool(false)),
            word => {
                let number = word.parse().map(Edn::Int);
                number.map_err(|_| anyhow::anyhow!("expected a value at byte {start}"))
            }
        }
    }

    fn sequence(&mut self, close: char, depth: usize) -> anyhow::Result<Vec<Edn>> {
        self.at += 1;
        let mut items = Vec::new();
        loop {
            self.skip_space();
            match self.peek() {
                Some(c) if c == close => {
                    self.at += 1;
                    return Ok(items);
                }
                Some(_) => items.push(self.value(depth + 1)?),
                None => return Err(self.expected("a closing bracket")),
            }
        }
    }

    fn string(&mut self) -> anyhow::Result<Edn> {
        self.at += 1;
        let mut out = String::new();
        while let Some(c) = self.peek() {
            self.at += c.len_utf8();
            match c {
                '"' => return Ok(Edn::Str(out)),
                '\\' => out.push(self.escape()?),
                c => out.push(c),
            }
        }
        Err(self.expected("a closing quote"))
    }

    fn escape(&mut self) -> anyhow::Result<char> {
        let c = match self.peek() {
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some(c @ ('"' | '\\')) => c,
            _ => return Err(self.expected("an escape")),
        };
        self.at += 1;
        Ok(c)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn values() -> impl Strategy<Value = Edn> {
        let leaf = prop_oneof![
            Just(Edn::Nil),
            any::<bool>().prop_map(Edn::Bool),
            any::<i64>().prop_map(Edn::Int),
            "[^\\p{Cc}]*".prop_map(Edn::Str),
            "[a-z][a-z0-9-]{0,8}".prop_map(Edn::Keyword),
        ];
        leaf.prop_recursive(3, 24, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Edn::Vector),
                prop::collection::vec((inner.clone(), inner), 0..4).prop_map(Edn::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn values_round_trip(value in values()) {
            prop_assert_eq!(Edn::parse(&value.to_string()).unwrap(), value);
        }

        #[test]
        fn reading_never_panics(text: String) {
            if let Ok(value) = Edn::parse(&text) {
                prop_assert_eq!(Edn::parse(&value.to_string()).unwrap(), value);
            }
        }
    }

    #[test]
    fn json_converts_to_edn() {
        let json = serde_json::json!({"n": [1, null, true, 0.5, "valid"]});
        let edn = Edn::from_json(&json).to_string();
        assert_eq!(edn, r#"{:n [1 nil true "0.5" "valid"]}"#);
    }

    #[test]
    fn parse_errors_include_the_offset() {
        let error = Edn::parse("{:a [1 2}").unwrap_err();
        assert_eq!(error.to_string(), "expected a value at byte 8");
        assert_eq!(Edn::parse("(1 2)").unwrap(), Edn::parse("[1 2]").unwrap());
        assert!(
            Edn::parse(&"[".repeat(100_000)).is_err(),
            "deep nesting is refused"
        );
    }
}
