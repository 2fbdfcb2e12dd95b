//! Tests of how real agents enter the roster.

use std::sync::Arc;

use riftmesh_base::NodeId;
use riftmesh_base::limits::KEEPALIVE_EVERY;
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::roster::{NodeRecord, Role};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::keep_alives::Stepping;
use super::{Machines, SOON, address};
use crate::worker::{AgentConfig, WorkerAgent, WorkerDevices};

const WORKER: NodeId = NodeId(9);

/// The settings of a worker with one slot, whose name and address tell its generation.
pub fn agent_config(generation: u64) -> AgentConfig {
    AgentConfig {
        record: NodeRecord {
            id: WORKER,
            name: format!("w{generation}"),
            role: Role::Worker,
            address: address(8 + generation).to_string(),
        },
        generation,
        slots: 1,
        kinds: JobKind::ALL.to_vec(),
        gpu_memory_mib: 0,
        memory_mib: 0,
        labels: [].into(),
        cuda: false,
        devices: Arc::new(WorkerDevices::new(&[])),
        save_within: SOON,
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_process_leaves_the_record_of_its_successor() {
    let (machines, _) = Machines::serving().await;
    for (generation, newest) in [(2, 2), (3, 3), (1, 3)] {
        let client = machines.client(8 + generation);
        let agent = WorkerAgent::new(agent_config(generation), client, Stepping);
        tokio::spawn(agent.run(CancellationToken::new()));
        sleep(3 * KEEPALIVE_EVERY.duration()).await;
        let raft = machines.raft(1);
        let entry = raft.read(|_, state| state.node(WORKER).cloned()).unwrap();
        assert!(entry.session.is_some());
        assert_eq!(entry.record, agent_config(newest).record);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_admission_leaves_no_session_open() {
    let (machines, _) = Machines::serving().await;
    let mut refused = agent_config(2);
    refused.record.name = "w".repeat(1_000);
    for config in [agent_config(1), refused] {
        let generation = config.generation;
        let agent = WorkerAgent::new(config, machines.client(8 + generation), Stepping);
        let stop = CancellationToken::new();
        let running = tokio::spawn(agent.run(stop.clone()));
        sleep(KEEPALIVE_EVERY.duration()).await;
        stop.cancel();
        running.await.unwrap().unwrap();
        sleep(KEEPALIVE_EVERY.duration()).await;
        let raft = machines.raft(1);
        let entry = raft.read(|_, state| state.node(WORKER).cloned()).unwrap();
        assert_eq!((entry.generation, entry.session), (generation, None));
    }
}
