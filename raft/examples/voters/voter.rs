//! A minimal voter process: Raft with a log on disk and a QUIC endpoint.

use std::error::Error;
use std::io::Read;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, LogIndex, Millis, NodeId, Role, SystemClock, decode, encode};
use riftmesh_raft::{
    ProposeError, RaftNode, RaftSettings, RaftStatus, RaftStore, RaftTimings, ReadError,
};
use riftmesh_statemachine::query::JobFilter;
use riftmesh_statemachine::{Command, Reply};
use riftmesh_storage::{LogEngine, LogKind};
use riftmesh_transport::{
    BoxFuture, ClusterAuthority, Handler, Lane, Link, NodeCredential, Peer, QuicLink, QuicSettings,
    Refused,
};
use serde::{Deserialize, Serialize};

/// A command waits this long for its commit, as in a node.
const PROPOSE_MAX: Duration = Duration::from_secs(2);
const READ_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    Propose(Box<Command>),
    /// A linearizable read of a setting.
    Read(String),
    Status,
    /// Asks for the sizes of the state and the log.
    Held,
    /// Asks for all job payloads with this prefix, and the hash of the state.
    Payloads(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    Applied(LogIndex, Reply),
    Value(Option<String>),
    Status(Box<RaftStatus>),
    /// The sizes in bytes of the encoded state and of the log's entries.
    Held(u64, u64),
    Payloads(LogIndex, BlobHash, Vec<String>),
    /// Not executed, because this voter is not the leader or knows no leader.
    NotHere,
    Failed(String),
}

/// The configuration of a voter process, passed as command-line arguments.
#[derive(Debug, Clone)]
pub struct Identity {
    pub number: usize,
    pub directory: PathBuf,
    pub authority: PathBuf,
    pub addresses: Vec<SocketAddr>,
    pub engine: LogKind,
}

impl Identity {
    pub fn to_arguments(&self) -> Vec<String> {
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        vec![
            "voter".to_owned(),
            self.number.to_string(),
            self.directory.display().to_string(),
            self.authority.display().to_string(),
            addresses.join(","),
            self.engine.name().to_owned(),
        ]
    }

    pub fn from_arguments(arguments: &[String]) -> Result<Self, Box<dyn Error>> {
        let [_, number, directory, authority, addresses, engine] = arguments else {
            return Err("voter NUMBER DIRECTORY AUTHORITY ADDRESS,ADDRESS,... ENGINE".into());
        };
        let addresses: Result<_, _> = addresses.split(',').map(str::parse).collect();
        Ok(Self {
            number: number.parse()?,
            directory: directory.into(),
            authority: authority.into(),
            addresses: addresses?,
            engine: LogKind::named(engine).ok_or("there is no such engine")?,
        })
    }

    pub fn node(number: usize) -> NodeId {
        NodeId(number as u64 + 1)
    }
}

/// Runs a voter until its stdin closes.
pub async fn run(identity: Identity) -> Result<(), Box<dyn Error>> {
    let node = Identity::node(identity.number);
    let credential = credential(&identity)?;
    let address = identity.addresses[identity.number];
    let link = QuicLink::bind(address, &credential, QuicSettings::default())?;
    let settings = RaftSettings {
        node,
        store: RaftStore::on_disk(&identity.directory, Some(identity.engine))?,
        timings: RaftTimings::patient(),
    };
    let log = Arc::clone(&settings.store.log);
    let raft = RaftNode::open(settings, link.clone(), Arc::new(SystemClock::start())).await?;
    link.serve(Arc::new(Serve(raft.clone(), log)));
    if identity.number == 0 && !raft.status().initialised {
        let voters = identity.addresses.iter().enumerate();
        let voters = voters.map(|(n, address)| (Identity::node(n), address.to_string()));
        raft.initialize(voters.collect()).await?;
    }
    stdin_closed().await;
    Ok(())
}

/// Loads or creates the voter's credential. It is stored, as a node's is, because a restarted voter needs the same key
/// to reset its peers' stale connections.
fn credential(identity: &Identity) -> Result<NodeCredential, Box<dyn Error>> {
    let kept = identity.directory.with_extension("credential");
    if !kept.exists() {
        let authority = ClusterAuthority::read(&identity.authority)?;
        let lasting = Millis::from_secs(24 * 3_600);
        let node = Identity::node(identity.number);
        let issued = authority.issue(node, Role::Voter, lasting, wall_clock())?;
        issued.write(&kept)?;
    }
    Ok(NodeCredential::read(&kept, wall_clock())?)
}

/// Waits until stdin closes. Uses a plain thread, because tokio's stdin would keep the process from exiting.
async fn stdin_closed() {
    let (closed, on_close) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        while let Ok(1..) = std::io::stdin().lock().read(&mut [0; 64]) {}
        closed.send(()).ok();
    });
    on_close.await.ok();
}

struct Serve(RaftNode, Arc<dyn LogEngine>);

impl Handler for Serve {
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
            let ask = decode(&request).map_err(|e| Refused(e.to_string()))?;
            Ok(encode(&self.answer(ask).await).into())
        })
    }
    fn datagram(&self, _: Peer, _: Bytes) {}
    fn blob(&self, _: Peer, _: BlobHash) -> Option<PathBuf> {
        None
    }
}

impl Serve {
    async fn answer(&self, ask: Request) -> Response {
        match ask {
            Request::Propose(command) => match self.0.propose(*command, PROPOSE_MAX).await {
                Ok((index, reply)) => Response::Applied(index, reply),
                Err(ProposeError::NotLeader { .. }) => Response::NotHere,
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::Read(key) => match self.0.linearizable(READ_MAX).await {
                Ok(_) => Response::Value(
                    self.0
                        .read(|_, state| state.setting(&key).map(|setting| setting.value.clone())),
                ),
                Err(ReadError::NoLeader) => Response::NotHere,
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::Status => Response::Status(Box::new(self.0.status())),
            Request::Held => match self.1.read(0, u64::MAX, usize::MAX) {
                Ok(entries) => {
                    let log: usize = entries.iter().map(|(_, bytes)| bytes.len()).sum();
                    let state = self.0.read(|_, state| state.snapshot().len());
                    Response::Held(state as u64, log as u64)
                }
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::Payloads(prefix) => self.0.read(|index, state| {
                let all = JobFilter {
                    limit: usize::MAX,
                    ..JobFilter::default()
                };
                let jobs = state.jobs(&all).into_iter();
                let payloads = jobs.map(|job| &job.spec.payload);
                let wanted = payloads.filter(|payload| payload.starts_with(&prefix));
                Response::Payloads(
                    index,
                    state.hash(),
                    wanted.map(ToString::to_string).collect(),
                )
            }),
        }
    }
}
