//! Jobs in snapshots and archive batches up to level 8.
//!
//! A job was stored as a [`JobRecord`]. Its options and its purpose had sections of their own, and the preemptible jobs
//! were listed in `holds`. The encoding is positional, so a tuple has the bytes of a struct, and a list of pairs has
//! those of a map.

use std::collections::BTreeMap;
use std::sync::Arc;

use riftmesh_base::{DecodeError, JobId, decode, encode};

use serde::de::DeserializeOwned;

use crate::note::{JobEvent, Note};
use crate::queue::job::{JobRecord, StoredJob};
use crate::state::{ReadSection, State};

type OldJob = JobRecord<Note<JobEvent>>;

/// The sections that hold parts of jobs. `queue` is read first, and the others complete its records.
pub(crate) static SECTIONS: &[(&str, ReadSection)] = &[
    ("queue", |state, bytes| {
        let (entered, jobs, finished): (_, BTreeMap<JobId, OldJob>, _) = decode(bytes)?;
        let jobs = jobs.into_iter().map(|(id, job)| (id, Arc::new(new(job))));
        state.queue.jobs = jobs.collect();
        (state.queue.entered, state.queue.finished) = (entered, finished);
        Ok(())
    }),
    ("holds", |state, bytes| {
        let (checkpoints, preemptible, phase): (_, Vec<JobId>, _) = decode(bytes)?;
        (state.preemptions.checkpoints, state.preemptions.phase) = (checkpoints, phase);
        for job in preemptible {
            record_of(state, job)?.is_preemptible = true;
        }
        Ok(())
    }),
    ("archive", |state, bytes| {
        let (archive, open): (_, Vec<OldJob>);
        archive = &mut state.archive;
        (archive.head, archive.jobs, open, archive.outbox) = decode(bytes)?;
        archive.open = open.into_iter().map(|job| new(job).into()).collect();
        Ok(())
    }),
    ("options", |state, bytes| {
        read_column(state, bytes, |job, options| job.options = options)
    }),
    ("purposes", |state, bytes| {
        read_column(state, bytes, |job, purpose| job.purpose = Some(purpose))
    }),
];

/// Replay must write archive batches in their old form, because the hash of its bytes names a batch.
pub(crate) fn encode_jobs(jobs: &[StoredJob]) -> Vec<u8> {
    // Every job has this form, because tasks need level 9.
    let jobs = jobs.iter().filter_map(|job| job.released(job.note.clone()));
    encode(&jobs.collect::<Vec<_>>())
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
