//! Compares a page with the text that it should have, or rewrites it.

use std::fs;
use std::path::{Path, PathBuf};

/// Separates a page's introduction, which is edited in place, from its generated text.
const MARKER: &str =
    "<!-- Generated from here on: RIFTMESH_BLESS=1 cargo test -p riftmesh --test e2e reference -->";

pub struct Page {
    path: PathBuf,
    introduction: String,
    generated: String,
}

impl Page {
    /// Reads `docs/reference/NAME.md`. A new page needs only its introduction.
    pub fn read(name: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("docs/reference/{name}.md"));
        let text = fs::read_to_string(&path).expect(name);
        let (introduction, generated) = text.split_once(MARKER).unwrap_or((&text, ""));
        Self {
            path,
            introduction: introduction.trim().to_owned(),
            generated: generated.trim().to_owned(),
        }
    }

    /// Returns the last cell of the row for `key`, or nothing. This keeps a column that the product does not supply.
    pub fn last_cell(&self, key: &str) -> String {
        let start = format!("| {} |", code(key));
        let row = self.generated.lines().find(|row| row.starts_with(&start));
        let last = row.and_then(|row| row.strip_suffix('|')?.rsplit_once(" |"));
        last.map_or("", |(_, cell)| cell.trim()).to_owned()
    }

    /// Asserts that the page has `text` below its marker. With `RIFTMESH_BLESS=1`, writes it there instead.
    #[track_caller]
    pub fn assert_current(&self, text: &str) {
        let text = text.trim();
        if std::env::var_os("RIFTMESH_BLESS").is_some_and(|value| value == "1") {
            let page = format!("{}\n\n{MARKER}\n\n{text}\n", self.introduction);
            fs::write(&self.path, page).unwrap();
            return;
        }
        let pairs = self.generated.lines().zip(text.lines());
        let equal = pairs.take_while(|(old, new)| old == new).count();
        assert_eq!(
            self.generated.lines().nth(equal),
            text.lines().nth(equal),
            "{} (left) differs from the product (right); run this test with RIFTMESH_BLESS=1",
            self.path.display()
        );
    }
}

/// Renders a table of Markdown cells, followed by an empty line.
pub fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut text = format!("| {} |\n{}|\n", header.join(" | "), "|---".repeat(N));
    for row in rows {
        let cells = row.map(|cell| cell.replace("\\|", "|").replace('|', "\\|"));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text + "\n"
}

pub fn code(text: &str) -> String {
    format!("`{text}`")
}

/// Turns plain text into one line of Markdown. Words between backticks stay code.
pub fn prose(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    let words: Vec<_> = text.split_whitespace().collect();
    for letter in words.join(" ").chars() {
        is_code ^= letter == '`';
        if !is_code && "<*~\\".contains(letter) {
            escaped.push('\\');
        }
        escaped.push(letter);
    }
    escaped
}
