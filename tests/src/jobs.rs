//! Builds the commands and records that simulated clients send.

use rand::RngExt as _;
use rand::rngs::StdRng;
use riftmesh_base::{BlobHash, ConfigurationName, FencingToken, JobId, Millis, NodeId, SessionId};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::{JobKind, JobSpec, Output, RetryPolicy, SegmentRecord, StoredJob};
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::terms::{JobRequest, Terms};

pub const GAMES_PER_JOB: u32 = 3;
/// Slots of a worker; every job takes one.
pub const WORKER_SLOTS: u16 = 2;

pub fn configuration() -> ConfigurationName {
    "hex8_2p".parse().expect("a well-formed name")
}

/// Returns a submission of one job whose payload is the unique number `marker`. Priority, tenant and preemptibility are
/// random. A preemptible job is refused until the cluster's level supports it.
pub fn submission(marker: u64, rng: &mut StdRng) -> Body {
    let spec = JobSpec {
        priority: [50, 100, 200][rng.random_range(0..3)],
        retry: RetryPolicy {
            attempts_max: 3,
            backoff: Millis(100),
            backoff_max: Millis(1_000),
        },
        ..JobSpec::plain(JobKind::Selfplay, configuration(), marker.to_string())
    };
    let terms = Terms {
        tenant: ["", "ana"][rng.random_range(0..2)].to_owned(),
        ..Terms::default()
    };
    match rng.random_range(0..10) {
        0..=3 => Body::submit(vec![spec]),
        4..=5 => Body::submit_with(vec![JobRequest { spec, terms }], false),
        _ => Body::submit_with(vec![JobRequest { spec, terms }], true),
    }
}

pub fn checkpoint(job: JobId, done: u64, holder: NodeId) -> JobCheckpoint {
    JobCheckpoint {
        blob: BlobHash::of(format!("{job} at {done}").as_bytes()),
        bytes: 100,
        done,
        holder,
    }
}

pub fn marker_of(record: &StoredJob) -> Option<u64> {
    record.spec.payload.parse().ok()
}

/// Returns the command that completes `job`. Its output is unique to the fencing token.
pub fn completion(job: JobId, token: FencingToken, holder: NodeId) -> Body {
    let outputs = vec![Output::Segment(segment(job, token, holder))];
    Body::complete(job, token, outputs)
}

pub fn segment(job: JobId, token: FencingToken, holder: NodeId) -> SegmentRecord {
    SegmentRecord {
        hash: BlobHash::of(format!("{job} under {token}").as_bytes()),
        bytes: 1_000,
        games: GAMES_PER_JOB,
        rows: 10 * GAMES_PER_JOB,
        model: None,
        holder,
    }
}

/// Returns the command that adds a worker to the roster.
pub fn admission(node: NodeId) -> Body {
    enter(node, Role::Worker)
}

/// Returns the command that adds a voter to the roster.
pub fn voter(node: NodeId) -> Body {
    enter(node, Role::Voter)
}

fn enter(node: NodeId, role: Role) -> Body {
    Body::AdmitNode(NodeRecord {
        id: node,
        name: format!("{role}-{}", node.0),
        role,
        address: format!("10.0.0.{}:7400", node.0),
    })
}

pub fn opening(node: NodeId, generation: u64) -> Body {
    Body::OpenSession {
        node,
        generation,
        offer: Offer::plain(WORKER_SLOTS, false),
    }
}

pub fn claim(session: SessionId) -> Body {
    Body::Claim {
        session,
        kinds: vec![JobKind::Selfplay],
        jobs_max: WORKER_SLOTS,
        ahead: Default::default(),
    }
}
