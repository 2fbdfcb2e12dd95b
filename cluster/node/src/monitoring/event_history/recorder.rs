//! Follows the log, the leader, the mesh and the problems, and writes their events in batches.
//!
//! The recorder is an ordinary watcher of the log: if its disk is slow or full, it records a gap and delays nothing.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::event_history::{EventKind, StoredEvent};
use riftmesh_api::problem::ProblemEntry;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{LogIndex, Millis, NodeId, Term};
use riftmesh_raft::{Change, RaftStatus};
use riftmesh_statemachine::{Effect, State};
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::describe;
use super::store::RecordedUpTo;
use super::tasks::{TaskEventLine, task_events};
use crate::monitoring::inspector::InspectedVoter;
use crate::monitoring::metrics::jobs::JobContext;
use crate::peers::gossip::event_log::MeshReader;

const BATCH_TIME: Duration = Duration::from_millis(100);
const BATCH_ENTRIES_MAX: usize = 256;
/// The events that are stored without a pause.
const BURST: u64 = 30_000;
const EVENTS_PER_MILLISECOND: u64 = 1;
const SUMMARY_EVERY: Millis = Millis::from_secs(5);

/// The most events that wait for a recorder whose disk is slow.
const WAITING_MAX: usize = 4_096;

struct Recording {
    voter: InspectedVoter,
    mesh_events: MeshReader,
    up_to: RecordedUpTo,
    events: Vec<StoredEvent>,
    allowance: EventAllowance,
    task_events: Vec<TaskEventLine>,
    /// True if events of tasks may be missing before the next entry.
    has_task_gap: bool,
    leader: Option<(NodeId, Term)>,
    /// The last term that had a leader.
    led_term: Option<Term>,
    voters: Vec<NodeId>,
    problems: Arc<Vec<ProblemEntry>>,
    /// The time from which events are lost, while writes fail.
    lost_from: Option<Millis>,
}

/// Records until `stop` is cancelled, and then writes its last batch.
pub async fn run(
    voter: InspectedVoter,
    mesh_events: MeshReader,
    key_uses: KeyUses,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut recording = spawn_blocking(|| Recording::resume(voter, mesh_events)).await?;
    let mut watch = recording.voter.raft.subscribe(Some(recording.up_to.index));
    while !stop.is_cancelled() {
        let (mut changes, end) = (Vec::new(), Instant::now() + BATCH_TIME);
        while changes.len() < BATCH_ENTRIES_MAX {
            match timeout_at(end, watch.next()).await {
                Ok(Some(change)) => changes.push(change),
                Ok(None) => return Ok(()),
                Err(_) => break,
            }
        }
        recording.observe();
        let uses = key_uses.take();
        if !changes.is_empty() || !recording.events.is_empty() || !uses.is_empty() {
            recording = spawn_blocking(move || recording.record(&changes, uses)).await?;
        }
    }
    Ok(())
}

impl Recording {
    fn resume(voter: InspectedVoter, mesh_events: MeshReader) -> Self {
        let RaftStatus { epoch, node, .. } = voter.raft.status();
        let stored = voter.events.recorded_up_to().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the stored events; some may be recorded twice");
            None
        });
        let mut up_to = stored.unwrap_or_default();
        if up_to.epoch != epoch {
            // A forced recovery may reuse the indexes of entries that it dropped.
            up_to.index = up_to.index.min(*voter.raft.applied().borrow());
            if stored.is_some()
                && let Err(error) = voter.events.cut_tasks_after(up_to.index)
            {
                tracing::warn!(%error, "cannot shorten the events of tasks; the next ones may be missing");
            }
        }
        let started = describe::observed(node, EventKind::Cluster, "voter-started", "started");
        Self {
            voter,
            mesh_events,
            up_to,
            events: vec![started],
            allowance: EventAllowance::default(),
            task_events: Vec::new(),
            has_task_gap: false,
            leader: None,
            led_term: None,
            voters: Vec::new(),
            problems: Arc::default(),
            lost_from: None,
        }
    }

    fn observe(&mut self) {
        for line in self.mesh_events.unread() {
            self.events.push(describe::mesh(line, wall_clock()));
        }
        self.events.extend(self.allowance.summary(wall_clock()));
        let status = self.voter.raft.status();
        self.up_to.epoch = status.epoch;
        self.observe_voters(&status);
        self.observe_leader(&status);
        self.observe_problems();
    }

    fn observe_problems(&mut self) {
        let before = std::mem::replace(&mut self.problems, self.voter.health.current());
        if Arc::ptr_eq(&before, &self.problems) {
            return;
        }
        let mut events = describe::problems(wall_clock(), &before, &self.problems);
        let members = LazyCell::new(|| self.voter.health.voter.mesh.members());
        for event in &mut events {
            let subject = members.iter().find(|it| event.detail["subject"] == it.name);
            event.node = subject.map(|member| member.node);
        }
        self.events.extend(events);
    }

    fn observe_leader(&mut self, status: &RaftStatus) {
        let leader = status.leader.filter(|_| status.has_quorum);
        let leader = leader.map(|node| (node, status.term));
        let before = std::mem::replace(&mut self.leader, leader);
        if leader == before {
            return;
        }
        let lost = before.map(|old| describe::leader(old, false));
        let found = leader.map(|new| describe::leader(new, true));
        self.events.extend(lost.into_iter().chain(found));
        if leader.is_some() && self.led_term.replace(status.term) != Some(status.term) {
            self.voter.metrics.count_leader();
        }
    }

    fn observe_voters(&mut self, status: &RaftStatus) {
        let before = std::mem::replace(&mut self.voters, crate::peers::voters(status));
        if before.is_empty() {
            return;
        }
        let changes = [
            (&self.voters, &before, "voter-added", "now votes"),
            (&before, &self.voters, "voter-removed", "no longer votes"),
        ];
        for (these, others, what, words) in changes {
            for node in these.iter().filter(|node| !others.contains(node)) {
                let event = describe::observed(*node, EventKind::Cluster, what, words);
                self.events.push(event);
            }
        }
    }

    /// Writes the current batch with the effects of `changes` and the `uses` of keys. Blocks on the disk.
    fn record(mut self, changes: &[Change], uses: Vec<StoredEvent>) -> Self {
        let before = self.up_to;
        if let Some(from) = self.lost_from {
            let gap = describe::gap(from, wall_clock(), "they could not be written");
            self.events.insert(0, gap);
        }
        for change in changes {
            self.add_change(change);
        }
        self.events.extend(uses);
        self.add_names();
        // First, because a restart goes on from the mark of the other events.
        let task_events = std::mem::take(&mut self.task_events);
        self.has_task_gap |= self.voter.events.append_tasks(&task_events).is_err();
        let written = self.voter.events.append(before, &self.events);
        if let (Err(error), None) = (&written, self.lost_from) {
            tracing::warn!(%error, "cannot store events; dropping them until the disk works");
        }
        let lost_from = self.lost_from.unwrap_or(before.unix_ms);
        self.lost_from = written.is_err().then_some(lost_from);
        self.events.clear();
        self
    }

    fn add_change(&mut self, change: &Change) {
        let Change::Applied {
            index,
            at,
            date,
            effects,
        } = change
        else {
            let gap = describe::gap(self.up_to.unix_ms, wall_clock(), "this voter was behind");
            self.events.push(gap);
            self.has_task_gap = true;
            return;
        };
        let InspectedVoter { raft, metrics, .. } = &self.voter;
        let (time, leads) = (date.unwrap_or_else(wall_clock), raft.leads());
        if std::mem::take(&mut self.has_task_gap) {
            let before = LogIndex(index.0.saturating_sub(1));
            self.task_events.push(TaskEventLine::Gap(before.into()));
        }
        raft.read(|_, state| {
            self.task_events
                .extend(task_events(state, *index, time, effects));
            for effect in effects.iter() {
                let job = LazyCell::new(|| JobContext::of(state, effect, *at));
                if leads && let Some(job) = &*job {
                    metrics.jobs().record(effect, job);
                }
                if self.allowance.admits(effect, time) {
                    let text = describe::effect_text(effect, state);
                    self.events.push(StoredEvent {
                        index: Some(*index),
                        ..describe::effect(time, effect, text, job.as_ref())
                    });
                }
            }
        });
        (self.up_to.index, self.up_to.unix_ms) = (*index, time);
    }

    /// Stores names with the events, because a node may be long forgotten when they are read.
    fn add_names(&mut self) {
        let mut names = BTreeMap::new();
        for event in &mut self.events {
            let Some(node) = event.node else { continue };
            if event.name.is_none() {
                let find = || name_of(&self.voter, node);
                event.name = names.entry(node).or_insert_with(find).clone();
            }
            // The text of a problem already has the name.
            if let Some(name) = &event.name
                && event.kind != EventKind::Problem
            {
                event.text = event.text.replace(&node.to_string(), name);
            }
        }
    }
}

fn name_of(voter: &InspectedVoter, node: NodeId) -> Option<String> {
    let listed = |_, state: &State| Some(state.node(node)?.record.name.clone());
    let seen = || Some(voter.health.voter.mesh.member(node)?.name).filter(|name| !name.is_empty());
    voter.raft.read(listed).or_else(seen)
}

/// Limits the rate of the events that every job has (ready, granted and done), by a token bucket that fills with the
/// dates of the entries.
///
/// A busy queue would otherwise push everything else out of the history within a minute, and spend more time on its
/// events than on its jobs. The archive still has every job.
#[derive(Default)]
pub struct EventAllowance {
    used: u64,
    at: Millis,
    /// The time of the first event that was left out since the last summary, and their number.
    left_out: Option<(Millis, u64)>,
}

impl EventAllowance {
    pub fn admits(&mut self, effect: &Effect, time: Millis) -> bool {
        use Effect::{JobDone, JobGranted, JobReady};
        if !matches!(effect, JobReady { .. } | JobGranted { .. } | JobDone { .. }) {
            return true;
        }
        let passed = time.since(std::mem::replace(&mut self.at, time));
        let regained = passed.0.saturating_mul(EVENTS_PER_MILLISECOND);
        self.used = self.used.saturating_sub(regained);
        let has_room = self.used < BURST;
        if has_room {
            self.used += 1;
        } else {
            self.left_out.get_or_insert((time, 0)).1 += 1;
        }
        has_room
    }

    /// Returns the event that stands for those that were left out, when it is due.
    pub fn summary(&mut self, now: Millis) -> Option<StoredEvent> {
        let is_due = |(from, _): &mut (Millis, u64)| now.0.abs_diff(from.0) >= SUMMARY_EVERY.0;
        let (from, count) = self.left_out.take_if(is_due)?;
        let text = format!(
            "{count} routine events of a busy queue were left out; see `riftmesh job history`"
        );
        Some(StoredEvent {
            detail: json!({ "from_unix_ms": from, "events": count }),
            ..describe::event(now, EventKind::Job, "events-left-out", text)
        })
    }
}

/// Hands the orders that came with an API key from the leader to its recorder. The log has no field for the key, so no
/// other voter can record it. Clones share them.
#[derive(Clone, Default)]
pub struct KeyUses(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    events: Vec<StoredEvent>,
    /// The time of the first event that found no room.
    lost_from: Option<Millis>,
}

impl KeyUses {
    /// Adds an event without waiting for the disk.
    pub fn add(&self, event: StoredEvent) {
        let mut waiting = self.0.lock();
        if waiting.events.len() < WAITING_MAX {
            waiting.events.push(event);
        } else {
            waiting.lost_from.get_or_insert(event.unix_ms);
        }
    }

    /// Removes and returns the events, followed by a gap if some were dropped.
    pub fn take(&self) -> Vec<StoredEvent> {
        let mut waiting = std::mem::take(&mut *self.0.lock());
        if let Some(from) = waiting.lost_from {
            let why = "orders came faster than they were written";
            waiting.events.push(describe::gap(from, wall_clock(), why));
        }
        waiting.events
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::JobId;

    use super::*;

    #[test]
    fn only_routine_events_are_left_out_and_a_summary_counts_them() {
        let (mut allowance, job) = (EventAllowance::default(), JobId(1));
        let mut stored = |effect, count: u64, time| {
            let admitted = (0..count).filter(|_| allowance.admits(&effect, Millis(time)));
            admitted.count() as u64
        };
        assert_eq!(stored(Effect::JobDone { job }, BURST + 7, 0), BURST);
        assert_eq!(stored(Effect::JobDead { job }, 9, 0), 9);
        assert_eq!(stored(Effect::JobReady { job }, 1_002, 1_000), 1_000);
        assert!(allowance.summary(Millis(1_000)).is_none());
        let summary = allowance.summary(SUMMARY_EVERY).unwrap();
        assert!(summary.text.starts_with("9 routine"));
        assert!(allowance.summary(SUMMARY_EVERY).is_none());
    }
}
