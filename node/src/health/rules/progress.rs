//! Rules about jobs and learning that stand still.

use std::collections::BTreeMap;

use riftmesh_api::problem::ProblemCode as Code;
use riftmesh_base::Millis;
use riftmesh_statemachine::job::{JobKind, JobPhase};
use riftmesh_statemachine::query::JobCount;

use super::{CLUSTER, time_to_find};
use crate::health::facts::{HealthFacts, LoopProgress, NodeFacts};
use crate::health::memory::HealthMemory;
use crate::health::tracker::RuleFinding;

/// A job's death is a problem for this long.
const DEATH_SHOWN: Millis = Millis::from_secs(3_600);
/// Learning stands still after this many rejections in a row.
const REJECTIONS_MAX: usize = 20;

pub fn findings(facts: &HealthFacts, memory: &HealthMemory) -> Vec<RuleFinding> {
    let mut found = stalled_jobs(facts);
    found.extend(dead_jobs(facts));
    found.extend(growing_queue(facts, memory));
    // Without workers, the other findings would only repeat `no-workers`.
    if facts.nodes.iter().any(NodeFacts::takes_jobs) {
        found.extend(unschedulable(facts));
        for progress in &facts.loops {
            found.extend(
                [
                    nothing_done(facts, progress),
                    nothing_learned(facts, memory, progress),
                ]
                .into_iter()
                .flatten(),
            );
        }
    }
    found
}

fn unschedulable(facts: &HealthFacts) -> Option<RuleFinding> {
    let jobs = facts.unschedulable.as_ref()?;
    let summary = format!(
        "{} ready job(s) fit no worker, such as {}",
        jobs.jobs, jobs.first
    );
    let advice = format!("`riftmesh job show {}` says what is needed", jobs.first);
    Some(RuleFinding::new(
        Code::JobsUnschedulable,
        CLUSTER,
        summary,
        advice,
    ))
}

fn dead_jobs(facts: &HealthFacts) -> impl Iterator<Item = RuleFinding> {
    let recent = facts
        .dead
        .iter()
        .filter(|(_, died)| facts.now.since(*died) < DEATH_SHOWN);
    recent.map(|(dead, _)| {
        let (name, kind) = (&dead.configuration, dead.kind);
        let summary = format!(
            "{} {kind} job(s) of {name} died, and none has completed since",
            dead.jobs
        );
        let advice = format!("`riftmesh job show {}` says why", dead.newest);
        RuleFinding::new(Code::JobsDead, &format!("{name}/{kind}"), summary, advice)
    })
}

fn stalled_jobs(facts: &HealthFacts) -> Vec<RuleFinding> {
    let after = time_to_find(Code::JobStalled, &facts.settings);
    let names: BTreeMap<_, _> = facts
        .nodes
        .iter()
        .map(|node| (node.id, &node.name))
        .collect();
    let jobs = facts.running.iter().filter_map(|(suspended, job)| {
        let (id, lease) = (job.id.to_string(), job.state.lease()?);
        let node = names.get(&lease.node)?;
        let summary = format!(
            "{} job {id} on {node} has made no progress for over {after}",
            job.spec.kind
        );
        let advice = format!("`riftmesh job release {id}` puts it back in the queue");
        Some(
            RuleFinding::new(Code::JobStalled, &id, summary, advice)
                .unless_moving((lease.token.0, job.progress, suspended.0), after),
        )
    });
    jobs.collect()
}

fn growing_queue(facts: &HealthFacts, memory: &HealthMemory) -> Option<RuleFinding> {
    let (used, slots) = facts.slots();
    // The scheduler's backlog rises with the fleet.
    let (from, to) = memory
        .trends
        .queue_growth()
        .filter(|(from, to)| to - from > 2 * slots)?;
    let summary = format!(
        "jobs arrive faster than they start: the ready jobs rose from {from} to {to} in {}, with {used} of {slots} \
         slots in use",
        facts.settings.stalled_after
    );
    let advice = "add workers or submit less; `riftmesh queue status` shows whose jobs wait";
    Some(RuleFinding::new(
        Code::QueueGrowing,
        CLUSTER,
        summary,
        advice,
    ))
}

/// Describes the matching unfinished jobs, if there are any.
fn unfinished(facts: &HealthFacts, matches: impl Fn(&JobCount) -> bool) -> Option<String> {
    let all = facts.jobs(|count| matches(count) && !count.phase.is_final());
    let running = facts.jobs(|count| matches(count) && count.phase == JobPhase::Leased);
    (all > 0).then(|| format!("{running} running, {} waiting to start", all - running))
}

fn nothing_done(facts: &HealthFacts, progress: &LoopProgress) -> Option<RuleFinding> {
    let (name, (used, slots)) = (progress.name.to_string(), facts.slots());
    let working = facts.nodes.iter().filter(|node| node.takes_jobs());
    let has_player = working
        .flat_map(|node| &node.session)
        .any(|session| session.record.takes(JobKind::Selfplay));
    let (code, verb, why, advice) = match unfinished(facts, |count| {
        count.configuration == progress.name
    }) {
        Some(jobs) => (
            Code::NothingFinished,
            "completed",
            jobs,
            "`riftmesh job list` shows them",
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
        // It is the turn of other configurations.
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
    memory: &HealthMemory,
    progress: &LoopProgress,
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
        None if memory.trainings_due.contains(&progress.name) => {
            "a training is due, but none is queued".to_owned()
        }
        None => return None,
    };
    let after = time_to_find(code, &facts.settings);
    let summary = format!("{name} has had no new model for over {after}: {why}");
    let finding = RuleFinding::new(code, &name, summary, "`riftmesh job list --kind train`");
    Some(finding.unless_moving(progress.last_model, after))
}
