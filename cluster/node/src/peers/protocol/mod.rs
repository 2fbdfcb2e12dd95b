//! The messages of the client lane (commands, lookups and queries) and of the join endpoint.
//!
//! The names of the variants and fields of [`Request`] and [`Response`] are part of the protocol.

pub mod call;
pub mod exchange;
pub mod files;
pub mod trace;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use riftmesh_api::answers::Query;
use riftmesh_api::filter::JobListQuery;
use riftmesh_api::keys::{ApiKey, KeyList};
use riftmesh_api::restart::RestartOrder;
use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, FencingToken, JobId, JoinTokenId, LogIndex, Millis,
    NodeId, SessionId, Term,
};
use riftmesh_httpd::certificate_files::ChainValidity;
use riftmesh_raft::{MemberOrder, MemberProgress, SeedFact};
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::form::added;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::rotation::RotationPhase;
use riftmesh_statemachine::trust::rights::NodeRights;
use riftmesh_transport::TokenSecret;
use riftmesh_transport::link::{Lane, Target};
use serde::{Deserialize, Serialize, Serializer};
use zeroize::Zeroizing;

use crate::runtime::disk::DiskSpace;

/// The work done and the total work of each grant that has reported any.
pub type GrantProgress = BTreeMap<FencingToken, (u64, u64)>;

/// A request to a voter. Only the leader answers, unless the variant says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Proposes a command. Retries are safe, because they are deduplicated by the command's origin.
    Propose(Command),
    /// A worker's heartbeat. The leader records it in memory, never in the log.
    KeepAlive {
        session: SessionId,
        /// The leases that the worker believes it holds.
        held: Vec<(JobId, FencingToken)>,
        #[serde(default, skip_serializing_if = "added::is_default")]
        progress: GrantProgress,
    },
    /// Asks for the progress that the sessions `from` this one on have reported. Only voters may ask.
    Progress {
        from: SessionId,
    },
    /// Reports a worker's ended jobs and claims for its free slots.
    Exchange(exchange::Exchange),
    /// Asks for the model that self-play should use now.
    SelfplayModel {
        configuration: ConfigurationName,
    },
    /// Asks for the holders of segments and models. Answered by any voter.
    Locate {
        /// The configuration in which models are looked up.
        configuration: Option<ConfigurationName>,
        /// At most [`LOCATE_BLOBS_MAX`].
        blobs: Vec<BlobHash>,
    },
    /// A forwarded HTTP query, answered as JSON by any voter.
    Query(Query),
    /// Asks for a voter's bootstrap state. Answered even before there is a leader.
    Introduce,
    /// Asks for the voter's feature level. Answered by any voter.
    Level,
    /// Takes one step of a membership change or leadership transfer. Retries are safe.
    Members {
        order: MemberOrder,
        /// The log index of the membership that the operator saw. `None` skips the check.
        expected: Option<LogIndex>,
    },
    /// Renews the caller's certificate. Answered by any voter that holds the certificate authority.
    Renew {
        /// The output of `NodeCredential::renewal_request`.
        request: Vec<u8>,
    },
    /// Asks for the revoked nodes. Answered by any voter.
    Revoked,
    /// Asks for the trusted certificate authorities and the rotation state. Answered by any voter.
    Authorities,
    /// The key of an authority, for another voter. Answered by any voter that has it.
    AuthorityKey {
        /// The hash of its certificate.
        authority: BlobHash,
    },
    /// Asks for one page of a job list that may not fit in one message. Answered as JSON by any voter.
    JobPage(JobListQuery),
    /// Asks any node, also a worker, about itself. Only voters may ask. The response is a [`Response::Answer`].
    Inspect(Inspection),
    /// Asks for a node's clock and disk. Answered by any node.
    Vitals,
    /// A change that has the rights of an API key instead of its sender's.
    Keyed {
        key: ApiKey,
        request: KeyedRequest,
    },
    /// Asks for the current API keys. Answered by any voter that has a quorum.
    Keys,
    /// Asks for a certificate for the caller's HTTPS listener. Answered like [`Request::Renew`].
    ServerCertificate {
        request: Vec<u8>,
    },
    /// Asks for the validity of a node's `--api-cert`. Answered by any node.
    ApiCertificate,
    Files(files::FileRequest),
    /// Asks any voter to send `nonce` to `address`, so that a worker learns whether it can be dialled.
    DialBack {
        address: SocketAddr,
        nonce: u64,
    },
    /// Asks any voter for the rights that bind the caller. Needs level 10.
    Rights,
    /// Asks any voter whether `node` may have a blob. Needs level 10.
    BlobRight {
        node: NodeId,
        blob: BlobHash,
    },
}

impl Request {
    /// Proposes a command without an origin, so that a retry may apply it again.
    pub(crate) fn repeatable(body: Body) -> Self {
        Self::Propose(Command { origin: None, body })
    }

    /// Returns the lane of the call. It decides whether a worker may answer, and whether silence is normal.
    pub fn lane(&self) -> Lane {
        match self {
            Self::Inspect(_) | Self::Vitals | Self::ApiCertificate => Lane::Inspect,
            Self::Exchange(exchange) if exchange.may_wait() => Lane::Poll,
            _ => Lane::Client,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inspection {
    /// The node's metrics, in the Prometheus text format instead of JSON.
    Metrics,
    /// The last lines of its log.
    Logs { lines: u16 },
    /// Its state, options and last lines.
    Diagnosis,
    /// The log of a running task from an offset on. The node waits a second for there to be something.
    TaskLog { job: JobId, from: u64 },
    /// Its latest restart, after beginning the given one.
    Restart(Option<RestartOrder>),
}

/// The [`Request`]s that can come with an API key. They are a type of their own so that decoding cannot recurse.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyedRequest {
    Propose(Command),
    Members {
        order: MemberOrder,
        expected: Option<LogIndex>,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityState {
    /// The DER certificates of the trusted authorities, the current one first. Empty until the first rotation.
    pub trusted: Vec<Vec<u8>>,
    /// The fingerprint of the next authority and the rotation's phase.
    pub rotation: Option<(BlobHash, RotationPhase)>,
}

/// A string that is redacted in debug output and zeroed on drop.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub struct SecretText(Zeroizing<String>);

impl SecretText {
    /// Exposes the secret.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        Self(Zeroizing::new(text))
    }
}

impl std::fmt::Debug for SecretText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretText(not shown)")
    }
}

impl Serialize for SecretText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_str().serialize(serializer)
    }
}

/// The wait of a [`Request::Exchange`] without its extra wait.
pub const WORK_WAIT: Millis = Millis(2_000);
pub const LOCATE_BLOBS_MAX: usize = 1_024;

/// True if the query names one item. The protocol has one kind of refusal, which then counts as "not found".
pub(crate) fn is_lookup(query: &Query) -> bool {
    matches!(query, Query::Job(_) | Query::Model(_) | Query::Lineage(_))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The command was applied at `index`. The reply may be a refusal.
    Applied {
        index: LogIndex,
        reply: Reply,
    },
    Exchanged(exchange::Exchanged),
    KeptAlive {
        /// Jobs that the worker must stop, because they are fenced or being cancelled.
        stop: Vec<JobId>,
        /// Jobs that must save their work and stop, for a more urgent job or a drain.
        #[serde(default, skip_serializing_if = "added::is_default")]
        save: Vec<JobId>,
    },
    Progress {
        sessions: BTreeMap<SessionId, GrantProgress>,
        next: Option<SessionId>,
    },
    /// The session is not in the state: open a new one.
    SessionOver,
    SelfplayModel {
        /// The model's hash, or `None` while there is no champion.
        model: Option<BlobHash>,
    },
    Located {
        /// One location per requested blob. An unknown blob has no holders.
        blobs: Vec<Located>,
    },
    Introduction(SeedFact),
    /// The answer to a query, as JSON text.
    Answer {
        /// A serialized `answers::Envelope`.
        json: String,
    },
    /// Not the leader. Nothing was done.
    NotLeader {
        /// The current leader, if a quorum confirms one.
        hint: Option<Holder>,
        term: Term,
    },
    /// Nothing was done; try again later.
    Overloaded {
        /// The time to wait before retrying.
        retry_after: Millis,
    },
    /// The command may or may not be applied: retry with the same origin. For a query, this voter cannot tell.
    Unknown {
        reason: String,
    },
    /// The request is invalid and had no effect. Retrying will not help.
    Invalid {
        reason: String,
    },
    Level {
        node: NodeId,
        /// The highest level its build knows.
        known: u32,
        at: u32,
    },
    Members {
        progress: MemberProgress,
        members_index: Option<LogIndex>,
    },
    Renewed {
        /// The new certificate, as DER.
        certificate: Vec<u8>,
    },
    Revoked {
        /// At most `REVOCATIONS_MAX`.
        nodes: Vec<NodeId>,
    },
    Authorities {
        authority_state: AuthorityState,
    },
    AuthorityKey {
        /// Key and certificate, as `ClusterAuthority::to_pem` writes them.
        key: SecretText,
    },
    /// The key of a [`Request::Keyed`] does not allow it. Nothing was done.
    Forbidden {
        reason: String,
    },
    Keys {
        list: KeyList,
        /// True if the caller needs a key to give orders.
        needs_key: bool,
    },
    Vitals(Vitals),
    /// `None` if the node has no `--api-cert`.
    ApiCertificate(Option<ChainValidity>),
    Files(files::FileResponse),
    DialledBack,
    /// `None` if no token limits the caller.
    Rights(Option<NodeRights>),
    BlobRight(BlobRight),
}

impl Response {
    pub(crate) fn invalid(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self::Invalid { reason }
    }

    pub(crate) fn overloaded(retry_after: impl Into<Millis>) -> Self {
        let retry_after = retry_after.into();
        Self::Overloaded { retry_after }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobRight {
    /// The blob is no secret, or no token limits the node.
    Open,
    /// The node needs it as a store or for a job, and must not pass it on to its users.
    Entrusted,
    /// The state does not name the blob. It may be a tenant's that was deleted, or a part of the archive.
    Unnamed,
    /// It is a tenant's.
    Refused,
}

impl Vitals {
    /// Returns the room on the node's disk. One of unknown size counts as large.
    pub fn disk(&self) -> Option<DiskSpace> {
        let bytes = |mib: u64| mib.saturating_mul(1 << 20);
        Some(DiskSpace {
            free: bytes(self.disk_free_mib?),
            total: self.disk_mib.map_or(u64::MAX, bytes),
        })
    }
}

/// The only version of [`JoinRequest`] so far.
const JOIN_VERSION: u16 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub cluster: ClusterId,
    pub token: JoinTokenId,
    pub secret: TokenSecret,
    pub node: NodeId,
    /// The certificate signing request, from `NodeKey::request`.
    pub request: Vec<u8>,
}

impl JoinRequest {
    pub fn to_bytes(&self) -> Vec<u8> {
        riftmesh_base::encode(&(JOIN_VERSION, self))
    }

    /// Decodes the output of [`JoinRequest::to_bytes`], checking the version first. The error is logged and sent to the
    /// caller.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
        let malformed = |error: &dyn std::fmt::Display| format!("malformed request: {error}");
        let (version, rest) =
            riftmesh_base::codec::decode_first::<u16>(bytes).map_err(|error| malformed(&error))?;
        if version != JOIN_VERSION {
            return Err(format!(
                "request of version {version}: this build answers version {JOIN_VERSION}; upgrade the older one"
            ));
        }
        riftmesh_base::decode(rest).map_err(|error| malformed(&error))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinReply {
    Certified {
        /// The node's certificate, as DER.
        certificate: Vec<u8>,
        /// The issuing authority's certificate, as DER.
        authority: Vec<u8>,
    },
    /// The request was rejected. Retrying will not help.
    Rejected { reason: String },
    /// A temporary failure. Retry, possibly at another voter.
    RetryLater { reason: String },
    /// The node was admitted as a voter.
    Entrusted {
        /// The cluster's credential, as `ClusterAuthority::to_pem` writes it.
        credential: SecretText,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Located {
    pub blob: BlobHash,
    /// The manifest, if the blob is a model. It has the same holders.
    pub manifest: Option<BlobHash>,
    pub holders: Vec<Holder>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Holder {
    pub node: NodeId,
    pub address: SocketAddr,
}

impl From<Holder> for Target {
    fn from(Holder { node, address }: Holder) -> Self {
        let node = Some(node);
        Self { node, address }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    pub date: Millis,
    pub certificate: Millis,
    /// The free space in its data directory, if the file system reports it.
    pub disk_free_mib: Option<u64>,
    /// The median of its recent log writes. `None` on a worker.
    pub sync_median: Option<Millis>,
    /// True if a quorum has lately confirmed its state.
    pub has_quorum: bool,
    /// True if it has notified the webhook of a lost quorum, and not yet of its return.
    pub reported_outage: bool,
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub disk_mib: Option<u64>,
    /// True if it could not list its blobs when it last tried.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub cannot_list_blobs: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_join_requests_are_rejected() {
        let request = JoinRequest {
            cluster: ClusterId([1; 16]),
            token: JoinTokenId(2),
            secret: TokenSecret::generate(),
            node: NodeId(3),
            request: vec![4; 100],
        };
        let bytes = request.to_bytes();
        assert_eq!(JoinRequest::from_bytes(&bytes).unwrap(), request);
        for end in 0..bytes.len() {
            let refused = JoinRequest::from_bytes(&bytes[..end]).unwrap_err();
            assert!(refused.starts_with("malformed request"), "{end}: {refused}");
        }
        let newer = riftmesh_base::encode(&(JOIN_VERSION + 1, &request));
        let refused = JoinRequest::from_bytes(&newer).unwrap_err();
        assert!(refused.starts_with("request of version 2"), "{refused}");
    }
}
