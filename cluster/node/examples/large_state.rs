//! Writes the credential and the only voter's data directory of a very large cluster, for `tools/bench/dashboard.py`.
//!
//! It has 1,000 workers that run two jobs each, 200,000 jobs less some room for the planner's, and twelve
//! configurations with 500 networks and a full curve each.
//!
//! `cargo run -p riftmesh-node --example large_state -- FOLDER`

#[path = "questions/history.rs"]
mod history;

use std::path::PathBuf;

use anyhow::Context;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{NodeId, Role, SessionId};
use riftmesh_raft::{RaftStore, recovery};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::bounds::JOBS_LIVE_MAX_BELOW_LEVEL_9;
use riftmesh_statemachine::curves::CurveSample;
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::terms::Offer;
use riftmesh_storage::DataDir;
use riftmesh_transport::ClusterAuthority;

const WORKERS: u64 = 1_000;
const SLOTS: u16 = 2;
const CURVE_POINTS: u32 = 512;
/// The planner wants a self-play job for each slot, and some more.
const PLANNER_ROOM: usize = 2_560;
const VOTER: NodeId = NodeId(1);
/// Nothing can be reached at port 0.
const NOWHERE: &str = "127.0.0.1:0";

fn main() -> anyhow::Result<()> {
    let folder = PathBuf::from(std::env::args_os().nth(1).context("name a folder")?);
    anyhow::ensure!(!folder.exists(), "{} exists already", folder.display());
    std::fs::create_dir_all(&folder)?;
    let names = ["hex8", "square8", "square19", "hexagonal"]
        .map(|board| [2, 3, 4].map(|players| format!("{board}_{players}p")));
    let names: Vec<_> = names.iter().flatten().map(String::as_str).collect();
    let mut further = vec![admit(VOTER, "leader".to_owned(), Role::Voter)];
    further.extend((1..=WORKERS).flat_map(worker));
    further.extend((2..=LEVEL).map(|level| Body::UpgradeTo {
        level,
        advertised: vec![VOTER],
    }));
    for number in 1..=CURVE_POINTS {
        for name in &names {
            further.push(Body::Data {
                configuration: name.parse()?,
                verb: DataVerb::Record(Box::new(sample(number))),
            });
        }
    }
    let saved = history::saved(&names, JOBS_LIVE_MAX_BELOW_LEVEL_9 - PLANNER_ROOM, further)?;
    // `snapshot restore` would end the workers' sessions.
    let mut home = DataDir::begin(&folder.join("voter"), VOTER)?;
    home.join_cluster(history::CLUSTER)?;
    let store = RaftStore::on_disk(&home.raft(), None)?;
    recovery::restore(
        &store,
        &saved.snapshot,
        0,
        VOTER,
        NOWHERE.to_owned(),
        1,
        wall_clock(),
    )?;
    home.finish()?;
    ClusterAuthority::create(history::CLUSTER, wall_clock())?.write(&folder.join("credential"))?;
    Ok(())
}

fn admit(id: NodeId, name: String, role: Role) -> Body {
    Body::AdmitNode(NodeRecord {
        id,
        name,
        role,
        address: NOWHERE.to_owned(),
    })
}

/// Admits a worker and fills its slots. Sessions are numbered in the order of their opening.
fn worker(number: u64) -> [Body; 3] {
    let node = NodeId(VOTER.0 + number);
    let offer = Offer {
        slots: SLOTS,
        ..Offer::default()
    };
    [
        admit(node, format!("w{number}"), Role::Worker),
        Body::OpenSession {
            node,
            generation: 1,
            offer,
        },
        Body::Claim {
            session: SessionId(number),
            kinds: vec![JobKind::Evaluate],
            jobs_max: SLOTS,
            ahead: Default::default(),
        },
    ]
}

fn sample(number: u32) -> CurveSample {
    CurveSample {
        model: Some(number),
        steps: 600 * u64::from(number),
        losses: [Some(3_000_000 - 1_000 * number); 4],
        champion: Some(number - (number - 1) % 10),
        rating: Some((2_000 * i64::from(number), 25_000)),
        against_random: (90, 94),
        against_heuristic: (u64::from(number) / 6, 94),
        ..CurveSample::default()
    }
}
