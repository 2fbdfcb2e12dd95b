//! Tests that the owner of a job reaches its worker.

use std::sync::Arc;

use riftmesh_base::{NodeId, SessionId};
use riftmesh_statemachine::job::JobOwner::{Planner, User};
use riftmesh_statemachine::job::{JobKind, JobSpec};
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, Command, Reply};
use riftmesh_transport::link::Target;

use super::{ALL, Machines, SOON, address, no_blobs};
use crate::client::{NodeClient, VoterDirectory};
use crate::gossip::metadata::TAGGED_PROTOCOL;

/// Makes a client call the voters in this protocol.
struct Protocol(u16);

impl VoterDirectory for Protocol {
    fn voters(&self) -> Vec<Target> {
        let target = |i| Target {
            node: Some(NodeId(i)),
            address: address(i),
        };
        ALL.map(target).to_vec()
    }

    fn protocol_of(&self, _: NodeId) -> Option<u16> {
        Some(self.0)
    }
}

fn submission(key: String, purpose: Option<JobPurpose>) -> Body {
    let mut body = Body::submit(vec![JobSpec {
        unique_key: Some(key),
        ..JobSpec::plain(JobKind::Train, "hex8_2p".parse().unwrap(), "{}")
    }]);
    if let Body::Submit(submission) = &mut body {
        submission.jobs[0].purpose = purpose;
    }
    body
}

/// A worker of protocol 4, or in a cluster at level 8, still gets its jobs, and goes by their keys.
#[tokio::test(start_paused = true)]
async fn a_worker_learns_the_owners_at_level_9() {
    let (_folder, blobs) = no_blobs();
    let machines = Machines::all(&blobs).await;
    let leader = &machines.voters[&machines.leader(&ALL).await].0;
    let propose = async |body| {
        let command = Command { origin: None, body };
        let (_, reply) = leader.raft.propose(command, SOON).await.unwrap();
        assert!(!matches!(reply, Reply::Refused(_)), "{reply}");
    };
    let (voter, worker) = (NodeId(1), NodeId(9));
    for (id, role) in [(voter, Role::Voter), (worker, Role::Worker)] {
        let (name, address) = (id.to_string(), address(id.0).to_string());
        propose(Body::AdmitNode(NodeRecord {
            id,
            name,
            role,
            address,
        }))
        .await;
    }
    let offer = Offer::plain(6, false);
    propose(Body::OpenSession {
        node: worker,
        generation: 1,
        offer,
    })
    .await;
    let link = machines.network.link(worker, address(9));
    let cases = [
        (8, TAGGED_PROTOCOL, [Planner, Planner]),
        (9, TAGGED_PROTOCOL, [User, Planner]),
        (9, TAGGED_PROTOCOL - 1, [Planner, Planner]),
    ];
    for (case, (level, protocol, expected)) in (1..).zip(cases) {
        for level in 2..=level {
            let advertised = vec![voter];
            propose(Body::UpgradeTo { level, advertised }).await;
        }
        let client = NodeClient::new(link.clone(), Arc::new(Protocol(protocol)), None, case);
        client
            .propose(submission(format!("train/resnet/{case}"), None), SOON)
            .await
            .unwrap();
        propose(submission(
            format!("train/hex8_2p/{case}"),
            Some(JobPurpose::Training),
        ))
        .await;
        let claim = Body::Claim {
            session: SessionId(1),
            kinds: vec![JobKind::Train],
            jobs_max: 2,
            ahead: Default::default(),
        };
        let granted = client.claim(claim, SOON).await.unwrap();
        let owners: Vec<_> = granted.iter().map(|job| job.owner).collect();
        assert_eq!(owners, expected, "level {level}, protocol {protocol}");
    }
}
