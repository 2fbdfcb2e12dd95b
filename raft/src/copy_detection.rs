//! Detects a copy of a voter's data directory, so that the copy cannot vote alongside the original.
//!
//! Each start on a directory is a *run* (a "life" in message variants and in the file name on disk). A run has a start
//! counter, a random number and a turn counter that rises periodically while the process is running. The directory
//! stores the history of its runs, each with its last turn. A copy shares that history only up to the moment it was
//! made.
//!
//! Every voter stores one *accepted* run of each other voter. It serves requests and counts votes and acks from that
//! run only. It switches to a new run if that run has the accepted run in its history, as after a normal restart, and
//! the accepted run no longer responds at any known address. A process was started from a copy if it learns of a run
//! with its own node id that is missing from its history or still responds elsewhere. It then stops and refuses to
//! start on that directory again.
//!
//! So a voter that has heard from the original since the copy was made never counts the copy. The decision record on
//! copied directories in `docs/adr` describes the remaining gaps.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use rand::RngExt as _;
use riftmesh_base::NodeId;
use riftmesh_base::mutex::Mutex;
use riftmesh_storage::StorageError;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::durable_value::DurableValue;
use crate::mutants::{Mutant, is_planted};

/// The number of runs in a directory's history. Any run older than these is assumed to be its own.
const STARTS_KEPT: usize = 1_024;
/// The number of recent addresses kept per voter.
const ADDRESSES_KEPT: usize = 4;

/// Identifies one run of a voter on its directory, and how far that run has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunId {
    /// The directory's start counter, from 1.
    pub start: u64,
    /// A random number chosen at startup, because two copies of a directory may have the same start counter.
    pub drawn: u64,
    /// A counter that rises with each greeting round.
    pub turn: u64,
}

impl RunId {
    /// Returns true if both ids belong to the same run, ignoring the turn.
    pub fn is_same_run(self, other: Self) -> bool {
        (self.start, self.drawn) == (other.start, other.drawn)
    }
}

/// The header of each request, which identifies the runs of the sender and the intended receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunHeader {
    pub from: RunId,
    /// The sender's earlier run that the receiver reported as accepted. The sender has verified that it is in its
    /// history.
    pub after: Option<RunId>,
    /// The receiver's run that the sender accepts, if any.
    pub to: Option<RunId>,
}

/// The response to a run that the receiver does not accept. The request was not executed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OtherRun {
    /// The run of the sender's node id that the receiver accepts.
    pub run: RunId,
    /// True if that run has just responded to the receiver.
    pub is_alive: bool,
    /// The addresses at which that run was seen.
    pub places: Vec<SocketAddr>,
}

impl OtherRun {
    /// Describes a run that is not known to be alive.
    pub fn of(run: RunId, places: Vec<SocketAddr>) -> Self {
        Self {
            run,
            is_alive: false,
            places,
        }
    }
}

/// The relation between a sender's run and the currently accepted run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunMatch {
    /// The sender is the accepted run.
    Known,
    /// The sender may replace the given accepted run, or is the first run seen.
    Next(Option<RunId>),
    /// The sender does not claim to have the given accepted run in its history.
    Unrelated(RunId),
}

/// Compares the run in `header` with the accepted run `known`.
pub(crate) fn judge(known: Option<RunId>, header: &RunHeader) -> RunMatch {
    match known {
        None => RunMatch::Next(None),
        // A request in flight may be one turn behind. An older turn means that the process was rolled back.
        Some(known) if known.is_same_run(header.from) => match header.from.turn.saturating_add(1) {
            next if next >= known.turn => RunMatch::Known,
            _ => RunMatch::Unrelated(known),
        },
        Some(known) if header.after == Some(known) => RunMatch::Next(Some(known)),
        Some(known) => RunMatch::Unrelated(known),
    }
}

/// Evidence that this process was started from a copied directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Copied {
    /// The address at which the other process with this node id responds, if it does.
    pub there: Option<SocketAddr>,
    pub here: SocketAddr,
}

impl Copied {
    pub fn explain(&self, node: NodeId) -> String {
        let here = self.here;
        match self.there {
            Some(there) => format!(
                "a data directory was copied: voter {node} runs at {there} and, from a copy, at {here}. One of them may vote, and that \
                 is the one at {there}. This one has ended and does not start again on this directory: delete it. To have one more voter \
                 here, start on an empty directory without --bootstrap-expect, then `riftmesh raft add-voter NEW`"
            ),
            None => format!(
                "a data directory was copied, or put back from a backup: voter {node} has run elsewhere, or later, than this directory \
                 knows. Here, at {here}, it lacks its later votes and acknowledged entries, so it does not vote from this directory any more. Start it on the \
                 directory that it used last. If that one is lost, start this node on an empty directory without --bootstrap-expect, and \
                 replace the old voter with it: `riftmesh raft remove-voter {node}`, `riftmesh raft add-voter NEW`"
            ),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct RunHistory {
    /// This directory's runs, oldest first, each with its last turn.
    own: Vec<RunId>,
    /// The accepted run of each other voter.
    others: BTreeMap<u64, RunId>,
    /// The epoch in which this directory was found to be a copy. A forced recovery starts a new epoch and so lifts the
    /// ban.
    copied: Option<(u64, Copied)>,
    /// The creation time of the directory in which the voter last took part, since the Unix epoch.
    directory_created: Option<Duration>,
}

impl RunHistory {
    /// Returns true if the run is in this directory's history or older than all of it.
    fn has(&self, run: RunId) -> bool {
        let Some(first) = self.own.first() else {
            return false;
        };
        let mut own = self.own.iter().rev();
        run.start < first.start || own.any(|own| own.is_same_run(run) && run.turn <= own.turn)
    }
}

/// A voter's run history and the accepted runs of its peers, stored durably next to its log. Clones share the record.
#[derive(Debug, Clone, Default)]
pub struct RunRecord {
    history: DurableValue<RunHistory>,
    /// The directory's creation time, if the file system has one. Programs that copy files cannot preserve it.
    directory_created: Option<Duration>,
}

impl RunRecord {
    /// Loads the record from `directory`.
    pub fn open(directory: &Path) -> Result<Self, StorageError> {
        let created = directory.metadata().and_then(|it| it.created()).ok();
        Ok(Self {
            history: DurableValue::open(directory.join("lives"), *b"RMli")?,
            directory_created: created.and_then(|time| time.duration_since(UNIX_EPOCH).ok()),
        })
    }

    /// Returns an independent in-memory copy, to simulate copying the directory.
    pub fn copy(&self) -> Self {
        Self {
            history: self.history.copy(),
            directory_created: self.directory_created,
        }
    }

    /// Returns an in-memory copy that behaves as if its files had been copied into a new directory.
    #[cfg(test)]
    pub(crate) fn copy_files(&self) -> Self {
        let created = self.directory_created.unwrap_or_default() + Duration::from_secs(1);
        Self {
            directory_created: Some(created),
            ..self.copy()
        }
    }

    /// Returns true if the files were written in another directory, where the original voter may still be running.
    pub(crate) fn is_relocated(&self) -> bool {
        let before = self.history.read(|past| past.directory_created);
        matches!((before, self.directory_created), (Some(before), Some(now)) if before != now)
    }

    /// Durably records that the voter takes part from this directory.
    pub(crate) async fn adopt_directory(&self) -> Result<(), StorageError> {
        let created = self.directory_created;
        let adopt = move |past: &mut RunHistory| past.directory_created = created;
        self.history.change_async(adopt).await
    }

    /// Returns the evidence if this directory was found to be a copy in `epoch`.
    pub(crate) fn copied_in(&self, epoch: u64) -> Option<Copied> {
        let (at, copied) = self.history.read(|past| past.copied)?;
        (at == epoch).then_some(copied)
    }

    /// Durably marks this directory as a copy.
    pub(crate) fn note_copied(&self, epoch: u64, copied: Copied) -> Result<(), StorageError> {
        self.history
            .change(|past| past.copied = Some((epoch, copied)))
    }

    /// Durably records the start of a new run.
    pub(crate) fn begin(&self) -> Result<(), StorageError> {
        let drawn = rand::rng().random();
        self.history.change(|past| {
            past.directory_created = past.directory_created.or(self.directory_created);
            let start = past.own.last().map_or(0, |last| last.start) + 1;
            let too_many = (past.own.len() + 1).saturating_sub(STARTS_KEPT);
            past.own.drain(..too_many);
            past.own.push(RunId {
                start,
                drawn,
                turn: 0,
            });
        })
    }
}

/// In-memory information about the peers seen since this process started.
#[derive(Debug, Default)]
struct Contacts {
    /// The earlier run of this node that each voter reported as accepted.
    accepted_by: BTreeMap<u64, RunId>,
    /// The addresses at which each voter was seen, most recent last.
    places: BTreeMap<u64, Vec<SocketAddr>>,
}

/// Tracks this node's run and the accepted runs of the other voters.
#[derive(Debug)]
pub(crate) struct RunTracker {
    pub node: NodeId,
    pub record: RunRecord,
    contacts: Mutex<Contacts>,
    has_entered: AtomicBool,
    pub copied: watch::Sender<Option<Copied>>,
    /// Notified for an early greeting round, because a peer addressed an unknown run of this node.
    pub greeting_requests: Notify,
}

impl RunTracker {
    pub fn new(node: NodeId, record: RunRecord) -> Self {
        Self {
            node,
            record,
            contacts: Mutex::default(),
            has_entered: AtomicBool::new(false),
            copied: watch::Sender::new(None),
            greeting_requests: Notify::new(),
        }
    }

    pub fn own(&self) -> Option<RunId> {
        self.record.history.read(|past| past.own.last().copied())
    }

    pub fn is_in_history(&self, run: RunId) -> bool {
        self.record.history.read(|past| past.has(run))
    }

    pub fn of(&self, voter: u64) -> Option<RunId> {
        let history = &self.record.history;
        history.read(|past| past.others.get(&voter).copied())
    }

    pub fn header_for(&self, voter: u64) -> Option<RunHeader> {
        if is_planted(Mutant::CopiedVoter) {
            return None;
        }
        let after = self.contacts.lock().accepted_by.get(&voter).copied();
        self.record.history.read(|past| {
            Some(RunHeader {
                from: *past.own.last()?,
                after,
                to: past.others.get(&voter).copied(),
            })
        })
    }

    /// Records that voter `by` accepts this earlier run of this node.
    pub fn note_accepted_by(&self, by: u64, run: RunId) {
        self.contacts.lock().accepted_by.insert(by, run);
    }

    pub fn note_peer_address(&self, voter: u64, place: SocketAddr) {
        let mut contacts = self.contacts.lock();
        let places = contacts.places.entry(voter).or_default();
        if places.last() != Some(&place) {
            places.retain(|known| *known != place);
            places.push(place);
            let too_many = places.len().saturating_sub(ADDRESSES_KEPT);
            places.drain(..too_many);
        }
    }

    pub fn places(&self, voter: u64) -> Vec<SocketAddr> {
        let contacts = self.contacts.lock();
        contacts.places.get(&voter).cloned().unwrap_or_default()
    }

    /// Durably sets the accepted run of `voter` to `to` if it is still `known`. Returns the run accepted afterwards.
    pub async fn replace(
        &self,
        voter: u64,
        known: Option<RunId>,
        to: RunId,
    ) -> Result<Option<RunId>, StorageError> {
        let change = move |past: &mut RunHistory| {
            if past.others.get(&voter).copied() == known {
                past.others.insert(voter, to);
            }
        };
        self.record.history.change_async(change).await?;
        Ok(self.of(voter))
    }

    /// Durably records a higher turn of the accepted run of `voter`.
    pub async fn note_turn(&self, voter: u64, run: RunId) -> Result<(), StorageError> {
        match self.of(voter) {
            Some(known) if known.is_same_run(run) && known.turn < run.turn => {
                self.replace(voter, Some(known), run).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Durably increments this run's turn counter.
    pub async fn turn(&self) -> Result<(), StorageError> {
        let change = |past: &mut RunHistory| {
            if let Some(own) = past.own.last_mut() {
                own.turn += 1;
            }
        };
        self.record.history.change_async(change).await
    }

    /// Marks the startup greetings as done, which lets this process participate in Raft.
    pub fn enter(&self) {
        self.has_entered.store(true, Ordering::Relaxed);
    }

    /// Returns the reason why this process may not send or serve Raft requests now, if any.
    pub fn blocked_reason(&self) -> Option<String> {
        if let Some(copied) = self.copied() {
            return Some(copied.explain(self.node));
        }
        let is_early = !self.has_entered.load(Ordering::Relaxed);
        is_early.then(|| {
            "this voter has just started and is checking for another process with its id".to_owned()
        })
    }

    pub fn copied(&self) -> Option<Copied> {
        *self.copied.borrow()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Request, write_request};

    fn start(record: &RunRecord) -> RunId {
        record.begin().unwrap();
        RunTracker::new(NodeId(1), record.clone()).own().unwrap()
    }

    fn has(record: &RunRecord, run: RunId) -> bool {
        record.history.read(|past| past.has(run))
    }

    /// An original and its copy share only the runs from before the copy. A restored backup lacks the later turns.
    #[tokio::test]
    async fn copies_do_not_share_later_runs() {
        let folder = tempfile::tempdir().unwrap();
        let original = RunRecord::open(folder.path()).unwrap();
        let first = start(&original);
        let copy = original.copy();
        let (here, there) = (start(&original), start(&copy));
        assert_eq!(here.start, there.start);
        assert!(has(&original, first) && has(&copy, first));
        assert!(has(&original, here) && !has(&original, there));
        assert!(has(&copy, there) && !has(&copy, here));

        let backup = original.copy();
        let runs = RunTracker::new(NodeId(1), original.clone());
        runs.turn().await.unwrap();
        let now = runs.own().unwrap();
        assert!(now.is_same_run(here) && now.turn == 1);
        assert!(has(&original, now) && has(&original, here) && !has(&backup, now));
        let again = RunRecord::open(folder.path()).unwrap();
        assert!(has(&again, now) && has(&again, first) && !has(&again, there));
    }

    #[test]
    fn runs_older_than_the_history_count_as_own() {
        let record = RunRecord::default();
        let first = start(&record);
        for _ in 0..STARTS_KEPT {
            start(&record);
        }
        let strange = RunId { drawn: 7, ..first };
        assert!(has(&record, first) && has(&record, strange));
        let second = RunId {
            start: 2,
            ..strange
        };
        assert!(!has(&record, second));
        assert_eq!(record.history.read(|past| past.own.len()), STARTS_KEPT);
    }

    #[test]
    fn run_replaces_only_a_run_in_its_history() {
        let run = |start, drawn, turn| RunId { start, drawn, turn };
        let header = |from, after| RunHeader {
            from,
            after,
            to: None,
        };
        let known = run(4, 40, 9);
        let next = run(5, 50, 0);
        assert_eq!(judge(None, &header(next, None)), RunMatch::Next(None));
        assert_eq!(
            judge(Some(known), &header(next, Some(known))),
            RunMatch::Next(Some(known))
        );
        assert_eq!(
            judge(Some(known), &header(next, None)),
            RunMatch::Unrelated(known)
        );
        assert_eq!(
            judge(Some(known), &header(next, Some(run(4, 40, 8)))),
            RunMatch::Unrelated(known)
        );
        // The same run is accepted one turn behind or any number ahead, but not further behind.
        for turn in [8, 9, 30] {
            assert_eq!(
                judge(Some(known), &header(run(4, 40, turn), None)),
                RunMatch::Known
            );
        }
        assert_eq!(
            judge(Some(known), &header(run(4, 40, 7), None)),
            RunMatch::Unrelated(known)
        );
    }

    #[test]
    fn copy_mark_does_not_apply_in_a_new_epoch() {
        let record = RunRecord::default();
        let copied = Copied {
            there: None,
            here: ([127, 0, 0, 1], 7_700).into(),
        };
        record.note_copied(3, copied).unwrap();
        assert_eq!(record.copied_in(3), Some(copied));
        assert_eq!(record.copied_in(4), None);
    }

    /// These bytes are on voters' disks and on the wire.
    #[test]
    fn golden_bytes() {
        let run = |start| RunId {
            start,
            drawn: 9,
            turn: 3,
        };
        let copied = Copied {
            there: None,
            here: ([127, 0, 0, 1], 80).into(),
        };
        let history = RunHistory {
            own: vec![run(1)],
            others: [(7, run(2))].into(),
            copied: Some((4, copied)),
            directory_created: Some(Duration::new(5, 6)),
        };
        assert_eq!(
            riftmesh_base::encode(&history),
            [
                1, 1, 9, 3, 1, 7, 2, 9, 3, 1, 4, 0, 0, 127, 0, 0, 1, 80, 1, 5, 6
            ]
        );
        let header = RunHeader {
            from: run(1),
            after: None,
            to: Some(run(2)),
        };
        assert_eq!(
            write_request(7, Some(header), &Request::Greet),
            [7, 11, 1, 9, 3, 0, 1, 2, 9, 3, 12]
        );
    }
}
