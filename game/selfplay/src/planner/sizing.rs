//! Sizes jobs and searches, and spaces verdicts by measured speed.

use riftmesh_base::Millis;
use riftmesh_learning::train::DRAWS_PER_NEWEST_ROW;
use riftmesh_statemachine::job::{DeviceNeed, JobKind};
use riftmesh_statemachine::query::LedgerTotals;

use super::fleet::Fleet;
use super::keys::GAMES_MAX;
use super::plan::EVIDENCE_GAMES_MAX;
use super::settings::LoopSettings;
use super::usage::LoopUsage;
use crate::gpu_room::GPUS_FOR_OWN_TRAINER;

/// The time from the start of a job to its end. After it, all running self-play was planned with the current settings.
pub const JOB_TIME: Millis = Millis::from_secs(60);
/// Per CPU slot of the cluster, a job plays at most this part of the rows between two trainings. On a few cores, longer
/// jobs would delay each training and play on with the network that it replaces.
const TRAINING_ROWS_PER_SLOT: f64 = 0.1;
/// Keeps a job's games small enough to reach the trainer within the deadline of a transfer.
const SEGMENT_BYTES_MAX: f64 = 64e6;
/// The budget rises to this at most, so that a stuck trainer does not make single games take hours.
const BUDGET_MAX: u32 = 2_048;
/// The budget leaves a busy trainer this many draws for each new row. With a few more than it needs to read them all,
/// it neither misses rows nor waits for them when the rate of self-play swings.
const BUSY_DRAWS: f64 = 1.1 * DRAWS_PER_NEWEST_ROW;
/// While one training follows another, a CPU plays for this part of [`JOB_TIME`] per slot of the cluster. About
/// one job then ends each second.
const BUSY_PART_PER_SLOT: f64 = 1.0 / 60.0;
/// The bounds of that part. Shorter jobs spend much time on starting, and longer ones keep an outdated network.
const BUSY_PART_MIN: f64 = 1.0 / 12.0;
const BUSY_PART_MAX: f64 = 1.0 / 3.0;

pub struct Sizing<'a> {
    pub settings: &'a LoopSettings,
    /// The configuration's share of the time, from 0 to 1.
    pub share: f64,
    pub usage: &'a LoopUsage,
    pub ledger: LedgerTotals,
    pub fleet: &'a Fleet,
}

impl Sizing<'_> {
    /// Returns the rows that self-play would make at its usual budget for each row that training can take in.
    fn trainer_load(&self) -> Option<f64> {
        let (settings, device) = (self.settings, self.device(JobKind::Train));
        // One slot or GPU trains, or part of one if the configurations take turns on few trainers.
        let capacity = self.fleet.available(JobKind::Train, device).max(1);
        let trainers = (self.share * f64::from(capacity)).clamp(f64::MIN_POSITIVE, 1.0);
        let cpus = self.share * f64::from(self.playing_slots(DeviceNeed::Any));
        let cpus = match device {
            DeviceNeed::Any => (cpus - trainers).max(0.0),
            DeviceNeed::Cuda => cpus,
        };
        let players = [
            (DeviceNeed::Any, cpus),
            (DeviceNeed::Cuda, self.usage.gpu_players()),
        ];
        let rates = players.map(|(device, players)| Some(players / self.usual_game_cost(device)?));
        let games_per_ms = rates.into_iter().flatten().reduce(|a, b| a + b)?;
        let draws_per_game = self.rows_per_game() * settings.reuse_percent as f64 / 100.0;
        Some(games_per_ms * draws_per_game * self.row_cost(device)? / trainers)
    }

    /// Returns the load of a trainer that cannot keep up.
    pub fn overload(&self) -> Option<f64> {
        self.trainer_load().filter(|load| *load > 1.0)
    }

    /// True if one training follows another, and no fixed number of games keeps self-play from being short.
    pub fn has_short_jobs(&self) -> bool {
        self.overload().is_some() && self.settings.games_per_job.is_none()
    }

    /// Returns the simulations of the next self-play job. A trainer that is behind first draws each row less often,
    /// because more games teach more than deeper ones. Only the time for rows that it could not read at all goes into
    /// deeper searches.
    pub fn budget(&self) -> u32 {
        let (settings, usual) = (self.settings, self.settings.selfplay_simulations);
        // With a fixed number of games, jobs would take ever more time and memory.
        let is_free = settings.raises_budget && settings.games_per_job.is_none();
        let Some(load) = self.overload().filter(|_| is_free) else {
            return usual;
        };
        let factor = load * (100.0 * BUSY_DRAWS / settings.reuse_percent as f64).min(1.0);
        let raised = (f64::from(usual) * factor).round() as u32;
        raised.min(BUDGET_MAX).max(usual)
    }

    fn budget_factor(&self) -> f64 {
        f64::from(self.budget()) / f64::from(self.settings.selfplay_simulations)
    }

    /// Returns the milliseconds of a self-play game at the budget of the settings.
    fn usual_game_cost(&self, device: DeviceNeed) -> Option<f64> {
        let cost = self
            .usage
            .unit_cost(JobKind::Selfplay, device, self.usage.playing_shape)?;
        Some(cost * f64::from(self.settings.selfplay_simulations))
    }

    /// Returns the milliseconds of training on one row.
    fn row_cost(&self, device: DeviceNeed) -> Option<f64> {
        let shape = Some(self.settings.shape);
        self.usage.unit_cost(JobKind::Train, device, shape)
    }

    fn game_cost(&self, device: DeviceNeed) -> Option<f64> {
        Some(self.usual_game_cost(device)? * self.budget_factor())
    }

    /// Returns the time for which a job should run. It is shorter if the configuration gets only part of a CPU slot.
    /// A GPU needs many games at once, so its jobs are always long.
    pub fn job_time(&self, device: DeviceNeed) -> Millis {
        let slots = f64::from(self.playing_slots(device));
        let part = match device {
            DeviceNeed::Any if self.has_short_jobs() => {
                (BUSY_PART_PER_SLOT * slots).clamp(BUSY_PART_MIN, BUSY_PART_MAX)
            }
            DeviceNeed::Any => (self.share * slots.max(1.0)).min(1.0),
            DeviceNeed::Cuda => 1.0,
        };
        let usual = Millis((JOB_TIME.0 as f64 * part).round() as u64);
        self.settings.job_time.unwrap_or(usual)
    }

    /// Returns the expected length of a job in milliseconds.
    pub fn job_cost(&self, kind: JobKind, device: DeviceNeed) -> f64 {
        let measured = self.usage.job_cost(kind, device);
        measured.unwrap_or_else(|| self.job_time(device).0 as f64)
    }

    pub fn slots(&self, device: DeviceNeed) -> u32 {
        self.fleet
            .selfplay_slots(self.settings.selfplay_device, device)
    }

    /// Returns the part of [`Self::slots`] that can play now.
    fn playing_slots(&self, device: DeviceNeed) -> u32 {
        self.fleet
            .playing_slots(self.settings.selfplay_device, device)
    }

    pub fn selfplay_games(&self, device: DeviceNeed) -> u32 {
        let settings = self.settings;
        let first = match device {
            DeviceNeed::Any => {
                (f64::from(settings.first_games) / self.budget_factor()).ceil() as u32
            }
            DeviceNeed::Cuda => {
                let shrunk = f64::from(settings.first_games_gpu) / self.budget_factor();
                (shrunk as u32).max(settings.fewest_games_gpu)
            }
        };
        let measured = self.game_cost(device).map(|cost| {
            let by_time = self.job_time(device).0 as f64 / cost;
            let by_rows = self.job_rows_max(device) / self.rows_per_game();
            let by_size = SEGMENT_BYTES_MAX / self.per_game(self.ledger.bytes);
            let games = match (settings.job_time, device) {
                (Some(_), _) => by_time,
                (None, DeviceNeed::Any) => by_time.min(by_rows.max(first.into())),
                // Fewer games would leave the batches part empty and end no sooner. The job that waited for kernels to
                // be compiled must not shrink the next ones either.
                (None, DeviceNeed::Cuda) => by_time.min(by_rows).max(first.into()),
            };
            (games.min(by_size).round() as u32).clamp(1, GAMES_MAX)
        });
        settings.games_per_job.or(measured).unwrap_or(first)
    }

    fn job_rows_max(&self, device: DeviceNeed) -> f64 {
        let (settings, slots) = (self.settings, f64::from(self.playing_slots(device).max(1)));
        // Running jobs should not hold more than half a window, or training would see only outdated play.
        let by_window =
            settings.window(self.ledger.rows).max(settings.window_floor) as f64 / 2.0 / slots;
        match device {
            DeviceNeed::Any => {
                by_window.min(settings.rows_step as f64 * TRAINING_ROWS_PER_SLOT * slots)
            }
            DeviceNeed::Cuda => by_window,
        }
    }

    /// Returns the games of the next evaluation job, an even number. With a fixed size of self-play and no job time,
    /// matches have a fixed size too.
    pub fn match_games(&self) -> u32 {
        let most = self.settings.games_per_match;
        let device = self.device(JobKind::Evaluate);
        // A GPU plays the games of a match at once, so fewer would end no sooner.
        let is_sized = (self.settings.games_per_job.is_none() && device == DeviceNeed::Any)
            || self.settings.job_time.is_some();
        let games = match (is_sized, self.match_game_cost(device), device) {
            (true, Some(cost), _) => (self.job_time(device).0 as f64 / cost) as u32,
            // On a large board, a whole match would take minutes.
            (true, None, DeviceNeed::Any) => 2 * self.settings.first_games,
            _ => most,
        };
        games.clamp(1, most).next_multiple_of(2)
    }

    /// Returns the rows that a training can draw before its network is due, or `None` for no limit.
    pub fn draws_in_time(&self) -> Option<u64> {
        let device = self.device(JobKind::Train);
        let time = match self.has_short_jobs() {
            true => self.job_time(device),
            false => self.settings.job_time.unwrap_or(JOB_TIME),
        };
        match self.row_cost(device) {
            Some(cost) => Some((time.0 as f64 / cost) as u64),
            // A GPU's first training tells nothing of its speed, and leaves the rows of minutes to the next.
            None => (device == DeviceNeed::Cuda).then_some(0),
        }
    }

    /// True if the configuration has so many GPUs that its trainer gets one to itself.
    pub fn has_own_trainer(&self) -> bool {
        let gpus = self.slots(DeviceNeed::Cuda).min(self.fleet.playing_gpus());
        let gpus = self.share * f64::from(gpus);
        self.device(JobKind::Train) == DeviceNeed::Cuda && gpus >= GPUS_FOR_OWN_TRAINER
    }

    /// Returns the new rows between two verdicts. They rise with the root of all rows, because strength grows ever
    /// more slowly. Self-play gets at least the time of the longest promotion match.
    pub fn verdict_rows(&self) -> u64 {
        if !self.settings.spaces_verdicts {
            return self.settings.rows_judged;
        }
        let device = self.device(JobKind::Evaluate);
        let costs = self.match_game_cost(device).zip(self.game_cost(device));
        let ratio = costs.map_or(self.match_effort(), |(judging, playing)| judging / playing);
        let rows_per_match = f64::from(EVIDENCE_GAMES_MAX) * ratio * self.rows_per_game();
        let least = rows_per_match.max(self.settings.rows_judged as f64);
        (least * least.max(self.ledger.rows as f64)).sqrt().round() as u64
    }

    /// Returns the simulations of a match's decision for each one of self-play, most of whose searches are quick.
    fn match_effort(&self) -> f64 {
        let settings = self.settings;
        let full = f64::from(settings.full_percent) / 100.0;
        let quick = (1.0 - full) * f64::from(settings.recipe.quick_percent) / 100.0;
        f64::from(settings.match_simulations)
            / f64::from(settings.selfplay_simulations)
            / (full + quick)
    }

    pub fn device(&self, kind: JobKind) -> DeviceNeed {
        self.fleet.device(kind, self.settings.device(kind))
    }

    fn match_game_cost(&self, device: DeviceNeed) -> Option<f64> {
        let estimate = || Some(self.match_effort() * self.usual_game_cost(device)?);
        let measured = self.usage.unit_cost(JobKind::Evaluate, device, None);
        measured.or_else(estimate)
    }

    fn rows_per_game(&self) -> f64 {
        let recent = self.usage.rows_per_game();
        recent.unwrap_or_else(|| self.per_game(self.ledger.rows))
    }

    fn per_game(&self, total: u64) -> f64 {
        total.max(1) as f64 / self.ledger.games.max(1) as f64
    }
}
