//! The causes for which the state machine refuses a command, as values.
//!
//! The state stores a cause for clients that retry. Clients receive it as a [`Refusal`](crate::Refusal), with a
//! sentence. In all enums here, new variants go to the end and need a new level.

mod wording;

use riftmesh_base::limits::{
    BLOB_BYTES_MAX, JOB_PAYLOAD_BYTES_MAX, NODE_NAME_BYTES_MAX, NOTE_BYTES_MAX, SUBMIT_JOBS_MAX,
    ZONE_BYTES_MAX,
};
use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, JobId, JoinTokenId, Millis, NodeId, SessionId,
};
use serde::{Deserialize, Serialize};

use crate::bounds::{
    AFTER_MAX, ATTEMPTS_MAX, AUTHORITY_BYTES_MAX, DRAIN_GRACE_MAX, EVERY_MIN, FILES_NAMED_MAX,
    FOLDER_PARTS_MAX, INPUTS_MAX, KEEP_MAX, KEEP_MIN, LABEL_BYTES_MAX, LABELS_MAX, LOCK_TTL_MAX,
    LOCK_TTL_MIN, MEMBERS_MAX, NAME_BYTES_MAX, OUTPUTS_MAX, QUOTAS_MAX, REPORTED_ATTEMPTS_MAX,
    RESULT_BYTES_MAX, SLOTS_MAX, TASKS_MAX, TIME_LIMIT_MAX, TIME_LIMIT_MIN, TOKEN_LIFETIME_MAX,
    TOKEN_USES_MAX, WEIGHT_MAX,
};
use crate::cluster::rotation::RotationPhase;
use crate::cluster::trust::JoinFault;
use crate::cluster::trust::keys::KeyFault;
use crate::queue::job::output::MATCH_GAMES_MAX;
use crate::queue::job::{JobKind, JobPhase, Player};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Fenced {
        job: JobId,
    },
    SessionOver(SessionId),
    LockHeld {
        name: String,
        owner: String,
        retry_after: Millis,
    },
    LockLost {
        name: String,
    },
    NotWelcome(JoinFault),
    Full {
        table: Capacity,
        max: u64,
    },
    OutOfRange {
        quantity: Quantity,
        value: u64,
    },
    UnknownDependency {
        job: JobId,
    },
    UnknownJob {
        job: JobId,
    },
    NotInRoster {
        node: NodeId,
    },
    UnknownNode {
        node: NodeId,
    },
    UnknownConfiguration {
        configuration: ConfigurationName,
    },
    UnknownModel {
        model: BlobHash,
    },
    UnknownBlob {
        blob: BlobHash,
    },
    UnknownSetting {
        key: String,
    },
    UnknownShare {
        tenant: String,
    },
    UnknownJoinToken {
        id: JoinTokenId,
    },
    DependencyEnded {
        job: JobId,
        phase: JobPhase,
    },
    JobFinished {
        job: JobId,
        phase: JobPhase,
    },
    NotRequeueable {
        job: JobId,
        phase: JobPhase,
    },
    UniqueKeyTaken {
        job: JobId,
        other: JobId,
    },
    NotRunning {
        job: JobId,
        phase: JobPhase,
    },
    AlreadyFounded {
        cluster: ClusterId,
    },
    SessionOpen {
        node: NodeId,
        session: SessionId,
    },
    StaleGeneration {
        node: NodeId,
        generation: u64,
        last: u64,
    },
    AlreadyChampion {
        model: BlobHash,
    },
    NeverChampion {
        model: BlobHash,
        configuration: ConfigurationName,
    },
    NotCandidate {
        model: BlobHash,
    },
    ChampionChanged {
        champion: Option<BlobHash>,
        expected: Option<BlobHash>,
    },
    SettingExists {
        key: String,
        revision: u64,
    },
    RevisionChanged {
        key: String,
        revision: u64,
        wanted: u64,
    },
    SettingMissing {
        key: String,
        wanted: u64,
    },
    JoinTokenExists {
        id: JoinTokenId,
    },
    VoterNotRevocable {
        node: NodeId,
    },
    RotationRunning {
        authority: BlobHash,
    },
    AuthorityChanged {
        authority: BlobHash,
        expected: BlobHash,
    },
    NoRotation {
        authority: BlobHash,
    },
    RotationStepTooEarly {
        current: RotationPhase,
        step: RotationPhase,
    },
    RotationPhaseDiffers {
        current: RotationPhase,
        phase: RotationPhase,
    },
    RotationWaiting {
        nodes: usize,
        first: NodeId,
    },
    NoVoterHasKey,
    RotationNotAbortable {
        authority: BlobHash,
    },
    LevelTooLow {
        current: u32,
        needed: u32,
    },
    LevelSkipped {
        current: u32,
        level: u32,
    },
    NoVoters,
    LevelNotSupported {
        node: NodeId,
        level: u32,
    },
    NameNotPrintable {
        kind: NameKind,
    },
    ProgressBeyondTotal {
        done: u64,
        total: u64,
    },
    EmptySegment,
    WrongOutput {
        kind: JobKind,
    },
    DuplicateOption,
    TooManyGrants,
    SettingTooLong {
        key: String,
        bytes: usize,
    },
    GpuMemoryWithoutDevice,
    LabelsUnsorted,
    JoinTokenForVoter,
    SameAuthority,
    MatchAgainstSelf {
        player: Player,
    },
    Key(KeyFault),
    OutputOfTask,
    InvalidSetup,
    NoOutput {
        job: JobId,
    },
    NotFinished {
        job: JobId,
        phase: JobPhase,
    },
    UnknownUpload {
        blob: BlobHash,
    },
    OverQuota {
        tenant: String,
        quota: u64,
    },
    OpeningsMiscounted,
    DependencyGone {
        job: JobId,
    },
    InputGone {
        job: JobId,
    },
    NoRoom {
        limit: u64,
    },
}

impl From<JoinFault> for Cause {
    fn from(fault: JoinFault) -> Self {
        Self::NotWelcome(fault)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Capacity {
    Queue,
    QueueMemory,
    Configurations,
    ArchiveOutbox,
    Roster,
    Locks,
    Settings,
    Shares,
    Tenants,
    JobClasses,
    JoinTokens,
    Certificates,
    Revocations,
    TenantJobs(String),
    Uploads,
    KeptResults,
}

/// The field in which a name is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameKind {
    Lock,
    LockOwner,
    SettingKey,
    SettingAuthor,
    Tenant,
    Label,
    Task,
}

/// A count, a length in bytes, or a duration in milliseconds that a command contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quantity {
    SubmittedJobs,
    PayloadBytes,
    UniqueKeyBytes,
    Dependencies,
    JobSlots,
    Attempts,
    TimeLimit,
    Period,
    Labels,
    NameBytes(NameKind),
    LabelBytes(NameKind),
    Outputs,
    CheckpointBytes,
    ShapeBytes,
    MatchGames,
    OfferedSlots,
    NodeNameBytes,
    AddressBytes,
    DrainGrace,
    LockTtl,
    Weight,
    ReasonBytes,
    JoinTokenUses,
    JoinTokenLifetime,
    AuthorityBytes,
    Quotas,
    ReportedAttempts,
    Tasks,
    Files,
    ZoneBytes,
    Keep,
    Inputs,
    Members,
    ResultBytes,
    UploadBytes,
    FolderParts,
}

impl Quantity {
    pub(crate) fn range(self) -> (u64, u64) {
        match self {
            Self::SubmittedJobs => (0, SUBMIT_JOBS_MAX as u64),
            Self::PayloadBytes => (0, JOB_PAYLOAD_BYTES_MAX as u64),
            Self::UniqueKeyBytes => (0, NAME_BYTES_MAX as u64),
            Self::Dependencies => (0, AFTER_MAX as u64),
            Self::JobSlots => (1, SLOTS_MAX.into()),
            Self::Attempts => (1, ATTEMPTS_MAX.into()),
            Self::TimeLimit => (TIME_LIMIT_MIN.0, TIME_LIMIT_MAX.0),
            Self::Period => (EVERY_MIN.0, u64::MAX),
            Self::Labels => (0, LABELS_MAX as u64),
            Self::NameBytes(_) => (1, NAME_BYTES_MAX as u64),
            Self::LabelBytes(_) => (0, LABEL_BYTES_MAX as u64),
            Self::Quotas => (0, QUOTAS_MAX as u64),
            Self::ReportedAttempts => (0, REPORTED_ATTEMPTS_MAX as u64),
            Self::Tasks => (0, TASKS_MAX as u64),
            Self::Files => (0, FILES_NAMED_MAX as u64),
            Self::ZoneBytes => (0, ZONE_BYTES_MAX as u64),
            Self::Keep => (KEEP_MIN.0, KEEP_MAX.0),
            Self::Inputs => (0, INPUTS_MAX as u64),
            Self::Members => (1, MEMBERS_MAX.into()),
            Self::ResultBytes => (0, RESULT_BYTES_MAX as u64),
            Self::UploadBytes => (1, BLOB_BYTES_MAX),
            Self::FolderParts => (0, FOLDER_PARTS_MAX as u64),
            Self::Outputs => (0, OUTPUTS_MAX as u64),
            Self::CheckpointBytes => (1, BLOB_BYTES_MAX),
            Self::ShapeBytes => (0, NAME_BYTES_MAX as u64),
            Self::MatchGames => (1, MATCH_GAMES_MAX.into()),
            Self::OfferedSlots => (0, SLOTS_MAX.into()),
            Self::NodeNameBytes => (1, NODE_NAME_BYTES_MAX as u64),
            Self::AddressBytes => (0, NAME_BYTES_MAX as u64),
            Self::DrainGrace => (0, DRAIN_GRACE_MAX.0),
            Self::LockTtl => (LOCK_TTL_MIN.0, LOCK_TTL_MAX.0),
            Self::Weight => (1, WEIGHT_MAX.into()),
            Self::ReasonBytes => (0, NOTE_BYTES_MAX as u64),
            Self::JoinTokenUses => (1, TOKEN_USES_MAX.into()),
            Self::JoinTokenLifetime => (1, TOKEN_LIFETIME_MAX.0),
            Self::AuthorityBytes => (1, AUTHORITY_BYTES_MAX as u64),
        }
    }

    /// Clients call this too, so that they can refuse before they upload.
    pub fn check(self, value: impl TryInto<u64>) -> Result<(), Cause> {
        let value = value.try_into().unwrap_or(u64::MAX);
        let (min, max) = self.range();
        let quantity = self;
        let is_in_range = (min..=max).contains(&value);
        is_in_range.ok_or(Cause::OutOfRange { quantity, value })
    }

    /// Formats `value` and both ends of the range, durations with their unit.
    pub(crate) fn format(self, value: u64) -> [String; 3] {
        let (min, max) = self.range();
        [value, min, max].map(|number| match self {
            Self::TimeLimit
            | Self::Period
            | Self::Keep
            | Self::DrainGrace
            | Self::LockTtl
            | Self::JoinTokenLifetime => Millis(number).to_string(),
            _ => number.to_string(),
        })
    }
}
