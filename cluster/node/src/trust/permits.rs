//! Authorizes requests by the role in the caller's certificate. Workers are less trusted: they may run jobs, read, and
//! forward orders about jobs and models, but not manage nodes or certificates. `rights` narrows this further.

use riftmesh_base::{NodeId, Role, SessionId};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::Output;
use riftmesh_statemachine::rotation::RotationVerb;
use riftmesh_statemachine::setting::SettingWrite;
use riftmesh_statemachine::task::TaskVerb;
use riftmesh_statemachine::trust::TrustVerb;

use crate::peers::client::Caller;
use crate::peers::protocol::Request;
use crate::runtime::settings::controls_the_cluster;

/// Checks that `caller` may send `request`. `owner` maps a session to its node.
pub fn permit(
    caller: &Caller,
    request: &Request,
    owner: impl Fn(SessionId) -> Option<NodeId>,
) -> Result<(), String> {
    let worker = match caller {
        Caller::Peer(peer) if peer.role != Role::Voter => peer.node,
        Caller::Peer(_) | Caller::Own => return Ok(()),
    };
    // The state machine refuses unknown sessions.
    let is_own = |session| owner(session).is_none_or(|node| node == worker);
    let allowed = match request {
        Request::Propose(command) => may_propose(worker, &command.body, is_own),
        Request::KeepAlive { session, .. } => is_own(*session),
        // The voter checks each of its commands.
        Request::Exchange(exchange) => is_own(exchange.session),
        Request::SelfplayModel { .. }
        | Request::Locate { .. }
        | Request::Files(_)
        | Request::Query(_)
        | Request::JobPage(_)
        | Request::Introduce
        | Request::DialBack { .. }
        | Request::Level
        | Request::Vitals
        | Request::ApiCertificate
        | Request::Renew { .. }
        | Request::Revoked
        | Request::Keys
        | Request::Rights
        | Request::BlobRight { .. }
        | Request::ServerCertificate { .. }
        | Request::Authorities => true,
        Request::Members { .. }
        | Request::AuthorityKey { .. }
        | Request::Inspect(_)
        | Request::Progress { .. }
        | Request::Keyed { .. } => false,
    };
    if allowed {
        return Ok(());
    }
    let advice = "ask a voter's machine, or give an admin key";
    let what = match request {
        Request::Propose(command) => match &command.body {
            Body::WriteSetting(SettingWrite { key, .. }) => {
                format!("order `set {key}`: that setting affects other nodes; {advice}")
            }
            body => format!("order `{body}`; {advice}"),
        },
        Request::AuthorityKey { .. } => "hold the cluster's authority".to_owned(),
        Request::Members { .. } => format!("change the voters; {advice}"),
        _ => "act for another node".to_owned(),
    };
    Err(format!("worker {worker} may not {what}"))
}

/// True if a worker may propose `body`. The match is exhaustive, so that a new command is not allowed by accident.
fn may_propose(worker: NodeId, body: &Body, is_own: impl Fn(SessionId) -> bool) -> bool {
    match body {
        Body::AdmitNode(record) => record.id == worker && record.role == Role::Worker,
        Body::OpenSession { node, .. }
        | Body::AddHolder { node, .. }
        | Body::Files { node, .. } => *node == worker,
        // A worker may import only games and models that it holds itself.
        Body::Data { verb, .. } => verb.holder() == Some(worker),
        Body::RegisterModel { model, .. } => model.holder == worker,
        Body::WriteSetting(write) => !controls_the_cluster(&write.key),
        Body::ExpireSession { session, .. }
        | Body::Claim { session, .. }
        | Body::ReportTime { session, .. } => is_own(*session),
        // A worker may report only its own progress in an authority rotation.
        Body::Trust(TrustVerb::Rotate(RotationVerb::Adopt { node, .. })) => *node == worker,
        // The fencing token authorizes these, but not the claim that another node has a file.
        Body::Checkpoint { checkpoint, .. } => checkpoint.holder == worker,
        Body::Complete { outputs, .. } => outputs.iter().all(|output| match output {
            Output::Segment(segment) => segment.holder == worker,
            Output::Model(model) => model.holder == worker,
            Output::Match(_) => true,
        }),
        Body::Task(TaskVerb::Resume { session, .. }) => is_own(*session),
        Body::Task(verb) => verb.lease().is_some(),
        Body::Progress { .. }
        | Body::Fail { .. }
        | Body::Release { .. }
        | Body::TimedOut { .. }
        | Body::ReplayDiffered { .. }
        // Operators may send these through any node.
        | Body::Submit(_)
        | Body::Cancel { .. }
        | Body::Requeue { .. }
        | Body::TakeBack { .. }
        | Body::Promote { .. }
        | Body::RejectModel { .. }
        | Body::Rollback { .. }
        | Body::Lock(_)
        | Body::SetTenant { .. } => true,
        // Scheduler commands, and the management of nodes and certificates.
        Body::FoundCluster { .. }
        | Body::ForgetNode { .. }
        | Body::DrainNode { .. }
        | Body::UndrainNode { .. }
        | Body::ReportMatch { .. }
        | Body::SetQuotas { .. }
        | Body::SetWeights { .. }
        | Body::SubmitTasks { .. }
        | Body::Retain { .. }
        | Body::TrimArchive { .. }
        | Body::Untie { .. }
        | Body::Tick
        | Body::UpgradeTo { .. }
        | Body::Trust(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{BlobHash, FencingToken, JobId, JoinTokenId, Millis};
    use riftmesh_statemachine::job::{ModelRecord, SegmentRecord};
    use riftmesh_statemachine::preemption::JobCheckpoint;
    use riftmesh_statemachine::roster::NodeRecord;
    use riftmesh_statemachine::rotation::RotationPhase;
    use riftmesh_statemachine::setting::Expected;
    use riftmesh_statemachine::trust::NewToken;
    use riftmesh_transport::Peer;

    use super::*;
    use crate::runtime::settings::setting_write;

    const WORKER: NodeId = NodeId(5);

    fn asked_by(role: Role, body: Body) -> Result<(), String> {
        sent_by(role, Request::repeatable(body))
    }

    fn sent_by(role: Role, request: Request) -> Result<(), String> {
        let caller = Caller::Peer(Peer {
            node: WORKER,
            role,
            has_token: false,
            address: ([10, 0, 0, 5], 7700).into(),
        });
        permit(&caller, &request, |session| Some(NodeId(session.0)))
    }

    fn record(id: NodeId, role: Role) -> Body {
        Body::AdmitNode(NodeRecord {
            id,
            name: "w".to_owned(),
            role,
            address: String::new(),
        })
    }

    #[test]
    fn workers_name_only_themselves_as_holders() {
        let (job, token, hash) = (JobId(1), FencingToken(1), BlobHash([1; 32]));
        for holder in [WORKER, NodeId(1)] {
            let checkpoint = JobCheckpoint {
                blob: hash,
                bytes: 1,
                done: 1,
                holder,
            };
            let outputs = vec![Output::Segment(SegmentRecord {
                hash,
                bytes: 1,
                games: 1,
                rows: 1,
                model: None,
                holder,
            })];
            for body in [
                Body::Checkpoint {
                    job,
                    token,
                    checkpoint,
                },
                Body::complete(job, token, outputs),
            ] {
                assert_eq!(asked_by(Role::Worker, body).is_ok(), holder == WORKER);
            }
        }
    }

    #[test]
    fn workers_never_get_the_authority() {
        let authority = BlobHash([1; 32]);
        let asked = |role| sent_by(role, Request::AuthorityKey { authority });
        let refused = asked(Role::Worker).unwrap_err();
        assert!(refused.contains("may not hold"), "{refused}");
        assert_eq!(asked(Role::Voter), Ok(()));
    }

    /// A worker cannot make itself a voter, act for another node or create join tokens. A voter can.
    #[test]
    fn workers_cannot_manage_nodes_or_certificates() {
        let token = NewToken {
            id: JoinTokenId(1),
            secret: BlobHash([1; 32]),
            role: Role::Worker,
            uses: 1,
            expires: Millis(2),
            at: Millis(1),
            rights: Default::default(),
        };
        let revoke = TrustVerb::RevokeCertificate {
            node: NodeId(6),
            reason: String::new(),
            at: Millis(1),
        };
        let claim = |session| Body::Claim {
            session: SessionId(session),
            kinds: Vec::new(),
            jobs_max: 1,
            ahead: Default::default(),
        };
        let adopt = |node| {
            let step = RotationPhase::Trusting;
            let (node, authority) = (NodeId(node), BlobHash([1; 32]));
            Body::Trust(TrustVerb::Rotate(RotationVerb::Adopt {
                node,
                authority,
                step,
            }))
        };
        let enter = |holder| Body::RegisterModel {
            configuration: "hex8_2p".parse().unwrap(),
            model: ModelRecord {
                hash: BlobHash([1; 32]),
                bytes: 1,
                manifest: BlobHash([2; 32]),
                parent: None,
                shape: "tiny".to_owned(),
                rows: 0,
                steps: 0,
                holder: NodeId(holder),
            },
        };
        let denied = [
            enter(6),
            record(WORKER, Role::Voter),
            record(NodeId(6), Role::Worker),
            Body::ForgetNode { node: NodeId(6) },
            Body::UndrainNode { node: WORKER },
            Body::DrainNode {
                node: WORKER,
                grace: Some(Millis(0)),
            },
            Body::UpgradeTo {
                level: 2,
                advertised: Vec::new(),
            },
            Body::Trust(TrustVerb::CreateToken(token)),
            Body::Trust(revoke),
            Body::Trust(TrustVerb::Allow {
                node: WORKER,
                rights: Default::default(),
            }),
            Body::Trust(TrustVerb::Rotate(RotationVerb::Abort)),
            adopt(6),
            claim(6),
        ];
        for body in denied {
            assert!(asked_by(Role::Worker, body.clone()).is_err(), "{body}");
            assert_eq!(asked_by(Role::Voter, body), Ok(()));
        }
        for body in [record(WORKER, Role::Worker), adopt(5), claim(5), enter(5)] {
            assert_eq!(asked_by(Role::Worker, body), Ok(()));
        }
    }

    /// With these settings a worker could get a restarting voter removed, or delete blobs that older snapshots need.
    /// Learning settings are allowed.
    #[test]
    fn workers_cannot_write_voter_only_settings() {
        let set = |key: &str, value: Option<&str>| {
            setting_write("", key.to_owned(), value.map(str::to_owned), Expected::Any)
        };
        for body in [
            set("autopilot.voters", Some("1")),
            set("autopilot.replace-after", Some("1s")),
            set("autopilot.enabled", None),
            set("blobs.keep-unnamed", Some("1s")),
            set("health.silence.no-quorum", None),
            set("keys.python", None),
            set("notify.unknown", Some("x")),
        ] {
            let refused = asked_by(Role::Worker, body.clone()).unwrap_err();
            assert!(refused.contains("affects other nodes"), "{refused}");
            assert_eq!(asked_by(Role::Voter, body), Ok(()));
        }
        for key in ["learning.shape", "mine"] {
            assert_eq!(asked_by(Role::Worker, set(key, Some("x"))), Ok(()));
        }
    }
}
