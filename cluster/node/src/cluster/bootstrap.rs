//! Cluster bootstrap. Voters poll the seeds until all agree on the initial voters, then one of them initializes Raft.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::mutex::Mutex;
use riftmesh_base::{ClusterId, NodeId};
use riftmesh_raft::{BootstrapDecision, RaftNode, SeedFact, decide_bootstrap};
use riftmesh_transport::link::{Lane, SharedLink, Target};
use tokio::time::{Instant, sleep};

use crate::peers::protocol::{Request, Response, call};
use crate::runtime::config::NodeConfig;
use crate::runtime::config::hosts::{HostList, SHORT_TTL};
use crate::runtime::config::reach::NodeAddresses;

const ROUND: Duration = Duration::from_millis(300);
const CALL: Duration = Duration::from_millis(1_000);
/// Introductions expire after this time.
const FRESH: Duration = Duration::from_secs(3);
/// The node exits if a disagreement lasts this long, because an operator has to resolve it.
const DISAGREE_MAX: Duration = Duration::from_secs(10);

pub struct Introductions {
    node: NodeId,
    address: String,
    expect: Option<u16>,
    hosts: HostList,
    /// The addresses that are known to reach this node.
    own_addresses: Mutex<Vec<SocketAddr>>,
    cluster: ClusterId,
    heard: Mutex<BTreeMap<NodeId, (Instant, SeedFact)>>,
}

impl Introductions {
    pub fn new(
        node: NodeId,
        config: &NodeConfig,
        reach: &NodeAddresses,
        cluster: ClusterId,
    ) -> Self {
        Self {
            node,
            address: reach.address.to_string(),
            expect: config.bootstrap_expect,
            hosts: config.seeds.clone(),
            own_addresses: Mutex::new([&[reach.address], &reach.advertised[..]].concat()),
            cluster,
            heard: Mutex::new(BTreeMap::new()),
        }
    }

    pub fn own(&self, raft: &RaftNode) -> SeedFact {
        let status = raft.status();
        let heard = self.fresh().into_iter().map(|fact| fact.node);
        SeedFact {
            node: self.node,
            address: self.address.clone(),
            expect: self.expect,
            seeds: self.hosts.hosts().iter().map(ToString::to_string).collect(),
            cluster: Some(self.cluster),
            voters: crate::peers::voters(&status).into_iter().collect(),
            has_data: status.initialised,
            heard: heard.chain([self.node]).collect(),
        }
    }

    pub fn decide(&self, raft: &RaftNode) -> BootstrapDecision {
        decide_bootstrap(&self.own(raft), &self.fresh())
    }

    fn fresh(&self) -> Vec<SeedFact> {
        let mut heard = self.heard.lock();
        heard.retain(|_, (at, _)| at.elapsed() < FRESH);
        heard.values().map(|(_, fact)| fact.clone()).collect()
    }
}

/// Exchanges introductions with the seeds until this node belongs to a cluster. Fails if the nodes keep disagreeing
/// about the cluster to form.
pub async fn join(
    raft: &RaftNode,
    link: &SharedLink,
    known: &Arc<Introductions>,
) -> anyhow::Result<()> {
    let mut disagreeing: Option<Instant> = None;
    let mut last_logged = String::new();
    loop {
        let decision = known.decide(raft);
        if last_logged != decision.to_string() {
            last_logged = decision.to_string();
            tracing::info!("{last_logged}");
        }
        match decision {
            BootstrapDecision::Join => return Ok(()),
            BootstrapDecision::Initialise(voters) => {
                if let Err(error) = raft.initialize(voters).await {
                    tracing::warn!(%error, "cannot initialize Raft");
                }
            }
            BootstrapDecision::Wait(_) => disagreeing = None,
            BootstrapDecision::Error(reason) => {
                let since = *disagreeing.get_or_insert_with(Instant::now);
                anyhow::ensure!(since.elapsed() < DISAGREE_MAX, "{reason}");
            }
        }
        ask_all(raft, link, known).await;
        sleep(ROUND).await;
    }
}

async fn ask_all(raft: &RaftNode, link: &SharedLink, known: &Introductions) {
    let request = call::encode(&Request::Introduce);
    let own = known.own_addresses.lock().clone();
    let seeds = known.hosts.fresh(SHORT_TTL).await.into_iter();
    let others: Vec<_> = seeds.filter(|seed| !own.contains(seed)).collect();
    let calls = others.iter().map(|seed| {
        let target = Target::any_node_at(*seed);
        link.call(target, Lane::Client, request.clone(), CALL)
    });
    let answers = futures::future::join_all(calls).await;
    for (seed, answer) in others.into_iter().zip(answers) {
        let Ok(answer) = answer else { continue };
        match call::decode_response(&answer) {
            // The seed is this node. It may not know all of its own addresses, for example with `--listen 0.0.0.0`.
            Ok(Response::Introduction(fact))
                if fact.node == known.node && raft.answers_at(seed).await =>
            {
                known.own_addresses.lock().push(seed);
            }
            Ok(Response::Introduction(fact)) => {
                known.heard.lock().insert(fact.node, (Instant::now(), fact));
            }
            Ok(other) => tracing::debug!(?other, "unexpected answer to an introduction"),
            Err(error) => tracing::warn!(%error, "malformed response from a seed"),
        }
    }
}
