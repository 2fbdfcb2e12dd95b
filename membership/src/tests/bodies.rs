//! Tests of fetching and verifying metadata bodies.

use bytes::Bytes;
use foca::{Member, State};
use riftmesh_base::{BlobHash, Millis, NodeId, decode};
use riftmesh_transport::Target;

use super::{agent, announcement, ask, exchanged, identity_of, replied, requested};
use crate::bodies::{BODIES_PER_CALL, BODY_BYTES_MAX};
use crate::message::{MeshReply, MeshRequest};
use crate::{Agent, Input, MeshEffect, TimerId};

const OWNER: u64 = 2;

/// Returns a view from `OWNER` that announces a body with `hash` and lists `others` as alive.
fn view(version: u32, hash: BlobHash, others: std::ops::Range<u64>) -> Input {
    let members = others.map(|node| Member::alive(identity_of(node)));
    let mut view = super::view(OWNER, members.collect());
    view.announcements.push(announcement(OWNER, 1, version));
    view.announcements[0].body = Some(hash);
    exchanged(view)
}

fn bodies(bodies: &[&[u8]]) -> Input {
    let bodies = bodies.iter().map(|bytes| bytes.to_vec()).collect();
    replied(&MeshReply::Bodies(bodies))
}

fn known(agent: &Agent) -> Option<Bytes> {
    let view = agent.view(Millis(0));
    let body = view.get(NodeId(OWNER)).unwrap().body.clone();
    body.map(|known| known.bytes)
}

/// Runs an agent's timers and records its body requests. All other effects are dropped.
struct IsolatedAgent {
    agent: Agent,
    now: Millis,
    timers: Vec<(Millis, TimerId)>,
    /// The time, target and hashes of each body request.
    asked: Vec<(Millis, Target, Vec<BlobHash>)>,
}

impl IsolatedAgent {
    fn new(agent: Agent) -> Self {
        Self {
            agent,
            now: Millis(0),
            timers: Vec::new(),
            asked: Vec::new(),
        }
    }

    fn step(&mut self, input: Input) {
        for effect in self.agent.step(self.now, input) {
            match effect {
                MeshEffect::Schedule { timer, after } => {
                    self.timers.push((self.now + after, timer))
                }
                MeshEffect::Exchange { to, body } => {
                    if let Ok(MeshRequest::Bodies { hashes }) = decode(&body) {
                        self.asked.push((self.now, to, hashes));
                    }
                }
                _ => {}
            }
        }
    }

    fn run(&mut self, length: Millis) {
        let end = self.now + length;
        while let Some(&next) = self.timers.iter().min()
            && next.0 <= end
        {
            self.timers.retain(|timer| *timer != next);
            self.now = next.0;
            self.step(Input::Timer(next.1));
        }
        self.now = end;
    }
}

/// A body that does not match an announced hash is ignored, and the request is retried.
#[test]
fn bodies_are_verified_by_hash() {
    let mut one = IsolatedAgent::new(agent(1));
    one.step(view(1, BlobHash::of(b"busy"), 0..0));
    one.run(Millis(501));
    let (_, whom, which) = one.asked.remove(0);
    assert_eq!(
        (whom.node, which),
        (Some(NodeId(OWNER)), vec![BlobHash::of(b"busy")])
    );
    one.step(bodies(&[b"idle"]));
    assert_eq!(known(&one.agent), None);
    one.run(Millis::from_secs(2));
    assert!(!one.asked.is_empty(), "it asks again");
    one.step(bodies(&[b"idle", b"busy"]));
    assert_eq!(known(&one.agent).unwrap(), "busy");
    one.asked.clear();
    one.run(Millis::from_secs(10));
    assert_eq!(one.asked, [], "nothing is missing");
    // The old body stays visible until the new one arrives.
    one.step(view(2, BlobHash::of(b"the next"), 0..0));
    assert_eq!(known(&one.agent).unwrap(), "busy");
}

/// Oversized bodies are rejected, as are requests and responses with too many bodies.
#[test]
fn sizes_are_bounded() {
    let long = vec![7; BODY_BYTES_MAX + 1];
    let mut one = agent(1);
    one.step(Millis(0), view(1, BlobHash::of(&long), 0..0));
    one.step(Millis(1), bodies(&[&long]));
    assert_eq!(known(&one), None);

    one.step(Millis(2), view(2, BlobHash::of(b"busy"), 0..0));
    let many = vec![b"busy".as_slice(); BODIES_PER_CALL + 1];
    one.step(Millis(3), bodies(&many));
    assert_eq!(known(&one), None);

    let before = one.digest();
    one.step(Millis(4), Input::Publish(long.into()));
    assert_eq!(one.digest(), before, "nothing was announced");

    let hashes = vec![BlobHash::of(b"busy"); BODIES_PER_CALL + 1];
    let effects = one.step(Millis(5), requested(3, &MeshRequest::Bodies { hashes }));
    let refused = "65 bodies were requested; the limit per call is 64".to_owned();
    let refusal = MeshEffect::Reply {
        ticket: 1,
        body: Err(refused),
    };
    assert!(effects.contains(&refusal), "{effects:?}");
}

#[test]
fn bodies_are_passed_on() {
    let mut one = agent(1);
    one.step(Millis(0), Input::Publish(Bytes::from_static(b"mine")));
    one.step(Millis(1), view(1, BlobHash::of(b"busy"), 0..0));
    one.step(Millis(2), bodies(&[b"busy"]));
    let hashes = [b"busy".as_slice(), b"mine", b"nobody's"].map(BlobHash::of);
    let hashes = hashes.to_vec();
    let MeshReply::Bodies(mut given) = ask(&mut one, 3, &MeshRequest::Bodies { hashes }) else {
        panic!("another answer");
    };
    given.sort();
    assert_eq!(given, [b"busy".to_vec(), b"mine".to_vec()]);
}

/// If the owner does not respond, requests back off and also go to other members. They stop once the owner is down.
#[test]
fn body_requests_back_off() {
    let mut one = IsolatedAgent::new(agent(1));
    one.step(view(1, BlobHash::of(b"busy"), 3..6));
    one.run(Millis::from_secs(10));
    let calls = one.asked.len();
    assert!((5..=8).contains(&calls), "{calls} calls");
    let others = one
        .asked
        .iter()
        .filter(|(_, to, _)| to.node != Some(NodeId(OWNER)));
    assert!(others.count() > 0, "others may have it");
    let gone = Member::new(identity_of(OWNER), 0, State::Down);
    one.step(exchanged(super::view(3, vec![gone])));
    one.asked.clear();
    one.run(Millis::from_secs(10));
    assert_eq!(one.asked, []);
}
