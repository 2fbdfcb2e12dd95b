//! Rules about jobs that stand still.

use std::collections::BTreeMap;

use riftmesh_api::problem::ProblemKind as Code;
use riftmesh_base::Millis;
use riftmesh_statemachine::waiting::UnschedulableJobs;

use super::time_to_find;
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
    let UnschedulableJobs { jobs, first, .. } = facts.unschedulable.as_ref()?;
    let summary = format!("{jobs} ready job(s) fit no worker, such as {first}");
    let advice = format!("`riftmesh job show {first}` says what is needed");
    let finding = RuleFinding::overall(Code::JobsUnschedulable, summary, advice);
    Some(finding)
}

fn full_rooms(facts: &HealthFacts) -> Option<RuleFinding> {
    let rooms = facts.task_rooms.iter();
    let full = rooms.filter(|room| room.used + ROOM_BYTES_MIN > room.limit);
    let largest = full.clone().max_by_key(|room| room.used)?;
    let (count, tenant, mib) = (full.count(), &largest.tenant, largest.used >> 20);
    let summary =
        format!("{count} tenant(s) have no room for more jobs; {tenant:?} has the most, {mib} MiB");
    let advice = format!(
        "`riftmesh job delete` some of `riftmesh job tasks --tenant {tenant:?}`, and submit with a shorter `--keep`"
    );
    Some(RuleFinding::overall(Code::ResultsFull, summary, advice))
}

fn full_file_rooms(facts: &HealthFacts) -> Option<RuleFinding> {
    let (tenant, cause) = facts.full_file_rooms.first()?;
    let summary = format!(
        "{} tenant(s), such as {tenant:?}, have no room for more files; new tasks are refused, and queued ones may wait",
        facts.full_file_rooms.len()
    );
    let (code, advice) = (Code::ResultsFull, cause.to_string());
    Some(RuleFinding::new(code, "files", summary, advice))
}

fn dead_jobs(facts: &HealthFacts) -> impl Iterator<Item = RuleFinding> {
    let dead = facts.dead.iter();
    let recent = dead.filter(|(_, died)| facts.now.since(*died) < DEATH_SHOWN);
    recent.map(|(dead, _)| {
        let (jobs, name, kind) = (dead.jobs, &dead.configuration, dead.kind);
        let summary = format!("{jobs} {kind} job(s) of {name} died, and none has completed since");
        let advice = format!("`riftmesh job show {}` says why", dead.newest);
        RuleFinding::new(Code::JobsDead, &format!("{name}/{kind}"), summary, advice)
    })
}

fn stalled_jobs(facts: &HealthFacts) -> Vec<RuleFinding> {
    let after = time_to_find(Code::JobStalled, &facts.settings);
    let names = BTreeMap::from_iter(facts.nodes.iter().map(|node| (node.id, &node.name)));
    let jobs = facts.running.iter().filter_map(|job| {
        let (id, lease) = (job.id.to_string(), job.state.lease()?);
        let (node, kind) = (names.get(&lease.node)?, job.spec.kind()?);
        let summary = format!("{kind} job {id} on {node} has made no progress for over {after}");
        let advice = format!("`riftmesh job release {id}` puts it back in the queue");
        let finding = RuleFinding::new(Code::JobStalled, &id, summary, advice);
        Some(finding.unless_moving((lease.token.0, facts.observed.progress.of(job)), after))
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
    let growth = memory.queue_growth();
    let (from, to) = growth.filter(|(from, to)| to - from > 2 * slots)?;
    let summary = format!(
        "jobs arrive faster than they start: the ready jobs rose from {from} to {to} in {}, with {used} of {slots} \
         slots in use",
        facts.settings.stalled_after
    );
    let advice = "add workers or submit less; `riftmesh queue status` shows whose jobs wait";
    Some(RuleFinding::overall(Code::QueueGrowing, summary, advice))
}
