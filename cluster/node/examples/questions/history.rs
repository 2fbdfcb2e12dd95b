//! Builds a large replicated state by proposing commands to a single in-memory voter.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::{BlobHash, ClusterId, ConfigurationName, NodeId, Seed, SystemClock};
use riftmesh_raft::snapshot_file::SnapshotFile;
use riftmesh_raft::{RaftNode, RaftSettings, RaftStore, RaftTimings};
use riftmesh_statemachine::job::{JobKind, JobSpec, MatchRecord, ModelRecord, Player};
use riftmesh_statemachine::note::Note;
use riftmesh_statemachine::{Body, Command, Reply};
use riftmesh_transport::memory::MemoryNetwork;

pub const CLUSTER: ClusterId = ClusterId([7; 16]);
const NETWORKS: u32 = 500;
const SIMULATIONS: u32 = 16;
const DEADLINE: Duration = Duration::from_secs(60);
const TOGETHER: usize = 200;

/// Returns a state with networks in each of `configurations`, with about this many `jobs`, and with what the commands
/// `further` add, as a snapshot that a cluster can be restored from.
pub fn saved(
    configurations: &[&str],
    jobs: usize,
    further: Vec<Body>,
) -> anyhow::Result<SnapshotFile> {
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let (node, address) = (NodeId(1), SocketAddr::from((Ipv4Addr::LOCALHOST, 1)));
        let network = MemoryNetwork::new(Seed(1));
        let settings = RaftSettings {
            node,
            store: RaftStore::in_memory(),
            timings: RaftTimings::default(),
        };
        let clock = Arc::new(SystemClock::start());
        let raft = RaftNode::open(settings, network.link(node, address), clock).await?;
        raft.initialize(BTreeMap::from([(node, address.to_string())]))
            .await?;
        while !raft.status().leads() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let found = Body::FoundCluster { cluster: CLUSTER };
        enter(&raft, vec![found]).await?;
        for name in configurations {
            let name: ConfigurationName = name.parse()?;
            let networks = (0..NETWORKS).map(|number| register(&name, number));
            enter(&raft, networks.collect()).await?;
            let matches = (0..NETWORKS).flat_map(|number| matches(&name, number));
            enter(&raft, matches.collect()).await?;
            enter(&raft, vec![promote(&name)]).await?;
            // Reject all networks but the champion, so that the scheduler has no candidates to evaluate.
            let judged = (1..NETWORKS).map(|number| Body::RejectModel {
                configuration: name.clone(),
                model: network_of(&name, number),
                reason: Note::Text("-98 Elo after 97 games (35-62), SPRT -3.21 of 2.94".to_owned()),
            });
            enter(&raft, judged.collect()).await?;
        }
        let name: ConfigurationName = configurations[0].parse()?;
        let job = JobSpec::plain(JobKind::Evaluate, name, "{}");
        let submissions = (0..jobs.div_ceil(SUBMIT_JOBS_MAX))
            .map(|_| Body::submit(vec![job.clone(); SUBMIT_JOBS_MAX]));
        enter(&raft, submissions.collect()).await?;
        enter(&raft, further).await?;
        raft.snapshot(DEADLINE).await?;
        let saved = raft.saved().await?;
        raft.halt().await;
        Ok(saved)
    })
}

async fn enter(raft: &RaftNode, bodies: Vec<Body>) -> anyhow::Result<()> {
    // An upgrade can change the form of entries, and commands that are under way in the old form are then turned away.
    let levels = bodies.split_inclusive(|body| matches!(body, Body::UpgradeTo { .. }));
    for some in levels.flat_map(|level| level.chunks(TOGETHER)) {
        let proposals = some.iter().map(|body| {
            let body = body.clone();
            raft.propose(Command { origin: None, body }, DEADLINE)
        });
        for outcome in join_all(proposals).await {
            let (_, reply) = outcome?;
            ensure!(!matches!(reply, Reply::Refused(_)), "{reply}");
        }
    }
    Ok(())
}

fn network_of(name: &ConfigurationName, number: u32) -> BlobHash {
    BlobHash::of(format!("{name}/{number}").as_bytes())
}

fn player(name: &ConfigurationName, number: u32) -> Player {
    Player::Model {
        model: network_of(name, number),
        simulations: SIMULATIONS,
    }
}

fn register(name: &ConfigurationName, number: u32) -> Body {
    Body::RegisterModel {
        configuration: name.clone(),
        model: ModelRecord {
            hash: network_of(name, number),
            bytes: 1 << 20,
            manifest: BlobHash::of(format!("{name}/{number}/manifest").as_bytes()),
            parent: number.checked_sub(1).map(|parent| network_of(name, parent)),
            shape: "tiny".to_owned(),
            rows: u64::from(number) * 12_000,
            steps: u64::from(number) * 600,
            holder: NodeId(99),
        },
    }
}

/// Returns match results against the untrained network, random play, the parent and an older network. Later networks
/// win more often.
fn matches(name: &ConfigurationName, number: u32) -> Vec<Body> {
    let untrained = Player::Untrained {
        simulations: SIMULATIONS,
    };
    let older = [1, 20].map(|back| Some(player(name, number.checked_sub(back)?)));
    let wins = [70 + number % 20, 78, 21 + number % 5, 26 + number % 9];
    let opponents = [Some(untrained), Some(Player::Random)]
        .into_iter()
        .chain(older);
    let played = opponents.zip(wins).filter_map(|(opponent, wins)| {
        let opponent = opponent?;
        let games = if wins > 40 { 94 } else { 40 };
        Some(Body::ReportMatch {
            id: BlobHash::of(format!("{name}/{number}/{opponent}").as_bytes()),
            configuration: name.clone(),
            result: MatchRecord {
                candidate: player(name, number),
                opponent,
                wins,
                losses: games - wins,
                openings: Default::default(),
            },
        })
    });
    played.collect()
}

/// Promotes the first network, which has beaten the untrained one.
fn promote(name: &ConfigurationName) -> Body {
    Body::Promote {
        configuration: name.clone(),
        model: network_of(name, 0),
        expected: None,
    }
}
