//! Three voters of the shipped program, and real worker agents in this process. The agents do not gossip.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use riftmesh_api::answers::{LeaderAnswer, MemberAnswer, StatusAnswer};
use riftmesh_api::client::ApiClient;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{ClusterId, Millis, NodeId, Role};
use riftmesh_node::peers::client::{NodeClient, VoterDirectory, deadlines};
use riftmesh_node::peers::protocol::{Request, Response};
use riftmesh_node::worker::executor::{JobExecutor, StartedJob};
use riftmesh_node::worker::{AgentConfig, WorkerAgent, WorkerDevices};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_transport::link::BoxFuture;
use riftmesh_transport::{ClusterAuthority, QuicLink, QuicSettings, Target};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::Plan;
use crate::flow::Flow;
use crate::servers::{Servers, free_ports, local, until};

pub const TASK: &str = "empty";
/// The agents that start together. They share one thread, on which more handshakes would time out and be repeated.
const STARTING_MAX: u16 = 40;

pub struct BenchCluster {
    pub servers: Servers,
    authority: ClusterAuthority,
    voters: Vec<Target>,
}

struct FixedVoters(Vec<Target>);

impl VoterDirectory for FixedVoters {
    fn voters(&self) -> Vec<Target> {
        self.0.clone()
    }
}

/// Counts each job and completes it at once, without a process.
struct InProcess(Arc<Flow>);

impl JobExecutor for InProcess {
    fn offer(&self, abilities: &mut Abilities) {
        abilities.tasks.insert(TASK.to_owned());
    }

    fn run(&self, started: StartedJob) -> BoxFuture<'static, Body> {
        let (job, token) = (started.granted.grant.job, started.granted.grant.token);
        self.0.count_run();
        Box::pin(std::future::ready(Body::complete(job, token, Vec::new())))
    }
}

impl BenchCluster {
    pub async fn start(plan: &Plan, folder: &Path) -> anyhow::Result<Self> {
        let beside = std::env::current_exe()?.with_file_name("riftmesh");
        let program = std::path::absolute(plan.program.as_ref().unwrap_or(&beside))?;
        let authority = ClusterAuthority::create(ClusterId(rand::random()), wall_clock())?;
        authority.write(&folder.join("credential"))?;
        let voters = free_ports(3)
            .into_iter()
            .map(|port| Target::any_node_at(local(port)));
        let mut cluster = Self {
            servers: Servers::default(),
            authority,
            voters: voters.collect(),
        };
        let (addresses, engine) = (cluster.addresses(), &plan.engine);
        let seeds = addresses.join(",");
        for (number, address) in addresses.iter().enumerate() {
            let line = format!(
                "node run --name v{number} --dir v{number} --credential credential --listen {address} \
                 --http {address} --seeds {seeds} --bootstrap-expect 3 --log-engine {engine}"
            );
            cluster
                .servers
                .start(Command::new(&program).args(line.split(' ')), folder)?;
        }
        let client = cluster.user()?;
        for voter in &mut cluster.voters {
            let ask = || client.ask_one(*voter, &Request::Level, deadlines::QUERY);
            let founded = async || match ask().await {
                Some(Response::Level {
                    node, at: LEVEL, ..
                }) => Ok(node),
                other => bail!("a voter answers {other:?}"),
            };
            voter.node = Some(until("the cluster", founded).await?);
        }
        Ok(cluster)
    }

    fn addresses(&self) -> Vec<String> {
        Vec::from_iter(self.voters.iter().map(|voter| voter.address.to_string()))
    }

    /// Returns a client with the rights of a voter that passes on orders, and a connection of its own.
    pub fn user(&self) -> anyhow::Result<NodeClient> {
        self.client(NodeId(rand::random()), Role::Voter)
    }

    fn client(&self, node: NodeId, role: Role) -> anyhow::Result<NodeClient> {
        let lifetime = Millis::from_secs(2 * 86_400);
        let credential = self.authority.issue(node, role, lifetime, wall_clock())?;
        let link = QuicLink::bind(local(0), &credential, QuicSettings::default())?;
        let voters = Arc::new(FixedVoters(self.voters.clone()));
        Ok(NodeClient::new(link, voters, None, rand::random()))
    }

    /// Starts agents, and waits for their sessions.
    pub async fn add_workers(
        &self,
        count: u16,
        slots: u16,
        flow: &Arc<Flow>,
    ) -> anyhow::Result<()> {
        for number in 0..count {
            let id = NodeId(rand::random());
            let config = AgentConfig {
                record: NodeRecord {
                    id,
                    name: format!("w{number}"),
                    role: Role::Worker,
                    address: local(0).to_string(),
                },
                generation: 1,
                slots,
                kinds: Vec::new(),
                gpu_memory_mib: 0,
                memory_mib: 0,
                labels: BTreeSet::new(),
                cuda: false,
                devices: Arc::new(WorkerDevices::new(&[])),
                save_within: Duration::ZERO,
            };
            let client = self.client(id, Role::Worker)?;
            let agent = WorkerAgent::new(config, client, InProcess(Arc::clone(flow)));
            tokio::spawn(agent.run(CancellationToken::new()));
            // Real machines do not send their keep-alives in step.
            sleep(Duration::from_millis(2)).await;
            if (number + 1) % STARTING_MAX == 0 {
                self.wait_for_sessions(number + 1, slots).await?;
            }
        }
        self.wait_for_sessions(count, slots).await
    }

    async fn wait_for_sessions(&self, count: u16, slots: u16) -> anyhow::Result<()> {
        let all_open = async || {
            let client = ApiClient::new(&self.addresses());
            let status = spawn_blocking(move || client.get::<StatusAnswer>("/v1/status")).await??;
            let open = status.answer.slots / u32::from(slots);
            ensure!(open == u32::from(count), "{open} of {count} are open");
            Ok(())
        };
        until("the sessions", all_open).await
    }

    /// Waits until the voters have recorded `jobs` completions. A worker only sees that a job starts.
    pub async fn wait_for_completions(&self, jobs: u64) -> anyhow::Result<()> {
        let all_done = async || {
            let client = ApiClient::new(&self.addresses());
            let members = spawn_blocking(move || client.get::<Vec<MemberAnswer>>("/v1/members"));
            let members = members.await??.answer.into_iter();
            let done: u64 = members.filter_map(|member| Some(member.work?.done)).sum();
            ensure!(done == jobs, "{done} of {jobs} jobs are done");
            Ok(())
        };
        until("the completions", all_done).await
    }

    pub async fn term(&self) -> anyhow::Result<u64> {
        let client = ApiClient::new(&self.addresses());
        let leader = spawn_blocking(move || client.get::<LeaderAnswer>("/v1/leader")).await??;
        Ok(leader.answer.term)
    }
}
