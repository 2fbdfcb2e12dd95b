//! Turns doc comments into descriptions for readers who do not see the Rust source.

use riftmesh_api::answers::DEVICES_MAX;
use riftmesh_api::history::HISTORY_JOBS_MAX;
use riftmesh_base::limits::{BLOB_BYTES_MAX, NOTE_BYTES_MAX};
use riftmesh_statemachine::bounds::{
    AGE_PER_PRIORITY, EVERY_MIN, HOLDERS_MAX, LABEL_BYTES_MAX, LABELS_MAX, LOCK_TTL_MAX,
    LOCK_TTL_MIN, NAME_BYTES_MAX, SETTING_BYTES_MAX, TASKS_MAX, TIME_LIMIT_MAX, TIME_LIMIT_MIN,
    TOKEN_LIFETIME_MAX, TOKEN_USES_MAX, WEIGHT_MAX,
};
use serde_json::Value;

/// Returns the value of a constant that doc comments name. Times are in milliseconds, as in JSON.
fn constant(name: &str) -> Option<String> {
    macro_rules! among {
        ($($number:ident),*; $($time:ident),*) => {
            match name {
                $(stringify!($number) => Some($number.to_string()),)*
                $(stringify!($time) => Some(format!("{} ms", $time.0)),)*
                _ => None,
            }
        };
    }
    among!(
        BLOB_BYTES_MAX, DEVICES_MAX, HISTORY_JOBS_MAX, HOLDERS_MAX, LABEL_BYTES_MAX, LABELS_MAX, NAME_BYTES_MAX,
        NOTE_BYTES_MAX, SETTING_BYTES_MAX, TASKS_MAX, TOKEN_USES_MAX, WEIGHT_MAX;
        AGE_PER_PRIORITY, EVERY_MIN, LOCK_TTL_MAX, LOCK_TTL_MIN, TIME_LIMIT_MAX, TIME_LIMIT_MIN, TOKEN_LIFETIME_MAX
    )
}

pub fn rewrite_descriptions(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(rewrite_descriptions),
        Value::Object(fields) => {
            for (name, field) in fields {
                match field {
                    Value::String(text) if name == "description" => *text = plain(text),
                    _ => rewrite_descriptions(field),
                }
            }
        }
        _ => {}
    }
}

/// Replaces links by their text, `None` by `null`, and constants by their values.
fn plain(comment: &str) -> String {
    let (mut text, mut rest) = (String::new(), comment);
    while let Some((before, after)) = rest.split_once('`')
        && let Some((code, after)) = after.split_once('`')
    {
        let link = before.strip_suffix('[').zip(after.strip_prefix(']'));
        let (before, after) = link.unwrap_or((before, after));
        let target = link.and_then(|_| after.strip_prefix('(')?.split_once(')'));
        text += before;
        text += &match code {
            "None" => "`null`".to_owned(),
            _ => constant(code).unwrap_or_else(|| format!("`{code}`")),
        };
        rest = target.map_or(after, |(_, after)| after);
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_rust_names_become_plain_text() {
        assert_eq!(
            plain(
                "A [`Job`](crate::Job) or [`Lock`] (`None` if free), at most [`LABELS_MAX`], every `EVERY_MIN`."
            ),
            "A `Job` or `Lock` (`null` if free), at most 16, every 1000 ms."
        );
        for unchanged in ["", "`", "a `b` [c](d)", "```text\na -> b\n```"] {
            assert_eq!(plain(unchanged), unchanged);
        }
    }
}
