//! Reads the cluster's learning settings, and passes on the changed options of a resumed `up`. A cluster ignores the
//! options of its nodes.

use riftmesh_api::answers::SettingAnswer;
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::orders::Order;
use riftmesh_selfplay::planner::keys::START;
use riftmesh_selfplay::planner::list::LearningList;
use riftmesh_selfplay::planner::start::StartOptions;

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
