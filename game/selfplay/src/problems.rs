//! Rules about learning that stands still.

use std::sync::Arc;

use riftmesh_api::problem::ProblemKind as Code;
use riftmesh_base::{ConfigurationName, JobId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::GAME_FILES_MAX;
use riftmesh_statemachine::job::{JobKind, JobPhase, StoredJob};
use riftmesh_statemachine::query::{JobCount, JobFilter};

use crate::planner::fleet::runs_planned_jobs;
use crate::promotion::lineage::losses_in_a_row;
use riftmesh_node::monitoring::health::facts::{HealthFacts, NodeFacts};
use riftmesh_node::monitoring::health::rules::time_to_find;
use riftmesh_node::monitoring::health::tracker::RuleFinding;

/// Learning stands still after this many rejections in a row.
const REJECTIONS_MAX: usize = 20;

struct LoopProgress {
    name: ConfigurationName,
    games: u64,
    is_ledger_full: bool,
    last_done: Option<JobId>,
    last_model: Option<u32>,
    /// The number of candidates in a row that lost their matches since the last promotion.
    rejections: usize,
}

/// Returns the findings about one configuration that should learn now.
pub fn findings(
    state: &State,
    facts: &HealthFacts,
    name: &ConfigurationName,
    is_training_due: bool,
) -> Vec<RuleFinding> {
    // Without workers, these would only repeat `no-workers`.
    if !facts.nodes.iter().any(NodeFacts::takes_jobs) {
        return Vec::new();
    }
    let progress = progress(state, name);
    let are_all_too_old = !state
        .sessions()
        .any(|session| runs_planned_jobs(state, session));
    let found = [
        nothing_done(facts, &progress, are_all_too_old),
        nothing_learned(facts, &progress, is_training_due),
    ];
    found.into_iter().flatten().collect()
}

fn progress(state: &State, name: &ConfigurationName) -> LoopProgress {
    let done = JobFilter {
        phase: Some(JobPhase::Done),
        configuration: Some(name.clone()),
        limit: 1,
        ..JobFilter::default()
    };
    let champion = state
        .champion(name)
        .and_then(|hash| state.model(name, hash));
    let later = state
        .models(name)
        .filter(|model| champion.is_none_or(|champion| model.number > champion.number));
    LoopProgress {
        name: name.clone(),
        games: state.ledger(name).games,
        is_ledger_full: state.is_ledger_full(name),
        last_done: state.jobs(&done).first().map(|job| job.id),
        last_model: state.models(name).map(|model| model.number).max(),
        rejections: losses_in_a_row(later),
    }
}

fn unfinished(facts: &HealthFacts, matches: impl Fn(&JobCount) -> bool) -> Option<String> {
    let all = facts.jobs(|count| matches(count) && !count.phase.is_final());
    let running = facts.jobs(|count| matches(count) && count.phase == JobPhase::Leased);
    (all > 0).then(|| format!("{running} running, {} waiting to start", all - running))
}

fn nothing_done(
    facts: &HealthFacts,
    progress: &LoopProgress,
    are_all_too_old: bool,
) -> Option<RuleFinding> {
    let (name, (used, slots)) = (progress.name.to_string(), facts.slots());
    let working = facts.nodes.iter().filter(|node| node.gets_jobs());
    let has_player = working
        .flat_map(|node| &node.session)
        .any(|session| session.record.takes(JobKind::Selfplay));
    let is_own = |job: &Arc<StoredJob>| job.spec.configuration() == Some(&progress.name);
    let is_learning = |job: &Arc<StoredJob>| job.purpose.is_some();
    if used >= slots && !facts.running.iter().any(is_own) && facts.running.iter().any(is_learning) {
        // It is the turn of other configurations, which lasts for hours if this one's share is small.
        return None;
    }
    let (code, verb, why, advice) = match unfinished(facts, |count| {
        count.configuration == progress.name
    }) {
        _ if are_all_too_old => (
            Code::NothingPlanned,
            "been given",
            "every worker is too old for its jobs".to_owned(),
            "upgrade the workers; `riftmesh members` shows their versions",
        ),
        Some(jobs) => (
            Code::NothingFinished,
            "completed",
            jobs,
            "`riftmesh job list` shows them",
        ),
        None if progress.is_ledger_full => (
            Code::NothingPlanned,
            "been given",
            format!("it has {GAME_FILES_MAX} files of games, the most that it may"),
            "lower `learning.keep-games` below the size that `riftmesh data list` shows",
        ),
        None if facts.observed.files.is_full() => (
            Code::NothingPlanned,
            "been given",
            "the stores have no room for more games".to_owned(),
            "lower `learning.keep-games`, or start a node with a larger `--store`",
        ),
        None if !has_player => (
            Code::NothingPlanned,
            "been given",
            "no worker takes self-play".to_owned(),
            "start one with `riftmesh node run --kinds selfplay`",
        ),
        None if used < slots => (
            Code::NothingPlanned,
            "been given",
            format!(
                "the leader submits none although {} slot(s) are free",
                slots - used
            ),
            "check its devices with `riftmesh learn show`, and limits with `riftmesh queue status`",
        ),
        None => return None,
    };
    let after = time_to_find(code, &facts.settings);
    let finding = RuleFinding::new(
        code,
        &name,
        format!("{name} has {verb} no job for over {after}: {why}"),
        advice,
    );
    Some(finding.unless_moving(
        (progress.games, progress.last_done, progress.last_model),
        after,
    ))
}

fn nothing_learned(
    facts: &HealthFacts,
    progress: &LoopProgress,
    is_training_due: bool,
) -> Option<RuleFinding> {
    let (code, name) = (Code::NothingLearned, progress.name.to_string());
    if progress.rejections >= REJECTIONS_MAX {
        let summary = format!(
            "{name} gets no stronger: {} candidates in a row were rejected",
            progress.rejections
        );
        let advice = format!("raise its budget or shape, or `riftmesh learn pause {name}`");
        return Some(RuleFinding::new(code, &name, summary, advice));
    }
    let why = match unfinished(facts, |count| {
        count.configuration == progress.name && count.kind == JobKind::Train
    }) {
        Some(jobs) => format!("its training does not finish ({jobs})"),
        None if is_training_due => "a training is due, but none is queued".to_owned(),
        None => return None,
    };
    let after = time_to_find(code, &facts.settings);
    let summary = format!("{name} has had no new model for over {after}: {why}");
    let finding = RuleFinding::new(code, &name, summary, "`riftmesh job list --kind train`");
    Some(finding.unless_moving(progress.last_model, after))
}

#[cfg(test)]
mod tests {
    use riftmesh_base::NodeId;
    use riftmesh_statemachine::Body;
    use riftmesh_statemachine::job::JobSpec;
    use riftmesh_statemachine::note::{ModelReason, Note};
    use riftmesh_statemachine::purpose::JobPurpose;
    use riftmesh_statemachine::query::JobFilter;

    use super::*;
    use crate::data::window::UsableFiles;
    use riftmesh_node::monitoring::health::ExcludedGames;
    use riftmesh_node::monitoring::health::facts::WorkloadRules;
    use riftmesh_node::monitoring::health::world::{
        HealthWorld, board, plant_in, spend_ten_healthy_hours,
    };

    struct TrainingIsDue;

    impl WorkloadRules for TrainingIsDue {
        fn findings(&self, state: &State, facts: &HealthFacts) -> Vec<RuleFinding> {
            findings(state, facts, &board(), true)
        }
    }

    fn learning(workers: u64) -> HealthWorld {
        let mut world = HealthWorld::new(workers);
        world.rules = Some(Box::new(TrainingIsDue));
        world
    }

    #[test]
    fn ten_healthy_hours_send_no_message() {
        spend_ten_healthy_hours(learning(5));
    }

    #[test]
    fn learning_that_stands_still_is_a_problem() {
        plant_in(
            learning(5),
            (Code::NothingPlanned, "hex8_2p"),
            25,
            |world| (world.plans, world.trains) = (false, false),
        );
        plant_in(
            learning(1),
            (Code::NothingFinished, "hex8_2p"),
            61,
            |world| (world.node(11).job_minutes, world.trains) = (900, false),
        );
        plant_in(
            learning(2),
            (Code::NothingLearned, "hex8_2p"),
            61,
            |world| world.trains = false,
        );
    }

    /// The workers of this world lack the label for recipes.
    #[test]
    fn workers_that_cannot_run_the_jobs_are_named_as_the_cause() {
        let mut world = HealthWorld::at_level(10, 5);
        world.rules = Some(Box::new(TrainingIsDue));
        (world.plans, world.trains) = (false, false);
        world.run(30);
        let problem = world.problem(Code::NothingPlanned).unwrap();
        assert!(problem.summary.contains("too old"), "{problem:?}");
    }

    #[test]
    fn waiting_for_the_turn_of_another_configuration_is_no_problem() {
        for (purpose, firing) in [(Some(JobPurpose::Selfplay), 0), (None, 1)] {
            let mut world = learning(1);
            (world.plans, world.trains) = (false, false);
            let earlier = world.state.jobs(&JobFilter {
                limit: usize::MAX,
                ..JobFilter::default()
            });
            for job in earlier.iter().map(|job| job.id).collect::<Vec<_>>() {
                if !world
                    .state
                    .job_record(job)
                    .unwrap()
                    .state
                    .phase()
                    .is_final()
                {
                    world.apply(Body::cancel(job));
                }
            }
            world.run(2);
            world.node(11).job_minutes = 900;
            let spec = JobSpec::plain(JobKind::Selfplay, "hex8_3p".parse().unwrap(), "{}");
            let mut other = Body::submit(vec![spec; 8]);
            if let Body::Submit(submission) = &mut other {
                submission
                    .jobs
                    .iter_mut()
                    .for_each(|job| job.purpose.clone_from(&purpose));
            }
            world.apply(other);
            world.submit(1, |_| {});
            world.run(90);
            assert_eq!(world.notifications(Code::NothingFinished), (firing, 0));
        }
    }

    #[test]
    fn lost_matches_in_a_row_are_a_problem_until_learning_is_paused() {
        let mut world = learning(2);
        for (reason, firing) in [
            (ModelReason::PassedOver, 0),
            (
                ModelReason::Tested {
                    wins: 1,
                    losses: 99,
                },
                1,
            ),
        ] {
            for _ in 0..20 {
                let model = world.train();
                world.apply(Body::RejectModel {
                    configuration: board(),
                    model,
                    reason: Note::Value(reason.clone()),
                });
            }
            world.run(30);
            assert_eq!(world.notifications(Code::NothingLearned), (firing, 0));
        }
        world.rules = None;
        world.run(2);
        assert_eq!(world.notifications(Code::NothingLearned), (1, 1));
    }

    #[test]
    fn the_games_of_a_drained_node_do_not_train() {
        let mut world = learning(5);
        world.node(11).error = Some("illegal instruction".to_owned());
        world.run(30);
        let (usable, excluded) = (
            UsableFiles::of(&world.state, &[].into()),
            ExcludedGames::of(&world.state),
        );
        let name = board();
        assert!(
            world
                .state
                .segments(&name)
                .any(|segment| excluded.contains(segment))
        );
        for segment in world.state.segments(&name) {
            assert_eq!(
                usable.contains(segment),
                segment.record.holder != NodeId(11)
            );
        }
    }
}
