//! Rules about jobs that stand still.

use std::collections::BTreeMap;

use riftmesh_api::problem::ProblemKind as Code;
use riftmesh_base::Millis;

use super::{CLUSTER, time_to_find};
use crate::monitoring::health::facts::{HealthFacts, NodeFacts};
use crate::monitoring::health::memory::HealthMemory;
use crate::monitoring::health::tracker::RuleFinding;

/// A job's death is a problem for this long.
const DEATH_SHOWN: Millis = Millis::from_secs(3_600);
/// A tenant's room counts as full when less than this is free, which is more than the largest job needs.
const ROOM_BYTES_MIN: u64 = 1 << 20;

pub fn findings(facts: &HealthFacts, memory: &HealthMemory) -> Vec<RuleFinding> {
    let mut found = stalled_jobs(facts);
    found.extend(uncopied_outputs(facts));
    found.extend(dead_jobs(facts));
    found.extend(growing_queue(facts, memory));
    found.extend(full_rooms(facts));
    found.extend(full_file_rooms(facts));
    // Without workers, this would only repeat `no-workers`.
    if facts.nodes.iter().any(NodeFacts::takes_jobs) {
        found.extend(unschedulable(facts));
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

fn full_rooms(facts: &HealthFacts) -> Option<RuleFinding> {
    let rooms = facts.task_rooms.iter();
    let full = rooms.filter(|room| room.used + ROOM_BYTES_MIN > room.limit);
    let largest = full.clone().max_by_key(|room| room.used)?;
    let summary = format!(
        "{} tenant(s) have no room for more jobs; {:?} has the most, {} MiB",
        full.count(),
        largest.tenant,
        largest.used >> 20
    );
    let advice = format!(
        "`riftmesh job delete` some of `riftmesh job tasks --tenant {:?}`, and submit with a shorter `--keep`",
        largest.tenant
    );
    Some(RuleFinding::new(
        Code::ResultsFull,
        CLUSTER,
        summary,
        advice,
    ))
}

fn full_file_rooms(facts: &HealthFacts) -> Option<RuleFinding> {
    let (tenant, cause) = facts.full_file_rooms.first()?;
    let summary = format!(
        "{} tenant(s), such as {tenant:?}, have no room for more files; new tasks are refused, and queued ones may wait",
        facts.full_file_rooms.len()
    );
    Some(RuleFinding::new(
        Code::ResultsFull,
        "files",
        summary,
        cause.to_string(),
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
    let jobs = facts.running.iter().filter_map(|job| {
        let (id, lease) = (job.id.to_string(), job.state.lease()?);
        let node = names.get(&lease.node)?;
        let summary = format!(
            "{} job {id} on {node} has made no progress for over {after}",
            job.spec.kind()?
        );
        let advice = format!("`riftmesh job release {id}` puts it back in the queue");
        Some(
            RuleFinding::new(Code::JobStalled, &id, summary, advice)
                .unless_moving((lease.token.0, facts.observed.progress.of(job)), after),
        )
    });
    jobs.collect()
}

fn uncopied_outputs(facts: &HealthFacts) -> impl Iterator<Item = RuleFinding> {
    let after = time_to_find(Code::JobStalled, &facts.settings);
    facts.awaiting_copies.iter().map(move |(job, files)| {
        let summary =
            format!("task {job} has run, but for over {after} no store has copied its files");
        let advice = "`riftmesh data risk` lists the stores; start those that are down, or add one";
        RuleFinding::new(Code::JobStalled, &job.to_string(), summary, advice)
            .unless_moving((job.0, *files), after)
    })
}

fn growing_queue(facts: &HealthFacts, memory: &HealthMemory) -> Option<RuleFinding> {
    let (used, slots) = facts.slots();
    // The scheduler's backlog rises with the fleet.
    let (from, to) = memory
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
