//! Computes a learning loop's next commands: verdicts, rollbacks, new jobs and cancellations.

use std::collections::BTreeMap;

use riftmesh_base::BlobHash;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::models::Evidence;
use riftmesh_statemachine::note::{ModelReason, Note};

use super::facts::{LoopSnapshot, OwnJob};
use super::jobs::PlannedJob;
use super::plan::{self, LoopFacts};
use super::settings::LoopSettings;
use crate::promotion::gate::{PromotionGate, gate, regression};

/// The evidence at each candidate's last verdict request, so that a request is repeated only after new results. It
/// includes the opponent, because the champion may change.
pub type Judged = BTreeMap<BlobHash, Evidence>;

/// Returns the commands to propose, in order, and the trainings and matches that are due.
pub fn next_steps(
    copy: &LoopSnapshot,
    mut facts: LoopFacts,
    settings: &LoopSettings,
    judged: &mut Judged,
) -> (Vec<Body>, Vec<PlannedJob>) {
    let mut bodies = judgements(&facts, settings, judged);
    facts.judging = bodies.iter().filter_map(judged_by).collect();
    // Do not roll back in a round whose verdict may replace the champion.
    let is_settled = !bodies.iter().any(|v| matches!(v, Body::Promote { .. }));
    bodies.extend(rollback_on_regression(copy, settings).filter(|_| is_settled));
    bodies.extend(cancel_obsolete(copy, &facts));
    (bodies, plan::plan(&facts, settings))
}

/// Returns the candidate that a proposal promotes or rejects.
pub fn judged_by(proposal: &Body) -> Option<BlobHash> {
    match proposal {
        Body::Promote { model, .. } | Body::RejectModel { model, .. } => Some(*model),
        _ => None,
    }
}

/// Cancels the remaining games of a decided match, and a training that would wait for a lost network for ever.
fn cancel_obsolete(copy: &LoopSnapshot, facts: &LoopFacts) -> Vec<Body> {
    let phases = [JobPhase::Delayed, JobPhase::Ready, JobPhase::Leased];
    let is_open = |job: &&OwnJob| phases.contains(&job.phase);
    let open = copy.own_jobs.iter().filter(is_open);
    let has_lost_parent = |job: &OwnJob| {
        let mut lost = facts.models.iter().filter(|model| model.is_lost);
        job.parent
            .is_some_and(|parent| lost.any(|model| model.hash == parent))
    };
    let useless = open.filter(|job| plan::is_settled(facts, &job.purpose) || has_lost_parent(job));
    let cancelled = useless.map(|job| Body::cancel(job.job));
    cancelled.take(SUBMIT_JOBS_MAX).collect()
}

/// Requests a verdict on each candidate with new results. A candidate that has beaten the champion first waits for its
/// baseline matches.
fn judgements(facts: &LoopFacts, settings: &LoopSettings, judged: &mut Judged) -> Vec<Body> {
    let candidates = facts.models.iter();
    let candidates = candidates.filter(|model| model.is_candidate);
    let verdicts = candidates.filter_map(|model| {
        let configuration = settings.configuration.clone();
        let verdict = if plan::is_passed_over(facts, model) {
            PromotionGate::Closed(ModelReason::PassedOver)
        } else {
            gate(facts, settings, model)
        };
        match verdict {
            PromotionGate::Pending => None,
            PromotionGate::Closed(reason) => Some(Body::RejectModel {
                configuration,
                model: model.hash,
                reason: Note::Value(reason),
            }),
            PromotionGate::Open if model.evidence_games() == 0 => None,
            PromotionGate::Open => {
                let earlier = judged.insert(model.hash, model.evidence.clone());
                (earlier.as_ref() != Some(&model.evidence)).then_some(Body::Promote {
                    configuration,
                    model: model.hash,
                    expected: facts.champion,
                })
            }
        }
    });
    verdicts.collect()
}

/// Rolls back to the previous champion if the current one has regressed.
fn rollback_on_regression(copy: &LoopSnapshot, settings: &LoopSettings) -> Option<Body> {
    let (name, simulations) = (&settings.configuration, settings.match_simulations);
    let (champion, previous) = (copy.champion?, copy.previous_champion?);
    let reason = regression(champion, previous, simulations, &copy.pairs)?;
    tracing::warn!(configuration = %name, champion = %champion.short(), %reason, "rolling back");
    Some(Body::Rollback {
        configuration: name.clone(),
        model: previous,
        expected: Some(champion),
        reason: Note::Value(ModelReason::ChampionRegressed(reason)),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use riftmesh_base::{ConfigurationName, LogIndex, Millis, Seed, SessionId};
    use riftmesh_statemachine::command::Loss;
    use riftmesh_statemachine::job::JobKind;
    use riftmesh_statemachine::script::{Script, apply_one};
    use riftmesh_statemachine::{Batch, Command};

    use super::*;
    use crate::planner::facts::unmeasured;
    use crate::planner::jobs::submissions;
    use crate::planner::settings::Preset;

    const B1: BlobHash = BlobHash([0xb1; 32]);
    const B2: BlobHash = BlobHash([0xb2; 32]);

    struct Cluster {
        script: Script,
        settings: LoopSettings,
        judged: Judged,
    }

    impl Cluster {
        fn after(lines: &[&str]) -> Self {
            let name: ConfigurationName = "hex8_2p".parse().unwrap();
            let mut cluster = Self {
                script: Script::new(),
                settings: LoopSettings::preset(Preset::Tiny, name, Seed(7)),
                judged: Judged::new(),
            };
            cluster.apply("admit n1 worker ; open n1 slots=64");
            lines.iter().for_each(|line| cluster.apply(line));
            cluster
        }

        fn apply(&mut self, line: &str) {
            self.script.line(line).unwrap();
        }

        /// The state accepts the planner's commands only from level 9 on.
        fn raise_level(&mut self) {
            self.apply("admit n9 voter");
            (2..=9).for_each(|level| self.apply(&format!("upgrade {level} n9")));
        }

        fn steps(&mut self) -> Vec<Body> {
            self.steps_at(&self.script.state().clone())
        }

        fn steps_at(&mut self, state: &riftmesh_statemachine::State) -> Vec<Body> {
            let copy = LoopSnapshot::of(state, &self.settings, &BTreeSet::new());
            let facts = unmeasured(state, &copy, &self.settings);
            let (bodies, jobs) = next_steps(&copy, facts, &self.settings, &mut self.judged);
            bodies.into_iter().chain(submissions(&jobs, 0)).collect()
        }
    }

    fn verdicts(steps: &[Body]) -> Vec<(BlobHash, Option<BlobHash>)> {
        let asked = steps.iter().filter_map(|step| match step {
            Body::Promote {
                model, expected, ..
            } => Some((*model, *expected)),
            _ => None,
        });
        asked.collect()
    }

    fn chunks(steps: &[Body]) -> usize {
        let jobs = steps
            .iter()
            .flat_map(|step| match step {
                Body::Submit(submission) => submission.jobs.as_slice(),
                _ => &[],
            })
            .map(|job| &job.request.spec);
        let matches = jobs.filter(|job| job.kind == JobKind::Evaluate);
        let keys = matches.filter_map(|job| job.unique_key.as_deref());
        keys.filter(|key| key.starts_with("match/")).count()
    }

    /// After a rollback, the game count may equal that of the last verdict request. Treating that as unchanged would
    /// stall the loop.
    #[test]
    fn same_game_count_against_another_champion_triggers_a_verdict() {
        let mut cluster = Cluster::after(&[
            "register hex8_2p b1 ; register hex8_2p b2 ; register hex8_2p b3",
            "match hex8_2p 01 b1@16:70-24:untrained@16 ; promote hex8_2p b1 over=none",
            "match hex8_2p 02 b2@16:70-24:b1@16 ; promote hex8_2p b2 over=b1",
            "match hex8_2p 03 b3@16:20-20:b2@16",
        ]);
        let b3 = BlobHash([0xb3; 32]);
        assert_eq!(verdicts(&cluster.steps()), [(b3, Some(B2))]);
        assert!(verdicts(&cluster.steps()).is_empty(), "no new results");
        cluster.apply("rollback hex8_2p b1 it was worse");
        assert!(
            verdicts(&cluster.steps()).is_empty(),
            "no games against the restored champion"
        );
        cluster.apply("match hex8_2p 04 b3@16:38-2:b1@16");
        assert_eq!(verdicts(&cluster.steps()), [(b3, Some(B1))]);
    }

    #[test]
    fn matches_wait_for_the_verdict_and_respect_the_game_limit() {
        let mut cluster = Cluster::after(&["register hex8_2p b1"]);
        assert_eq!(chunks(&cluster.steps()), 10);
        cluster.apply("match hex8_2p 01 b1@16:20-20:untrained@16");
        let steps = cluster.steps();
        assert_eq!((verdicts(&steps).len(), chunks(&steps)), (1, 0));
        cluster.apply("promote hex8_2p b1 over=none");
        assert_eq!(chunks(&cluster.steps()), 9);
        cluster.apply("match hex8_2p 02 b1@16:179-180:untrained@16 ; promote hex8_2p b1 over=none");
        let state = cluster.script.state();
        assert_eq!(state.champion(&cluster.settings.configuration), None);
        cluster.steps();
        assert_eq!(chunks(&cluster.steps()), 1, "a game is missing");
        // The state machine's game limit must equal the planner's.
        cluster.apply("match hex8_2p 03 b1@16:1-0:untrained@16 ; promote hex8_2p b1 over=none");
        let state = cluster.script.state();
        assert_eq!(state.candidates(&cluster.settings.configuration).count(), 0);
    }

    #[test]
    fn submitted_jobs_are_recognised() {
        let mut cluster = Cluster::after(&[
            "register hex8_2p b1 ; register hex8_2p b2",
            "match hex8_2p 01 b1@16:70-24:untrained@16 ; promote hex8_2p b1 over=none",
        ]);
        cluster.raise_level();
        let mut state = cluster.script.state().clone();
        for step in cluster.steps() {
            apply_one(&mut state, step);
        }
        assert_eq!(
            state.scheduled_jobs().count() as u64,
            state.jobs_in(JobPhase::Ready)
        );
        let copy = LoopSnapshot::of(&state, &cluster.settings, &BTreeSet::new());
        assert!(copy.own_jobs.len() > 10);
        assert_eq!(cluster.steps_at(&state), []);
    }

    #[test]
    fn a_training_from_a_lost_network_is_replaced() {
        let mut cluster = Cluster::after(&[
            "admit n2 worker ; open n2 slots=1",
            "submit train hex8_2p ; submit self-play hex8_2p",
            "claim s2 1 ; claim s1 1",
            "complete j1 4.0 model=b1 ; complete j2 4.1 segment=aa:2:90000 ; holder aa n2",
        ]);
        cluster.raise_level();
        let mut state = cluster.script.state().clone();
        let name = cluster.settings.configuration.clone();
        let first = state.models(&name).next().unwrap();
        cluster.settings.shape = first.record.shape.parse().unwrap();
        let mut parents_after = |state: &mut riftmesh_statemachine::State| {
            for _ in 0..2 {
                for step in cluster.steps_at(state) {
                    apply_one(state, step);
                }
            }
            let jobs = LoopSnapshot::of(state, &cluster.settings, &BTreeSet::new()).own_jobs;
            let trainings = jobs.into_iter().filter(|job| job.kind == JobKind::Train);
            trainings.map(|job| job.parent).collect::<Vec<_>>()
        };
        assert_eq!(parents_after(&mut state), [Some(B1)]);
        let body = Body::ExpireSession {
            session: SessionId(1),
            reason: Loss::Silent,
        };
        let later = Batch::new(Millis::from_secs(100), vec![Command { origin: None, body }]);
        state.apply(LogIndex(state.applied().0 + 1), &later);
        assert_eq!(parents_after(&mut state), [None]);
    }

    /// Leftover match jobs would delay the next training job.
    #[test]
    fn jobs_of_a_decided_match_are_cancelled() {
        let untrained = format!("match/{}/untrained/5", B1.short());
        let next = format!("match/{}/{}/5", B2.short(), B1.short());
        let submit = |key: &str| format!("submit evaluate hex8_2p key={key}");
        let mut cluster = Cluster::after(&[
            "register hex8_2p b1 ; register hex8_2p b2",
            &submit(&format!("{untrained}.0")),
            &submit(&format!("{untrained}.1")),
            "claim s1 1",
            &submit("asked/1/0"),
            &submit(&format!("{next}.0")),
            // A user's job with the same prefix.
            &submit("match/nightly"),
        ]);
        let cancelled = |steps: Vec<Body>| {
            let jobs = steps.into_iter().filter_map(|step| match step {
                Body::Cancel { job, .. } => Some(job.0),
                _ => None,
            });
            jobs.collect::<Vec<_>>()
        };
        assert_eq!(cancelled(cluster.steps()), [4], "there is no champion yet");
        cluster.apply("match hex8_2p 01 b1@16:70-24:untrained@16 ; promote hex8_2p b1 over=none");
        assert_eq!(cancelled(cluster.steps()), [2, 1]);
        cluster.apply("cancel j1 ; cancel j2");
        assert!(
            cancelled(cluster.steps()).is_empty(),
            "the jobs are already being cancelled"
        );
    }
}
