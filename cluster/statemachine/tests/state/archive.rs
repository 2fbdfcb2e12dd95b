//! Tests that the archive loses no job, detects damage, and keeps each batch until enough nodes have stored it.

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, JobId, Millis, NodeId};
use riftmesh_statemachine::archive::{ArchiveBatch, ArchiveLink, ArchiveWalk, walk};
use riftmesh_statemachine::bounds::{
    ARCHIVE_BATCH_JOBS, ARCHIVE_BATCH_JOBS_BELOW_LEVEL_9, ARCHIVE_OUTBOX_MAX,
};
use riftmesh_statemachine::job::{JobKind, JobSpec};
use riftmesh_statemachine::roster::Role;
use riftmesh_statemachine::{Body, Bounds, Refusal, Reply, State};

use crate::common::{entry, raise, record};

const FINISHED_KEPT: usize = 10;
const CHUNK: usize = 64;
const LIVE_MAX: usize = 10 * CHUNK;

fn apply(state: &mut State, bodies: Vec<Body>) -> Vec<Reply> {
    let (replies, _) = entry(state, Millis(1), bodies);
    assert_eq!(state.validate(), Ok(()));
    replies
}

fn cluster(level: u32) -> State {
    let mut state = State::with_bounds(Bounds {
        jobs_finished_kept: FINISHED_KEPT,
        jobs_live_max: LIVE_MAX,
        ..Bounds::default()
    });
    let voters = [1, 2].map(|node| Body::AdmitNode(record(node, Role::Voter)));
    apply(&mut state, voters.into());
    raise(&mut state, level);
    state
}

/// Submits and cancels jobs. False if there is no room for them.
fn submit_and_cancel(state: &mut State) -> bool {
    let spec = JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), "{}");
    let submit = Body::submit(vec![spec; CHUNK]);
    match apply(state, vec![submit]).pop().unwrap() {
        Reply::Submitted { jobs } => {
            apply(state, jobs.into_iter().map(Body::cancel).collect());
            true
        }
        Reply::Refused(Refusal::Full { .. }) => false,
        other => panic!("{other}"),
    }
}

/// Copies the outbox into `store` and reports both voters as holders.
fn copy(state: &mut State, store: &mut BTreeMap<BlobHash, Vec<u8>>) {
    let out: Vec<_> = state
        .archive_outbox()
        .map(|(link, bytes, _)| (link, bytes.to_vec()))
        .collect();
    for (link, bytes) in out {
        store.insert(link.hash, bytes);
        for node in [NodeId(1), NodeId(2)] {
            let blob = link.hash;
            assert_eq!(
                apply(state, vec![Body::AddHolder { blob, node }]),
                [Reply::Done]
            );
        }
    }
}

fn verify(
    from: Option<ArchiveLink>,
    max: usize,
    store: &BTreeMap<BlobHash, Vec<u8>>,
) -> ArchiveWalk {
    walk(from, max, |hash| {
        let bytes = store.get(hash).cloned();
        bytes.ok_or_else(|| format!("{} is not here", hash.short()))
    })
}

#[test]
fn every_finished_job_is_stored_exactly_once() {
    let mut state = cluster(7);
    let mut store = BTreeMap::new();
    for _ in 0..20 {
        assert!(submit_and_cancel(&mut state));
        copy(&mut state, &mut store);
    }
    assert_eq!(state.archive_outbox().count(), 0);
    let found = verify(state.archive_head(), usize::MAX, &store);
    assert_eq!((found.next, found.broken), (None, None));
    let full = found
        .batches
        .iter()
        .all(|batch| batch.jobs.len() == ARCHIVE_BATCH_JOBS_BELOW_LEVEL_9);
    assert!(full && found.batches.len() == 4);
    let archived = found
        .batches
        .iter()
        .flat_map(|batch| batch.jobs.iter().rev());
    let ids: Vec<JobId> = state.ended().chain(archived).map(|job| job.id).collect();
    let all: Vec<JobId> = (1..=20 * CHUNK as u64).rev().map(JobId).collect();
    assert_eq!(ids, all);
    assert_eq!(State::restore(&state.snapshot()), Ok(state));
}

/// A walk can be resumed. It reports a changed, swapped or missing batch with its number.
#[test]
fn a_broken_link_is_reported() {
    let mut state = cluster(7);
    let mut store = BTreeMap::new();
    for _ in 0..17 {
        submit_and_cancel(&mut state);
        copy(&mut state, &mut store);
    }
    let head = state.archive_head();
    let first = verify(head, 3, &store);
    let rest = verify(first.next, 3, &store);
    let numbers = |walk: &ArchiveWalk| walk.batches.iter().map(|b| b.number).collect::<Vec<_>>();
    assert_eq!((numbers(&first), numbers(&rest)), (vec![4, 3, 2], vec![1]));
    assert_eq!(rest.next, None);

    let second = first.next.and_then(|_| first.batches[1].before()).unwrap();
    let mut flipped = store.clone();
    flipped.get_mut(&second.hash).unwrap()[40] ^= 1;
    let mut swapped = store.clone();
    swapped.insert(second.hash, store[&head.unwrap().hash].clone());
    let mut missing = store.clone();
    missing.remove(&second.hash);
    for (store, word) in [(flipped, "hash"), (swapped, "hash"), (missing, "not here")] {
        let found = verify(head, usize::MAX, &store);
        assert_eq!((numbers(&found), found.next), (vec![4, 3], None));
        let (link, problem) = found.broken.unwrap();
        assert_eq!(link, second);
        assert!(problem.contains(word), "{problem}");
    }
    // A valid batch at the wrong position in the chain.
    let elsewhere = ArchiveLink {
        number: 7,
        ..second
    };
    let (link, problem) = verify(Some(elsewhere), 1, &store).broken.unwrap();
    assert_eq!(link, elsewhere);
    assert!(problem.contains("number 2"), "{problem}");
}

/// While no voter copies batches, the outbox fills, finished jobs pile up and new jobs are refused. No job is dropped.
#[test]
fn a_full_outbox_refuses_new_jobs() {
    let mut state = cluster(7);
    let mut store = BTreeMap::new();
    let mut rounds = 0;
    while submit_and_cancel(&mut state) {
        rounds += 1;
    }
    assert_eq!(state.archive_outbox().count(), ARCHIVE_OUTBOX_MAX);
    assert!(rounds * CHUNK >= ARCHIVE_OUTBOX_MAX * ARCHIVE_BATCH_JOBS_BELOW_LEVEL_9);
    assert_eq!(State::restore(&state.snapshot()).as_ref(), Ok(&state));
    let (oldest, bytes, _) = state.archive_outbox().next().unwrap();
    store.insert(oldest.hash, bytes.to_vec());
    let holds = |node| Body::AddHolder {
        blob: oldest.hash,
        node: NodeId(node),
    };
    let one = apply(&mut state, vec![holds(1), holds(1)]);
    assert_eq!(one, [Reply::Done, Reply::Done]);
    assert!(!submit_and_cancel(&mut state), "one copy is not enough");
    apply(&mut state, vec![holds(2)]);
    assert!(submit_and_cancel(&mut state));
    copy(&mut state, &mut store);
    let found = verify(state.archive_head(), usize::MAX, &store);
    let archived: usize = found.batches.iter().map(|batch| batch.jobs.len()).sum();
    assert_eq!(
        (found.broken, archived as u64),
        (None, state.archived_jobs())
    );
    assert_eq!(archived + state.ended().count(), (rounds + 1) * CHUNK);
}

/// After ten minutes without a second copy, one copy is enough and jobs are accepted again.
#[test]
fn one_copy_is_enough_after_the_timeout() {
    let mut state = cluster(7);
    while submit_and_cancel(&mut state) {}
    let batches: Vec<_> = state.archive_outbox().map(|(link, ..)| link.hash).collect();
    let holds = |blob| Body::AddHolder {
        blob,
        node: NodeId(1),
    };
    apply(&mut state, batches.into_iter().map(holds).collect());
    assert!(!submit_and_cancel(&mut state), "a second one may come yet");
    entry(&mut state, Millis(601_000), Vec::new());
    assert!(submit_and_cancel(&mut state));
}

#[test]
fn trimming_spares_the_newest_batch_and_those_without_copies() {
    let (mut state, mut store) = (cluster(9), BTreeMap::new());
    while state.archive_head().is_none_or(|head| head.number < 4) {
        copy(&mut state, &mut store);
        submit_and_cancel(&mut state);
    }
    let mut numbers: Vec<_> = store
        .values()
        .filter_map(|bytes| ArchiveBatch::number_in(&bytes[..32]))
        .collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [1, 2, 3]);
    while state.archive_head().is_some_and(|head| head.number < 5) {
        submit_and_cancel(&mut state);
    }
    let trim = |state: &mut State, through| {
        apply(state, vec![Body::TrimArchive { through }]);
        state.archive_trimmed()
    };
    assert_eq!(
        [2, 1, 9].map(|through| trim(&mut state, through)),
        [2, 2, 3]
    );
    copy(&mut state, &mut store);
    assert_eq!(trim(&mut state, 9), 4);
    assert_eq!(State::restore(&state.snapshot()), Ok(state));
}

#[test]
fn from_level_9_jobs_that_wait_for_the_archive_only_take_room_in_the_queue() {
    let accepted = |level| {
        let mut state = cluster(level);
        CHUNK * (0..).take_while(|_| submit_and_cancel(&mut state)).count()
    };
    let [small, large] = [ARCHIVE_BATCH_JOBS_BELOW_LEVEL_9, ARCHIVE_BATCH_JOBS]
        .map(|jobs| ARCHIVE_OUTBOX_MAX * jobs);
    assert_eq!([8, 9].map(accepted), [small + CHUNK, large + LIVE_MAX]);
}
