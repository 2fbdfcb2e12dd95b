//! The name of a cluster.

use crate::runtime::settings::{Declaration, SettingSpec};

pub const NAME_SETTING: &str = "cluster.name";

const NAME_BYTES_MAX: usize = 63;

inventory::submit!(Declaration(|| SettingSpec::new(
    NAME_SETTING,
    "a name",
    "The name that a login to this cluster gets. `--found` sets it.",
    |_, name| parse_cluster_name(name).map(drop),
)));

/// A cluster's name is also used as a file name.
pub fn parse_cluster_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_alphanumeric() || "-_".contains(c);
    let is_plain = text.chars().all(is_plain);
    if is_plain && text.starts_with(char::is_alphanumeric) && text.len() <= NAME_BYTES_MAX {
        return Ok(text.to_owned());
    }
    Err(format!(
        "a cluster's name has up to {NAME_BYTES_MAX} letters, digits, `-` and `_`, such as `lab`"
    ))
}
