//! `data export`: writes recorded games as numpy arrays.

use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressStyle};
use riftmesh_learning::export::{ExportProgress, ExportSummary, export};
use riftmesh_node::job::run::REVISION;

use super::inspect::print_rejected;
use crate::cli::Exit;
use crate::cli::common::files::segments;
use crate::interrupt::stop_flag;
use crate::output::{eprint_line, json, print_line, table};

/// Runs `data export`.
pub fn run(given: &[PathBuf], out: &Path, as_json: bool) -> anyhow::Result<Exit> {
    let segments = segments(given)?;
    check_folder(out)?;
    let summary = export_with_progress(&segments, out)?;
    if as_json {
        json(&summary)?;
    } else {
        print_export(&summary, out);
    }
    Ok(Exit::Ok)
}

/// Checks up front that the folder of `out` exists, because an export may take long and writes only at the end.
fn check_folder(out: &Path) -> anyhow::Result<()> {
    let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty());
    let missing = folder.filter(|folder| !folder.is_dir());
    missing.map_or(Ok(()), |folder| {
        let (folder, out) = (folder.display(), out.display());
        anyhow::bail!("cannot write {out}: there is no folder {folder}")
    })
}

fn export_with_progress(segments: &[PathBuf], out: &Path) -> anyhow::Result<ExportSummary> {
    let stop = stop_flag(|| eprint_line("stopping; the archive is not kept"))?;
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} rows, {per_sec}, {eta} left")?;
    let bar = ProgressBar::new(0).with_style(style);
    let mut progress = |done: ExportProgress| {
        bar.set_length(done.rows_planned);
        bar.set_position(done.rows);
    };
    let summary = export(segments, out, REVISION, &mut progress, &stop);
    bar.finish_and_clear();
    Ok(summary?)
}

fn print_export(summary: &ExportSummary, out: &Path) {
    table(
        &["ARRAY", "TYPE", "SHAPE"],
        summary.arrays.iter().map(|array| {
            vec![
                array.name.clone(),
                array.dtype.clone(),
                format!("{:?}", array.shape),
            ]
        }),
    );
    print_line(&format!(
        "{} games of {}, {} rows, {} bytes in {}",
        summary.games,
        summary.configuration,
        summary.rows,
        summary.bytes,
        out.display()
    ));
    print_rejected(&summary.rejected);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_output_folder_is_named() {
        let folder = tempfile::tempdir().unwrap();
        check_folder(Path::new("games.npz")).unwrap();
        check_folder(&folder.path().join("games.npz")).unwrap();
        let missing = folder.path().join("nowhere");
        let error = check_folder(&missing.join("games.npz"))
            .unwrap_err()
            .to_string();
        assert!(
            error.ends_with(&format!("there is no folder {}", missing.display())),
            "{error}"
        );
    }
}
