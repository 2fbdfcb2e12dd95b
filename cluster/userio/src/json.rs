//! Parses hand-written JSON and reports the position and cause of each error.

use std::fmt::{self, Display, Formatter};
use std::ops::Range;

use serde::de::{DeserializeOwned, IgnoredAny, Unexpected};
use serde_json::Value;
use serde_json::error::Category;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonTextError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
    /// The problem, with advice on fixing it if there is any.
    pub cause: String,
}

impl Display for JsonTextError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "line {}, column {}: {}",
            self.line, self.column, self.cause
        )
    }
}

impl std::error::Error for JsonTextError {}

pub fn text_of(bytes: &[u8]) -> Result<&str, JsonTextError> {
    str::from_utf8(bytes).map_err(|error| {
        let text = String::from_utf8_lossy(bytes);
        error_at(
            &text,
            error.valid_up_to(),
            "this is not UTF-8; save it as UTF-8",
        )
    })
}

pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, JsonTextError> {
    parse_part(text, 0..text.len())
}

/// Parses the value in the byte range `part` of `text`. An error has its position in the whole text.
pub fn parse_part<T: DeserializeOwned>(text: &str, part: Range<usize>) -> Result<T, JsonTextError> {
    let own = &text[part.clone()];
    serde_json::from_str(own).map_err(|error| convert_error(text, part, &error))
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
    if error.classify() == Category::Data {
        // Serde buffers a tagged enum, so an error inside a top-level one has no position.
        let within = (error.line() > 0).then_some(within);
        return field_error(text, part.start, within, own, cause);
    }
    let rest = &own[within..];
    let advice = match rest.chars().next() {
        _ if own.trim().is_empty() => "the text is empty",
        _ if ["//", "/*", "#"].iter().any(|mark| rest.starts_with(mark)) => {
            "JSON has no comments: remove this one"
        }
        Some('\'' | '‘' | '’' | '“' | '”' | '„') => {
            "strings and names need straight double quotation marks: \"like this\""
        }
        Some('`') => "this is Markdown: remove the lines with ```",
        Some('\u{feff}' | '\u{200b}') => "there is an invisible character here: remove it",
        Some(space) if space.is_whitespace() && !space.is_ascii() => {
            "this is not an ordinary space, though it looks like one: type it again"
        }
        Some(letter) if letter.is_alphabetic() && cause.starts_with("key must be") => {
            "names need double quotation marks; if you typed them, the shell removed them: put the JSON in a file"
        }
        Some(letter) if letter.is_alphabetic() && cause == "expected value" => {
            "a value is a number, true, false, null, or a text in double quotation marks"
        }
        _ if cause == "expected ident" => {
            "the only words without quotation marks are true, false and null"
        }
        _ => cause,
    };
    error_at(text, part.start + within, advice)
}

/// Creates the error for an invalid field, naming the fields that have the invalid value. `within` is serde's position
/// in `own`, which may lie well after the field.
fn field_error(
    text: &str,
    start: usize,
    within: Option<usize>,
    own: &str,
    cause: &str,
) -> JsonTextError {
    let mut fields = Vec::new();
    // The text after "expected" lists the valid values.
    let found = cause.split("expected").next().unwrap_or(cause);
    // An error about a field's name quotes no value.
    if !found.contains(" field `")
        && let Ok(value) = serde_json::from_str(own)
    {
        find_fields(&value, found, "", &mut fields);
    }
    let mut offsets = keys(own).into_iter().filter_map(|(path, offset)| {
        let name = path.rsplit('.').next()?;
        let is_named = found.contains(&format!(" field `{name}`")) && !found.starts_with("missing");
        (is_named || fields.contains(&path)).then_some(offset)
    });
    let place = match within {
        None => offsets.next(),
        Some(within) if fields.len() > 1 => Some(within),
        Some(within) => offsets.rfind(|offset| *offset < within).or(Some(within)),
    };
    let cause = match fields.is_empty() {
        true => cause.to_owned(),
        false => format!("`{}`: {cause}", fields.join("` or `")),
    };
    error_at(text, start + place.unwrap_or(0), cause)
}

/// Returns the path and byte offset of every object key in `json`.
fn keys(json: &str) -> Vec<(String, usize)> {
    let (mut keys, mut path, mut string) = (Vec::new(), Vec::new(), 0..0);
    let mut bytes = json.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'{' => path.push(""),
            b'}' => {
                path.pop();
            }
            b'"' => {
                let mut escaped = false;
                let end = bytes.find(|&(_, byte)| {
                    let is_end = byte == b'"' && !escaped;
                    escaped = byte == b'\\' && !escaped;
                    is_end
                });
                string = at..end.map_or(at, |(end, _)| end);
            }
            b':' => {
                path.pop();
                path.push(json[string.clone()].trim_start_matches('"'));
                keys.push((path.join("."), string.start));
            }
            _ => {}
        }
    }
    keys
}

/// Collects the paths, such as `payload.games`, of the fields whose value is quoted in the message `found`.
fn find_fields(value: &Value, found: &str, path: &str, fields: &mut Vec<String>) {
    let described = match value {
        Value::Object(inner) => {
            let separator = if path.is_empty() { "" } else { "." };
            for (name, value) in inner {
                find_fields(value, found, &format!("{path}{separator}{name}"), fields);
            }
            found.starts_with("invalid type: map")
        }
        Value::Array(inner) => {
            for value in inner {
                find_fields(value, found, path, fields);
            }
            found.starts_with("invalid type: sequence")
        }
        Value::String(text) if found.contains(&format!("`{text}`")) => true,
        Value::String(text) => found.contains(&Unexpected::Str(text).to_string()),
        Value::Bool(value) => found.contains(&Unexpected::Bool(*value).to_string()),
        Value::Number(number) => {
            let described = match (number.as_u64(), number.as_i64(), number.as_f64()) {
                (Some(number), _, _) => Unexpected::Unsigned(number).to_string(),
                (None, Some(number), _) => Unexpected::Signed(number).to_string(),
                (None, None, number) => Unexpected::Float(number.unwrap_or_default()).to_string(),
            };
            found.contains(&described)
        }
        Value::Null => found.starts_with("invalid type: null"),
    };
    if described && !path.is_empty() && !fields.iter().any(|known| known == path) {
        fields.push(path.to_owned());
    }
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
                "{\n  “games”: 2}",
                "line 2, column 3: strings and names need straight double quotation marks: \"like this\"",
            ),
            (
                "{\n  \"games\": \"2\"\n}",
                "line 2, column 3: `games`: invalid type: string \"2\", expected u32",
            ),
            (
                "{\"games\": 2,\n\"inner\": {\"games\": 7.5}}",
                "line 2, column 11: `inner.games`: invalid type: floating point `7.5`, expected u32",
            ),
            ("{\"games\": 2,}", "line 1, column 13: trailing comma"),
            (
                "{\"gmaes\": 2}",
                "line 1, column 2: unknown field `gmaes`, expected `games` or `inner`",
            ),
        ] {
            assert_eq!(refusal(text), expected, "{text}");
        }
        for (text, expected) in [
            ("{games: 2}", "the shell removed them"),
            ("```json\n{\"games\": 2}\n```", "this is Markdown"),
            ("{\"games\":\u{a0}2}", "not an ordinary space"),
            ("{\"games\": NaN}", "a value is a number"),
            ("{\"games\": n/a}", "true, false and null"),
        ] {
            assert!(
                refusal(text).contains(expected),
                "{text}: {}",
                refusal(text)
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
                "line 2, column 2: `games`: invalid value",
            ),
        ] {
            let refused = values(&text).unwrap_err();
            assert!(refused.starts_with(expected), "{text}: {refused}");
        }
    }

    #[test]
    fn errors_in_a_tagged_enum_point_to_the_field() {
        #[derive(Debug, PartialEq, Deserialize)]
        #[serde(rename_all = "lowercase")]
        enum Shape {
            Tiny,
        }
        #[derive(Debug, PartialEq, Deserialize)]
        #[serde(tag = "do", rename_all = "lowercase", deny_unknown_fields)]
        enum Work {
            Selfplay { seed: u64, games: u32, shape: Shape },
        }
        for (field, cause) in [
            (r#""games": "2""#, "`games`: invalid type: string"),
            (r#""games": null"#, "`games`: invalid type: null"),
            (r#""games": [2]"#, "`games`: invalid type: sequence"),
            (r#""gmaes": 2"#, "unknown field `gmaes`"),
            (r#""shape": "tinyy""#, "`shape`: unknown variant"),
        ] {
            let text = format!("{{\"do\": \"selfplay\",\n  {field},\n  \"seed\": 7}}");
            let error = parse::<Work>(&text).unwrap_err();
            assert_eq!((error.line, error.column), (2, 3), "{error}");
            assert!(error.cause.starts_with(cause), "{error}");
        }
    }
}
