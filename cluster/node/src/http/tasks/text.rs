//! Reads a submission. Its lists are counted before they are built, because 16 MiB of short entries would take
//! hundreds of megabytes.

use std::fmt::{self, Formatter};

use axum::Json;
use axum::http::StatusCode;
use riftmesh_api::tasks::{JsonText, TaskText, check_item};
use riftmesh_httpd::error::ApiError;
use riftmesh_statemachine::cause::Quantity;
use riftmesh_tasks::folder::FILES_MAX;
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::invalid;

/// The longest message about a malformed submission, which may quote any part of it.
const MESSAGE_CHARS_MAX: usize = 600;

pub struct CheckedText {
    /// The submission without its `items`.
    pub text: TaskText,
    pub items: Option<ItemLines>,
}

/// The `items` of a submission, one per line.
#[derive(Default)]
pub struct ItemLines {
    pub lines: String,
    pub count: u64,
}

/// The lists of a submission or of one of its folders, still as text.
#[derive(Deserialize)]
struct Lists<'a> {
    #[serde(borrow)]
    input_from: Option<&'a RawValue>,
    after: Option<&'a RawValue>,
    labels: Option<&'a RawValue>,
    items: Option<&'a RawValue>,
    input: Option<&'a RawValue>,
    items_upload: Option<&'a RawValue>,
    item_files: Option<&'a RawValue>,
    files: Option<&'a RawValue>,
    folders: Option<&'a RawValue>,
    links: Option<&'a RawValue>,
    pieces: Option<&'a RawValue>,
}

impl<'a> Lists<'a> {
    fn of(object: &'a str) -> Result<Self, ApiError> {
        // Serde would also take a list for the fields, in an order that differs from type to type.
        if !object.starts_with('{') {
            return Err(malformed("a submission and its folders are JSON objects"));
        }
        serde_json::from_str(object).map_err(malformed)
    }

    fn check(&self) -> Result<(), ApiError> {
        // A value of another type is refused when the submission is built.
        let count = |list: Option<&RawValue>| {
            list.and_then(|list| list.deserialize_any(Counter).ok())
                .unwrap_or(0)
        };
        for (quantity, list) in [
            (Quantity::Inputs, self.input_from),
            (Quantity::Dependencies, self.after),
            (Quantity::Labels, self.labels),
            (Quantity::FolderParts, self.pieces),
        ] {
            quantity.check(count(list)).map_err(invalid)?;
        }
        let files = count(self.files) + count(self.folders) + count(self.links);
        if files > FILES_MAX {
            let why = format!("the folder has {files} files; at most {FILES_MAX} are allowed");
            return Err(invalid(why).into());
        }
        Ok(())
    }
}

struct Counter;

impl<'de> Visitor<'de> for Counter {
    type Value = usize;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("a list or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<usize, A::Error> {
        let mut count = 0;
        while list.next_element::<IgnoredAny>()?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<usize, A::Error> {
        let mut count = 0;
        while object.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {
            count += 1;
        }
        Ok(count)
    }
}

fn malformed(why: impl fmt::Display) -> ApiError {
    let message = format!("{:.MESSAGE_CHARS_MAX$}", why.to_string());
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", message)
}

impl CheckedText {
    pub fn parse(body: Box<RawValue>) -> Result<Self, ApiError> {
        let mut body = String::from(Box::<str>::from(body));
        let lists = Lists::of(&body)?;
        lists.check()?;
        let folders = [lists.input, lists.items_upload, lists.item_files];
        for folder in folders.into_iter().flatten() {
            Lists::of(folder.get())?.check()?;
        }
        let mut items = None;
        if let Some(list) = lists.items {
            let read = list.deserialize_seq(ItemLines::default());
            let read = read.map_err(|error| malformed(format_args!("items: {error}")))?;
            items = Some(read.map_err(invalid)?);
            // The list is a part of the body, and must not be built a second time.
            let start = list.get().as_ptr().addr() - body.as_ptr().addr();
            let place = start..start + list.get().len();
            body.replace_range(place, "null");
        }
        let parsed = Json::<TaskText>::from_bytes(body.as_bytes());
        let Json(text) = parsed.map_err(|rejection| malformed(rejection.body_text()))?;
        text.check().map_err(invalid)?;
        Ok(Self { text, items })
    }
}

impl<'de> Visitor<'de> for ItemLines {
    type Value = Result<Self, String>;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self::Value, A::Error> {
        while let Some(item) = list.next_element::<JsonText>()? {
            if let Err(why) = check_item(item.as_str()) {
                // The parser insists on reaching the end of the list.
                IgnoredAny.visit_seq(list)?;
                return Ok(Err(format!("item {}: {why}", self.count)));
            }
            self.lines.extend([item.as_str(), "\n"]);
            self.count += 1;
        }
        Ok(Ok(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(fields: &str) -> Result<CheckedText, ApiError> {
        let body = format!(r#"{{{fields}, "task": "t"}}"#);
        CheckedText::parse(RawValue::from_string(body).unwrap())
    }

    #[test]
    fn items_become_lines_beside_the_other_fields() {
        let parsed = parse("\"name\": \"é\", \"items\": [1, {\"a\":\n []}], \"priority\": 7");
        let CheckedText { text, items } = parsed.unwrap();
        assert_eq!((text.items, text.priority), (None, Some(7)));
        let items = items.unwrap();
        assert_eq!((items.count, &*items.lines), (2, "1\n{\"a\":[]}\n"));
    }

    /// The entries of these lists are malformed, so building a list would give another error.
    #[test]
    fn each_limit_is_named() {
        let list = |count: usize| format!("[{}0]", "0,".repeat(count - 1));
        let long = format!("\"{}\"", "x".repeat(2 << 20));
        let deep = "[".repeat(101) + &"]".repeat(101);
        for (field, value, limit) in [
            ("input_from", list(65), "65 inputs; at most 64"),
            ("after", list(65), "65 dependencies; at most 64"),
            ("labels", list(17), "17 labels; at most 16"),
            ("input", format!("{{\"files\":{}}}", list(50_001)), "50000"),
            (
                "item_files",
                format!("{{\"pieces\":{}}}", list(4_097)),
                "4096",
            ),
            ("params", long.clone(), "16384"),
            ("name", long.clone(), "at most 256"),
            ("tenant", long.clone(), "at most 64"),
            ("labels", format!("[{long}]"), "at most 64"),
            ("items", format!("[1,{long},2]"), "item 1: it is longer"),
            ("items", format!("[{deep}]"), "item 0: it nests"),
            ("params", deep, "more than 100"),
            ("count", "10000001".to_owned(), "10000000"),
            ("keep", long, "keep"),
        ] {
            let why = parse(&format!("\"{field}\": {value}"))
                .err()
                .unwrap()
                .message;
            assert!(why.contains(limit) && why.len() < 1_000, "{field}: {why}");
        }
    }
}
