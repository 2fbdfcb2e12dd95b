//! `data inspect` and `data export`, which need no cluster: they check segments, or write them as numpy arrays.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use riftmesh_base::ConfigurationName;
use riftmesh_base::build::name_and_version;
use riftmesh_learning::export::{ExportProgress, ExportSummary, export};
use riftmesh_learning::games::game_validation::{GameFlag, GameValidator};
use riftmesh_learning::games::record::SegmentHeader;
use riftmesh_learning::games::replay::GameDefect;
use riftmesh_learning::games::segment::Segment;
use riftmesh_rules::Configuration;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::files::segments;
use crate::cli::common::values::parse_configuration;
use crate::interrupt::stop_flag;
use crate::output::{Table, count, counting_bar, eprint_line, print_answer, print_line, shown_or};

#[derive(Debug, Default, Serialize)]
struct Inspection {
    #[serde(serialize_with = "ShownPaths::serialize")]
    file: PathBuf,
    error: Option<String>,
    header: Option<SegmentHeader>,
    games: usize,
    rows: usize,
    decisions: usize,
    moves: usize,
    /// The size of a truncated last record.
    torn_bytes: u64,
    /// The number of games that are valid under the rules.
    accepted: u64,
    wins: Vec<u64>,
    rejected: BTreeMap<GameDefect, u64>,
    flagged: BTreeMap<GameFlag, u64>,
}

impl Inspection {
    fn check(&mut self) -> anyhow::Result<()> {
        let segment = Segment::read(&self.file)?;
        let (header, games) = (&segment.header, &segment.games);
        self.header = Some(header.clone());
        (self.games, self.rows, self.torn_bytes) =
            (games.len(), segment.rows(), segment.torn_bytes);
        self.decisions = games.iter().map(|game| game.decisions.len()).sum();
        self.moves = games.iter().map(|game| game.moves.len()).sum();
        let configuration = Configuration::try_from(&header.configuration)?;
        let mut gate = GameValidator::new();
        let admitted = gate.admit_segment(header, games.len(), configuration);
        if admitted.is_ok() {
            for game in games {
                // The gate counts the result.
                drop(gate.admit_game(header, configuration, game));
            }
        }
        self.wins = gate.wins[..configuration.players()].to_vec();
        (self.accepted, self.rejected, self.flagged) = (gate.accepted, gate.rejected, gate.flagged);
        Ok(())
    }

    fn print(&self) {
        print_line(&self.file.display().to_string());
        if let Some(error) = &self.error {
            print_line(&format!("  refused  {error}"));
        }
        let Some(header) = &self.header else {
            return;
        };
        let model = shown_or(header.model, "no model");
        print_line(&format!(
            "  {} by {model} at {} simulations, {}, seed {}",
            header.configuration, header.simulations, header.job, header.seed
        ));
        let (rules, codec, encoder) = (header.rules, header.codec, header.encoder);
        let pie = if header.swap { ", pie rule" } else { "" };
        print_line(&format!(
            "  versions rules {rules}, codec {codec}, encoder {encoder}{pie}"
        ));
        let games = self.games.max(1);
        print_line(&format!(
            "  {} games, {} rows; per game {} moves, {} decisions; won by seat {:?}",
            self.games,
            self.rows,
            self.moves / games,
            self.decisions / games,
            self.wins
        ));
        if self.torn_bytes > 0 {
            print_line(&format!(
                "  not finished: {} bytes of a last record are ignored",
                self.torn_bytes
            ));
        }
        print_line(&format!("  {} games agree with the rules", self.accepted));
        print_rejected(&self.rejected);
        for (flag, count) in &self.flagged {
            print_line(&format!("  odd      {count} {flag:?}"));
        }
    }
}

pub fn inspect_all(given: &[PathBuf], as_json: bool) -> anyhow::Result<Exit> {
    let found = Vec::from_iter(segments(given)?.into_iter().map(inspect));
    print_answer(as_json, &found, || found.iter().for_each(Inspection::print))?;
    let is_good = |it: &Inspection| it.error.is_none() && it.rejected.is_empty();
    Ok(Exit::of(found.iter().all(is_good)))
}

fn inspect(file: PathBuf) -> Inspection {
    let mut found = Inspection {
        file,
        ..Inspection::default()
    };
    found.error = found.check().err().map(|error| error.to_string());
    found
}

fn print_rejected(rejected: &BTreeMap<GameDefect, u64>) {
    for (reason, count) in rejected {
        print_line(&format!("  refused  {count} as {reason}"));
    }
}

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

pub fn export_games(args: &DataExportArgs) -> anyhow::Result<Exit> {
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
    let (games, name) = (summary.games, &summary.configuration);
    let (rows, bytes, file) = (summary.rows, summary.bytes, out.display());
    print_line(&format!(
        "{games} games of {name}, {rows} rows, {bytes} bytes in {file}"
    ));
    let mut rejected = summary.rejected.clone();
    // Those games get a line of their own, with advice.
    rejected.remove(&GameDefect::WrongConfiguration);
    print_rejected(&rejected);
}
