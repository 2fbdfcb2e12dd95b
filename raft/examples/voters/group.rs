//! Three voter processes on loopback, and clients that call them over QUIC.

use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use riftmesh_base::time::wall_clock;
use riftmesh_base::{ClusterId, Millis, NodeId, Role, decode, encode};
use riftmesh_raft::{RaftRole, RaftStatus};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::roster::{self, NodeRecord};
use riftmesh_statemachine::{Body, Command as LogCommand, Reply};
use riftmesh_storage::LogKind;
use riftmesh_transport::{ClusterAuthority, Lane, Link, QuicLink, QuicSettings, Target};

use crate::voter::{Identity, Request, Response};

pub const VOTERS: usize = 3;
/// Connections that all callers of one process share.
pub const CONNECTIONS: usize = 8;
const CALL_MAX: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(2);
const READY_MAX: Duration = Duration::from_secs(60);

pub struct Group {
    directory: PathBuf,
    authority: PathBuf,
    addresses: Vec<SocketAddr>,
    engine: LogKind,
    voters: Vec<Option<Child>>,
    pub clients: Arc<Clients>,
}

/// The client connections that all callers share.
pub struct Clients {
    links: Vec<Arc<QuicLink>>,
    targets: Vec<Target>,
}

impl Group {
    /// Three fresh voters below `directory`, with a leader and at the newest level.
    pub async fn start(directory: &Path, engine: LogKind) -> Result<Self, Box<dyn Error>> {
        std::fs::create_dir_all(directory)?;
        let authority = directory.join("authority");
        let made = ClusterAuthority::create(ClusterId([7; 16]), wall_clock())?;
        made.write(&authority)?;
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let addresses: Vec<_> = free_ports(VOTERS).into_iter().map(local).collect();
        let links = (0..CONNECTIONS).map(|n| -> Result<_, Box<dyn Error>> {
            let node = NodeId(1_000 + n as u64);
            let credential = made.issue(
                node,
                Role::Voter,
                Millis::from_secs(24 * 3_600),
                wall_clock(),
            )?;
            let any = local(0);
            Ok(QuicLink::bind(any, &credential, QuicSettings::default())?)
        });
        let targets = addresses.iter().enumerate().map(|(n, address)| Target {
            node: Some(Identity::node(n)),
            address: *address,
        });
        let mut group = Self {
            directory: directory.to_owned(),
            authority,
            clients: Arc::new(Clients {
                links: links.collect::<Result<_, _>>()?,
                targets: targets.collect(),
            }),
            addresses,
            engine,
            voters: (0..VOTERS).map(|_| None).collect(),
        };
        for number in 0..VOTERS {
            group.spawn(number)?;
        }
        group.raise_level().await?;
        Ok(group)
    }

    /// Does what a node's leader does in a new cluster. The level decides the form of the entries, and so their cost.
    async fn raise_level(&self) -> Result<(), Box<dyn Error>> {
        let leader = self.leader().await?;
        let admissions = self.addresses.iter().enumerate().map(|(number, address)| {
            Body::AdmitNode(NodeRecord {
                id: Identity::node(number),
                name: format!("voter-{number}"),
                role: roster::Role::Voter,
                address: address.to_string(),
            })
        });
        let upgrades = (2..=LEVEL).map(|level| Body::UpgradeTo {
            level,
            advertised: (0..VOTERS).map(Identity::node).collect(),
        });
        for body in admissions.chain(upgrades) {
            self.clients.propose(0, leader, body).await?;
        }
        Ok(())
    }

    pub fn spawn(&mut self, number: usize) -> io::Result<()> {
        let identity = Identity {
            number,
            directory: self.directory_of(number),
            authority: self.authority.clone(),
            addresses: self.addresses.clone(),
            engine: self.engine,
        };
        let child = Command::new(std::env::current_exe()?)
            .args(identity.to_arguments())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        self.voters[number] = Some(child);
        Ok(())
    }

    pub fn directory_of(&self, number: usize) -> PathBuf {
        self.directory.join(number.to_string())
    }

    /// Sends SIGKILL to a voter and waits for it to exit.
    pub fn kill(&mut self, number: usize) -> io::Result<()> {
        if let Some(mut voter) = self.voters[number].take() {
            voter.kill()?;
            voter.wait()?;
        }
        Ok(())
    }

    /// Sends SIGKILL to all voters before waiting for any of them.
    pub fn kill_all(&mut self) -> io::Result<()> {
        for voter in self.voters.iter_mut().flatten() {
            voter.kill()?;
        }
        (0..VOTERS).try_for_each(|number| self.kill(number))
    }

    /// Waits for a leader with a confirmed quorum.
    pub async fn leader(&self) -> Result<usize, Box<dyn Error>> {
        let deadline = Instant::now() + READY_MAX;
        while Instant::now() < deadline {
            for number in 0..VOTERS {
                let status = self.clients.status(number).await;
                if status.is_some_and(|s| s.role == RaftRole::Leader && s.has_quorum) {
                    return Ok(number);
                }
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        Err("no leader".into())
    }

    /// Waits until all voters have applied what the leader has committed.
    pub async fn settled(&self) -> Result<usize, Box<dyn Error>> {
        let leader = self.leader().await?;
        let goal = self.clients.status(leader).await.and_then(|s| s.last_log);
        let deadline = Instant::now() + READY_MAX;
        for number in 0..VOTERS {
            loop {
                let status = self.clients.status(number).await;
                if status.is_some_and(|status| status.applied >= goal) {
                    break;
                }
                if Instant::now() > deadline {
                    return Err(format!("voter {number} does not catch up").into());
                }
                tokio::time::sleep(POLL_EVERY * 10).await;
            }
        }
        Ok(leader)
    }

    pub fn processes(&self) -> Vec<u32> {
        self.voters.iter().flatten().map(Child::id).collect()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for number in 0..VOTERS {
            self.kill(number).ok();
        }
    }
}

impl Clients {
    pub async fn ask(&self, caller: usize, to: usize, ask: &Request) -> Result<Response, String> {
        let link = &self.links[caller % self.links.len()];
        let call = link.call(self.targets[to], Lane::Client, encode(ask).into(), CALL_MAX);
        let answer = call.await.map_err(|e| e.to_string())?;
        decode(&answer).map_err(|e| e.to_string())
    }

    pub async fn propose(&self, caller: usize, to: usize, body: Body) -> Result<Reply, String> {
        let ask = Request::Propose(Box::new(LogCommand { origin: None, body }));
        match self.ask(caller, to, &ask).await? {
            Response::Applied(_, Reply::Refused(refusal)) => Err(refusal.to_string()),
            Response::Applied(_, reply) => Ok(reply),
            other => Err(format!("{other:?}")),
        }
    }

    /// Returns the status of voter `of` if every link reaches it. Trying all links also clears stale connections to a
    /// restarted voter.
    pub async fn status(&self, of: usize) -> Option<RaftStatus> {
        let ask = encode(&Request::Status);
        let short = Duration::from_millis(200);
        let mut answers = Vec::new();
        for link in &self.links {
            let call = link.call(self.targets[of], Lane::Client, ask.clone().into(), short);
            answers.push(call.await.ok());
        }
        let answers: Option<Vec<_>> = answers.into_iter().collect();
        match decode(&answers?.pop()?).ok()? {
            Response::Status(status) => Some(*status),
            _ => None,
        }
    }
}

/// Returns free ports below the range from which the kernel picks, so that no client takes one before its server.
pub fn free_ports(count: usize) -> Vec<u16> {
    let is_free = |port: &u16| {
        let address = (Ipv4Addr::LOCALHOST, *port);
        TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    let ports = rand::random_range(20_000..30_000)..u16::MAX;
    ports.filter(is_free).take(count).collect()
}

/// Returns the disk space allocated to all files under `directory`.
pub fn bytes_below(directory: &Path) -> io::Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let mut bytes = 0;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        bytes += if metadata.is_dir() {
            bytes_below(&entry.path())?
        } else {
            metadata.blocks() * 512
        };
    }
    Ok(bytes)
}
