//! Tests of certificate authority rotation.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::{
    BoxFuture, CallError, ClusterAuthority, CredentialError, Handler, JoinHandler, KeyRequest,
    Lane, Link, NodeCredential, Peer, QuicLink, QuicSettings, Refused, Target, request_join,
};
use bytes::Bytes;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ClusterId, Millis, NodeId, Role};

const CLUSTER: ClusterId = ClusterId([1; 16]);
const HOUR: Millis = Millis::from_secs(3_600);
const DEADLINE: Duration = Duration::from_secs(5);

/// Echoes calls and join requests.
struct Echo;

impl Handler for Echo {
    fn call(&self, _: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move { Ok(request) })
    }
    fn datagram(&self, _: Peer, _: Bytes) {}
    fn blob(&self, _: Peer, _: BlobHash) -> Option<std::path::PathBuf> {
        None
    }
    fn join_handler(&self) -> Option<&dyn JoinHandler> {
        Some(self)
    }
}

impl JoinHandler for Echo {
    fn handle_join(&self, _: SocketAddr, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move { Ok(request) })
    }
}

fn authority() -> ClusterAuthority {
    ClusterAuthority::create(CLUSTER, wall_clock()).unwrap()
}

fn issue(authority: &ClusterAuthority, node: u64) -> NodeCredential {
    authority
        .issue(NodeId(node), Role::Voter, HOUR, wall_clock())
        .unwrap()
}

fn der(authorities: &[&ClusterAuthority]) -> Vec<Vec<u8>> {
    let all = authorities.iter();
    all.map(|one| one.certificate().to_vec()).collect()
}

fn bind(credential: &NodeCredential) -> Arc<QuicLink> {
    let address = (Ipv4Addr::LOCALHOST, 0).into();
    let link = QuicLink::bind(address, credential, QuicSettings::default()).unwrap();
    link.serve(Arc::new(Echo));
    link
}

async fn call(from: &QuicLink, to: &QuicLink) -> Result<Bytes, CallError> {
    let target = Target::any_node_at(to.local_address());
    from.call(target, Lane::Client, "hello".into(), DEADLINE)
        .await
}

/// Nodes from the old and new authorities connect while both sides trust both. A node that knows only the old one
/// gets a clear error. Retiring the old authority closes its existing connections.
#[tokio::test]
async fn both_authorities_are_trusted_during_rotation() {
    let (old, next) = (authority(), authority());
    let both = der(&[&old, &next]);
    let early = issue(&old, 1).trusting(&both).unwrap();
    let late = issue(&next, 2).trusting(&both).unwrap();
    let (first, second) = (bind(&early), bind(&late));
    let behind = bind(&issue(&old, 3));
    for (from, to) in [(&first, &second), (&second, &first), (&behind, &first)] {
        assert_eq!(call(from, to).await.unwrap(), "hello");
    }
    for (from, to) in [(&behind, &second), (&second, &behind)] {
        let error = call(from, to).await.unwrap_err();
        assert!(matches!(error, CallError::Untrusted { .. }), "{error}");
        assert!(error.to_string().contains("authority"), "{error}");
    }

    first
        .renew(&issue(&next, 1).trusting(&both).unwrap())
        .unwrap();
    assert_eq!(call(&first, &second).await.unwrap(), "hello");
    assert_eq!(
        call(&behind, &first).await.unwrap(),
        "hello",
        "on the existing connection"
    );
    for (link, node) in [(&first, 1), (&second, 2)] {
        link.renew(&issue(&next, node)).unwrap();
    }
    // Both sides close the connections made under the old authority, so a call that races with the close fails.
    let anew = async {
        while call(&first, &second).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, anew).await.unwrap();
    // The connection is closed from the other side, so it may take a call to notice.
    let refused = async {
        while call(&behind, &first).await.is_ok() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, refused).await.unwrap();
    let error = call(&behind, &first).await.unwrap_err();
    assert!(matches!(error, CallError::Untrusted { .. }), "{error}");
    assert_eq!(first.refusals()["authority-retired"], 1);
}

/// The join endpoint presents a certificate from whichever of the two authorities the token pins. Other tokens
/// fail.
#[tokio::test]
async fn tokens_of_both_authorities_can_join() {
    let (old, next) = (authority(), authority());
    let both = der(&[&old, &next]);
    let present = issue(&next, 1).trusting(&both).unwrap();
    let voter = bind(&present);
    let shown = async |authority: &ClusterAuthority| {
        let (address, pin) = (voter.local_address(), authority.fingerprint());
        request_join(address, CLUSTER, pin, "let me in".into(), DEADLINE).await
    };
    assert!(shown(&next).await.is_ok());
    assert!(
        shown(&old).await.is_err(),
        "no old certificate is installed yet"
    );
    voter
        .renew_with_others(&present, vec![issue(&old, 1)])
        .unwrap();
    for authority in [&old, &next] {
        assert_eq!(shown(authority).await.unwrap(), "let me in");
    }
    assert!(shown(&self::authority()).await.is_err());
    voter.renew_with_others(&present, Vec::new()).unwrap();
    assert!(
        shown(&old).await.is_err(),
        "the old certificate was removed"
    );
}

/// The trusted authorities survive saving and renewal. Unknown, foreign and excess authorities are rejected.
#[test]
fn trusted_authorities_are_persisted() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.credential");
    let (old, next) = (authority(), authority());
    let both = der(&[&old, &next]);
    let credential = issue(&old, 1).trusting(&both).unwrap();
    credential.write(&path).unwrap();
    let reread = NodeCredential::read(&path, wall_clock()).unwrap();
    assert_eq!(reread.authorities(), both);
    assert_eq!(NodeCredential::authorities_in(&path).unwrap(), both);
    let expired = NodeCredential::read(&path, wall_clock() + HOUR + HOUR).unwrap_err();
    assert_eq!(expired, CredentialError::Expired);

    let request = KeyRequest::read(&reread.renewal_request().unwrap()).unwrap();
    let certify = |authority: &ClusterAuthority| {
        let now = wall_clock();
        let certificate = authority
            .certify(&request, NodeId(1), Role::Voter, HOUR, now)
            .unwrap();
        reread.renewed(&certificate, now)
    };
    let renewed = certify(&next).unwrap();
    assert_eq!(renewed.authority(), next.fingerprint());
    assert_eq!(renewed.authorities(), der(&[&next, &old]));
    assert!(certify(&authority()).is_err(), "the issuer is untrusted");

    let elsewhere = ClusterAuthority::create(ClusterId([2; 16]), wall_clock()).unwrap();
    let error = credential.trusting(&der(&[&elsewhere])).unwrap_err();
    assert!(matches!(error, CredentialError::WrongCluster(_)), "{error}");
    let node = vec![b"no certificate".to_vec()];
    assert!(credential.trusting(&node).is_err());
    let crowd = der(&[&old, &next, &authority()]);
    assert!(credential.trusting(&crowd).is_err(), "two at a time");
}
