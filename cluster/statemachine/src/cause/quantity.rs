//! The numbers in commands that must lie in a range.

use riftmesh_base::Millis;
use riftmesh_base::limits::{
    BLOB_BYTES_MAX, JOB_PAYLOAD_BYTES_MAX, NODE_NAME_BYTES_MAX, NOTE_BYTES_MAX, SUBMIT_JOBS_MAX,
    ZONE_BYTES_MAX,
};
use serde::{Deserialize, Serialize};

use super::{Cause, NameKind};
use crate::bounds::{
    AFTER_MAX, ATTEMPTS_MAX, AUTHORITY_BYTES_MAX, DRAIN_GRACE_MAX, EVERY_MIN, FILES_NAMED_MAX,
    FOLDER_PARTS_MAX, INPUTS_MAX, KEEP_MAX, KEEP_MIN, LABEL_BYTES_MAX, LABELS_MAX, LOCK_TTL_MAX,
    LOCK_TTL_MIN, MEMBERS_MAX, NAME_BYTES_MAX, OUTPUTS_MAX, QUOTAS_MAX, REPORTED_ATTEMPTS_MAX,
    RESULT_BYTES_MAX, SLOTS_MAX, TASKS_MAX, TIME_LIMIT_MAX, TIME_LIMIT_MIN, TOKEN_LIFETIME_MAX,
    TOKEN_USES_MAX, WEIGHT_MAX,
};
use crate::queue::job::output::MATCH_GAMES_MAX;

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
        if (min..=max).contains(&value) {
            return Ok(());
        }
        Err(Cause::OutOfRange {
            quantity: self,
            value,
        })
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
