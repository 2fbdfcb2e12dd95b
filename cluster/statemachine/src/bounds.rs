//! The limits of the replicated state.
//!
//! They decide the replies to commands, so all replicas must agree on them. [`Bounds`] is stored in snapshots; the
//! constants are compiled in. Changing a constant or a default needs a new level.

use riftmesh_base::Millis;
use riftmesh_base::limits::{
    BATCH_COMMANDS_MAX, CLAIM_JOBS_MAX, JOBS_FINISHED_KEPT, JOBS_LIVE_MAX, LOSSES_MAX, NODES_MAX,
};
use serde::{Deserialize, Serialize};

/// The size of the roster in the releases. The upgrade to level 9 raises it.
pub const NODES_MAX_BELOW_LEVEL_9: usize = 1_024;
/// The size of the queue in the releases. The upgrade to level 9 raises it.
pub const JOBS_LIVE_MAX_BELOW_LEVEL_9: usize = 200_000;
/// Waiting this long is worth one step of priority.
pub const AGE_PER_PRIORITY: Millis = Millis(10_000);
pub const RETRY_AFTER: Millis = Millis(5_000);
/// The maximum number of slots that a session offers or a job needs.
pub const SLOTS_MAX: u16 = 1_024;
/// The maximum number of dependencies of a job.
pub const AFTER_MAX: usize = 64;
pub const OUTPUTS_MAX: usize = 64;
/// The maximum length of a unique key, a network shape, an address, or the name of a lock or setting.
pub const NAME_BYTES_MAX: usize = 256;
pub const ATTEMPTS_MAX: u32 = 1_000;
pub const HOLDERS_MAX: usize = 64;
/// The number of stores that should hold each file.
pub const COPIES: usize = 2;
/// The maximum number of files in one list of a command.
pub const FILES_NAMED_MAX: usize = 1_024;
/// The maximum number of a configuration's merged files that wait for their copies.
pub const MERGES_MAX: usize = 64;
/// The jobs of a draining node are asked to save their work this long before its deadline.
pub const DRAIN_NOTICE: Millis = Millis(30_000);
/// The time that a worker has to confirm a cancellation. It covers one keep-alive and killing the process.
pub const CANCEL_GRACE: Millis = Millis(60_000);
/// The time that a preempted job has to write a checkpoint and release its lease.
pub const PREEMPTION_GRACE: Millis = Millis(60_000);
/// The maximum number of job classes that are considered for a preemption, which bounds the cost per entry.
pub const PREEMPTION_CLASSES_MAX: usize = 16;
/// The maximum number of accounts with a debt. It exceeds the number of those that can have jobs at once.
pub const ACCOUNTS_MAX: usize = 1_024;
/// In the order of claims, each running job counts as if it went on for this long. A longer time would favour small
/// accounts, which seldom hold a slot when another one becomes free.
pub const PREPAID_TIME: Millis = Millis::from_secs(10);
/// An account that is passed over falls behind the one that is served by at most this time for each of the latter's
/// slots.
pub const CREDIT_MAX: Millis = Millis::from_secs(120);
/// The maximum number of configurations that take turns by the time slicing of level 8.
pub const QUOTAS_MAX: usize = 64;
/// The maximum number of attempts in one report of processor time. A worker may hold more jobs than slots.
pub const REPORTED_ATTEMPTS_MAX: usize = 16_384;
pub const ATTEMPTS_KEPT: usize = 8;
/// The maximum length of an attempt's error. The job's note holds the last error and may be longer.
pub const ATTEMPT_ERROR_BYTES_MAX: usize = 200;
/// The maximum total length of stored errors. Beyond it, attempts are recorded without their errors.
pub const ATTEMPT_ERRORS_BYTES_MAX: u64 = 8 << 20;
/// The delay of a returned job that no other node can run. It doubles with each consecutive return.
pub const RETURN_BACKOFF: Millis = Millis(2_000);
pub const RETURN_BACKOFF_MAX: Millis = Millis(240_000);
/// The maximum time that a ready job waits for a node on which it has had no fault.
pub const PREFER_OTHERS_MAX: Millis = Millis(60_000);
/// The maximum number of jobs per class that a claim skips because they prefer another node.
pub const SKIPPED_JOBS_MAX: usize = 32;
/// The number of consecutive faults of distinct jobs that starts a node's cooldown.
pub const FAULTS_BEFORE_COOLDOWN: usize = 5;
/// The length of a node's cooldown, after which it gets one trial job.
pub const NODE_COOLDOWN: Millis = Millis(600_000);
pub const TIME_LIMIT_MIN: Millis = Millis(1_000);
pub const TIME_LIMIT_MAX: Millis = Millis::from_secs(365 * 24 * 3_600);
/// The maximum number of marks that map cluster time to wall-clock time.
pub const DATE_MARKS_MAX: usize = 1_024;
pub const ARCHIVE_BATCH_JOBS: usize = 1_024;
pub const ARCHIVE_BATCH_JOBS_BELOW_LEVEL_9: usize = 256;
/// A batch of the archive is closed when its jobs' payloads, keys and outputs have this many bytes.
pub const ARCHIVE_BATCH_BYTES: u64 = 1 << 20;
/// The number of nodes that must store an archive batch before the state drops it, or all voters if there are fewer.
pub const ARCHIVE_COPIES: usize = 2;
/// One copy of each batch is enough once the outbox is full and its oldest batch has waited this long.
pub const ARCHIVE_COPY_TIMEOUT: Millis = Millis::from_secs(600);
/// The maximum number of archive batches that wait in the state to be copied.
pub const ARCHIVE_OUTBOX_MAX: usize = 16;
/// The maximum number of labels of a job or a worker.
pub const LABELS_MAX: usize = 16;
/// The maximum number of tasks that a worker offers.
pub const TASKS_MAX: usize = 256;
/// The maximum length of a label or of a tenant's name.
pub const LABEL_BYTES_MAX: usize = 64;
/// The maximum number of tenants with unfinished jobs or a share.
pub const TENANTS_MAX: usize = 256;
/// The maximum number of classes (kind, slots, device, memory, labels, tenant) among unfinished jobs. Jobs with default
/// terms are exempt. A claim examines the first job of each class, so this bounds its cost.
pub const CLASSES_MAX: usize = 1_024;
pub const WEIGHT_MAX: u16 = 1_000;
/// The shortest period of a recurring job.
pub const EVERY_MIN: Millis = Millis(1_000);
pub const LOCKS_MAX: usize = 1_024;
/// The shortest time to live of a lock. It spans several entries of a busy leader.
pub const LOCK_TTL_MIN: Millis = Millis(1_000);
pub const LOCK_TTL_MAX: Millis = Millis(24 * 3_600_000);
pub const SETTINGS_MAX: usize = 1_024;
pub const SETTING_BYTES_MAX: usize = 4 << 10;
pub const SETTING_CHANGES_KEPT: usize = 1_024;

pub const TOKENS_MAX: usize = 256;
pub const TOKEN_USES_MAX: u32 = 1_000;
pub const TOKEN_LIFETIME_MAX: Millis = Millis::from_secs(30 * 24 * 3_600);
/// The maximum number of recorded certificates below level 9.
pub const CERTIFICATES_MAX: usize = 4_096;
/// The maximum number of forgotten nodes whose certificates are remembered in short.
pub const FORGOTTEN_MAX: usize = 32_768;
pub const REVOCATIONS_MAX: usize = 4_096;

pub const AUTHORITY_BYTES_MAX: usize = 4 << 10;
pub const DRAIN_GRACE_MAX: Millis = Millis::from_secs(30 * 24 * 3_600);

/// The maximum number of parts of a task's input folder.
pub const INPUTS_MAX: usize = 64;
/// The time for which a task's results stay, unless its submission names another.
pub const KEEP_DEFAULT: Millis = Millis::from_secs(7 * 24 * 3_600);
pub const KEEP_MIN: Millis = Millis(1_000);
pub const KEEP_MAX: Millis = Millis::from_secs(365 * 24 * 3_600);
/// The maximum length of a task's result or error.
pub const RESULT_BYTES_MAX: usize = 4 << 10;
/// The maximum length of a member's result from level 10 on. It may be longer, because it soon moves to a file.
pub const MEMBER_RESULT_BYTES_MAX: usize = 256 << 10;
/// The maximum length of a log that is kept in the state.
pub const LOG_TEXT_BYTES_MAX: usize = 2 << 10;
pub const MEMBERS_MAX: u32 = 10_000_000;
/// The most jobs that one claim is granted beyond its slots.
pub const AHEAD_JOBS_MAX: u16 = 192;
/// A worker's endings in one call, and its grants in one answer, stop at this size. The call's timeout is fixed, so a
/// larger one might fail on a slow link every time.
pub const EXCHANGE_BYTES: usize = 256 << 10;
/// The number of failed members beyond which any array stops.
pub const ARRAY_FAILS_MAX: u32 = 100_000;
/// The shortest turn of an array, after which it goes behind the jobs of its priority that have come since.
pub const ARRAY_TURN_MIN: Millis = Millis(1_000);
pub const ARRAY_TURN_MAX: Millis = Millis(60_000);
/// An array's results are not worth a file up to this size.
pub const UNPAGED_BYTES_MIN: u64 = 16 << 10;
/// An array pauses while it has this many bytes of results in the state.
pub const UNPAGED_BYTES_MAX: u64 = 8 << 20;
/// The number of deleted and expired tasks that are remembered.
pub const REMOVED_TASKS_KEPT: usize = 10_000;
/// Takes the place of [`REMOVED_TASKS_KEPT`] at level 9.
pub const DELETED_TASKS_KEPT: usize = 1_024;
/// The room in the state for all tasks, with their results. It is half of the largest snapshot.
pub const TASK_ROOM_BYTES: u64 = 128 << 20;
/// Takes the place of [`TASK_ROOM_BYTES`] at level 9, which deletes finished tasks early beyond it.
pub const KEPT_BYTES_MAX: u64 = 64 << 20;
/// The time for which an upload waits for the job that will name it.
pub const UPLOAD_LEASE: Millis = Millis::from_secs(24 * 3_600);
/// The number of a configuration's files of games at which the leader stops adding more.
pub const GAME_FILES_MAX: usize = 32_768;
/// The maximum number of tenants' files.
pub const UPLOADS_MAX: usize = 250_000;
pub const FOLDER_PARTS_MAX: usize = 4_096;
/// The time for which a task rests on a node after `FAULTS_BEFORE_COOLDOWN` faults in a row.
pub const TASK_REST: Millis = Millis(60_000);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    /// The maximum number of nodes in the roster, and therefore of sessions.
    pub nodes_max: usize,
    /// The number of clients whose last reply is kept. The least recently active client is evicted first.
    pub clients_max: usize,
    pub jobs_live_max: usize,
    /// The maximum estimated size of all unfinished jobs.
    pub jobs_live_bytes_max: u64,
    pub jobs_finished_kept: usize,
    /// The maximum estimated size of the finished jobs that are kept.
    pub jobs_finished_bytes_kept: u64,
    /// The number of losses after which a job is quarantined.
    pub losses_max: u32,
    pub configurations_max: usize,
    /// The number of segments listed per configuration below level 10. The totals still count the older ones.
    pub segments_kept: usize,
    /// The number of models kept per configuration, the champion, its predecessor and the latest always among them.
    pub models_kept: usize,
    /// The number of pairs of players whose games are kept per configuration.
    pub pairs_kept: usize,
    /// The number of match ids that are kept for deduplication.
    pub matches_kept: usize,
}

impl Bounds {
    /// Raises the bounds that still have the values of the releases.
    pub(crate) fn raise_for_level_9(&mut self) {
        if self.nodes_max == NODES_MAX_BELOW_LEVEL_9 {
            self.nodes_max = NODES_MAX;
        }
        if self.jobs_live_max == JOBS_LIVE_MAX_BELOW_LEVEL_9 {
            self.jobs_live_max = JOBS_LIVE_MAX;
        }
    }

    /// Returns the maximum number of recorded certificates. Those of revoked nodes stay until they expire.
    pub(crate) fn certificates_max(&self) -> usize {
        CERTIFICATES_MAX.max(self.nodes_max.saturating_mul(2))
    }
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            nodes_max: NODES_MAX_BELOW_LEVEL_9,
            clients_max: 4_096,
            jobs_live_max: JOBS_LIVE_MAX_BELOW_LEVEL_9,
            jobs_live_bytes_max: 64 << 20,
            jobs_finished_kept: JOBS_FINISHED_KEPT,
            jobs_finished_bytes_kept: 32 << 20,
            losses_max: LOSSES_MAX,
            configurations_max: 64,
            segments_kept: 8_192,
            models_kept: 512,
            pairs_kept: 2_048,
            matches_kept: 65_536,
        }
    }
}

const _: () = assert!(
    BATCH_COMMANDS_MAX * (CLAIM_JOBS_MAX + AHEAD_JOBS_MAX as usize) <= 1 << 16,
    "every grant of an entry has an ordinal of its own"
);
