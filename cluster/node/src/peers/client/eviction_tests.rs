//! Tests of eviction from the deduplication table, which holds only two clients here.

use std::assert_matches;
use std::future::ready;
use std::sync::Mutex as Shared;

use riftmesh_base::SessionId;
use riftmesh_statemachine::job::{JobKind, JobPhase, JobSpec};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::{Batch, Bounds, Command, State};

use super::tests::local_client;
use super::*;

const NODE: NodeId = NodeId(1);

struct Cluster {
    state: Shared<State>,
    /// If true, the next response is lost, and other clients write before the retry arrives.
    lose: Shared<bool>,
}

impl Cluster {
    fn new() -> Arc<Self> {
        let bounds = Bounds {
            clients_max: 2,
            ..Bounds::default()
        };
        let cluster = Self {
            state: Shared::new(State::with_bounds(bounds)),
            lose: Shared::default(),
        };
        let admit = Body::AdmitNode(NodeRecord {
            id: NODE,
            name: "n1".to_owned(),
            role: Role::Voter,
            address: String::new(),
        });
        let upgrades = (2..=LEVEL).map(|level| Body::UpgradeTo {
            level,
            advertised: vec![NODE],
        });
        for body in std::iter::once(admit).chain(upgrades) {
            let (_, reply) = cluster.apply(Command { origin: None, body });
            assert_eq!(reply, Reply::Done);
        }
        cluster.others_write();
        Arc::new(cluster)
    }

    fn apply(&self, command: Command) -> (LogIndex, Reply) {
        let mut state = self.state.lock().unwrap();
        let index = LogIndex(state.applied().0 + 1);
        let batch = Batch::new(riftmesh_base::Millis(0), vec![command]);
        let (mut replies, _) = state.apply(index, &batch);
        (index, replies.remove(0))
    }

    /// Writes as two other clients, which evicts all earlier clients.
    fn others_write(&self) {
        for client in [8, 9] {
            let heard = self.state.lock().unwrap().applied();
            let origin = Some(Sequence::new(client, heard).advance());
            let body = Body::Tick;
            assert_eq!(self.apply(Command { origin, body }).1, Reply::Done);
        }
    }

    fn jobs(&self) -> u64 {
        self.state.lock().unwrap().jobs_in(JobPhase::Ready)
    }
}

impl LocalService for Cluster {
    fn handle(&self, _: Caller, request: Request) -> BoxFuture<'_, Response> {
        let Request::Propose(command) = request else {
            panic!("{request:?}");
        };
        let (index, reply) = self.apply(command);
        let response = if std::mem::take(&mut *self.lose.lock().unwrap()) {
            self.others_write();
            let reason = "the answer was lost".to_owned();
            Response::Unknown { reason }
        } else {
            Response::Applied { index, reply }
        };
        Box::pin(ready(response))
    }
}

fn submission() -> Body {
    let configuration = "hex8_2p".parse().unwrap();
    let job = JobSpec::plain(JobKind::Selfplay, configuration, String::new());
    Body::submit(vec![job])
}

#[tokio::test(start_paused = true)]
async fn evicted_client_can_propose_new_commands() {
    let cluster = Cluster::new();
    let client = local_client(cluster.clone());
    for jobs in 1..4 {
        let reply = client.propose(submission(), deadlines::COMMAND).await;
        assert_matches!(reply, Ok(Reply::Submitted { .. }));
        assert_eq!(cluster.jobs(), jobs);
        cluster.others_write();
    }
    let refused = Body::Claim {
        session: SessionId(1),
        kinds: Vec::new(),
        jobs_max: 1,
        ahead: Default::default(),
    };
    let refused = client.propose(refused, deadlines::COMMAND).await;
    let over = Refusal::SessionOver(SessionId(1));
    assert_eq!(refused, Err(CallFailure::Refused(over)));
}

/// If a response is lost and the client is evicted before its retry, the command is neither applied twice nor reported
/// as failed.
#[tokio::test(start_paused = true)]
async fn retry_after_eviction_has_an_unknown_outcome() {
    let cluster = Cluster::new();
    let client = local_client(cluster.clone());
    let known = client.propose(Body::Tick, deadlines::COMMAND).await;
    assert_eq!(known, Ok(Reply::Done));
    *cluster.lose.lock().unwrap() = true;
    let outcome = client.propose(submission(), deadlines::COMMAND).await;
    assert_matches!(outcome, Err(CallFailure::Unknown(_)));
    assert_eq!(cluster.jobs(), 1);
}
