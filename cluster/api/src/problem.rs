//! The problems that a cluster reports about itself, their silences, and the webhook that tells of them.

use std::fmt;
use std::str::FromStr;

use riftmesh_base::BlobHash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The setting that holds the encrypted address of the webhook.
pub const WEBHOOK_SETTING: &str = "notify.webhook";

/// The prefix of the settings that hold silences.
pub const SILENCE_PREFIX: &str = "health.silence.";

/// The rank of a problem, from least to most urgent.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Worth knowing. The cluster stays healthy, and no message is sent.
    Note,
    /// Work is slowed or at risk.
    Warning,
    /// The cluster has stopped, or data is at risk.
    Critical,
}

impl Severity {
    /// Returns `note`, `warning` or `critical`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

macro_rules! problem_codes {
    ($(#[doc = $doc:literal] $code:ident = $name:literal, $severity:ident;)*) => {
        /// The kind of a problem. Names are stable, so alerts and scripts can rely on them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
        #[non_exhaustive]
        #[schemars(rename = "ProblemCode")]
        pub enum ProblemKind {
            $(#[doc = $doc] #[serde(rename = $name)] $code,)*
            /// A code that only a newer build knows.
            #[serde(other, rename = "unknown")]
            Unknown,
        }

        impl ProblemKind {
            /// The codes that have a name.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$code),*];

            /// Returns the name, such as `disk-full`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                    Self::Unknown => "unknown",
                }
            }

            /// Returns the usual severity of problems with this code. [`ProblemEntry::severity`] may differ.
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$code => Severity::$severity,)*
                    Self::Unknown => Severity::Warning,
                }
            }
        }

        impl fmt::Display for ProblemKind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }

        impl FromStr for ProblemKind {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let known = Self::ALL.into_iter().find(|code| code.name() == text);
                known.ok_or_else(|| format!("expected one of: {}", Self::ALL.map(Self::name).join(", ")))
            }
        }
    };
}

problem_codes! {
    /// No quorum of voters can be confirmed.
    NoQuorum = "no-quorum", Critical;
    /// Raft has stopped on the answering voter.
    ConsensusFailed = "consensus-failed", Critical;
    /// A node's data directory has less free space than the reserve.
    DiskFull = "disk-full", Critical;
    /// A node played the same game twice with different results, and is not drained.
    ReplayDiffers = "replay-differs", Critical;
    /// A voter does not respond or has left.
    VoterDown = "voter-down", Warning;
    /// Autopilot cannot restore the wanted number of voters.
    AutopilotBlocked = "autopilot-blocked", Warning;
    /// The leader changes often.
    LeaderUnstable = "leader-unstable", Warning;
    /// A node keeps disappearing and returning.
    LinkFlapping = "link-flapping", Warning;
    /// A node's wall clock differs from the cluster's.
    ClockSkew = "clock-skew", Warning;
    /// A voter's log writes are slow.
    DiskSlow = "disk-slow", Warning;
    /// A running node has not renewed its certificate, or its `--api-cert` expires soon.
    CertificateExpiring = "certificate-expiring", Warning;
    /// The certificate authority expires soon.
    AuthorityExpiring = "authority-expiring", Warning;
    /// No node takes jobs.
    NoWorkers = "no-workers", Warning;
    /// Ready jobs fit no worker.
    JobsUnschedulable = "jobs-unschedulable", Warning;
    /// Built-in jobs died recently, and none of their kind has completed since.
    JobsDead = "jobs-dead", Warning;
    /// A running built-in job makes no progress, or no store copies the files of a task that has run.
    JobStalled = "job-stalled", Warning;
    /// The number of ready jobs only rises.
    QueueGrowing = "queue-growing", Warning;
    /// A GPU is idle while built-in jobs wait.
    GpuIdle = "gpu-idle", Warning;
    /// A node, or one of its GPUs, takes no jobs for a while after faults.
    NodeCooldown = "node-cooldown", Warning;
    /// A node fails jobs that others complete, and is not drained.
    NodeFailing = "node-failing", Warning;
    /// The leader has drained a faulty node.
    NodeDrained = "node-drained", Warning;
    /// A setting has a value that cannot be used.
    SettingInvalid = "setting-invalid", Warning;
    /// A configuration that should learn has no jobs although slots are free.
    NothingPlanned = "nothing-planned", Warning;
    /// A configuration has jobs, but none completes.
    NothingFinished = "nothing-finished", Warning;
    /// A configuration gets no new model, or none that is stronger.
    NothingLearned = "nothing-learned", Warning;
    /// Messages cannot be delivered.
    WebhookFailing = "webhook-failing", Warning;
    /// A worker does not respond or has left. With the subject `cluster`, a warning that most slots have vanished.
    WorkerGone = "worker-gone", Note;
    /// Workers of a cluster of an older build have an operator's rights.
    WorkersMayOrder = "workers-may-order", Note;
    /// No running node has a champion or a file of a task. With a lower severity, some other file.
    DataLost = "data-lost", Critical;
    /// Files have too few copies.
    DataAtRisk = "data-at-risk", Warning;
    /// The newest backup is too old.
    BackupOld = "backup-old", Warning;
    /// A worker offers tasks that its token does not allow. As a note, a store may keep no tenant's files.
    NotAllowed = "not-allowed", Warning;
    /// A store has little room left for new files.
    StoreFull = "store-full", Warning;
    /// A node cannot list its folder `blobs`, so it neither copies nor checks files.
    BlobsUnreadable = "blobs-unreadable", Warning;
    /// A tenant's jobs and results fill its room, so that its next jobs are refused.
    ResultsFull = "results-full", Warning;
}

/// Something that is wrong, identified by its code and subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Problem")]
pub struct ProblemEntry {
    /// The kind of problem.
    pub code: ProblemKind,
    /// The rank of the problem.
    pub severity: Severity,
    /// The name of the affected node, job, configuration or setting, or `cluster`.
    pub subject: String,
    /// A description of the problem and its cause.
    pub summary: String,
    /// The remedy, with commands between backticks.
    pub advice: String,
    /// The time at which the problem was first seen, as RFC 3339, if known.
    pub since: Option<String>,
    /// The time since then.
    pub age_ms: u64,
    /// The silence that covers the problem, if any.
    pub silenced: Option<SilenceEntry>,
}

impl ProblemEntry {
    /// True if the problem degrades the cluster: it is neither a note nor silenced.
    pub fn needs_attention(&self) -> bool {
        self.severity > Severity::Note && self.silenced.is_none()
    }
}

/// A silence that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SilenceAnswer")]
pub struct SilenceEntry {
    /// The silence as it was given.
    #[serde(flatten)]
    pub silence: Silence,
    /// The name of its author.
    pub by: String,
    /// The cluster time until it ends.
    pub left_ms: u64,
}

/// Keeps problems from degrading the cluster and from being sent. Stored as JSON in the setting
/// [`Silence::key`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProblemSilence")]
pub struct Silence {
    /// The code of the silenced problems.
    pub code: ProblemKind,
    /// Their subject, or `None` for all subjects.
    pub subject: Option<String>,
    /// The reason, for other operators.
    pub reason: String,
    /// The length of the silence in cluster time, from the write of the setting.
    pub for_ms: u64,
}

impl Silence {
    /// Returns the setting for a silence. The subject is hashed, because keys allow fewer characters than names.
    pub fn key(code: ProblemKind, subject: Option<&str>) -> String {
        let hash = subject.map(|subject| format!(".{}", BlobHash::of(subject.as_bytes()).short()));
        format!("{SILENCE_PREFIX}{code}{}", hash.unwrap_or_default())
    }

    /// True if the silence applies to this problem.
    pub fn covers(&self, code: ProblemKind, subject: &str) -> bool {
        self.code == code && self.subject.as_ref().is_none_or(|own| own == subject)
    }
}

/// Body of `POST /v1/webhook/seal`.
// It has no `Debug`, so that it cannot be logged by accident.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SealRequest {
    /// The webhook's `https://` or `http://` address.
    pub address: String,
}

/// The answer to a [`SealRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SealAnswer {
    /// The value for the setting `notify.webhook`. Only holders of the cluster's credential can decrypt it.
    pub sealed: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_of_newer_builds_are_read_but_cannot_be_typed() {
        let read = |name: &str| serde_json::from_value::<ProblemKind>(name.into()).unwrap();
        for code in ProblemKind::ALL {
            assert_eq!((read(code.name()), code.name().parse()), (code, Ok(code)));
        }
        assert_eq!(read("too-hot"), ProblemKind::Unknown);
        assert!("unknown".parse::<ProblemKind>().is_err());
    }
}
