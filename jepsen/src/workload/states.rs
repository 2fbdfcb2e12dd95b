//! Reads the voters' final on-disk states with `riftmesh inspect`.

use std::time::{Duration, Instant};

use super::Process;
use crate::edn::Edn;
use crate::phase::RunPhase;

/// The log is idle once no voter has applied an entry for this long.
const IDLE: Duration = Duration::from_millis(1_500);
/// The longest wait for an idle log. The leader must first expire the workers' sessions.
const IDLE_MAX: Duration = Duration::from_secs(45);

impl Process<'_> {
    /// Shuts the cluster down and records each voter's on-disk state. Kills the workers first, and the voters once they
    /// are idle at the same entry.
    pub fn examine_states(&mut self) -> anyhow::Result<()> {
        let clients = self.clients;
        let cluster = &clients.cluster;
        let nodes = cluster.nodes().iter().enumerate();
        let (voters, workers): (Vec<_>, Vec<_>) = nodes.partition(|(_, plan)| plan.voter);
        for (number, _) in workers {
            cluster.end(number)?;
        }
        if !self.wait_until_idle() {
            tracing::warn!("the log did not become idle");
        }
        // Pause all voters first, so that the survivors cannot elect a new leader.
        for (number, _) in &voters {
            if cluster.is_running(*number) {
                cluster.pause(*number)?;
            }
        }
        for (number, _) in &voters {
            cluster.end(*number)?;
        }
        for (number, plan) in voters {
            self.operation("final-state", plan.to_edn(), |_| {
                let state = cluster.inspect_state(number)?;
                Ok(plan.with([
                    ("index", Edn::from_json(&state["last"][1])),
                    ("hash", Edn::from_json(&state["hash"])),
                    ("violations", Edn::from_json(&state["violations"])),
                ]))
            })?;
        }
        Ok(())
    }

    fn wait_until_idle(&self) -> bool {
        let (mut last, mut since) = (None, Instant::now());
        RunPhase::default().wait_until(IDLE_MAX, || {
            let voters = self.voters();
            let statuses = voters.iter().map(|voter| self.raft_status(voter));
            let applied: Option<Vec<_>> = statuses
                .map(|raft_status| Some(raft_status?.applied))
                .collect();
            let same = applied.filter(|all| all.windows(2).all(|pair| pair[0] == pair[1]));
            if same.is_none() || same != last {
                (last, since) = (same, Instant::now());
            }
            last.is_some() && since.elapsed() >= IDLE
        })
    }
}
