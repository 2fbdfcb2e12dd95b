//! Test fixtures with finished and archived jobs.

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, JobId, LogIndex, Millis, NodeId};

use crate::bounds::Bounds;
use crate::cluster::roster::{NodeRecord, Role};
use crate::command::{Batch, Body, Command};
use crate::queue::job::{JobKind, JobSpec};
use crate::reply::Reply;
use crate::state::State;

/// The archive's batches as a voter has them on its disk.
pub type ArchiveFiles = BTreeMap<BlobHash, Vec<u8>>;

/// Returns a state that keeps few of the `jobs` jobs that have finished in it, and its closed archive batches.
pub fn ended_jobs(jobs: usize) -> (State, ArchiveFiles) {
    let mut state = State::with_bounds(Bounds {
        jobs_finished_kept: 10,
        ..Bounds::default()
    });
    let node = NodeId(1);
    let admit = NodeRecord {
        id: node,
        name: "v1".to_owned(),
        role: Role::Voter,
        address: String::new(),
    };
    apply_one(&mut state, Body::AdmitNode(admit));
    for level in 2..=crate::level::LEVEL {
        let advertised = vec![node];
        apply_one(&mut state, Body::UpgradeTo { level, advertised });
    }
    let mut files = ArchiveFiles::new();
    for _ in 0..jobs {
        end_one_job(&mut state);
        copy_archive(&mut state, &mut files);
    }
    (state, files)
}

/// Copies the batches in the outbox to `files` and reports the copies, as a voter does.
pub fn copy_archive(state: &mut State, files: &mut ArchiveFiles) {
    let out: Vec<_> = state
        .archive_outbox()
        .map(|(link, bytes, _)| (link.hash, bytes.to_vec()))
        .collect();
    for (blob, bytes) in out {
        files.insert(blob, bytes);
        let node = NodeId(1);
        apply_one(state, Body::AddHolder { blob, node });
    }
}

/// Applies one command as an entry of its own.
pub fn apply_one(state: &mut State, body: Body) -> Reply {
    let index = LogIndex(state.applied().0 + 1);
    let command = Command { origin: None, body };
    let batch = Batch::new(Millis(index.0), vec![command]);
    state.apply(index, &batch).0.remove(0)
}

pub fn end_one_job(state: &mut State) -> JobId {
    let configuration = "hex8_2p".parse();
    #[expect(clippy::expect_used, reason = "a name that is written here")]
    let configuration = configuration.expect("a configuration");
    let spec = JobSpec::plain(JobKind::Selfplay, configuration, "{}");
    let submitted = apply_one(state, Body::submit(vec![spec]));
    let Reply::Submitted { jobs } = submitted else {
        panic!("{submitted}");
    };
    apply_one(state, Body::cancel(jobs[0]));
    jobs[0]
}
