//! Runs self-play jobs.

use anyhow::Context;
use riftmesh_base::{NetShape, Seed};
use riftmesh_learning::device::choice::Backend;
use riftmesh_learning::device::load::LoadMeter;
use riftmesh_learning::games::record::GameRecord;
use riftmesh_learning::games::segment::{Segment, SegmentWriter};
use riftmesh_learning::net::checkpoint::Checkpoint;
use riftmesh_learning::net::compatibility::check_compatible;
use riftmesh_learning::players::evaluator::{CountingEvaluator, NetEvaluator};
use riftmesh_learning::players::heuristic_evaluator::HeuristicEvaluator;
use riftmesh_learning::selfplay::{SelfPlayJob, SelfPlayProgress, SelfPlaySettings, play};

use super::assignment::JobOutput;
use super::replay_check::{ReplayCheck, Sample};
use super::run::{
    JobContext, JobError, JobOutcome, Progress, RemainingWork, ResumePoint, permanent,
    print_warning,
};
use riftmesh_api::payload::InitialPlayer;

impl JobContext<'_> {
    pub(super) fn selfplay(
        &self,
        player: Option<&Checkpoint>,
        settings: SelfPlaySettings,
        progress: &mut Progress<'_>,
    ) -> Result<JobOutcome, JobError> {
        let mut job = SelfPlayJob {
            configuration: self.configuration,
            job: self.assignment.job,
            seed: self.assignment.seed,
            model: self.assignment.champion,
            settings,
        };
        let threads = job.spread(self.backend, self.assignment.cores);
        if let Some(player) = player {
            check_compatible(player, self.configuration).map_err(permanent)?;
        }
        let earlier = self.earlier_games(&job);
        let (before, mut sample) = (earlier.len(), Sample::new(&earlier));
        let file = self.assignment.out.join("games.segment");
        let mut writer = SegmentWriter::create(&file, &job.header()).context("segment")?;
        let (stop, meter) = (progress.stop, LoadMeter::start(self.backend));
        let figures = || player.map(|_| meter.figures());
        let finished = &mut |game| {
            sample.see(&job, &game);
            writer.push(&game)
        };
        let report = &mut |done: SelfPlayProgress| {
            let rows = ("rows", done.rows as f64);
            let Some(device) = figures() else {
                return progress.report(done.games, settings.games, &[rows]);
            };
            let rate = ("evaluations/s", device.evaluations_per_second);
            let all = [rows, rate, ("batch", device.batch), ("busy", device.busy)];
            progress.report(done.games, settings.games, &all);
        };
        let played = match player {
            None => {
                let evaluator = HeuristicEvaluator::material;
                play(&job, earlier, threads, evaluator, finished, report, stop)
            }
            Some(player) => {
                let evaluator = || self.evaluator(player).metered(&meter);
                play(&job, earlier, threads, evaluator, finished, report, stop)
            }
        };
        let played = played.context("self-play")?;
        // There are no evaluations if an earlier attempt finished all games.
        let evaluator = figures().filter(|device| device.evaluations > 0);
        let summary = writer.finish().context("segment")?;
        let rows = u32::try_from(summary.rows).map_err(permanent)?;
        let left = match u64::from(summary.games) {
            all if all == settings.games => RemainingWork::Nothing,
            0 => RemainingWork::All,
            part => RemainingWork::Rest(ResumePoint::Games(part)),
        };
        let made = JobOutput::Segment {
            file,
            games: summary.games,
            rows,
            earlier: summary.games.min(u32::try_from(before).unwrap_or(u32::MAX)),
            evaluator,
            leaves: played.evaluator.evaluations + played.evaluator.cache_hits,
            cache_hits: played.evaluator.cache_hits,
            again: self.play_sample(player, &job, &sample, progress),
        };
        Ok(JobOutcome { made, left })
    }

    fn evaluator(&self, player: &Checkpoint) -> NetEvaluator {
        NetEvaluator::new(&player.weights, self.configuration, self.backend)
    }

    /// Replays a sample of the games, unless they were played on a GPU, which is not deterministic.
    fn play_sample(
        &self,
        player: Option<&Checkpoint>,
        job: &SelfPlayJob,
        sample: &Sample,
        progress: &mut Progress<'_>,
    ) -> ReplayCheck {
        if player.is_some() && self.backend != Backend::Cpu {
            return ReplayCheck::default();
        }
        let evaluator = || -> Box<dyn CountingEvaluator> {
            match player {
                None => Box::new(HeuristicEvaluator::material()),
                Some(player) => Box::new(self.evaluator(player)),
            }
        };
        let stop = progress.stop;
        sample.play(job, evaluator, &mut || progress.working(), stop)
    }

    /// The games of an earlier attempt at this job, if it left any.
    fn earlier_games(&self, job: &SelfPlayJob) -> Vec<GameRecord> {
        let Some(path) = &self.assignment.resume else {
            return Vec::new();
        };
        let problem = match Segment::read(path) {
            Ok(segment) if segment.header == job.header() => return segment.games,
            Ok(_) => "belong to another job or model".to_owned(),
            Err(error) => format!("cannot be read: {error}"),
        };
        print_warning(&format!("the saved games {problem}; restarting the job"));
        Vec::new()
    }

    /// Returns the assigned model, or the `beginner` if there is none. `None` means the heuristic evaluator.
    pub(super) fn player(
        &self,
        beginner: InitialPlayer,
        shape: NetShape,
        run_seed: Seed,
    ) -> Result<Option<Checkpoint>, JobError> {
        match (&self.assignment.champion, beginner) {
            (Some(model), _) => self.checkpoint(model).map(Some),
            // All jobs of a run use the same untrained network.
            (None, InitialPlayer::Untrained) => Ok(Some(self.untrained(shape, run_seed, 0))),
            (None, InitialPlayer::Heuristic) => Ok(None),
        }
    }
}
