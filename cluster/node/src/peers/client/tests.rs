//! Tests of retries against scripted voters that are unresponsive, slow, overloaded or in disagreement. Tokio's time is
//! paused.

use std::assert_matches;
use std::sync::Mutex as StdMutex;

use bytes::Bytes;
use riftmesh_api::answers::Query;
use riftmesh_base::{LogIndex, Seed, Term};
use riftmesh_raft::MemberOrder;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_transport::MemoryNetwork;
use riftmesh_transport::link::{Handler, Lane, Link, Refused};
use tokio::time::sleep;

use super::*;

/// Longer than any attempt.
const LONG: Duration = Duration::from_secs(10);
/// A deadline like that of an operator's order.
const ORDER: Duration = Duration::from_millis(1_400);

/// Maps the request number, from 0, to a delay in milliseconds and a response. `None` never responds.
type Script = fn(usize) -> Option<(u64, Response)>;

struct Voter {
    script: Script,
    heard: StdMutex<Vec<(Instant, Bytes)>>,
}

impl Handler for Voter {
    fn call(&self, _: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        let answer = {
            let mut heard = self.heard.lock().unwrap();
            heard.push((Instant::now(), request.clone()));
            (self.script)(heard.len() - 1)
        };
        Box::pin(async move {
            match answer {
                Some((after, response)) => {
                    sleep(Duration::from_millis(after)).await;
                    crate::peers::protocol::call::answer(&request, |_| async { response }).await
                }
                None => std::future::pending().await,
            }
        })
    }
}

fn target(number: u64) -> Target {
    Target {
        node: Some(NodeId(number)),
        address: ([10, 0, 0, number as u8], 7700).into(),
    }
}

struct FixedVoters(Vec<Target>);

impl VoterDirectory for FixedVoters {
    fn voters(&self) -> Vec<Target> {
        self.0.clone()
    }
}

/// Returns a client whose only voter is `service`, in this process.
pub fn local_client(service: Arc<dyn LocalService>) -> NodeClient {
    let link = MemoryNetwork::new(Seed(1)).link(NodeId(9), target(9).address);
    let voters = Arc::new(FixedVoters(vec![target(1)]));
    NodeClient::new(link, voters, Some((NodeId(1), service)), 7)
}

struct World {
    network: MemoryNetwork,
    voters: Vec<Arc<Voter>>,
    client: NodeClient,
    begin: Instant,
}

impl World {
    /// Three voters with these scripts. The client begins with the third.
    fn new(scripts: [Script; 3]) -> Self {
        let network = MemoryNetwork::new(Seed(7));
        let voters = (1..).zip(scripts).map(|(number, script)| {
            let voter = Arc::new(Voter {
                script,
                heard: StdMutex::default(),
            });
            let link = network.link(NodeId(number), target(number).address);
            link.serve(Arc::clone(&voter) as Arc<dyn Handler>);
            voter
        });
        let voters = voters.collect();
        let link = network.link(NodeId(9), target(9).address);
        let three = FixedVoters((1..=3).map(target).collect());
        Self {
            client: NodeClient::new(link, Arc::new(three), None, 1),
            network,
            voters,
            begin: Instant::now(),
        }
    }

    /// Returns the requests that a voter received, with their times since the start.
    fn heard(&self, number: usize) -> Vec<(Duration, Bytes)> {
        let heard = self.voters[number - 1].heard.lock().unwrap();
        let since = |(at, request): &(Instant, Bytes)| (*at - self.begin, request.clone());
        heard.iter().map(since).collect()
    }
}

fn done(after: u64) -> Option<(u64, Response)> {
    let (index, reply) = (LogIndex(5), Reply::Done);
    Some((after, Response::Applied { index, reply }))
}

fn follows(leader: u64) -> Option<(u64, Response)> {
    let Target { node, address } = target(leader);
    let hint = node.map(|node| Holder { node, address });
    let term = Term(3);
    Some((0, Response::NotLeader { hint, term }))
}

fn objects() -> Option<(u64, Response)> {
    let reason = "the members are those of entry 15, not 12".to_owned();
    Some((0, Response::Invalid { reason }))
}

/// The old leader may have applied the command before it went silent. A later refusal is final only if the first
/// attempt certainly had no effect or the request is read-only.
#[tokio::test(start_paused = true)]
async fn refusal_after_a_lost_attempt_has_an_unknown_outcome() {
    let scripts: [Script; 3] = [|_| follows(2), |_| objects(), |_| None];
    let world = World::new(scripts);
    let outcome = world.client.propose(Body::Tick, LONG).await;
    assert_matches!(outcome, Err(CallFailure::Unknown(why)) if why.contains("entry 15, not 12"));

    let world = World::new(scripts);
    world.network.stop(NodeId(3));
    let outcome = world.client.propose(Body::Tick, LONG).await;
    assert_matches!(outcome, Err(CallFailure::Refused(Refusal::Invalid(_))));

    let world = World::new(scripts);
    let outcome = world.client.ask_any(Request::Level, LONG).await;
    assert_matches!(outcome, Err(CallFailure::Refused(Refusal::Invalid(_))));
}

fn cannot_tell(_: usize) -> Option<(u64, Response)> {
    let reason = "no quorum".to_owned();
    Some((0, Response::Unknown { reason }))
}

#[tokio::test(start_paused = true)]
async fn any_answer_to_a_lookup_beats_a_voter_that_cannot_tell() {
    let ask = async |second: Script| {
        let world = World::new([cannot_tell, second, cannot_tell]);
        let lookup = Request::Query(Query::Model("9".to_owned()));
        world.client.ask_any(lookup, LONG).await
    };
    let unknown = ask(cannot_tell).await;
    assert_matches!(unknown, Ok(Response::Unknown { .. }));
    let missing = ask(|_| objects()).await;
    assert_matches!(missing, Err(CallFailure::Refused(_)));
    let stale = ask(|_| {
        let json = r#"{"mode":"stale"}"#.to_owned();
        Some((0, Response::Answer { json }))
    });
    let stale = stale.await;
    assert_matches!(stale, Ok(Response::Answer { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_silent_voter_does_not_delay_the_responses_of_the_others() {
    let world = World::new([|_| None, |_| done(10), |_| done(20)]);
    let mut responses = world.client.ask_each(&Request::Level, ORDER);
    assert!(responses.next().await.is_some());
    assert!(world.begin.elapsed() < ORDER / 2);
    assert_eq!(responses.count().await, 1);
}

/// A crashed leader costs only part of the deadline, and the new leader receives the identical command.
#[tokio::test(start_paused = true)]
async fn a_silent_leader_is_not_waited_for() {
    let elected: Script = |asked| match asked {
        0 => follows(3),
        _ => done(2),
    };
    let world = World::new([|_| follows(2), elected, |_| None]);
    let reply = world.client.propose(Body::Tick, ORDER).await;
    assert_eq!(reply, Ok(Reply::Done));
    let took = world.begin.elapsed();
    assert!(took < Duration::from_millis(600), "{took:?}");
    assert_eq!(world.heard(3).len(), 1);
    assert_eq!(world.heard(3)[0].1, world.heard(2)[1].1);
    // The next call starts with the voter that responded.
    world.client.propose(Body::Tick, ORDER).await.unwrap();
    assert_eq!(world.heard(3).len(), 1);
}

/// A slow leadership transfer is not hedged, because the new leader would transfer leadership again.
#[tokio::test(start_paused = true)]
async fn leadership_transfer_is_sent_once() {
    let world = World::new([|_| done(1), |_| done(1), |_| done(1_200)]);
    let order = MemberOrder::MoveLeader { to: None };
    let expected = None;
    let request = Request::Members { order, expected };
    world.client.ask_leader(request, LONG).await.unwrap();
    assert_eq!(world.heard(3).len(), 1);
    assert_eq!(world.heard(1).len() + world.heard(2).len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_late_leader_is_found() {
    let late: Script = |asked| match asked {
        0..6 => follows(3),
        _ => done(2),
    };
    let world = World::new([|_| follows(3), late, |_| None]);
    let reply = world.client.propose(Body::Tick, ORDER).await;
    assert_eq!(reply, Ok(Reply::Done));
}

#[tokio::test(start_paused = true)]
async fn a_slow_leader_is_asked_once() {
    let world = World::new([|_| follows(3), |_| follows(3), |_| done(1_200)]);
    let reply = world.client.propose(Body::Tick, ORDER).await;
    assert_eq!(reply, Ok(Reply::Done));
    assert_eq!(world.heard(3).len(), 1);
    let others = world.heard(1).len() + world.heard(2).len();
    assert!((2..=16).contains(&others), "{others} questions who leads");
}

/// The client honours `retry_after`, even when other voters redirect it to the leader.
#[tokio::test(start_paused = true)]
async fn client_backs_off_from_an_overloaded_leader() {
    const PAUSE: Duration = Duration::from_millis(300);
    let busy: Script = |asked| match asked {
        0 => Some((0, Response::overloaded(PAUSE))),
        _ => done(0),
    };
    let world = World::new([|_| follows(3), |_| follows(3), busy]);
    let reply = world.client.propose(Body::Tick, ORDER).await;
    assert_eq!(reply, Ok(Reply::Done));
    let asked: Vec<_> = world.heard(3).iter().map(|(at, _)| *at).collect();
    assert_eq!(asked.len(), 2, "{asked:?}");
    assert!(asked[1] - asked[0] >= PAUSE, "{asked:?}");
}

/// If no voter responds, a write has an unknown outcome and a read is unavailable.
#[tokio::test(start_paused = true)]
async fn timeout_is_not_reported_as_a_refusal() {
    let world = World::new([|_| None, |_| None, |_| None]);
    let order = world.client.propose(Body::Tick, ORDER).await;
    assert_matches!(order, Err(CallFailure::Unknown(_)));
    assert_eq!(world.begin.elapsed().as_millis(), ORDER.as_millis());
    let question = world.client.ask_any(Request::Level, ORDER).await;
    let Err(CallFailure::Unavailable(why)) = &question else {
        panic!("{question:?}");
    };
    assert!(why.starts_with("no leader could be reached: "), "{why}");
}
