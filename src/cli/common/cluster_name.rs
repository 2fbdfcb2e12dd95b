//! Asks a cluster for its name.

use riftmesh_api::answers::SettingAnswer;
use riftmesh_api::client::ApiClient;
use riftmesh_node::runtime::config::name::{NAME_SETTING, parse_cluster_name};

pub fn cluster_name(client: &ApiClient) -> Option<String> {
    let settings = client.get::<Vec<SettingAnswer>>("/v1/settings?read=stale");
    let mut settings = settings.ok()?.answer.into_iter();
    let name = settings.find(|setting| setting.record.key == NAME_SETTING)?;
    parse_cluster_name(&name.record.value).ok()
}
