//! `job submit --items`: checks the whole file before any of it is uploaded.

use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use riftmesh_api::tasks::ItemReader;
use riftmesh_userio::text::open_text;

use crate::output::eprint_line;

/// Returns the lines of a file, or of stdin for `-`, once all of them are known to be items.
pub fn checked(path: &Path) -> anyhow::Result<Box<dyn BufRead>> {
    check_and_reopen(path).with_context(|| format!("--items {}", path.display()))
}

fn check_and_reopen(path: &Path) -> anyhow::Result<Box<dyn BufRead>> {
    let is_stdin = path == Path::new("-");
    let open = || open_text(path).context("cannot read it");
    if !is_stdin && path.is_file() {
        check(open()?, io::sink())?;
        return open();
    }
    // A pipe can be read only once.
    let mut copy = tempfile::tempfile().context("cannot create a temporary file")?;
    check(open()?, BufWriter::new(&copy))?;
    copy.rewind()?;
    Ok(Box::new(BufReader::new(copy)))
}

fn check(lines: impl BufRead, mut copy: impl Write) -> anyhow::Result<()> {
    const UNWRITABLE: &str = "cannot copy it to a temporary file";
    let (mut items, mut is_list) = (ItemReader::new(lines), false);
    while let Some(item) = items.next_item().map_err(|why| anyhow!(why))? {
        is_list = item.trim_start().starts_with('[');
        writeln!(copy, "{item}").context(UNWRITABLE)?;
    }
    ensure!(items.count() > 0, "it has no items");
    if items.count() == 1 && is_list {
        eprint_line(
            "warning: --items has one line, so one member gets the whole list; for a member per element, pass the \
             file through `jq -c '.[]'`",
        );
    }
    copy.flush().context(UNWRITABLE)
}
