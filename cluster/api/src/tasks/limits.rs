//! The limits of a submission. Clients check them before they upload, and a voter before it stores anything.

use std::io::{self, BufRead, Read};

use riftmesh_base::Millis;
use riftmesh_base::limits::JOB_PAYLOAD_BYTES_MAX;
use riftmesh_statemachine::bounds::{MEMBERS_MAX, NAME_BYTES_MAX};
use riftmesh_statemachine::cause::{Cause, NameKind, Quantity};
use riftmesh_statemachine::check_label;
use riftmesh_statemachine::job::DeviceNeed;
use serde::de::IgnoredAny;

use super::TaskText;

/// The maximum length of an array's item.
pub const ITEM_BYTES_MAX: usize = 1 << 20;
/// The most lists and objects inside each other in parameters, an item or a result. Python's `json` reads about 1,000
/// and `serde_json` 128, and an answer adds a few.
pub const NESTING_MAX: usize = 100;

/// Checks that JSON is no deeper than [`NESTING_MAX`].
///
/// # Errors
/// Returns the limit in a sentence about `subject`.
pub fn check_nesting(subject: &str, json: &str) -> Result<(), String> {
    let mut openings = json.matches('[').chain(json.matches('{'));
    if openings.nth(NESTING_MAX).is_none() {
        return Ok(());
    }
    let (mut depth, mut is_text, mut bytes) = (0_usize, false, json.bytes());
    while let Some(byte) = bytes.next() {
        match (is_text, byte) {
            (_, b'"') => is_text = !is_text,
            (true, b'\\') => {
                bytes.next();
            }
            (false, b'[' | b'{') => depth += 1,
            (false, b']' | b'}') => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > NESTING_MAX {
            return Err(format!(
                "{subject} nests more than {NESTING_MAX} lists and objects; flatten it, or use a file"
            ));
        }
    }
    Ok(())
}

/// Checks the length and the depth of an item.
///
/// # Errors
/// Returns the limit in a sentence that starts with "it".
pub fn check_item(json: &str) -> Result<(), String> {
    check_item_length(json.as_bytes())?;
    check_nesting("it", json)
}

fn check_item_length(item: &[u8]) -> Result<(), String> {
    if item.len() <= ITEM_BYTES_MAX {
        return Ok(());
    }
    let cure = if item.starts_with(b"[") {
        "if it lists the items, `jq -c '.[]'` puts each on a line"
    } else {
        "send its data as a file"
    };
    Err(format!("it is longer than the 1 MiB of an item; {cure}"))
}

/// Reads the items of an array, one JSON value per line, in little memory.
pub struct ItemReader<R> {
    lines: R,
    line: Vec<u8>,
    number: u64,
    count: u64,
}

impl<R: BufRead> ItemReader<R> {
    /// Creates a reader that skips empty lines.
    pub fn new(lines: R) -> Self {
        Self {
            lines,
            line: Vec::new(),
            number: 0,
            count: 0,
        }
    }

    /// Returns the number of items so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the next item without its line break, or `None` at the end.
    ///
    /// # Errors
    /// Names the line that is unreadable, no JSON or beyond a limit, and the cure.
    pub fn next_item(&mut self) -> Result<Option<&str>, String> {
        let is_there = self.read_line();
        let at_line = |why: String| format!("line {}: {why}", self.number);
        if !is_there.map_err(|error| at_line(error.to_string()))? {
            return Ok(None);
        }
        if self.count == u64::from(MEMBERS_MAX) {
            let why = format!("an array has at most {MEMBERS_MAX} members; submit several");
            return Err(at_line(why));
        }
        let item = parse_item(&self.line).map_err(at_line)?;
        self.count += 1;
        Ok(Some(item))
    }

    /// Reads the next line that is not empty, but only as far as it takes to see that it is too long.
    fn read_line(&mut self) -> io::Result<bool> {
        const MARK: &[u8] = "\u{feff}".as_bytes();
        let longest = (MARK.len() + ITEM_BYTES_MAX + "\r\n".len()) as u64;
        loop {
            self.line.clear();
            self.number += 1;
            let mut start = self.lines.by_ref().take(longest);
            if start.read_until(b'\n', &mut self.line)? == 0 {
                return Ok(false);
            }
            for end in *b"\n\r" {
                self.line.pop_if(|last| *last == end);
            }
            // Files that were joined have a byte order mark each.
            if self.line.starts_with(MARK) {
                self.line.drain(..MARK.len());
            }
            if self.line.len() > ITEM_BYTES_MAX || !self.line.trim_ascii().is_empty() {
                return Ok(true);
            }
        }
    }
}

fn parse_item(line: &[u8]) -> Result<&str, String> {
    check_item_length(line)?;
    let item = str::from_utf8(line).map_err(|_| "it is not UTF-8; save the file as UTF-8")?;
    if let Err(error) = serde_json::from_str::<IgnoredAny>(item) {
        let is_value = item.trim_start().starts_with(['[', '{', '"']);
        let is_comment = ["#", "//"].map(|mark| item.trim_start().starts_with(mark));
        return Err(if is_comment.contains(&true) {
            "JSON has no comments; remove the line".to_owned()
        } else if !is_value {
            "it is not JSON; text needs quotes, which `jq -R .` adds to each line".to_owned()
        } else if error.is_eof() {
            "its JSON does not end on this line; `jq -c '.[]'` turns a list into one item per line, and `jq -c .` \
             joins the lines of objects"
                .to_owned()
        } else {
            let column = error.column();
            format!("it is not JSON from column {column} on; write one value per line")
        });
    }
    check_nesting("it", item).map(|()| item)
}

impl TaskText {
    /// Checks the counts, lengths and ranges that do not depend on the cluster.
    ///
    /// # Errors
    /// Names the first limit that is exceeded.
    pub fn check(&self) -> Result<(), String> {
        let params = self.params.as_ref().map_or("", |params| params.as_str());
        if params.len() > JOB_PAYLOAD_BYTES_MAX {
            return Err(format!(
                "the parameters have {} bytes; at most {JOB_PAYLOAD_BYTES_MAX} are allowed, so send the data as a file",
                params.len()
            ));
        }
        check_nesting("`params`", params)?;
        let name_bytes = self.name.as_ref().map_or(0, String::len);
        if name_bytes > NAME_BYTES_MAX {
            return Err(format!(
                "the name has {name_bytes} bytes; at most {NAME_BYTES_MAX} are allowed"
            ));
        }
        let is_array = self.count.is_some() || self.items.is_some() || self.items_upload.is_some();
        if self.every.is_some() && (is_array || !self.input_from.is_empty()) {
            return Err(
                "`every` repeats only a single job that reads no other job's output".to_owned(),
            );
        }
        if self.gpus == Some(0) || self.memory_mib == Some(0) {
            return Err(
                "`gpus` and `memory_mib` are at least 1; leave them out to ask for none".to_owned(),
            );
        }
        if self.gpus.is_some()
            && (self.gpu_memory_mib.is_some() || self.device == Some(DeviceNeed::Any))
        {
            return Err("`gpus` asks for whole GPUs, so it goes with neither `gpu_memory_mib` nor the device `any`".to_owned());
        }
        self.check_quantities().map_err(|cause| cause.to_string())?;
        let mut items = self.items.iter().flatten().enumerate();
        items.try_for_each(|(index, item)| {
            check_item(item.as_str()).map_err(|why| format!("item {index}: {why}"))
        })
    }

    fn check_quantities(&self) -> Result<(), Cause> {
        let tenant = self.tenant.iter().filter(|tenant| !tenant.is_empty());
        let names = tenant.map(|tenant| (NameKind::Tenant, tenant));
        let labels = self.labels.iter().map(|label| (NameKind::Label, label));
        for (kind, name) in names.chain(labels).chain([(NameKind::Task, &self.task)]) {
            Quantity::LabelBytes(kind).check(name.len())?;
            check_label(kind, name)?;
        }
        let inputs = self.input_from.len() + usize::from(self.input.is_some());
        Quantity::Inputs.check(inputs)?;
        Quantity::Dependencies.check(self.after.len())?;
        Quantity::Labels.check(self.labels.len() + usize::from(self.node.is_some()))?;
        let millis = |time| Millis::from(time).0;
        let uploaded = self.items_upload.as_ref().map(|items| items.count);
        let given = [
            (Quantity::JobSlots, self.slots.map(u64::from)),
            (Quantity::Attempts, self.attempts.map(u64::from)),
            (Quantity::TimeLimit, self.time_limit.map(millis)),
            (Quantity::Keep, self.keep.map(millis)),
            (Quantity::Period, self.every.map(millis)),
            (Quantity::Members, self.count),
            (Quantity::Members, uploaded),
        ];
        let mut given = given.into_iter();
        given.try_for_each(|(quantity, value)| value.map_or(Ok(()), |value| quantity.check(value)))
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn read(lines: impl BufRead) -> Result<Vec<String>, String> {
        let (mut reader, mut items) = (ItemReader::new(lines), Vec::new());
        while let Some(item) = reader.next_item()? {
            items.push(item.to_owned());
        }
        Ok(items)
    }

    #[test]
    fn only_brackets_outside_of_text_count_as_nesting() {
        let nested = |depth: usize, inner: &str| "[".repeat(depth) + inner + &"]".repeat(depth);
        assert_eq!(check_item(&nested(NESTING_MAX, r#""\"[{""#)), Ok(()));
        assert_eq!(check_item(&nested(1, &"[],".repeat(200))), Ok(()));
        assert!(check_item(&nested(NESTING_MAX, r#""\\",{}"#)).is_err());
    }

    #[test]
    fn empty_lines_and_marks_are_no_part_of_the_items() {
        let items = read("1\r\n\n \n\u{feff}\"a\"\n[2]".as_bytes());
        assert_eq!(items.unwrap(), ["1", "\"a\"", "[2]"]);
    }

    #[test]
    fn a_bad_line_is_named_with_its_cure() {
        for (lines, cure) in [
            (&b"\n[\n1]"[..], "jq -c '.[]'"),
            (b"1\nphoto.jpg", "jq -R ."),
            (b"1\n# seeds", "no comments"),
            (b"1\n{\"a\": 1},", "column 9"),
            (b"1\n\"\xe9\"", "UTF-8"),
        ] {
            let why = read(lines).unwrap_err();
            assert!(why.starts_with("line 2: ") && why.contains(cure), "{why}");
        }
    }

    #[test]
    fn a_line_is_read_only_up_to_the_limit() {
        let longest = "1".repeat(ITEM_BYTES_MAX) + "\r\n";
        assert_eq!(read(longest.repeat(2).as_bytes()).unwrap().len(), 2);
        for endless in *b"1 " {
            let why = read(BufReader::new(io::repeat(endless))).unwrap_err();
            assert!(why.starts_with("line 1: it is longer"), "{why}");
        }
    }

    #[test]
    fn the_first_item_too_many_is_refused() {
        let mut reader = ItemReader::new(&b"1\n2\n"[..]);
        reader.count = u64::from(MEMBERS_MAX) - 1;
        assert_eq!(reader.next_item(), Ok(Some("1")));
        assert!(reader.next_item().unwrap_err().contains("10000000 members"));
    }
}
