//! Parses hand-written JSON and reports the position and cause of each error.

use std::ops::Range;

use serde::de::{DeserializeOwned, IgnoredAny};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {cause}")]
pub struct JsonTextError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
    /// The problem, with advice on fixing it if there is any.
    pub cause: String,
}

pub fn text_of(bytes: &[u8]) -> Result<&str, JsonTextError> {
    str::from_utf8(bytes).map_err(|error| {
        let (text, at) = (String::from_utf8_lossy(bytes), error.valid_up_to());
        error_at(&text, at, "this is not UTF-8; save it as UTF-8")
    })
}

pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, JsonTextError> {
    parse_part(text, 0..text.len())
}

/// Parses the value in the byte range `part` of `text`. An error has its position in the whole text.
pub fn parse_part<T: DeserializeOwned>(text: &str, part: Range<usize>) -> Result<T, JsonTextError> {
    let mut reader = serde_json::Deserializer::from_str(&text[part.clone()]);
    let value = serde_path_to_error::deserialize(&mut reader).map_err(|error| {
        let mut converted = convert_error(text, part.clone(), error.inner());
        let is_in_field = error.inner().is_data() && error.path().iter().next().is_some();
        if is_in_field && !converted.cause.starts_with("unknown field") {
            converted.cause = format!("`{}`: {}", error.path(), converted.cause);
        }
        converted
    })?;
    reader
        .end()
        .map_err(|error| convert_error(text, part, &error))?;
    Ok(value)
}

/// Returns the byte ranges of the values in `text`, which is an array or a sequence of values. It checks only the
/// syntax; [`parse_part`] checks the values themselves.
pub fn parts(text: &str) -> Result<Vec<Range<usize>>, JsonTextError> {
    let skip = |at: usize| text.len() - text[at..].trim_ascii_start().len();
    let mut at = skip(0);
    let is_array = text[at..].starts_with('[');
    at = skip(at + usize::from(is_array));
    let (mut parts, mut after_comma) = (Vec::new(), false);
    loop {
        let rest = &text[at..];
        if is_array && rest.starts_with(']') {
            if after_comma {
                return Err(error_at(text, at, "trailing comma"));
            }
            at = skip(at + 1);
            let more = text[at..].is_empty();
            return more.then_some(parts).ok_or_else(|| {
                error_at(text, at, "there is more text after the end of the array")
            });
        }
        if rest.is_empty() && !is_array {
            return Ok(parts);
        }
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        match values.next() {
            Some(Ok(IgnoredAny)) => {}
            Some(Err(error)) => return Err(convert_error(text, at..text.len(), &error)),
            None => return Err(error_at(text, at, "the array has no end: `]` is missing")),
        }
        let end = at + values.byte_offset();
        parts.push(at..end);
        at = skip(end);
        after_comma = is_array && text[at..].starts_with(',');
        if after_comma {
            at = skip(at + 1);
        } else if is_array && !text[at..].starts_with(']') {
            return Err(error_at(text, at, "expected `,` or `]`"));
        }
    }
}

fn error_at(text: &str, at: usize, cause: impl Into<String>) -> JsonTextError {
    let before = &text[..text.floor_char_boundary(at)];
    let line_start = before.rfind('\n').map_or(0, |end| end + 1);
    JsonTextError {
        line: 1 + before.matches('\n').count(),
        column: 1 + before[line_start..].chars().count(),
        cause: cause.into(),
    }
}

/// Converts serde's `error` for a `part` of `text`, adding advice and the position in the whole text.
fn convert_error(text: &str, part: Range<usize>, error: &serde_json::Error) -> JsonTextError {
    let own = &text[part.clone()];
    let lines = own
        .split_inclusive('\n')
        .take(error.line().saturating_sub(1));
    let line_start: usize = lines.map(str::len).sum();
    let within = own.floor_char_boundary(line_start + error.column().saturating_sub(1));
    let described = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    let cause = described.strip_suffix(&place).unwrap_or(&described);
    let rest = &own[within..];
    let advice = if own.trim().is_empty() {
        "the text is empty"
    } else if error.is_syntax() && rest.starts_with(['/', '#']) {
        "JSON has no comments: remove this one"
    } else if cause == "key must be a string" {
        "names need straight double quotation marks; if the shell has removed them, put the JSON in a file"
    } else {
        cause
    };
    error_at(text, part.start + within, advice)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Order {
        games: u32,
        #[serde(default)]
        inner: Option<Box<Order>>,
    }

    fn refusal(text: &str) -> String {
        parse::<Order>(text).unwrap_err().to_string()
    }

    #[test]
    fn errors_have_position_and_cause() {
        for (text, expected) in [
            ("", "line 1, column 1: the text is empty"),
            (
                "// two games\n{\"games\": 2}",
                "line 1, column 1: JSON has no comments: remove this one",
            ),
            (
                "{\"games\": 2} # two",
                "line 1, column 14: JSON has no comments: remove this one",
            ),
            (
                "{\n  \"games\": \"2\"\n}",
                "line 2, column 14: `games`: invalid type: string \"2\", expected u32",
            ),
            (
                "{\"games\": 2,\n\"inner\": {\"games\": 7.5}}",
                "line 2, column 22: `inner.games`: invalid type: floating point `7.5`, expected u32",
            ),
            ("{\"games\": 2,}", "line 1, column 13: trailing comma"),
            (
                "{\"gmaes\": 2}",
                "line 1, column 8: unknown field `gmaes`, expected `games` or `inner`",
            ),
        ] {
            assert_eq!(refusal(text), expected, "{text}");
        }
        for text in ["{games: 2}", "{“games”: 2}", "{'games': 2}"] {
            assert!(
                refusal(text).contains("straight double quotation marks"),
                "{text}"
            );
        }
    }

    #[test]
    fn arrays_and_sequences_are_split_into_values() {
        let values = |text: &str| -> Result<Vec<u32>, String> {
            let parts = parts(text).map_err(|error| error.to_string())?;
            let read = parts
                .into_iter()
                .map(|part| parse_part::<Order>(text, part));
            let read: Result<Vec<_>, _> = read.collect();
            Ok(read
                .map_err(|error| error.to_string())?
                .iter()
                .map(|order| order.games)
                .collect())
        };
        let (one, two) = ("{\"games\": 1}", "{\"games\":\r\n2}");
        assert_eq!(values(&format!(" [{one}, {two}]\n")), Ok(vec![1, 2]));
        assert_eq!(values(&format!("{one}{two}\n\n{one}")), Ok(vec![1, 2, 1]));
        assert_eq!((values(""), values(" [ ] ")), (Ok(vec![]), Ok(vec![])));
        for (text, expected) in [
            (format!("[{one},]"), "line 1, column 15: trailing comma"),
            (
                format!("[{one} {two}]"),
                "line 1, column 15: expected `,` or `]`",
            ),
            (format!("[{one}"), "line 1, column 14: expected `,` or `]`"),
            (format!("[{one}]{two}"), "line 1, column 15: there is more"),
            (format!("{one},\n{two}"), "line 1, column 13: "),
            (
                format!("{one}\n{{\"games\": -2}}"),
                "line 2, column 12: `games`: invalid value",
            ),
        ] {
            let refused = values(&text).unwrap_err();
            assert!(refused.starts_with(expected), "{text}: {refused}");
        }
    }
}
