//! Sizes jobs and searches, and spaces verdicts by measured speed.

use riftmesh_base::{Millis, NodeId};
use riftmesh_learning::train::DRAWS_PER_NEWEST_ROW;
use riftmesh_statemachine::job::{DeviceNeed, JobKind};
use riftmesh_statemachine::query::LedgerTotals;

use super::fleet::Fleet;
use super::keys::GAMES_MAX;
use super::plan::EVIDENCE_GAMES_MAX;
use super::settings::LoopSettings;
use super::usage::LoopUsage;

/// The time from the start of a job to its end. After it, all running self-play was planned with the current settings.
pub const JOB_TIME: Millis = Millis::from_secs(60);
/// Per CPU slot of the cluster, a job plays at most this part of the rows between two trainings. On a few cores, longer
/// jobs would delay each training and play on with the network that it replaces.
const TRAINING_ROWS_PER_SLOT: f64 = 0.1;
/// Keeps a job's games small enough to reach the trainer within the deadline of a transfer.
const SEGMENT_BYTES_MAX: f64 = 64e6;
/// The budget rises to this at most, so that a stuck trainer does not make single games take hours.
const BUDGET_MAX: u32 = 2_048;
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
    /// Returns `None` if a GPU takes part: its jobs cannot shrink as the budget grows, and its short trainings say
    /// little about its speed.
    fn trainer_load(&self) -> Option<f64> {
        let (settings, cpu) = (self.settings, DeviceNeed::Any);
        if self.device(JobKind::Train) != cpu || self.slots(DeviceNeed::Cuda) > 0 {
            return None;
        }
        // One slot trains, or part of one if the configurations take turns on few trainers.
        let capacity = self.fleet.available(JobKind::Train, cpu).max(1);
        let trainers = (self.share * f64::from(capacity)).clamp(f64::MIN_POSITIVE, 1.0);
        let players = (self.share * f64::from(self.playing_slots(cpu)) - trainers).max(0.0);
        let rows_per_ms = players * self.rows_per_game() / self.usual_game_cost(cpu)?;
        let draws_per_row = settings.reuse_percent as f64 / 100.0;
        Some(rows_per_ms * draws_per_row * self.usage.unit_cost(JobKind::Train, cpu)? / trainers)
    }

    /// Returns the load of a trainer that cannot keep up.
    pub fn overload(&self) -> Option<f64> {
        self.trainer_load().filter(|load| *load > 1.0)
    }

    /// True if one training follows another, and no fixed number of games keeps self-play from being short.
    pub fn has_short_jobs(&self) -> bool {
        self.overload().is_some() && self.settings.games_per_job.is_none()
    }

    /// Returns the node on which a training that follows another should stay. Any other node would first download the
    /// window, and start a new optimiser.
    pub fn kept_trainer(&self) -> Option<NodeId> {
        self.usage.last_trainer().filter(|_| self.has_short_jobs())
    }

    /// Returns the draws per hundred new rows of a trainer that cannot make the usual ones. They fall before the budget
    /// rises, because more games teach more than deeper ones, but only as far as every row is still read.
    pub fn lowered_reuse_percent(&self) -> Option<u64> {
        let load = self.overload()?;
        let usual = self.settings.reuse_percent;
        Some(usual.min((usual as f64 / load).max(100.0 * DRAWS_PER_NEWEST_ROW) as u64))
    }

    /// Returns the simulations of the next self-play job. Time that would make rows that nobody reads goes into
    /// deeper searches, and no more, or the trainer would wait for rows.
    pub fn budget(&self) -> u32 {
        let (settings, usual) = (self.settings, self.settings.selfplay_simulations);
        // With a fixed number of games, jobs would take ever more time and memory.
        let is_free = settings.raises_budget && settings.games_per_job.is_none();
        match (self.trainer_load(), self.lowered_reuse_percent()) {
            (Some(load), Some(reuse)) if is_free => {
                let factor = load * reuse as f64 / settings.reuse_percent as f64;
                let raised = (f64::from(usual) * factor).round() as u32;
                raised.min(BUDGET_MAX).max(usual)
            }
            _ => usual,
        }
    }

    fn budget_factor(&self) -> f64 {
        f64::from(self.budget()) / f64::from(self.settings.selfplay_simulations)
    }

    /// Returns the milliseconds of a self-play game at the budget of the settings.
    fn usual_game_cost(&self, device: DeviceNeed) -> Option<f64> {
        let cost = self.usage.unit_cost(JobKind::Selfplay, device)?;
        Some(cost * f64::from(self.settings.selfplay_simulations))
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
            DeviceNeed::Cuda => settings.first_games_gpu,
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

    /// Returns the rows that a training can draw before its network is due, once its speed is known.
    pub fn draws_in_time(&self) -> Option<u64> {
        let device = self.device(JobKind::Train);
        let time = match self.has_short_jobs() {
            true => self.job_time(device),
            false => self.settings.job_time.unwrap_or(JOB_TIME),
        };
        Some((time.0 as f64 / self.usage.unit_cost(JobKind::Train, device)?) as u64)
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
        let measured = self.usage.unit_cost(JobKind::Evaluate, device);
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
