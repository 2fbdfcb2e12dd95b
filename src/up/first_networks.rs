//! Gives a new cluster the networks of `up --from`.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use riftmesh_api::answers::{ModelAnswer, ModelEnteredAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::model_bundle::pack;
use riftmesh_base::build::name_and_version;
use riftmesh_learning::Checkpoint;
use riftmesh_learning::net::transfer::transfer;
use riftmesh_rules::Configuration;
use riftmesh_selfplay::planner::settings::LoopSettings;
use riftmesh_selfplay::planner::start::StartOptions;

use super::options::update_start;
use crate::cli::read_model;
use crate::output::eprint_line;

/// The time for the voters to start and elect a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub struct FirstNetworks(Vec<Checkpoint>);

impl FirstNetworks {
    /// Adapts `model` to each of the configurations.
    pub fn read(model: &Path, start: &StartOptions) -> anyhow::Result<Self> {
        let networks = start.configurations.names().map(|name| {
            let configuration = Configuration::try_from(name)?;
            let network = read_model(model, configuration)?;
            let own = network.manifest.shape;
            let usual = LoopSettings::preset(start.preset, name.clone(), start.seed).shape;
            let change = if usual > own {
                "widen it"
            } else {
                "train a new network on its games"
            };
            anyhow::ensure!(
                own == usual || start.tuning.shape.is_some(),
                "the network is {own}, and the preset trains {usual}: add `--shape {own}` to train it further, or \
                 `--shape {usual}` to {change}"
            );
            Ok(transfer(&network, configuration, &name_and_version())?)
        });
        networks.collect::<anyhow::Result<_>>().map(Self)
    }

    /// Imports the networks as candidates, as soon as the `voters` have a leader.
    pub fn import(
        &self,
        voters: &[SocketAddr],
        start: &StartOptions,
        interrupts: &Receiver<()>,
    ) -> anyhow::Result<()> {
        let client = ApiClient::new(&voters.iter().map(ToString::to_string).collect::<Vec<_>>());
        for network in &self.0 {
            let begin = Instant::now();
            while let Err(error) =
                update_start(&client, start).and_then(|()| import_one(&client, network))
            {
                if matches!(error, AskError::Refused(_)) || begin.elapsed() > LEADER_WITHIN {
                    return Err(error.into());
                }
                anyhow::ensure!(
                    interrupts.recv_timeout(RETRY_PAUSE).is_err(),
                    "interrupted while waiting for a leader"
                );
            }
        }
        Ok(())
    }
}

fn import_one(client: &ApiClient, network: &Checkpoint) -> Result<(), AskError> {
    let name = &network.manifest.configuration;
    let known: Vec<ModelAnswer> = client.get("/v1/models")?.answer;
    // Training continues from the newest network, so an import would throw away what a resumed run has learned.
    if known.iter().any(|model| model.configuration == *name) {
        eprint_line(&format!(
            "{name} goes on from its own networks, and ignores --from"
        ));
    } else {
        let bundle = pack(&network.manifest_bytes(), &network.weights_bytes());
        client.upload::<ModelEnteredAnswer>("/v1/models", &bundle)?;
        eprint_line(&format!(
            "{name} starts from the network {}",
            network.manifest.weights.short()
        ));
    }
    Ok(())
}
