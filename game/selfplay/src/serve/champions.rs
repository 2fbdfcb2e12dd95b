//! Follows the champions of a cluster's registry.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use riftmesh_api::client::ApiClient;
use riftmesh_api::model_bundle::{BUNDLE_BYTES_MAX, unpack};
use riftmesh_base::BlobHash;
use riftmesh_learning::Checkpoint;
use riftmesh_play::models::{LoadedModel, ModelSet};
use riftmesh_rules::Configuration;
use serde::Deserialize;

use super::state::ServeState;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The fields of `/v1/models` that are needed here. The others may differ in a cluster of another version.
#[derive(Deserialize)]
struct Listed {
    configuration: Configuration,
    champion: bool,
    entry: Entry,
}

#[derive(Deserialize)]
struct Entry {
    number: u64,
    record: Record,
}

#[derive(Deserialize)]
struct Record {
    hash: BlobHash,
}

/// Keeps a server's models up to date. While the cluster is away, the models stay as they are.
pub struct ChampionFollower {
    cluster: ApiClient,
    /// The configurations that have a network from the command line.
    pinned: Vec<Configuration>,
    models: ModelSet,
    has_champions: bool,
    state: Arc<ServeState>,
}

impl ChampionFollower {
    /// Creates a follower for the configurations that have no network in `models`. Until they have a champion, the
    /// models that `state` already serves play them, or else the heuristic.
    pub fn new(cluster: ApiClient, models: ModelSet, state: Arc<ServeState>) -> Self {
        let networks = models.labels().filter(|model| model.hash.is_some());
        let pinned = networks.map(|model| model.configuration).collect();
        let mut models = state.models.borrow().as_deref().cloned().unwrap_or(models);
        models.fill_with_heuristic();
        Self {
            cluster,
            pinned,
            models,
            has_champions: false,
            state,
        }
    }

    /// Fetches the champions once, and then goes on in a thread until the process ends.
    pub fn start(mut self) -> std::io::Result<()> {
        self.poll();
        let follow = move || loop {
            std::thread::park_timeout(POLL_INTERVAL);
            self.poll();
        };
        let thread = std::thread::Builder::new().name("champions".to_owned());
        thread.spawn(follow).map(drop)
    }

    fn poll(&mut self) {
        let outcome = self.refresh();
        let is_stale = outcome.is_err();
        let was_stale = self.state.is_stale.swap(is_stale, Ordering::Relaxed);
        match outcome {
            Err(error) if !was_stale => {
                tracing::warn!("cannot fetch the champions, still trying: {error:#}")
            }
            Ok(()) if was_stale => tracing::info!("the champions are up to date again"),
            _ => {}
        }
    }

    fn refresh(&mut self) -> anyhow::Result<()> {
        let listed = match self.cluster.get::<Vec<Listed>>("/v1/models") {
            // A stale read lets the server start without a leader. Later it could bring back an old champion.
            Err(_) if !self.has_champions => self.cluster.get("/v1/models?read=stale"),
            listed => listed,
        }?;
        let mut outcome = Ok(());
        for champion in listed.answer.iter().filter(|model| model.champion) {
            let updated = self.update(champion.configuration, &champion.entry);
            outcome = outcome.and(updated.with_context(|| champion.configuration));
        }
        // The heuristic must not stand in for a champion whose first download failed. A server that is ready anyway
        // plays the champions that it has.
        self.has_champions |= outcome.is_ok() || self.state.models.borrow().is_some();
        if self.has_champions {
            let models = Arc::new(self.models.clone());
            self.state.models.send_replace(Some(models));
        }
        outcome
    }

    fn update(&mut self, configuration: Configuration, entry: &Entry) -> anyhow::Result<()> {
        let hash = entry.record.hash;
        let current = self.models.get(configuration);
        let is_current = current.is_ok_and(|model| model.label.hash == Some(hash));
        if is_current || self.pinned.contains(&configuration) {
            return Ok(());
        }
        let path = format!("/v1/models/{hash}/parcel");
        let bundle = self.cluster.download(&path, BUNDLE_BYTES_MAX as u64)?;
        let (manifest, weights) = unpack(&bundle).map_err(anyhow::Error::msg)?;
        let name = format!("champion #{}", entry.number);
        let model = LoadedModel::network(name.clone(), Checkpoint::from_bytes(manifest, weights)?)?;
        ensure!(
            model.label.hash == Some(hash) && model.label.configuration == configuration,
            "received another network than {hash}"
        );
        tracing::info!("{name} ({}) plays {configuration}", hash.short());
        self.models.insert(model);
        Ok(())
    }
}
