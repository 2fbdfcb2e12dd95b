//! Tests of credential files, and of handshakes between nodes that must not trust each other.

use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::CredentialError;

const NODE: NodeId = NodeId(5);

fn voter(authority: &ClusterAuthority, node: NodeId) -> NodeCredential {
    issue(authority, node.0, Role::Voter)
}

/// Authorities and credentials round-trip through files with mode 0600. A key that others can read is rejected with
/// its path and mode.
#[test]
fn key_files_must_be_private() {
    let folder = tempfile::tempdir().unwrap();
    let (ca, node) = (folder.path().join("ca.pem"), folder.path().join("node.pem"));
    authority().write(&ca).unwrap();
    let reread = ClusterAuthority::read(&ca).unwrap();
    assert_eq!(reread.cluster(), ClusterId([1; 16]));
    voter(&reread, NODE).write(&node).unwrap();
    let credential = NodeCredential::read(&node, wall_clock()).unwrap();
    assert_eq!(
        (credential.node(), credential.cluster()),
        (NODE, reread.cluster())
    );
    for path in [&ca, &node] {
        let mode = std::fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o640)).unwrap();
    }
    let error = NodeCredential::read(&node, wall_clock()).unwrap_err();
    let (path, mode) = (node, 0o640);
    assert_eq!(error, CredentialError::Permissions { path, mode });
    assert!(ClusterAuthority::read(&ca).is_err());
}

#[test]
fn credentials_may_have_a_bom_and_crlf() {
    let edited = |pem: String| format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    let ours = authority();
    ClusterAuthority::from_pem(&edited(ours.to_pem())).unwrap();
    NodeCredential::from_pem(&edited(voter(&ours, NODE).to_pem()), wall_clock()).unwrap();
}

#[test]
fn invalid_credentials_give_specific_errors() {
    let (ours, theirs) = (authority(), other_cluster());
    let pem = voter(&ours, NODE).to_pem();
    let error_at = |now| NodeCredential::from_pem(&pem, now).unwrap_err();
    let (later, earlier) = (wall_clock() + HOUR + HOUR, wall_clock() - HOUR - HOUR);
    assert_eq!(error_at(later), CredentialError::Expired);
    assert_eq!(error_at(earlier), CredentialError::NotYetValid);
    let foreign_authority = crate::secret::pem("CERTIFICATE", theirs.certificate());
    let mut parts = pem.split_inclusive("-----END CERTIFICATE-----\n");
    let mixed = parts.next().unwrap().to_owned() + &foreign_authority;
    let error = NodeCredential::from_pem(&mixed, wall_clock()).unwrap_err();
    assert_matches!(error, CredentialError::WrongCluster(_));

    let key_and_authority = ours.to_pem() + &foreign_authority;
    let error = NodeCredential::from_pem(&key_and_authority, wall_clock()).unwrap_err();
    assert_matches!(error, CredentialError::NotANode(_));

    for damaged in [
        "",
        "no PEM at all",
        &pem[..pem.len() / 2],
        &pem.replacen("MI", "MJ", 1),
    ] {
        let error = NodeCredential::from_pem(damaged, wall_clock()).unwrap_err();
        assert_matches!(
            error,
            CredentialError::Malformed(_) | CredentialError::Crypto(_)
        );
    }
}

/// Nodes of two clusters refuse each other in both directions, and the error says why.
#[tokio::test]
async fn clusters_do_not_mix() {
    let ours = Echo::start(&voter(&authority(), NODE));
    // The second case has the same cluster id but another authority, which must not be trusted either.
    for stranger in [other_cluster(), authority()] {
        let theirs = Echo::start(&voter(&stranger, NodeId(6)));
        for (from, to) in [(&ours, &theirs), (&theirs, &ours)] {
            let error = from.call(to).await.unwrap_err();
            assert_matches!(error, CallError::Untrusted { .. });
            assert!(error.to_string().contains("cluster"), "{error}");
        }
        // The client verifies first, so it counts the rejection.
        assert!(theirs.link.refusals()["wrong-cluster"] >= 1);
    }
    assert!(ours.link.refusals()["wrong-cluster"] >= 2);
}

#[tokio::test]
async fn certificates_run_out_and_are_renewed() {
    let authority = authority();
    let server = Echo::start(&voter(&authority, NodeId(6)));
    let past = wall_clock() - Millis(500);
    let short = authority
        .issue(NODE, Role::Voter, Millis(1_500), past)
        .unwrap();
    let node = Echo::start(&short);
    let is_expired = || NodeCredential::from_pem(&short.to_pem(), wall_clock()).is_err();
    until("it expires", is_expired).await;
    let error = node.call(&server).await.unwrap_err();
    assert!(error.to_string().contains("expired"), "{error}");
    let is_counted = || server.link.refusals().contains_key("expired");
    until("the side that refuses counts it", is_counted).await;
    node.link.renew(&voter(&authority, NODE)).unwrap();
    assert_eq!(node.call(&server).await.unwrap(), "hello");
    assert!(node.link.renew(&voter(&authority, NodeId(7))).is_err());
}
