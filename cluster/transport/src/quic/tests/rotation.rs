//! Tests of certificate authority rotation.

use super::*;
use crate::{CredentialError, KeyRequest};

fn voter(authority: &ClusterAuthority, node: u64) -> NodeCredential {
    issue(authority, node, Role::Voter)
}

fn der(authorities: &[&ClusterAuthority]) -> Vec<Vec<u8>> {
    let all = authorities.iter();
    all.map(|one| one.certificate().to_vec()).collect()
}

/// Nodes from the old and new authorities connect while both sides trust both. A node that knows only the old one
/// gets a clear error. Retiring the old authority closes its existing connections.
#[tokio::test]
async fn both_authorities_are_trusted_during_rotation() {
    let (old, next) = (authority(), authority());
    let both = der(&[&old, &next]);
    let early = voter(&old, 1).trusting(&both).unwrap();
    let late = voter(&next, 2).trusting(&both).unwrap();
    let (first, second) = (Echo::start(&early), Echo::start(&late));
    let behind = Echo::start(&voter(&old, 3));
    for (from, to) in [(&first, &second), (&second, &first), (&behind, &first)] {
        assert_eq!(from.call(to).await.unwrap(), "hello");
    }
    for (from, to) in [(&behind, &second), (&second, &behind)] {
        let error = from.call(to).await.unwrap_err();
        assert_matches!(error, CallError::Untrusted { .. });
        assert!(error.to_string().contains("authority"), "{error}");
    }

    first
        .link
        .renew(&voter(&next, 1).trusting(&both).unwrap())
        .unwrap();
    assert_eq!(first.call(&second).await.unwrap(), "hello");
    assert_eq!(
        behind.call(&first).await.unwrap(),
        "hello",
        "on the existing connection"
    );
    for (link, node) in [(&first.link, 1), (&second.link, 2)] {
        link.renew(&voter(&next, node)).unwrap();
    }
    // Both sides close the connections made under the old authority, so a call that races with the close fails.
    let anew = async {
        while first.call(&second).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, anew).await.unwrap();
    // The connection is closed from the other side, so it may take a call to notice.
    let refused = async {
        while behind.call(&first).await.is_ok() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, refused).await.unwrap();
    let error = behind.call(&first).await.unwrap_err();
    assert_matches!(error, CallError::Untrusted { .. });
    assert_eq!(first.link.refusals()["authority-retired"], 1);
}

/// The join endpoint presents a certificate from whichever of the two authorities the token pins. Other tokens
/// fail.
#[tokio::test]
async fn tokens_of_both_authorities_can_join() {
    let (old, next) = (authority(), authority());
    let both = der(&[&old, &next]);
    let present = voter(&next, 1).trusting(&both).unwrap();
    let echo = Echo::start(&present);
    let link = &echo.link;
    let shown = async |authority: &ClusterAuthority| {
        let (address, pin) = (link.local_address(), authority.fingerprint());
        request_join(address, CLUSTER, pin, "let me in".into(), DEADLINE).await
    };
    assert!(shown(&next).await.is_ok());
    assert!(
        shown(&old).await.is_err(),
        "no old certificate is installed yet"
    );
    link.renew_with_others(&present, vec![voter(&old, 1)])
        .unwrap();
    for authority in [&old, &next] {
        assert_eq!(shown(authority).await.unwrap(), "let me in");
    }
    assert!(shown(&super::authority()).await.is_err());
    link.renew_with_others(&present, Vec::new()).unwrap();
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
    let credential = voter(&old, 1).trusting(&both).unwrap();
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

    let elsewhere = other_cluster();
    let error = credential.trusting(&der(&[&elsewhere])).unwrap_err();
    assert_matches!(error, CredentialError::WrongCluster(_));
    let node = vec![b"no certificate".to_vec()];
    assert!(credential.trusting(&node).is_err());
    let crowd = der(&[&old, &next, &authority()]);
    assert!(credential.trusting(&crowd).is_err(), "two at a time");
}
