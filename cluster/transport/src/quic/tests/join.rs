//! Tests of the join endpoint, and of roles, revocation and expiry of certificates.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;

use riftmesh_base::limits::JOIN_BYTES_MAX;

use super::*;
use crate::{CredentialError, KeyRequest, NodeKey};

const NEWCOMER: NodeId = NodeId(9);

/// Echoes calls. With an authority, it also signs every certificate request sent to its join endpoint.
struct Voter {
    authority: Option<Arc<ClusterAuthority>>,
    join_requests: Arc<AtomicUsize>,
}

impl Handler for Voter {
    fn call(&self, _: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move { Ok(request) })
    }

    fn join_handler(&self) -> Option<&dyn JoinHandler> {
        self.authority.is_some().then_some(self)
    }
}

impl JoinHandler for Voter {
    fn handle_join(&self, _: SocketAddr, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        self.join_requests.fetch_add(1, Ordering::SeqCst);
        Box::pin(async move {
            let authority = self.authority.as_ref().unwrap();
            let key = KeyRequest::read(&request).map_err(|e| Refused(e.to_string()))?;
            let certificate = authority.certify(&key, NEWCOMER, Role::Worker, HOUR, wall_clock());
            Ok(certificate.unwrap().into())
        })
    }
}

struct Node {
    link: Arc<QuicLink>,
    join_requests: Arc<AtomicUsize>,
}

impl Node {
    fn start(credential: &NodeCredential, join_handler: Option<&Arc<ClusterAuthority>>) -> Self {
        let link = bind(credential);
        let join_requests = Arc::default();
        link.serve(Arc::new(Voter {
            authority: join_handler.cloned(),
            join_requests: Arc::clone(&join_requests),
        }));
        Self {
            link,
            join_requests,
        }
    }

    async fn request_join(&self, pin: BlobHash, request: Bytes) -> Result<Bytes, CallError> {
        request_join(self.link.local_address(), CLUSTER, pin, request, DEADLINE).await
    }

    async fn call(&self, to: &Self, lane: Lane) -> Result<Bytes, CallError> {
        let target = Target::any_node_at(to.link.local_address());
        ask(&self.link, target, lane, "hello").await
    }
}

/// A node that knows only the authority's fingerprint obtains a working certificate. The certificate cannot be used
/// with another key, or renewed with another role or id.
#[tokio::test]
async fn joining_node_obtains_a_certificate() {
    let authority = Arc::new(authority());
    let voter = Node::start(&issue(&authority, 1, Role::Voter), Some(&authority));
    let key = NodeKey::generate().unwrap();
    let request = key.request().unwrap();
    assert_eq!(
        KeyRequest::read(&request).unwrap().fingerprint(),
        key.fingerprint()
    );
    let certificate = voter
        .request_join(authority.fingerprint(), request.into())
        .await;
    let certificate = certificate.unwrap();
    let now = wall_clock();
    let given = key.certified(&certificate, authority.certificate(), now);
    let given = given.unwrap();
    assert_eq!((given.node(), given.facts().role), (NEWCOMER, Role::Worker));
    assert_eq!(given.facts().key, key.fingerprint());
    let worker = Node::start(&given, None);
    assert_eq!(worker.call(&voter, Lane::Client).await.unwrap(), "hello");

    let other = NodeKey::generate().unwrap();
    let stolen = other.certified(&certificate, authority.certificate(), now);
    assert!(stolen.is_err(), "a certificate without its key");
    let renewal = given.renewal_request().unwrap();
    let renewal = KeyRequest::read(&renewal).unwrap();
    let sign = |node, role| authority.certify(&renewal, node, role, HOUR, now).unwrap();
    assert!(given.renewed(&sign(NEWCOMER, Role::Worker), now).is_ok());
    assert!(given.renewed(&sign(NEWCOMER, Role::Voter), now).is_err());
    assert!(given.renewed(&sign(NodeId(8), Role::Worker), now).is_err());
}

/// A joining node sends no request to another cluster, another authority with the same cluster id, a worker, or a
/// node that accepts no joins. Servers with the wrong authority count the failure.
#[tokio::test]
async fn joining_node_trusts_only_the_pinned_authority() {
    let (ours, theirs) = (Arc::new(authority()), Arc::new(authority()));
    let elsewhere = Arc::new(other_cluster());
    let pin = ours.fingerprint();
    let servers = [
        (issue(&theirs, 1, Role::Voter), Some(&theirs)),
        (issue(&elsewhere, 1, Role::Voter), Some(&elsewhere)),
        (issue(&ours, 1, Role::Worker), Some(&ours)),
    ];
    for (credential, join_handler) in servers {
        let is_elsewhere = credential.authority() != pin;
        let node = Node::start(&credential, join_handler);
        let error = node.request_join(pin, "secret".into()).await.unwrap_err();
        assert_matches!(error, CallError::Untrusted { .. });
        assert_eq!(
            node.join_requests.load(Ordering::SeqCst),
            0,
            "the secret was shown"
        );
        if is_elsewhere {
            // It counts the rejection after the client has seen the error.
            let is_counted = || node.link.refusals().contains_key("wrong-cluster");
            until("it is counted", is_counted).await;
        }
    }
    // The fingerprint matches, but the cluster id does not.
    let node = Node::start(&issue(&elsewhere, 1, Role::Voter), Some(&elsewhere));
    let error = node.request_join(elsewhere.fingerprint(), "x".into()).await;
    assert_matches!(error, Err(CallError::Untrusted { .. }));
    let shut = Node::start(&issue(&ours, 1, Role::Voter), None);
    let error = shut.request_join(pin, "secret".into()).await.unwrap_err();
    assert!(error.to_string().contains("accepts no joins"), "{error}");
}

#[tokio::test]
async fn malformed_requests_are_refused() {
    let authority = Arc::new(authority());
    let request = NodeKey::generate().unwrap().request().unwrap();
    for cut in 0..request.len() {
        let error = KeyRequest::read(&request[..cut]).unwrap_err();
        assert_matches!(error, CredentialError::Malformed(_));
    }
    // A change to unsigned bytes, such as the signature's encoding, may be accepted, but must not change the key.
    let key = KeyRequest::read(&request).unwrap();
    for at in 0..request.len() {
        let mut changed = request.clone();
        changed[at] ^= 1;
        let read = KeyRequest::read(&changed);
        assert!(
            read.is_err() || read.as_ref() == Ok(&key),
            "byte {at}: {read:?}"
        );
    }
    let voter = Node::start(&issue(&authority, 1, Role::Voter), Some(&authority));
    let pin = authority.fingerprint();
    let error = voter.request_join(pin, "nonsense".into()).await;
    assert_matches!(error, Err(CallError::Refused(_)));
    let error = voter
        .request_join(pin, vec![0; JOIN_BYTES_MAX + 1].into())
        .await;
    assert!(error.is_err() && voter.join_requests.load(Ordering::SeqCst) == 1);
}

/// A worker cannot call on the Raft lane, and cannot serve the Raft or client lane.
#[tokio::test]
async fn lanes_are_restricted_by_role() {
    let authority = authority();
    let voter = Node::start(&issue(&authority, 1, Role::Voter), None);
    let worker = Node::start(&issue(&authority, 2, Role::Worker), None);
    let error = worker.call(&voter, Lane::Raft).await.unwrap_err();
    assert_matches!(error, CallError::Refused(_));
    for lane in [Lane::Raft, Lane::Client] {
        let error = voter.call(&worker, lane).await.unwrap_err();
        assert_matches!(error, CallError::Untrusted { .. });
    }
    assert!(worker.call(&voter, Lane::Client).await.is_ok());
    assert!(voter.call(&worker, Lane::Mesh).await.is_ok());
}

/// A revoked node loses its connections, gets no new ones in either direction, and receives the reason.
#[tokio::test]
async fn revoked_nodes_are_cut_off() {
    let authority = authority();
    let voter = Node::start(&issue(&authority, 1, Role::Voter), None);
    let worker = Node::start(&issue(&authority, 2, Role::Worker), None);
    assert!(worker.call(&voter, Lane::Client).await.is_ok());
    assert!(voter.call(&worker, Lane::Mesh).await.is_ok());
    voter.link.revoke(BTreeSet::from([NodeId(2)]));
    let refused = async {
        loop {
            // The first call may still find the old connection closing.
            match worker.call(&voter, Lane::Client).await {
                Err(error @ CallError::Untrusted { .. }) => break error,
                Err(_) => {}
                Ok(_) => panic!("a revoked node was answered"),
            }
        }
    };
    let error = tokio::time::timeout(DEADLINE, refused).await.unwrap();
    assert!(error.to_string().contains("revoked"), "{error}");
    let error = voter.call(&worker, Lane::Mesh).await.unwrap_err();
    assert_matches!(error, CallError::Untrusted { .. });
    assert!(voter.link.refusals()["revoked"] >= 2);
    voter.link.revoke(BTreeSet::new());
    assert!(worker.call(&voter, Lane::Client).await.is_ok());
}

#[tokio::test]
async fn connections_end_with_their_certificate() {
    let authority = authority();
    let voter = Node::start(&issue(&authority, 1, Role::Voter), None);
    let short = authority.issue(NodeId(2), Role::Worker, Millis(6_000), wall_clock());
    let worker = Node::start(&short.unwrap(), None);
    assert!(worker.call(&voter, Lane::Client).await.is_ok());
    let ended = async {
        while !voter.link.refusals().contains_key("expired") {
            worker.call(&voter, Lane::Client).await.ok();
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(40), ended)
        .await
        .expect("the connection goes on");
    assert!(worker.call(&voter, Lane::Client).await.is_err());
}
