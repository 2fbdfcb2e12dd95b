//! A bare voter: Raft, the state machine, a log on disk and a QUIC endpoint, without gossip, HTTP or workers.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{NodeId, SystemClock, decode, encode};
use riftmesh_raft::{RaftNode, RaftSettings, RaftStatus, RaftStore, RaftTimings};
use riftmesh_statemachine::{Command, Reply};
use riftmesh_storage::LogKind;
use riftmesh_transport::{
    BoxFuture, Handler, Lane, Link, NodeCredential, Peer, QuicLink, QuicSettings, Refused,
};
use serde::{Deserialize, Serialize};

/// A command waits this long for its commit, as in a node.
const PROPOSE_MAX: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub enum VoterRequest {
    Propose(Box<Command>),
    Status,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum VoterResponse {
    Applied(Reply),
    Status(Box<RaftStatus>),
    Failed(String),
}

pub fn node_id(number: usize) -> NodeId {
    NodeId(number as u64 + 1)
}

/// Runs the voter `number` of those at `addresses`, in the current folder, until it is killed.
pub async fn run(number: usize, addresses: &[SocketAddr], engine: &str) -> anyhow::Result<()> {
    let credential = PathBuf::from(format!("{number}.credential"));
    let credential = NodeCredential::read(&credential, wall_clock())?;
    let link = QuicLink::bind(addresses[number], &credential, QuicSettings::default())?;
    let engine = LogKind::named(engine).context("there is no such engine")?;
    let settings = RaftSettings {
        node: node_id(number),
        store: RaftStore::on_disk(Path::new(&number.to_string()), Some(engine))?,
        timings: RaftTimings::patient(),
    };
    let raft = RaftNode::open(settings, link.clone(), Arc::new(SystemClock::start())).await?;
    link.serve(Arc::new(BareVoter(raft.clone())));
    if number == 0 && !raft.status().initialised {
        let voters = addresses.iter().enumerate();
        let voters = voters.map(|(number, address)| (node_id(number), address.to_string()));
        raft.initialize(voters.collect()).await?;
    }
    std::future::pending().await
}

struct BareVoter(RaftNode);

impl Handler for BareVoter {
    fn call(
        &self,
        from: Peer,
        lane: Lane,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move {
            if lane == Lane::Raft {
                return self.0.handle(from.node, request).await;
            }
            let response = match decode(&request).map_err(|error| Refused(error.to_string()))? {
                VoterRequest::Status => VoterResponse::Status(Box::new(self.0.status())),
                VoterRequest::Propose(command) => match self.0.propose(*command, PROPOSE_MAX).await
                {
                    Ok((_, reply)) => VoterResponse::Applied(reply),
                    Err(error) => VoterResponse::Failed(error.to_string()),
                },
            };
            Ok(encode(&response).into())
        })
    }
}
