//! Reads a folder: segments, manifests and journals, by configuration.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;

use riftmesh_base::limits::MANIFEST_BYTES_MAX;
use riftmesh_base::{BlobHash, JobId, Seed};
use riftmesh_learning::games::record::{GameRecord, game_id};
use riftmesh_learning::games::segment::{MERGED_MAGIC, SEGMENT_MAGIC, Segment, split};
use riftmesh_learning::matches::ratings::Pairing;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_learning::net::checkpoint::Manifest;
use riftmesh_rules::Configuration;
use riftmesh_userio::text::read_text;
use serde::Serialize;

use crate::cli::common::files::{files, starts_with};
use crate::cli::common::journal::{self, Entry, JOURNAL};
use crate::cli::common::model_files::read_manifest;
use crate::cli::ratings::{RatedPlayer, rate_players};

/// The number of bins for game lengths and for calibration.
const BINS: usize = 20;

/// Calibration bins with fewer samples are dropped as noise.
const BIN_SAMPLES_MIN: u64 = 20;

#[derive(Debug, Default, Serialize)]
pub struct ConfigurationFacts {
    pub configuration: String,
    /// The number of distinct games.
    pub games: u64,
    pub moves_mean: f64,
    /// The histogram of game lengths in moves: start, end and count of each bin.
    pub lengths: Vec<(f64, f64, u64)>,
    /// The number of distinct networks.
    pub networks: u64,
    /// The number of matches in journals. A replayed match counts once.
    pub matches: u64,
    pub losses: Vec<Training>,
    /// Ratings over all matches, the best first. A network that was retrained in its folder counts as one player.
    pub ratings: Vec<RatedPlayer>,
    /// The actual win rate for each bin of predicted win probability.
    pub calibration: Vec<CalibrationBin>,
    /// The mean gap between predicted and actual win rate, weighted by sample count.
    pub calibration_error: f64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct CalibrationBin {
    /// The mean predicted win probability.
    pub expected: f64,
    pub won: f64,
    /// The number of samples: one per decision and player.
    pub count: u64,
}

#[derive(Default)]
struct Accumulator {
    lengths: Vec<usize>,
    /// For each calibration bin: the sum of predictions, the wins and the sample count.
    classes: [(f64, f64, u64); BINS],
    networks: u64,
    losses: Trainings,
    pairings: Vec<Pairing<String>>,
    played: HashMap<JobId, usize>,
}

#[derive(Default)]
struct Collector {
    accumulators: BTreeMap<String, Accumulator>,
    games: HashSet<BlobHash>,
    models: HashSet<BlobHash>,
    unreadable: Vec<String>,
}

/// Reads everything below `folder`. It also returns a message for each unreadable file or journal line.
pub fn collect(folder: &Path) -> anyhow::Result<(Vec<ConfigurationFacts>, Vec<String>)> {
    let mut collector = Collector::default();
    for path in files(folder)? {
        if let Err(error) = collector.add(folder, &path) {
            let problem = format!("{}: {error:#}", path.display());
            collector.unreadable.push(problem);
        }
    }
    let all = collector.accumulators.into_iter();
    let facts = all.map(|(configuration, accumulator)| accumulator.facts(configuration));
    Ok((facts.collect(), collector.unreadable))
}

impl Collector {
    fn accumulator(&mut self, name: &str) -> &mut Accumulator {
        self.accumulators.entry(name.to_owned()).or_default()
    }

    fn add(&mut self, root: &Path, path: &Path) -> anyhow::Result<()> {
        if path.file_name().is_some_and(|name| name == JOURNAL) {
            let folder = name_of_folder(root, path);
            for line in journal::read(path)? {
                match line {
                    Ok(entry) => self.add_entry(&folder, entry),
                    Err(why) => self.unreadable.push(format!("{}: {why}", path.display())),
                }
            }
        } else if starts_with(path, &SEGMENT_MAGIC) {
            self.add_segment(&Segment::read(path)?)?;
        } else if starts_with(path, &MERGED_MAGIC) {
            for segment in split(&std::fs::read(path)?)? {
                self.add_segment(&Segment::from_bytes(segment)?)?;
            }
        } else if is_manifest(path) {
            let manifest = read_manifest(path)?;
            if self.models.insert(manifest.weights) {
                let accumulator = self.accumulator(manifest.configuration.as_str());
                accumulator.networks += 1;
                let folder = name_of_folder(root, path);
                accumulator.losses.add_manifest(&folder, path, &manifest);
            }
        }
        Ok(())
    }

    fn add_segment(&mut self, segment: &Segment) -> anyhow::Result<()> {
        let header = &segment.header;
        let configuration = Configuration::try_from(&header.configuration)?;
        for game in &segment.games {
            if !self.games.insert(game_id(header.job, game.number)) {
                continue;
            }
            let accumulator = self.accumulator(header.configuration.as_str());
            accumulator.lengths.push(game.moves.len());
            // Under the pie rule players may swap seats, so a seat's value does not predict the winning seat.
            if !header.swap {
                accumulator.calibrate(game, configuration.players());
            }
        }
        Ok(())
    }

    fn add_entry(&mut self, folder: &str, entry: Entry) {
        match entry {
            Entry::Training {
                configuration,
                run,
                step,
                losses,
            } => {
                let accumulator = self.accumulator(&configuration);
                accumulator.losses.add_report(folder, run, step, &losses);
            }
            Entry::Match {
                configuration,
                job,
                player,
                opponent,
                wins,
                losses,
                openings,
            } => {
                let pairing = Pairing {
                    player,
                    opponent,
                    score: MatchScore::new(wins, losses, &openings),
                    is_promotion: false,
                };
                self.accumulator(&configuration).add_match(job, pairing);
            }
        }
    }
}

fn name_of_folder(root: &Path, file: &Path) -> String {
    let folder = file.parent().unwrap_or(root);
    match folder.strip_prefix(root).unwrap_or(folder) {
        here if here.as_os_str().is_empty() => ".".to_owned(),
        folder => folder.display().to_string(),
    }
}

/// True if the file looks like a manifest: a small JSON object that mentions weights and an encoder.
fn is_manifest(path: &Path) -> bool {
    let text = read_text(path, MANIFEST_BYTES_MAX as u64).unwrap_or_default();
    text.trim_start().starts_with('{')
        && text.contains("\"weights\"")
        && text.contains("\"encoder\"")
}

impl Accumulator {
    /// Adds a match. Runs of the same job play the same games, so only the longest run is kept.
    fn add_match(&mut self, job: Option<JobId>, pairing: Pairing<String>) {
        let end = self.pairings.len();
        let at = job.map_or(end, |job| *self.played.entry(job).or_insert(end));
        if at == end {
            self.pairings.push(pairing);
        } else if pairing.score.games() > self.pairings[at].score.games() {
            self.pairings[at] = pairing;
        }
    }

    fn calibrate(&mut self, game: &GameRecord, players: usize) {
        for decision in game.decisions.iter().filter(|decision| decision.is_row()) {
            for (seat, value) in decision.values.iter().take(players).enumerate() {
                let expected = f64::from(*value).clamp(0.0, 1.0);
                let class = ((expected * BINS as f64) as usize).min(BINS - 1);
                let (sum, wins, count) = &mut self.classes[class];
                *sum += expected;
                *wins += f64::from(u8::from(seat == usize::from(game.winner)));
                *count += 1;
            }
        }
    }

    fn facts(self, configuration: String) -> ConfigurationFacts {
        let bins = self.classes.iter().filter(|bin| bin.2 >= BIN_SAMPLES_MIN);
        let calibration = Vec::from_iter(bins.map(|&(sum, wins, count)| CalibrationBin {
            expected: sum / count as f64,
            won: wins / count as f64,
            count,
        }));
        let moves: usize = self.lengths.iter().sum();
        ConfigurationFacts {
            configuration,
            games: self.lengths.len() as u64,
            moves_mean: moves as f64 / self.lengths.len().max(1) as f64,
            lengths: histogram(&self.lengths),
            networks: self.networks,
            matches: self.pairings.len() as u64,
            losses: self.losses.ranked(),
            ratings: rate_players(&self.pairings),
            calibration_error: calibration_error(&calibration),
            calibration,
        }
    }
}

fn histogram(lengths: &[usize]) -> Vec<(f64, f64, u64)> {
    let (Some(least), Some(most)) = (lengths.iter().min(), lengths.iter().max()) else {
        return Vec::new();
    };
    let width = (most - least + 1).div_ceil(BINS);
    let classes = (most - least) / width + 1;
    let mut counts = vec![0; classes];
    for length in lengths {
        counts[(length - least) / width] += 1;
    }
    let class = |(index, count): (usize, u64)| {
        let start = (least + index * width) as f64;
        (start, start + width as f64, count)
    };
    counts.into_iter().enumerate().map(class).collect()
}

fn calibration_error(classes: &[CalibrationBin]) -> f64 {
    let count: u64 = classes.iter().map(|class| class.count).sum();
    let distance = |class: &CalibrationBin| class.count as f64 * (class.expected - class.won).abs();
    classes.iter().map(distance).sum::<f64>() / count.max(1) as f64
}

/// The losses that are charted. The other heads have much lower weights.
const HEADS: [&str; 3] = ["policy", "value", "policy_entropy"];

/// The name of the single curve for a cluster's networks, which have no folders and are each trained from the previous
/// network.
const CLUSTER: &str = "networks of a cluster";

/// Losses by head and step. If a step was repeated after a crash, the last value wins.
pub type Heads = BTreeMap<&'static str, BTreeMap<u64, f64>>;

#[derive(Debug, Serialize)]
pub struct Training {
    /// The run's folder relative to the report's root, numbered if it held several runs.
    pub name: String,
    #[serde(skip)]
    folder: String,
    #[serde(skip)]
    seed: Option<Seed>,
    /// Mean training losses.
    pub training: Heads,
    /// Validation losses, one point per saved network.
    pub validation: Heads,
}

#[derive(Debug, Default)]
pub struct Trainings(Vec<Training>);

impl Trainings {
    pub fn add_report(
        &mut self,
        folder: &str,
        run: Option<Seed>,
        step: u64,
        losses: &BTreeMap<String, f64>,
    ) {
        note(&mut self.training(folder, run).training, step, |head| {
            losses.get(head)
        });
    }

    pub fn add_manifest(&mut self, folder: &str, path: &Path, manifest: &Manifest) {
        let training = if path.file_name().is_some_and(|name| name == "manifest") {
            self.training(folder, Some(manifest.seed))
        } else {
            self.training(CLUSTER, None)
        };
        note(&mut training.validation, manifest.steps, |head| {
            manifest.metrics.get(&format!("validation_{head}"))
        });
    }

    fn training(&mut self, folder: &str, seed: Option<Seed>) -> &mut Training {
        let is_it = |one: &Training| one.folder == folder && one.seed == seed;
        // Search from the end, because a run's journal lines are consecutive.
        let at = self.0.iter().rposition(is_it).unwrap_or_else(|| {
            let before = self.0.iter().filter(|one| one.folder == folder).count();
            self.0.push(Training {
                name: match before {
                    0 => folder.to_owned(),
                    _ => format!("{folder} ({})", before + 1),
                },
                folder: folder.to_owned(),
                seed,
                training: Heads::new(),
                validation: Heads::new(),
            });
            self.0.len() - 1
        });
        &mut self.0[at]
    }

    /// Returns the runs that have losses, lowest final policy loss first.
    pub fn ranked(self) -> Vec<Training> {
        let mut all = self.0;
        all.retain(|one| !(one.training.is_empty() && one.validation.is_empty()));
        all.sort_by(|a, b| a.end().total_cmp(&b.end()));
        all
    }
}

impl Training {
    fn end(&self) -> f64 {
        let last = |heads: &Heads| Some(*heads.get(HEADS[0])?.last_key_value()?.1);
        let end = last(&self.validation).or_else(|| last(&self.training));
        end.unwrap_or(f64::INFINITY)
    }
}

fn note<'a>(heads: &mut Heads, step: u64, loss: impl Fn(&str) -> Option<&'a f64>) {
    for head in HEADS {
        if let Some(loss) = loss(head).filter(|loss| loss.is_finite()) {
            heads.entry(head).or_default().insert(step, *loss);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_covers_all_lengths() {
        assert!(histogram(&[]).is_empty());
        assert_eq!(histogram(&[7, 7]), [(7.0, 8.0, 2)]);
        let lengths: Vec<usize> = (100..300).collect();
        let classes = histogram(&lengths);
        assert_eq!(classes.iter().map(|class| class.2).sum::<u64>(), 200);
        assert_eq!((classes[0].0, classes[classes.len() - 1].1), (100.0, 300.0));
    }

    /// Accurate predictions give an error of 0, and confidently wrong predictions an error of 1.
    #[test]
    fn calibration_compares_expectations_with_winners() {
        let class = |expected, won, count| CalibrationBin {
            expected,
            won,
            count,
        };
        assert_eq!(
            calibration_error(&[class(0.25, 0.25, 50), class(0.75, 0.75, 10)]),
            0.0
        );
        assert_eq!(
            calibration_error(&[class(0.0, 1.0, 50), class(1.0, 0.0, 50)]),
            1.0
        );
        let mixed = calibration_error(&[class(0.5, 0.6, 30), class(0.5, 0.5, 10)]);
        assert!((mixed - 0.075).abs() < 1e-9, "{mixed}");
    }

    /// A resumed or repeated match counts once. Matches with different job ids, or with none, count separately.
    #[test]
    fn the_same_games_count_once() {
        let mut accumulator = Accumulator::default();
        let mut add = |job: Option<u64>, wins, losses| {
            let pairing = Pairing {
                player: "a".to_owned(),
                opponent: "random".to_owned(),
                score: MatchScore::new(wins, losses, &[]),
                is_promotion: false,
            };
            accumulator.add_match(job.map(JobId), pairing);
        };
        add(Some(1), 2, 2);
        add(Some(1), 8, 2);
        add(Some(1), 3, 1);
        add(Some(2), 5, 5);
        add(None, 1, 1);
        add(None, 1, 1);
        let facts = accumulator.facts("hex8_2p".to_owned());
        assert_eq!((facts.matches, facts.ratings[0].games), (4, 24));
    }

    /// Each run gets its own curve, even within one folder. A repeated step is one point.
    #[test]
    fn each_run_has_its_own_curve() {
        let mut trainings = Trainings::default();
        let mut report = |folder, run, step, policy| {
            let losses = [("policy".to_owned(), policy), ("aux".to_owned(), 9.0)];
            trainings.add_report(folder, Some(Seed(run)), step, &losses.into());
        };
        report("a", 1, 20, 4.0);
        report("a", 1, 40, 3.0);
        report("a", 1, 40, 3.5);
        report("a", 2, 20, 2.0);
        report("b", 1, 20, 1.0);
        report("b", 3, 20, f64::NAN);
        let ranked = trainings.ranked();
        let policy = |one: &Training| Vec::from_iter(one.training["policy"].clone());
        let lines = Vec::from_iter(ranked.iter().map(|one| (one.name.as_str(), policy(one))));
        let expected = [
            ("b", vec![(20, 1.0)]),
            ("a (2)", vec![(20, 2.0)]),
            ("a", vec![(20, 4.0), (40, 3.5)]),
        ];
        assert_eq!(lines, expected);
        assert!(!ranked[0].training.contains_key("value"));
    }
}
