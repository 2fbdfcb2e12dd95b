//! The causes for which the state machine refuses a command, as values.
//!
//! The state stores a cause for clients that retry. Clients receive it as a [`Refusal`](crate::Refusal), with a
//! sentence. In all enums here, new variants go to the end and need a new level.

mod quantity;
mod wording;

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, JobId, JoinTokenId, Millis, NodeId, SessionId,
};
use serde::{Deserialize, Serialize};

use crate::cluster::rotation::RotationPhase;
use crate::cluster::trust::JoinFault;
use crate::cluster::trust::keys::KeyFault;
use crate::queue::job::{JobKind, JobPhase, Player};

pub use quantity::Quantity;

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
