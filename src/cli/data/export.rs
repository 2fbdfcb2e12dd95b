//! `data export`: writes recorded games as numpy arrays.

use std::path::{Path, PathBuf};

use clap::Args;
use riftmesh_base::ConfigurationName;
use riftmesh_base::build::name_and_version;
use riftmesh_learning::export::{ExportProgress, ExportSummary, export};
use riftmesh_learning::games::replay::GameDefect;
use riftmesh_rules::Configuration;

use super::inspect::print_rejected;
use crate::cli::Exit;
use crate::cli::common::files::segments;
use crate::cli::common::remote::counting_bar;
use crate::cli::common::values::parse_configuration;
use crate::interrupt::stop_flag;
use crate::output::{Table, count, eprint_line, print_answer, print_line};

#[derive(Debug, Args)]
pub struct DataExportArgs {
    /// Segments (files of recorded games) or folders of them
    #[arg(required = true, value_name = "SEGMENTS")]
    segments: Vec<PathBuf>,
    /// The archive to write, an .npz file; it replaces only an earlier export
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Board and players of the games to export [default: those of the first segment]
    #[arg(long, value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub fn run(args: &DataExportArgs) -> anyhow::Result<Exit> {
    let configuration = args.configuration.as_ref().map(Configuration::try_from);
    let (files, configuration) = (segments(&args.segments)?, configuration.transpose()?);
    let stop = stop_flag(|| eprint_line("stopping; the archive is not kept"))?;
    let bar = counting_bar(0, "{pos}/{len} rows, {per_sec}")?;
    let mut progress = |done: ExportProgress| {
        bar.set_length(done.rows_planned);
        bar.set_position(done.rows);
    };
    let (out, version) = (&args.out, name_and_version());
    let summary = export(&files, configuration, out, &version, &mut progress, &stop)?;
    drop(bar);
    print_answer(args.json, &summary, || print_export(&summary, &args.out))?;
    for (other, games) in &summary.other_configurations {
        eprint_line(&format!(
            "left out {} of {other}: an archive holds one configuration; export them with --configuration {other}",
            count(*games, "game")
        ));
    }
    Ok(Exit::Ok)
}

fn print_export(summary: &ExportSummary, out: &Path) {
    Table::of(&summary.arrays)
        .whole("ARRAY", |it| &it.name)
        .whole("TYPE", |it| &it.dtype)
        .whole("SHAPE", |it| format!("{:?}", it.shape))
        .print();
    print_line(&format!(
        "{} games of {}, {} rows, {} bytes in {}",
        summary.games,
        summary.configuration,
        summary.rows,
        summary.bytes,
        out.display()
    ));
    let mut rejected = summary.rejected.clone();
    // Those games get a line of their own, with advice.
    rejected.remove(&GameDefect::WrongConfiguration);
    print_rejected(&rejected);
}
