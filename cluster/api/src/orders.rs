//! Orders: an operator's requests over HTTP to change the cluster. Each becomes one log command or is refused.
//!
//! The commands of workers and of the leader are not available as orders. An admin key may give any
//! order at any node, also those that are otherwise accepted only on a voter's machine.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use riftmesh_base::game::Configuration;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ConfigurationName, JobId, JoinTokenId, LogIndex, Millis, NodeId};
use riftmesh_statemachine::command::{Body, Command, Origin, Sequence};
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::files::FileVerb;
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::note::Note;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::rotation::{RotationPhase, RotationVerb};
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::submission::{NewJob, Submission};
use riftmesh_statemachine::terms::{JobRequest, TenantShare};
use riftmesh_statemachine::trust::keys::KeyVerb;
use riftmesh_statemachine::trust::rights::NodeRights;
use riftmesh_statemachine::trust::{NewToken, TrustVerb};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::payload::Payload;

/// Body of `POST /v1/orders`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"client": 8_214_305, "order": {"cancel-job": "j42"}}))]
pub struct OrderRequest {
    /// A random number that identifies this order. A retry on any node gets the original response.
    ///
    /// The cluster keeps the responses of the last few thousand clients. An order that may be retried later than that
    /// should carry an [`OrderMark`] in the query string, so that it is never executed twice.
    pub client: u64,
    /// The order to execute.
    pub order: Order,
}

/// A log position that precedes an order. It lets the cluster detect a retry that is too old to deduplicate.
///
/// This is the response to `GET /v1/orders` and the query string of `POST /v1/orders`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OrderMark {
    /// The index of an entry that was in the log before the order was first sent. Retries must use the same index.
    pub after: Option<LogIndex>,
}

impl OrderRequest {
    /// Creates the request that sends `order` with this id.
    pub fn new(id: OrderId, order: Order) -> Self {
        let client = id.number;
        Self { client, order }
    }

    /// Returns the command that executes the order. Its origin is derived from the order's id, so retries are
    /// deduplicated.
    pub fn command(self, mark: OrderMark, levels: &Levels) -> Command {
        let (client, body) = (self.client, self.order.body(levels));
        let origin = Some(match mark.after {
            Some(after) => Sequence::new(client, after).advance(),
            None => Origin { client, seq: 1 },
        });
        Command { origin, body }
    }
}

/// The idempotency key of an order. An order is executed once, and a retry with the same id on any node gets the
/// original response. The text form is 20 hexadecimal digits, followed by the [`OrderMark`] if there is one.
///
/// The id includes a checksum of its order, so that reuse for a different order can be detected. The cluster remembers
/// the last four thousand orders and clients. A retry of an older order is reported as forgotten if it has a mark, and
/// is executed again if it has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrderId {
    number: u64,
    check: u16,
    mark: OrderMark,
}

/// The error for an invalid order id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("an order has an id of 20 hexadecimal digits or a few more")]
pub struct ParseOrderIdError;

impl OrderId {
    /// Creates an id for `order`. `number` must be random.
    pub fn new(number: u64, order: &Order) -> Self {
        Self {
            number,
            check: order.check(),
            mark: OrderMark::default(),
        }
    }

    /// Attaches a mark, which must have been fetched before the order was first sent.
    #[must_use]
    pub fn marked(self, mark: OrderMark) -> Self {
        Self { mark, ..self }
    }

    /// The mark as a query string.
    pub(crate) fn mark(self) -> String {
        self.mark.after.map_or_default(|it| format!("?after={it}"))
    }

    /// True if this id's checksum matches `order`.
    pub fn is_of(self, order: &Order) -> bool {
        self.check == order.check()
    }
}

impl Display for OrderId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:04x}", self.number, self.check)?;
        self.mark.after.map_or(Ok(()), |it| write!(f, "{:x}", it.0))
    }
}

impl FromStr for OrderId {
    type Err = ParseOrderIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let plain = text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let parts = text.split_at_checked(20).filter(|_| plain);
        let (id, after) = parts.ok_or(ParseOrderIdError)?;
        let (number, check) = id.split_at(16);
        let digits = |text| u64::from_str_radix(text, 16).map_err(|_| ParseOrderIdError);
        let after = (!after.is_empty()).then(|| digits(after)).transpose()?;
        Ok(Self {
            number: digits(number)?,
            check: u16::from_str_radix(check, 16).map_err(|_| ParseOrderIdError)?,
            mark: OrderMark {
                after: after.map(LogIndex),
            },
        })
    }
}

/// An operator's request to change the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    /// Cancels a job and discards its partial results.
    CancelJob(JobId),
    /// Makes a dead or cancelled job ready again, with fresh counters.
    RetryJob(JobId),
    /// Takes a job back from the worker that holds its lease.
    TakeJobBack(JobId),
    /// Applies the promotion rule to a candidate.
    JudgeModel {
        /// The candidate's configuration.
        configuration: ConfigurationName,
        /// The candidate to judge.
        model: BlobHash,
        /// The champion the operator saw.
        expected: Option<BlobHash>,
    },
    /// Rejects a candidate regardless of its match results.
    RejectModel {
        /// The candidate's configuration.
        configuration: ConfigurationName,
        /// The candidate to reject.
        model: BlobHash,
        /// The reason to record.
        reason: String,
    },
    /// Restores a former champion.
    RollBackModel {
        /// The champion's configuration.
        configuration: ConfigurationName,
        /// The former champion.
        model: BlobHash,
        /// The current champion as the operator saw it. `None` skips the check.
        #[serde(default)]
        expected: Option<BlobHash>,
        /// The reason to record.
        reason: String,
    },
    /// Writes or deletes a setting.
    WriteSetting(SettingWrite),
    /// Acquires, renews or releases a lock.
    Lock(LockVerb),
    /// Raises the cluster's feature level by one, if all voters support that level.
    RaiseLevel,
    /// Sets or removes a tenant's share of the cluster.
    SetTenant {
        /// The tenant's name.
        tenant: String,
        /// The new share. `None` restores the default.
        share: Option<TenantShare>,
    },
    /// Creates a join token. Its secret stays with the caller. Only accepted on a voter's machine.
    CreateToken(NewToken),
    /// Revokes a join token. Only accepted on a voter's machine.
    RevokeToken(JoinTokenId),
    /// Permanently revokes a node's certificate. Only accepted on a voter's machine.
    RevokeCertificate {
        /// The node to revoke.
        node: NodeId,
        /// The reason to record.
        reason: String,
    },
    /// Stops granting jobs to a node. Only accepted on a voter's machine.
    DrainNode {
        /// The node to drain.
        node: NodeId,
        /// The time that the node has to finish its current jobs. `None` means no limit.
        within: Option<Millis>,
    },
    /// Resumes granting jobs to a node. Only accepted on a voter's machine.
    UndrainNode(NodeId),
    /// Removes a node without a session from the roster. Refused while it has the last copy of a file. Only accepted on
    /// a voter's machine.
    ForgetNode(NodeId),
    /// Ends this phase of a certificate authority rotation without waiting for the remaining nodes. Only accepted on a
    /// voter's machine.
    ForceRotation(RotationPhase),
    /// Aborts a certificate authority rotation. Only accepted on a voter's machine.
    AbortRotation,
    /// Submits jobs atomically.
    SubmitJobs {
        /// The jobs and their scheduling terms.
        jobs: Vec<JobRequest>,
        /// True if more urgent jobs may preempt these jobs.
        give_way: bool,
    },
    /// Like `submit-jobs`, with options such as a time limit.
    SubmitJobsWith {
        /// The jobs with their scheduling terms and options.
        jobs: Vec<NewJob>,
        /// True if more urgent jobs may preempt these jobs.
        give_way: bool,
    },
    /// Creates, revokes or rotates an API key. Its secret stays with the caller. Only accepted on a voter's machine.
    Key(KeyVerb),
    /// Replaces the rights of a worker that joined with a token. Only accepted on a voter's machine.
    AllowNode {
        /// The worker.
        node: NodeId,
        /// All its rights.
        rights: NodeRights,
    },
    /// Gives up a node's copies of these files, even if they are the last. Only accepted on a voter's machine.
    LoseCopies {
        /// The node.
        node: NodeId,
        /// At most 1,024 files.
        files: Vec<BlobHash>,
    },
    /// Takes lost games and networks off the lists, unless a store holds them. Only accepted on a voter's machine.
    WriteOff {
        /// Their configuration.
        configuration: ConfigurationName,
        /// At most 1,024 files.
        files: Vec<BlobHash>,
    },
}

/// The result of an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OrderAnswer {
    /// A human-readable description of the result.
    pub said: String,
    /// The state machine's reply.
    pub reply: Reply,
}

/// The feature levels that the voters reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Levels {
    /// The level of the newest state.
    pub at: u32,
    /// The highest level that each voter's build supports.
    pub known: Vec<(NodeId, u32)>,
}

impl Levels {
    /// Returns the command that upgrades to the next level, listing the voters that support it. The state machine
    /// checks that no voter is missing.
    pub fn raise(&self) -> Body {
        // `at` is 0 if no voter responded, but levels start at 1.
        let level = self.at.max(1) + 1;
        let knowing = self.known.iter().filter(|(_, known)| *known >= level);
        Body::UpgradeTo {
            level,
            advertised: knowing.map(|(node, _)| *node).collect(),
        }
    }
}

/// Checks that a worker of this build can run each job of a submission.
///
/// # Errors
/// Names the first invalid job and its problem.
pub fn check_jobs<'a>(
    jobs: impl IntoIterator<Item = &'a JobRequest, IntoIter: ExactSizeIterator>,
) -> Result<(), String> {
    let jobs = jobs.into_iter();
    let count = jobs.len();
    for (number, JobRequest { spec, .. }) in (1..).zip(jobs) {
        let named = |problem: String| format!("job {number} of {count}: {problem}");
        Configuration::from_str(spec.configuration.as_str())
            .map_err(|error| named(error.to_string()))?;
        let invalid = |error: String| named(format!("payload: {error}"));
        let payload = Payload::from_json(&spec.payload).map_err(|it| invalid(it.to_string()))?;
        payload.check().map_err(invalid)?;
        let (kind, of) = (spec.kind, payload.kind());
        if kind != of {
            return Err(named(format!("the payload of a {of} job in a {kind} job")));
        }
    }
    Ok(())
}

impl Order {
    /// Returns the order that writes a setting without a condition, or deletes it if `value` is `None`.
    pub fn write_setting(key: &str, value: Option<String>, author: &str) -> Self {
        Self::WriteSetting(SettingWrite {
            key: key.to_owned(),
            value,
            expected: Expected::Any,
            author: author.to_owned(),
            guard: None,
        })
    }

    /// Returns a checksum of the fields that the operator chooses.
    fn check(&self) -> u16 {
        let mut normalized = self.clone();
        match &mut normalized {
            // The champion and the cluster time are read from the cluster, so they may differ in a retry.
            Self::JudgeModel { expected, .. } | Self::RollBackModel { expected, .. } => {
                *expected = None;
            }
            Self::SubmitJobs { jobs, .. } => jobs
                .iter_mut()
                .for_each(|job| job.spec.not_before = Millis(0)),
            Self::SubmitJobsWith { jobs, .. } => jobs
                .iter_mut()
                .for_each(|job| job.request.spec.not_before = Millis(0)),
            _ => {}
        }
        let hash = BlobHash::of(&riftmesh_base::encode(&normalized));
        u16::from_be_bytes([hash.0[0], hash.0[1]])
    }

    fn body(self, levels: &Levels) -> Body {
        match self {
            Self::RaiseLevel => levels.raise(),
            Self::CancelJob(job) => Body::cancel(job),
            Self::RetryJob(job) => Body::requeue(job),
            Self::TakeJobBack(job) => Body::take_back(job),
            Self::JudgeModel {
                configuration,
                model,
                expected,
            } => Body::Promote {
                configuration,
                model,
                expected,
            },
            Self::RejectModel {
                configuration,
                model,
                reason,
            } => Body::RejectModel {
                configuration,
                model,
                reason: Note::Text(reason),
            },
            Self::RollBackModel {
                configuration,
                model,
                expected,
                reason,
            } => Body::Rollback {
                configuration,
                model,
                expected,
                reason: Note::Text(reason),
            },
            Self::WriteSetting(write) => Body::WriteSetting(write),
            Self::Lock(verb) => Body::Lock(verb),
            Self::SetTenant { tenant, share } => Body::SetTenant { tenant, share },
            Self::CreateToken(new) => Body::Trust(TrustVerb::CreateToken(new)),
            Self::Key(verb) => Body::Trust(TrustVerb::Key(verb)),
            Self::AllowNode { node, rights } => Body::Trust(TrustVerb::Allow { node, rights }),
            Self::RevokeToken(id) => Body::Trust(TrustVerb::RevokeToken { id }),
            Self::DrainNode { node, within } => Body::DrainNode {
                node,
                grace: within,
            },
            Self::UndrainNode(node) => Body::UndrainNode { node },
            Self::ForgetNode(node) => Body::ForgetNode { node },
            Self::LoseCopies { node, files } => {
                let (found, lost) = (Vec::new(), files);
                let verb = FileVerb::Report { found, lost };
                Body::Files { node, verb }
            }
            Self::WriteOff {
                configuration,
                files,
            } => Body::Data {
                configuration,
                verb: DataVerb::WriteOff(files),
            },
            Self::ForceRotation(phase) => {
                let (force, at) = (true, wall_clock());
                let verb = RotationVerb::Advance { phase, force, at };
                Body::Trust(TrustVerb::Rotate(verb))
            }
            Self::SubmitJobs { jobs, give_way } => Body::submit_with(jobs, give_way),
            Self::SubmitJobsWith { jobs, give_way } => Body::Submit(Submission {
                jobs,
                yielding: give_way,
                ordered_at: None,
            }),
            Self::AbortRotation => Body::Trust(TrustVerb::Rotate(RotationVerb::Abort)),
            Self::RevokeCertificate { node, reason } => {
                let at = wall_clock();
                Body::Trust(TrustVerb::RevokeCertificate { node, reason, at })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::job::{JobKind, JobSpec};
    use riftmesh_statemachine::terms::Terms;

    use super::*;

    fn submission(priority: u8, not_before: Millis) -> Order {
        let plain = JobSpec::plain(JobKind::Train, "hex8_2p".parse().unwrap(), String::new());
        let spec = JobSpec {
            priority,
            not_before,
            ..plain
        };
        let terms = Terms::default();
        Order::SubmitJobs {
            jobs: vec![JobRequest { spec, terms }],
            give_way: false,
        }
    }

    /// An id round-trips through text. It matches the same order typed a minute later, but no other order.
    #[test]
    fn an_id_belongs_to_one_order() {
        let order = submission(7, Millis(60_000));
        let id = OrderId::new(u64::MAX / 3, &order);
        let text = id.to_string();
        assert_eq!(text.parse(), Ok(id), "{text}");
        let after = Some(LogIndex(4_711));
        let marked = id.marked(OrderMark { after });
        assert_eq!(marked.to_string(), format!("{text}1267"));
        assert_eq!(marked.to_string().parse(), Ok(marked));
        assert!(id.is_of(&submission(7, Millis(120_000))));
        assert!(!id.is_of(&submission(8, Millis(60_000))));
        assert!(!id.is_of(&Order::CancelJob(JobId::default())));
        for wrong in [
            "",
            "5555",
            &text[1..],
            &text.replace('5', "+"),
            "é5555555555555555555",
        ] {
            assert_eq!(OrderId::from_str(wrong), Err(ParseOrderIdError), "{wrong}");
        }
    }
}
