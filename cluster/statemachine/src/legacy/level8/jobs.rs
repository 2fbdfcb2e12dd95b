//! Jobs in snapshots and archive batches up to level 8.
//!
//! A job was stored as a [`JobRecord`]. Its options and its purpose had sections of their own, and the preemptible jobs
//! were listed in `holds`. The encoding is positional, so a tuple has the bytes of a struct, and a list of pairs has
//! those of a map.

use std::collections::BTreeMap;
use std::sync::Arc;

use riftmesh_base::{DecodeError, JobId, decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::note::{JobEvent, Note};
use crate::queue::job::{JobRecord, StoredJob};
use crate::state::{Section, State};

type OldJob = JobRecord<Note<JobEvent>>;

/// The sections that hold parts of jobs. `queue` is read first, and the others complete its records.
pub(crate) static SECTIONS: &[Section] = &[
    Section {
        name: "queue",
        is_empty: |_| false,
        encode: |state| {
            let queue = &state.queue;
            let jobs: Vec<_> = queue
                .records()
                .filter_map(old)
                .map(|job| (job.id, job))
                .collect();
            encode(&(queue.entered, jobs, &queue.finished))
        },
        decode: |state, _, bytes| {
            let (entered, jobs, finished): (_, BTreeMap<JobId, OldJob>, _) = decode(bytes)?;
            let jobs = jobs.into_iter().map(|(id, job)| (id, Arc::new(new(job))));
            state.queue.jobs = jobs.collect();
            (state.queue.entered, state.queue.finished) = (entered, finished);
            Ok(())
        },
    },
    Section {
        name: "holds",
        is_empty: |_| false,
        encode: |state| {
            let preemptible = state.queue.records().filter(|job| job.is_preemptible);
            let preemptible: Vec<_> = preemptible.map(|job| job.id).collect();
            encode(&(
                &state.preemptions.checkpoints,
                preemptible,
                state.preemptions.phase,
            ))
        },
        decode: |state, _, bytes| {
            let (checkpoints, preemptible, phase): (_, Vec<JobId>, _) = decode(bytes)?;
            (state.preemptions.checkpoints, state.preemptions.phase) = (checkpoints, phase);
            for job in preemptible {
                record_of(state, job)?.is_preemptible = true;
            }
            Ok(())
        },
    },
    Section {
        name: "archive",
        is_empty: |_| false,
        encode: |state| {
            let archive = &state.archive;
            let open: Vec<_> = archive.open.iter().filter_map(|job| old(job)).collect();
            encode(&(archive.head, archive.jobs, open, &archive.outbox))
        },
        decode: |state, _, bytes| {
            let (archive, open): (_, Vec<OldJob>);
            archive = &mut state.archive;
            (archive.head, archive.jobs, open, archive.outbox) = decode(bytes)?;
            archive.open = open.into_iter().map(|job| new(job).into()).collect();
            Ok(())
        },
    },
    Section {
        name: "options",
        is_empty: |state| state.queue.records().all(|job| job.options.is_empty()),
        encode: |state| {
            write_column(state, |job| {
                Some(&job.options).filter(|all| !all.is_empty())
            })
        },
        decode: |state, _, bytes| read_column(state, bytes, |job, options| job.options = options),
    },
    Section {
        name: "purposes",
        is_empty: |state| state.queue.records().all(|job| job.purpose.is_none()),
        encode: |state| write_column(state, |job| job.purpose.as_ref()),
        decode: |state, _, bytes| {
            read_column(state, bytes, |job, purpose| job.purpose = Some(purpose))
        },
    },
];

pub(crate) fn encode_jobs(jobs: &[StoredJob]) -> Vec<u8> {
    encode(&jobs.iter().filter_map(old).collect::<Vec<_>>())
}

pub(crate) fn decode_jobs(bytes: &[u8]) -> Result<Vec<StoredJob>, DecodeError> {
    let jobs: Vec<OldJob> = decode(bytes)?;
    Ok(jobs.into_iter().map(new).collect())
}

/// Drops what the archive cannot store, so that a voter which restores a snapshot has the same records as the others.
pub(crate) fn archived(job: StoredJob) -> StoredJob {
    StoredJob {
        options: Vec::new(),
        is_preemptible: false,
        ..job
    }
}

/// Every job has this form, because named tasks need level 9.
fn old(job: &StoredJob) -> Option<OldJob> {
    job.released(job.note.clone())
}

fn new(job: OldJob) -> StoredJob {
    let spec = job.spec.into();
    StoredJob {
        id: job.id,
        last_token: job.last_token,
        state: job.state,
        failures: job.failures,
        losses: job.losses,
        progress: job.progress,
        changed: job.changed,
        note: job.note,
        outputs: job.outputs,
        ending: None,
        ..StoredJob::new(super::owner(&spec), spec, job.terms, job.submitted)
    }
}

/// Encodes one field of the jobs that have it, by job.
fn write_column<T: Serialize>(state: &State, field: fn(&StoredJob) -> Option<&T>) -> Vec<u8> {
    let jobs = state.queue.records();
    let column: Vec<_> = jobs.filter_map(|job| Some((job.id, field(job)?))).collect();
    encode(&column)
}

fn read_column<T: DeserializeOwned>(
    state: &mut State,
    bytes: &[u8],
    set: fn(&mut StoredJob, T),
) -> Result<(), DecodeError> {
    for (job, value) in decode::<Vec<(JobId, T)>>(bytes)? {
        set(record_of(state, job)?, value);
    }
    Ok(())
}

fn record_of(state: &mut State, job: JobId) -> Result<&mut StoredJob, DecodeError> {
    let record = state.queue.jobs.get_mut(&job).map(Arc::make_mut);
    record.ok_or_else(|| DecodeError::Malformed(format!("{job} is not in the queue")))
}
