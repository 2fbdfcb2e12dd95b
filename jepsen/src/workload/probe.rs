//! Availability probes, and the queries and orders that the nemesis uses.

use std::time::Duration;

use serde_json::{Value, json};

use super::Process;
use crate::cluster::NodePlan;
use crate::observed::{ObservedLeader, ObservedRaftStatus};
use crate::phase::RunPhase;

const WRITE_EVERY: Duration = Duration::from_millis(100);

impl Process<'_> {
    /// Writes to voter `number` until the phase ends, to measure that voter's outages.
    pub fn probe_writes_until(&mut self, number: usize, phase: &RunPhase) -> anyhow::Result<()> {
        let voter = self.voters().swap_remove(number);
        let key = format!("probe-{}", voter.name);
        for count in 0_u64.. {
            let order = Self::overwrite(&key, &count.to_string());
            self.give("probe", voter.to_edn(), &voter, &order)?;
            if !phase.wait(WRITE_EVERY) {
                break;
            }
        }
        Ok(())
    }

    /// Queries each voter in turn for the leader, a few times per second, until the phase ends.
    pub fn ask_leader_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        let voters = self.voters();
        for voter in voters.iter().cycle() {
            self.operation("leader", voter.to_edn(), |api| {
                let leader = ObservedLeader::from_json(&api.get(voter, "/v1/leader")?)?;
                Ok(leader.to_edn(&voter.name))
            })?;
            if !phase.wait(Duration::from_millis(200)) {
                break;
            }
        }
        Ok(())
    }

    /// Waits until every voter other than `except` has its vote, has a leader and has applied the highest commit index
    /// first reported. Returns false if `time` elapses.
    pub fn wait_until_caught_up(&self, time: Duration, except: Option<&str>) -> bool {
        let mut voters = self.voters();
        voters.retain(|voter| Some(voter.name.as_str()) != except);
        let mut least = None;
        RunPhase::default().wait_until(time, || {
            let statuses: Option<Vec<_>> =
                voters.iter().map(|voter| self.raft_status(voter)).collect();
            statuses.is_some_and(|statuses| {
                let known = statuses.iter().map(|status| status.committed).max();
                let least = *least.get_or_insert(known.unwrap_or(0));
                statuses.iter().all(|status| status.is_caught_up(least))
            })
        })
    }

    pub fn committed(&self) -> i64 {
        let statuses = self.voters();
        let statuses = statuses.iter().filter_map(|voter| self.raft_status(voter));
        statuses.map(|status| status.committed).max().unwrap_or(0)
    }

    pub fn raft_status(&self, voter: &NodePlan) -> Option<ObservedRaftStatus> {
        let answer = self.api.get(voter, "/v1/raft").ok()?;
        ObservedRaftStatus::from_json(&answer).ok()
    }

    /// Returns the name of the quorum-confirmed leader, if any voter reports one.
    pub fn leader(&self) -> Option<String> {
        self.voters().iter().find_map(|voter| self.leader_by(voter))
    }

    pub fn leader_by(&self, node: &NodePlan) -> Option<String> {
        let answer = self.api.get(node, "/v1/leader").ok()?;
        let leader = ObservedLeader::from_json(&answer).ok()?;
        leader.name.filter(|_| leader.confirmed)
    }

    /// Returns the node's id, or `None` if the query fails. Uses `/v1/certificate` because most other queries may be
    /// forwarded, and their response then carries the id of another node.
    pub fn own_id(&self, node: &NodePlan) -> Option<String> {
        let answer = self.api.get(node, "/v1/certificate").ok()?;
        answer["node"].as_str().map(str::to_owned)
    }

    /// Sends an order to each voter in turn until one acknowledges it. Returns false if none does.
    pub fn send_order(&self, order: &Value) -> bool {
        let client = rand::random();
        let done = |voter: &NodePlan| Self::order(&self.api, voter, client, order).is_ok();
        self.voters().iter().any(done)
    }

    /// Tries to give up the last copies of the node with this id, as `--lose-files` does.
    pub fn lose_last_copies(&self, id: &str) {
        let path = format!("/v1/files/risk?without={id}");
        let ask = |voter: &NodePlan| self.api.get(voter, &path).ok();
        let risk = self.voters().iter().find_map(ask).unwrap_or_default();
        for loss in risk["answer"]["losses"].as_array().into_iter().flatten() {
            let order = json!({"lose-copies": {"node": id, "files": loss["hashes"]}});
            let is_done = self.send_order(&order);
            tracing::info!(is_done, what = %loss["said"], "giving up last copies");
        }
    }

    /// Writes a setting. Returns true if a voter acknowledged the write.
    pub fn set(&self, key: &str, value: &str) -> bool {
        self.send_order(&Self::overwrite(key, value))
    }

    /// Sends a membership order. The response says whether the change is complete.
    pub fn change_members(&self, node: &NodePlan, order: &Value) -> Result<Value, String> {
        let request = json!({"order": order, "expected": null});
        match self.api.post(node, "/v1/raft/members", &request) {
            Ok(mut answer) => Ok(answer["answer"].take()),
            Err(why) => Err(why.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::client::tests::{node, serve};
    use crate::cluster::{Binaries, Cluster, Site};
    use crate::history::Recorder;
    use crate::net::wire::Wire;
    use crate::workload::Clients;

    /// Returns clients of a mock voter with fixed responses.
    fn clients(answers: Vec<(&'static str, String)>, folder: &Path) -> Clients {
        let site = Site {
            plans: vec![node(serve(answers))],
            wire: Wire::start(Vec::new(), 1),
            reaper: None,
        };
        let binaries = Binaries::only("/bin/true".into());
        let cluster = Cluster::create(binaries, folder, site, 1).unwrap();
        let recorder = Recorder::new(Box::new(std::io::sink()));
        Clients::new(cluster, recorder, String::new())
    }

    fn raft(members: &str) -> String {
        let status = format!(
            r#"{{"node":"0b","role":"follower","term":3,"has_quorum":true,"joint":false,"committed":7,"applied":6,"members":{members}}}"#
        );
        format!(r#"{{"node":"0b","mode":"stale","answer":{{"status":{status}}}}}"#)
    }

    /// A wiped node forwards queries to the voters. If the harness mistook it for a voter, the next wipe would destroy
    /// a majority of the disks.
    #[test]
    fn forwarding_node_is_not_mistaken_for_a_voter() {
        let folder = tempfile::tempdir().unwrap();
        let recorded = r#"{"node":"0a","mode":"linearizable","answer":{"name":"v1","confirmed":true,"term":3}}"#;
        let own = r#"{"node":"0b","mode":"linearizable","answer":{}}"#;
        let others = r#"[{"node":"0a","voter":true},{"node":"0b","voter":false}]"#;
        let stranger = clients(
            vec![
                ("/v1/leader", recorded.to_owned()),
                ("/v1/certificate", own.to_owned()),
                ("/v1/raft", raft(others)),
            ],
            folder.path(),
        );
        let admin = stranger.process(1);
        assert_eq!(admin.own_id(&plan_of(&admin)).as_deref(), Some("0b"));
        assert_eq!(admin.leader().as_deref(), Some("v1"));
        assert!(!admin.wait_until_caught_up(Duration::ZERO, None));
        assert!(admin.wait_until_caught_up(Duration::ZERO, Some("v1")));

        let voter = clients(
            vec![("/v1/raft", raft(r#"[{"node":"0b","voter":true}]"#))],
            folder.path(),
        );
        let admin = voter.process(1);
        let raft_status = admin.raft_status(&plan_of(&admin)).unwrap();
        assert_eq!((raft_status.committed, raft_status.applied), (7, 6));
        assert_eq!(admin.committed(), 7);
        assert!(raft_status.is_caught_up(6) && !raft_status.is_caught_up(7));
    }

    fn plan_of(admin: &Process<'_>) -> NodePlan {
        admin.voters().remove(0)
    }
}
