//! Tests of the mesh size limit and of datagram validation.

use std::net::SocketAddr;

use bytes::BufMut;
use foca::{Codec, Header, Member, Message, PostcardCodec, State};
use riftmesh_base::{Millis, NodeId};

use super::{agent, exchanged, identity_of, requested, view};
use crate::message::MeshRequest;
use crate::metadata::NODES_MAX;
use crate::{Agent, Input, MeshEffect, NodeIdentity};

fn view_of(nodes: std::ops::Range<u64>) -> Input {
    let members = nodes.clone().map(|node| Member::alive(identity_of(node)));
    exchanged(view(nodes.start, members.collect()))
}

/// Builds a foca datagram for `agent` that reports the nodes in `living` as alive.
fn datagram(agent: &Agent, from: u64, message: Message<NodeIdentity>, living: &[u64]) -> Input {
    let header = Header {
        src: identity_of(from),
        src_incarnation: 0,
        dst: agent.identity(),
        message,
    };
    let mut payload = Vec::new();
    PostcardCodec.encode_header(&header, &mut payload).unwrap();
    payload.put_u16(living.len() as u16);
    for node in living {
        let member = Member::alive(identity_of(*node));
        PostcardCodec.encode_member(&member, &mut payload).unwrap();
    }
    Input::Datagram {
        from: NodeId(from),
        payload: payload.into(),
    }
}

fn sends_to(effects: &[MeshEffect], address: SocketAddr) -> bool {
    let is_there = |effect: &MeshEffect| matches!(effect, MeshEffect::Send { to, .. } if to.address == address);
    effects.iter().any(is_there)
}

fn known(agent: &Agent) -> usize {
    agent.view(Millis(0)).nodes.len()
}

#[test]
fn full_mesh_rejects_new_nodes() {
    let mut full = agent(1);
    full.step(Millis(0), view_of(100..12_100));
    assert_eq!(known(&full), 12_001);
    full.step(Millis(0), view_of(20_000..28_000));
    // foca's member list does not include the local node.
    assert_eq!(known(&full), NODES_MAX + 1);

    let mut stranger = agent(2);
    let effects = stranger.step(Millis(0), view_of(1..2));
    let payload = effects
        .into_iter()
        .chain(stranger.step(Millis(1), Input::Leave));
    let mut payload = payload.filter_map(|effect| match effect {
        MeshEffect::Send { payload, .. } => Some(payload),
        _ => None,
    });
    let from = stranger.identity().node;
    let payload = payload.next().unwrap();
    full.step(Millis(1), Input::Datagram { from, payload });
    assert_eq!(known(&full), NODES_MAX + 1);
    assert!(full.view(Millis(1)).get(from).is_none());
}

/// A full mesh still acks probes that mention unknown nodes. A new node that makes contact directly replaces the member
/// that has been down longest.
#[test]
fn full_mesh_evicts_down_members() {
    let mut full = agent(1);
    for (now, gone) in [(1, 50), (2, 51)] {
        let gone = Member::new(identity_of(gone), 0, State::Down);
        full.step(Millis(now), exchanged(view(100, vec![gone])));
    }
    full.step(Millis(3), view_of(100..12_100));
    full.step(Millis(3), view_of(20_000..28_000));
    assert_eq!(known(&full), NODES_MAX + 1);

    let probe = datagram(&full, 100, Message::Ping(1), &[30_000]);
    let effects = full.step(Millis(4), probe);
    assert!(
        sends_to(&effects, identity_of(100).address),
        "it is not answered"
    );
    let request = MeshRequest::Exchange(view(2, Vec::new()));
    full.step(Millis(5), requested(2, &request));
    let knows = |full: &Agent, nodes: [u64; 5]| {
        let view = full.view(Millis(5));
        nodes.map(|node| view.get(NodeId(node)).is_some())
    };
    let nodes = [30_000, 50, 51, 2, 3];
    assert_eq!(knows(&full, nodes), [false, false, true, true, false]);
    // The free slot goes to the sender, not to a node that it mentions, even if that node was just evicted.
    let probe = datagram(&full, 3, Message::Ping(1), &[51, 30_000]);
    full.step(Millis(6), probe);
    assert_eq!(knows(&full, nodes), [false, false, false, true, true]);
    assert_eq!(known(&full), NODES_MAX + 1);
}

#[test]
fn indirect_probes_go_only_to_known_addresses() {
    let mut agent = agent(1);
    let (known, stranger) = (identity_of(3), identity_of(4));
    let renewed = NodeIdentity {
        generation: 2,
        ..known
    };
    let elsewhere = NodeIdentity {
        address: stranger.address,
        ..renewed
    };
    // In the first case the target is known only from the same datagram, which could be forged.
    let cases = [
        (known, &[3][..], false),
        (known, &[], true),
        (renewed, &[], true),
        (elsewhere, &[], false),
        (stranger, &[], false),
    ];
    for (target, news, is_called) in cases {
        let probe_number = 1;
        let probe = Message::PingReq {
            target,
            probe_number,
        };
        let forward = Message::IndirectAck {
            target,
            probe_number,
        };
        let first = datagram(&agent, 2, probe, news);
        let effects = agent.step(Millis(1), first);
        assert_eq!(sends_to(&effects, target.address), is_called, "{target}");
        if news.is_empty() {
            let second = datagram(&agent, 2, forward, news);
            let effects = agent.step(Millis(1), second);
            assert_eq!(sends_to(&effects, target.address), is_called, "{target}");
        }
    }
}
