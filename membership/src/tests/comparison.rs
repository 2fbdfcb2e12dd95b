//! Tests that full views are sent only when digests differ.

use std::assert_matches;

use bytes::Bytes;
use riftmesh_base::{Millis, NodeId, decode, encode};
use riftmesh_transport::Target;

use super::agent;
use crate::message::{MeshReply, MeshRequest};
use crate::{Agent, Input, MeshEffect};

/// Delivers the only request in `effects` to `answerer` and returns the response.
fn answered(answerer: &mut Agent, caller: &Agent, effects: &[MeshEffect]) -> Bytes {
    let mut requests = effects.iter().filter_map(|effect| match effect {
        MeshEffect::Exchange { body, .. } => Some(body.clone()),
        _ => None,
    });
    let request = Input::Request {
        from: caller.identity().node,
        ticket: 1,
        body: requests.next().unwrap(),
    };
    assert_eq!(requests.next(), None);
    let replies = answerer.step(Millis(1), request);
    let mut replies = replies.into_iter().filter_map(|effect| match effect {
        MeshEffect::Reply { body, .. } => body.ok(),
        _ => None,
    });
    replies.next().unwrap()
}

#[test]
fn views_are_exchanged_only_if_digests_differ() {
    let (mut one, mut two) = (agent(1), agent(2));
    let body = encode(&MeshRequest::Compare {
        digest: one.digest(),
    });
    let comparison = MeshEffect::Exchange {
        to: Target::any_node_at(two.identity().address),
        body: body.into(),
    };
    let answer = answered(&mut two, &one, &[comparison]);
    assert_matches!(decode(&answer), Ok(MeshReply::Different(identity)) if identity == two.identity());
    let effects = one.step(Millis(2), Input::Exchanged { body: answer });
    let view = answered(&mut two, &one, &effects);
    assert_matches!(decode(&view), Ok(MeshReply::View(_)));
    one.step(Millis(3), Input::Exchanged { body: view });
    assert_eq!(one.digest(), two.digest());
    let body = encode(&MeshRequest::Compare {
        digest: one.digest(),
    });
    let again = Input::Request {
        from: NodeId(1),
        ticket: 2,
        body: body.into(),
    };
    let same = two.step(Millis(4), again);
    assert!(same.iter().any(|effect| matches!(
        effect,
        MeshEffect::Reply { body: Ok(body), .. } if matches!(decode(body), Ok(MeshReply::Same))
    )));
}
