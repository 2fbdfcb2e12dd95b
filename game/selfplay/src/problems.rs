//! Rules about learning that stands still.

use std::sync::Arc;

use riftmesh_api::problem::ProblemKind as Code;
use riftmesh_base::ConfigurationName;
use riftmesh_node::monitoring::health::facts::{HealthFacts, NodeFacts};
use riftmesh_node::monitoring::health::rules::time_to_find;
use riftmesh_node::monitoring::health::tracker::RuleFinding;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::GAME_FILES_MAX;
use riftmesh_statemachine::job::{JobKind, JobPhase, StoredJob};
use riftmesh_statemachine::query::{JobCount, JobFilter};

use crate::planner::fleet::runs_planned_jobs;
use crate::promotion::lineage::losses_in_a_row;

/// Learning stands still after this many rejections in a row.
const REJECTIONS_MAX: usize = 20;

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
    let done = nothing_done(state, facts, name);
    let learned = nothing_learned(state, facts, name, is_training_due);
    done.into_iter().chain(learned).collect()
}

fn last_model(state: &State, name: &ConfigurationName) -> Option<u32> {
    state.models(name).map(|model| model.number).max()
}

fn unfinished(facts: &HealthFacts, matches: impl Fn(&JobCount) -> bool) -> Option<String> {
    let all = facts.jobs(|count| matches(count) && !count.phase.is_final());
    let running = facts.jobs(|count| matches(count) && count.phase == JobPhase::Leased);
    (all > 0).then(|| format!("{running} running, {} waiting to start", all - running))
}

fn nothing_done(
    state: &State,
    facts: &HealthFacts,
    name: &ConfigurationName,
) -> Option<RuleFinding> {
    let (used, slots) = facts.slots();
    let working = facts.nodes.iter().filter(|node| node.gets_jobs());
    let mut sessions = working.flat_map(|node| &node.session);
    let is_own = |job: &Arc<StoredJob>| job.spec.configuration() == Some(name);
    let is_learning = |job: &Arc<StoredJob>| job.purpose.is_some();
    if used >= slots && !facts.running.iter().any(is_own) && facts.running.iter().any(is_learning) {
        // It is the turn of other configurations, which lasts for hours if this one's share is small.
        return None;
    }
    let (mut code, mut verb) = (Code::NothingPlanned, "been given");
    let (why, advice) = match unfinished(facts, |count| count.configuration == *name) {
        _ if !state.sessions().any(|it| runs_planned_jobs(state, it)) => (
            "every worker is too old for its jobs".to_owned(),
            "upgrade the workers; `riftmesh members` shows their versions",
        ),
        Some(jobs) => {
            (code, verb) = (Code::NothingFinished, "completed");
            (jobs, "`riftmesh job list` shows them")
        }
        None if state.is_ledger_full(name) => (
            format!("it has {GAME_FILES_MAX} files of games, the most that it may"),
            "lower `learning.keep-games` below the size that `riftmesh data list` shows",
        ),
        None if facts.observed.files.is_full() => (
            "the stores have no room for more games".to_owned(),
            "lower `learning.keep-games`, or start a node with a larger `--store`",
        ),
        None if !sessions.any(|session| session.record.takes(JobKind::Selfplay)) => (
            "no worker takes self-play".to_owned(),
            "start one with `riftmesh node run --kinds selfplay`",
        ),
        None if let free @ 1.. = slots.saturating_sub(used) => (
            format!("the leader submits none although {free} slot(s) are free"),
            "check its devices with `riftmesh learn show`, and limits with `riftmesh queue status`",
        ),
        None => return None,
    };
    let done = JobFilter {
        phase: Some(JobPhase::Done),
        configuration: Some(name.clone()),
        limit: 1,
        ..JobFilter::default()
    };
    let last_done = state.jobs(&done).first().map(|job| job.id);
    let progress = (state.ledger(name).games, last_done, last_model(state, name));
    let after = time_to_find(code, &facts.settings);
    let summary = format!("{name} has {verb} no job for over {after}: {why}");
    Some(RuleFinding::new(code, name.as_str(), summary, advice).unless_moving(progress, after))
}

fn nothing_learned(
    state: &State,
    facts: &HealthFacts,
    name: &ConfigurationName,
    is_training_due: bool,
) -> Option<RuleFinding> {
    let code = Code::NothingLearned;
    let champion = state.champion(name).and_then(|it| state.model(name, it));
    let models = state.models(name);
    let later = models.filter(|model| champion.is_none_or(|it| model.number > it.number));
    if let rejections @ REJECTIONS_MAX.. = losses_in_a_row(later) {
        let summary =
            format!("{name} gets no stronger: {rejections} candidates in a row were rejected");
        let advice = format!("raise its budget or shape, or `riftmesh learn pause {name}`");
        return Some(RuleFinding::new(code, name.as_str(), summary, advice));
    }
    let is_training = |it: &JobCount| it.configuration == *name && it.kind == JobKind::Train;
    let why = match unfinished(facts, is_training) {
        Some(jobs) => format!("its training does not finish ({jobs})"),
        None if is_training_due => "a training is due, but none is queued".to_owned(),
        None => return None,
    };
    let after = time_to_find(code, &facts.settings);
    let summary = format!("{name} has had no new model for over {after}: {why}");
    let advice = "`riftmesh job list --kind train`";
    let finding = RuleFinding::new(code, name.as_str(), summary, advice);
    Some(finding.unless_moving(last_model(state, name), after))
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
                let phase = world.state.job_record(job).unwrap().state.phase();
                if !phase.is_final() {
                    world.apply(Body::cancel(job));
                }
            }
            world.run(2);
            world.node(11).job_minutes = 900;
            let spec = JobSpec::plain(JobKind::Selfplay, "hex8_3p".parse().unwrap(), "{}");
            let mut other = Body::submit(vec![spec; 8]);
            if let Body::Submit(submission) = &mut other {
                for job in &mut submission.jobs {
                    job.purpose.clone_from(&purpose);
                }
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
        let (wins, losses) = (1, 99);
        let lost = ModelReason::Tested { wins, losses };
        for (reason, firing) in [(ModelReason::PassedOver, 0), (lost, 1)] {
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
        let (state, name) = (&world.state, board());
        let (usable, excluded) = (UsableFiles::of(state, &[].into()), ExcludedGames::of(state));
        assert!(state.segments(&name).any(|it| excluded.contains(it)));
        for segment in state.segments(&name) {
            let is_trusted = segment.record.holder != NodeId(11);
            assert_eq!(usable.contains(segment), is_trusted);
        }
    }
}
