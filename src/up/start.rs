//! Gives the cluster what it starts from: the networks of `up --from`, and the changed options of a resumed `up`. A
//! cluster ignores the options of its nodes.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use riftmesh_api::answers::{ModelAnswer, ModelEnteredAnswer, SettingAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::model_bundle::pack;
use riftmesh_api::orders::Order;
use riftmesh_base::build::name_and_version;
use riftmesh_learning::Checkpoint;
use riftmesh_learning::net::transfer::transfer;
use riftmesh_rules::Configuration;
use riftmesh_selfplay::planner::keys::START;
use riftmesh_selfplay::planner::list::LearningList;
use riftmesh_selfplay::planner::settings::LoopSettings;
use riftmesh_selfplay::planner::start::StartOptions;

use crate::cli::read_model;
use crate::output::eprint_line;

/// The time for the voters to start and elect a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Fetches the learning settings. `start` counts until the cluster has recorded its start options.
pub fn learning_list(client: &ApiClient, start: &StartOptions) -> Result<LearningList, AskError> {
    let settings = client.get::<Vec<SettingAnswer>>("/v1/settings")?.answer;
    Ok(LearningList::new(settings.iter().map(|setting| &setting.record)).or_start(start))
}

/// Replaces the cluster's start options if they differ from `start`.
pub fn update_start(client: &ApiClient, start: &StartOptions) -> Result<(), AskError> {
    if learning_list(client, start)?.start().as_ref() == Some(start) {
        return Ok(());
    }
    let order = Order::write_setting(START, Some(start.to_string()), "up");
    client.new_order(&order).map(drop)
}

/// Adapts `model` to each of the configurations.
pub fn read_networks(model: &Path, start: &StartOptions) -> anyhow::Result<Vec<Checkpoint>> {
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
    networks.collect()
}

/// Imports the networks as candidates, as soon as the `voters` have a leader.
pub fn import_networks(
    networks: &[Checkpoint],
    voters: &[SocketAddr],
    start: &StartOptions,
    interrupts: &Receiver<()>,
) -> anyhow::Result<()> {
    let client = ApiClient::new(&voters.iter().map(ToString::to_string).collect::<Vec<_>>());
    for network in networks {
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
        let hash = network.manifest.weights.short();
        eprint_line(&format!("{name} starts from the network {hash}"));
    }
    Ok(())
}
