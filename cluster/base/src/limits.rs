//! System-wide limits, with compile-time checks of the relations between them.

use crate::time::Millis;

pub const CONFIGURATION_NAME_BYTES_MAX: usize = 32;
pub const NODE_NAME_BYTES_MAX: usize = 64;
pub const ZONE_BYTES_MAX: usize = 64;

/// Largest gossip datagram before the path MTU is known: with all headers it fits the 1,280 bytes that IPv6 guarantees.
pub const DATAGRAM_BYTES_MAX: usize = 1_150;
/// Largest request or reply on a message lane.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Maximum concurrent calls that a node serves on one lane. An idle worker's long poll occupies a slot for seconds.
pub const CALLS_PER_LANE_MAX: usize = 12_288;
/// Maximum nodes in a cluster, and therefore maximum sessions. The state machine's replies depend on this value, so
/// changing it needs a new level.
pub const NODES_MAX: usize = 5_120;
/// Largest blob (segment or checkpoint).
pub const BLOB_BYTES_MAX: u64 = 1 << 30;
pub const SNAPSHOT_BYTES_MAX: usize = 256 << 20;

pub const BATCH_COMMANDS_MAX: usize = 256;
/// Maximum total size of the commands in one log entry.
pub const BATCH_BYTES_MAX: usize = 256 << 10;
/// Maximum log entries that are proposed but not yet committed.
pub const ENTRIES_IN_FLIGHT_MAX: usize = 64;

pub const JOB_PAYLOAD_BYTES_MAX: usize = 16 << 10;
pub const SUBMIT_JOBS_MAX: usize = 256;
pub const CLAIM_JOBS_MAX: usize = 64;
/// Maximum unfinished jobs. As with [`NODES_MAX`], changing it needs a new level.
pub const JOBS_LIVE_MAX: usize = 250_000;
/// The number of finished jobs kept for queries.
pub const JOBS_FINISHED_KEPT: usize = 10_000;
/// Longest error message or note kept in the replicated state.
pub const NOTE_BYTES_MAX: usize = 1 << 10;
/// The number of losses after which a job is quarantined. Losses do not count as attempts, so only this limit stops a
/// job that kills its workers.
pub const LOSSES_MAX: u32 = 10;

/// The interval between a worker's keep-alives. `cluster/node/src/jobs/sessions.rs` says what happens when they stop.
pub const KEEPALIVE_EVERY: Millis = Millis(2_000);
/// A session silent for longer than this is expired by the leader.
pub const SESSION_TTL: Millis = Millis(30_000);
/// The grace period that a new leader gives to sessions. It is also added before any silent session is expired.
pub const SESSION_GRACE: Millis = Millis(10_000);
/// The most that a leader advances cluster time in one tick, so that a clock jump cannot expire leases.
pub const CLOCK_STEP_MAX: Millis = Millis(1_000);

/// The lifetime of a node's certificate. It is renewed halfway through.
pub const CERTIFICATE_LIFETIME: Millis = Millis::from_secs(7 * 24 * 3_600);
/// Largest join request or response.
pub const JOIN_BYTES_MAX: usize = 8 << 10;

/// Largest model manifest (the JSON stored with the weights).
pub const MANIFEST_BYTES_MAX: usize = 64 << 10;

const _: () = assert!(
    SESSION_TTL.0 >= 5 * KEEPALIVE_EVERY.0,
    "a session survives several lost keep-alives"
);
const _: () = assert!(
    CALLS_PER_LANE_MAX >= 2 * NODES_MAX + 1_024,
    "a lane fits every worker's long poll and keep-alive, with room for other calls"
);
const _: () = assert!(
    BATCH_BYTES_MAX * 2 <= MESSAGE_BYTES_MAX,
    "an entry fits a message with room"
);
const _: () = assert!(
    JOB_PAYLOAD_BYTES_MAX * SUBMIT_JOBS_MAX <= MESSAGE_BYTES_MAX,
    "a full submission fits a message"
);

/// The memory of a GPU whose driver does not report it, as Vulkan's do not. Few cards have less.
pub const ASSUMED_GPU_MIB: u32 = 2 << 10;
