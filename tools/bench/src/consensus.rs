//! The trials of three bare voters: their rate of commits, and the time without a commit when their leader is killed.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{ClusterId, Millis, NodeId, Role, decode, encode};
use riftmesh_raft::{RaftRole, RaftStatus};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::{Body, Command as LogCommand, Reply};
use riftmesh_transport::{ClusterAuthority, Lane, Link, QuicLink, QuicSettings, Target};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::servers::{Servers, free_ports, local, until};
use crate::voter::{VoterRequest, VoterResponse, node_id};
use crate::writers::{self, CONNECTIONS, VALUE};
use crate::{Figures, Plan, quantile};

const VOTERS: usize = 3;
const CALL_MAX: Duration = Duration::from_secs(5);
const STATUS_MAX: Duration = Duration::from_millis(200);
/// The writers at each voter while leaders are killed.
const FAILOVER_WRITERS: usize = 4;
/// The pause of a writer whose voter does not lead.
const RETRY_DELAY: Duration = Duration::from_millis(5);
const FAILOVER_MAX: Duration = Duration::from_secs(60);

/// The connections that all callers share.
struct VoterClient {
    links: Vec<Arc<QuicLink>>,
    voters: Vec<Target>,
}

impl VoterClient {
    async fn ask(
        &self,
        caller: usize,
        voter: usize,
        request: &VoterRequest,
        limit: Duration,
    ) -> anyhow::Result<VoterResponse> {
        let (link, request) = (&self.links[caller % CONNECTIONS], encode(request).into());
        let answer = link.call(self.voters[voter], Lane::Client, request, limit);
        Ok(decode(&answer.await?)?)
    }

    async fn propose(&self, caller: usize, voter: usize, body: Body) -> anyhow::Result<()> {
        let request = VoterRequest::Propose(Box::new(LogCommand { origin: None, body }));
        match self.ask(caller, voter, &request, CALL_MAX).await? {
            VoterResponse::Applied(reply) if !matches!(reply, Reply::Refused(_)) => Ok(()),
            other => bail!("a command was answered with {other:?}"),
        }
    }

    async fn write(&self, caller: usize, voter: usize) -> anyhow::Result<()> {
        let write = SettingWrite {
            key: writers::key(caller),
            value: Some(VALUE.to_owned()),
            expected: Expected::Any,
            author: "bench".to_owned(),
            guard: None,
        };
        self.propose(caller, voter, Body::WriteSetting(write)).await
    }

    /// Asks over every connection, which replaces those to a voter that has restarted.
    async fn status(&self, voter: usize) -> anyhow::Result<RaftStatus> {
        let mut status = None;
        for caller in 0..CONNECTIONS {
            let answer = self.ask(caller, voter, &VoterRequest::Status, STATUS_MAX);
            if let VoterResponse::Status(answer) = answer.await? {
                status = Some(*answer);
            }
        }
        status.context("a voter gives no status")
    }

    /// Waits for a leader with a quorum, and until all voters have applied the log that it had then.
    async fn settled_leader(&self) -> anyhow::Result<usize> {
        let leads = async || {
            for voter in 0..VOTERS {
                let status = self.status(voter).await?;
                if status.role == RaftRole::Leader && status.has_quorum {
                    return Ok((voter, status.last_log));
                }
            }
            bail!("no voter leads")
        };
        let (leader, goal) = until("a leader", leads).await?;
        for voter in 0..VOTERS {
            let has_applied = async || {
                ensure!(self.status(voter).await?.applied >= goal, "it lags");
                Ok(())
            };
            until("a voter's log", has_applied).await?;
        }
        Ok(leader)
    }
}

fn voter_command(plan: &Plan, client: &VoterClient, number: usize) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["voter", &number.to_string(), &plan.engine]);
    command.args(client.voters.iter().map(|voter| voter.address.to_string()));
    Ok(command)
}

/// Starts the voters, and raises their level as a node's leader would.
async fn start(plan: &Plan, folder: &Path) -> anyhow::Result<(Servers, Arc<VoterClient>)> {
    let authority = ClusterAuthority::create(ClusterId(rand::random()), wall_clock())?;
    let issue = |node| authority.issue(node, Role::Voter, Millis::from_secs(86_400), wall_clock());
    let mut links = Vec::new();
    for _ in 0..CONNECTIONS {
        let (credential, settings) = (issue(NodeId(rand::random()))?, QuicSettings::default());
        links.push(QuicLink::bind(local(0), &credential, settings)?);
    }
    let voters = free_ports(VOTERS).into_iter().enumerate();
    let voters = voters.map(|(number, port)| Target {
        node: Some(node_id(number)),
        address: local(port),
    });
    let voters = voters.collect();
    let client = Arc::new(VoterClient { links, voters });
    let mut servers = Servers::default();
    for number in 0..VOTERS {
        // A restarted voter needs the same key to reset its peers' old connections.
        issue(node_id(number))?.write(&folder.join(format!("{number}.credential")))?;
        servers.start(&mut voter_command(plan, &client, number)?, folder)?;
    }
    let leader = client.settled_leader().await?;
    let admissions = client.voters.iter().enumerate().map(|(number, voter)| {
        Body::AdmitNode(NodeRecord {
            id: node_id(number),
            name: format!("v{number}"),
            role: Role::Voter,
            address: voter.address.to_string(),
        })
    });
    let upgrades = (2..=LEVEL).map(|level| Body::UpgradeTo {
        level,
        advertised: (0..VOTERS).map(node_id).collect(),
    });
    for body in admissions.chain(upgrades) {
        client.propose(0, leader, body).await?;
    }
    Ok((servers, client))
}

pub async fn commits(plan: &Plan, callers: u16, folder: &Path) -> anyhow::Result<Figures> {
    let (_servers, client) = start(plan, folder).await?;
    let leader = client.settled_leader().await?;
    writers::measure(callers, plan.length(), move |caller| {
        let client = Arc::clone(&client);
        async move { client.write(caller, leader).await }
    })
    .await
}

/// Kills the leader again and again, while callers write at every voter. Each time runs from a kill to the commit of a
/// write that was sent after it.
pub async fn failover(plan: &Plan, folder: &Path) -> anyhow::Result<Figures> {
    let (mut servers, client) = start(plan, folder).await?;
    // This holds the time at which the latest of the committed writes was sent.
    let (committed, mut latest) = watch::channel(Instant::now());
    let mut writers = JoinSet::new();
    for caller in 0..VOTERS * FAILOVER_WRITERS {
        let (client, committed) = (Arc::clone(&client), committed.clone());
        writers.spawn(async move {
            while !committed.is_closed() {
                let sent = Instant::now();
                match client.write(caller, caller % VOTERS).await {
                    Ok(()) => committed.send_modify(|latest| *latest = sent.max(*latest)),
                    Err(_) => sleep(RETRY_DELAY).await,
                }
            }
        });
    }
    let mut times = Vec::new();
    for _ in 0..plan.kills {
        let leader = client.settled_leader().await?;
        sleep(Duration::from_millis(300)).await;
        let begin = Instant::now();
        servers.kill(leader);
        let dead = Instant::now();
        timeout(FAILOVER_MAX, latest.wait_for(|sent| *sent > dead)).await??;
        times.push(begin.elapsed().as_secs_f64() * 1e3);
        servers.restart(leader, &mut voter_command(plan, &client, leader)?, folder)?;
    }
    Ok(Figures::from([
        ("failover_max_ms", times.iter().copied().fold(0.0, f64::max)),
        ("failover_p50_ms", quantile(times, 0.5)),
    ]))
}
