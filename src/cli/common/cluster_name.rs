//! The names of clusters.

use riftmesh_api::answers::SettingAnswer;
use riftmesh_api::client::ApiClient;
use riftmesh_node::config::NAME_SETTING;

const NAME_BYTES_MAX: usize = 63;

/// Parses a name. It is also that of a file.
pub fn parse_cluster_name(text: &str) -> Result<String, String> {
    let is_plain = text
        .chars()
        .all(|c| c.is_alphanumeric() || "-_".contains(c));
    if is_plain && text.starts_with(char::is_alphanumeric) && text.len() <= NAME_BYTES_MAX {
        return Ok(text.to_owned());
    }
    Err(format!(
        "a cluster's name has up to {NAME_BYTES_MAX} letters, digits, `-` and `_`, such as `lab`"
    ))
}

/// Returns the cluster's name, if it has a valid one and a node tells it.
pub fn cluster_name(client: &ApiClient) -> Option<String> {
    let settings = client
        .get::<Vec<SettingAnswer>>("/v1/settings?read=stale")
        .ok()?
        .answer;
    let name = settings
        .iter()
        .find(|setting| setting.record.key == NAME_SETTING)?;
    parse_cluster_name(&name.record.value).ok()
}
