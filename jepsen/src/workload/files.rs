//! Counts the copies of the newest games and networks on the disks themselves, whatever the cluster says of them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::{Process, fresh_list};
use crate::client::{Api, RequestFailure};
use crate::cluster::{Cluster, NodePlan};
use crate::edn::Edn;
use crate::phase::RunPhase;

/// The size limit of each voter's store. A few networks and a minute of games fill it.
pub const STORE: &str = "4MiB";
/// The settings under which all games are protected, little else takes that room, and repairs begin at once.
const SETTINGS: [(&str, &str); 4] = [
    ("learning.window", "1000000"),
    ("learning.keep-networks", "1MiB"),
    ("blobs.keep-unnamed", "2s"),
    ("blobs.repair-after", "1s"),
];
/// The number of newest segments to watch. The newest files of a window are never merged.
const WATCHED_SEGMENTS: usize = 1_000;

impl Process<'_> {
    /// Records the copies of the protected files twice a second, until the phase ends.
    pub fn count_copies_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        for (key, value) in SETTINGS {
            while !self.set(key, value) && phase.wait(Duration::from_millis(500)) {}
        }
        let (clients, mut segments) = (self.clients, BTreeMap::new());
        while phase.wait(Duration::from_millis(500)) {
            let voter = self.any_voter();
            self.operation("copies", Edn::Nil, |api| {
                let before = protected(api, &voter, &clients.configuration, &mut segments)?;
                let counted: Vec<_> = before
                    .iter()
                    .map(|file| (file, count(&clients.cluster, file)))
                    .collect();
                // A file may have lost its protection while the disks were read.
                let after = protected(api, &voter, &clients.configuration, &mut segments)?;
                let still = counted.into_iter().filter(|(file, _)| after.contains(file));
                Ok(Edn::Vector(still.map(|(_, copies)| copies).collect()))
            })?;
        }
        Ok(())
    }
}

/// Returns the newest games, the champion and the latest network. `segments` remembers the hash of each serial
/// number, because the cluster stops listing a file that it has lost.
fn protected(
    api: &Api,
    voter: &NodePlan,
    configuration: &str,
    segments: &mut BTreeMap<u64, String>,
) -> Result<Vec<String>, RequestFailure> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for file in fresh_list(&api.get(voter, &format!("/v1/data/{configuration}"))?)? {
        segments.insert(file["serial"].as_u64().unwrap_or(0), text(&file["hash"]));
    }
    let newest = segments.values().rev().take(WATCHED_SEGMENTS);
    let mut files: Vec<_> = newest.cloned().collect();
    let models = api.get(voter, "/v1/models")?;
    let newest_first = fresh_list(&models)?
        .iter()
        .filter(|model| model["configuration"] == configuration);
    let needed = newest_first
        .enumerate()
        .filter(|(age, model)| *age == 0 || model["champion"] == true);
    files.extend(needed.map(|(_, model)| text(&model["entry"]["record"]["hash"])));
    Ok(files)
}

fn count(cluster: &Cluster, file: &str) -> Edn {
    let holds = |node: &&NodePlan| node.voter && cluster.blob_path(node, file).exists();
    let voters = cluster.nodes().iter().filter(holds).count() as i64;
    let file = file.get(..12).unwrap_or(file);
    Edn::map([("file", file.into()), ("voters", voters.into())])
}
