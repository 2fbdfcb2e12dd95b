//! Tests that full views are sent only when digests differ.

use std::assert_matches;

use riftmesh_base::Millis;

use super::{agent, ask, replied, requests};
use crate::message::{MeshReply, MeshRequest};

#[test]
fn views_are_exchanged_only_if_digests_differ() {
    let (mut one, mut two) = (agent(1), agent(2));
    let digest = one.digest();
    let answer = ask(&mut two, 1, &MeshRequest::Compare { digest });
    assert_matches!(answer, MeshReply::Different(identity) if identity == two.identity());

    let sent = Vec::from_iter(requests(&one.step(Millis(2), replied(&answer))));
    assert_eq!(sent.len(), 1);
    let view = ask(&mut two, 1, &sent[0]);
    assert_matches!(view, MeshReply::View(_));
    one.step(Millis(3), replied(&view));
    assert_eq!(one.digest(), two.digest());

    let digest = one.digest();
    let again = ask(&mut two, 1, &MeshRequest::Compare { digest });
    assert_matches!(again, MeshReply::Same);
}
