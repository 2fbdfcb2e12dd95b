//! Passes changed options of a resumed `up` on to its cluster, which ignores the options of its nodes.

use riftmesh_api::answers::SettingAnswer;
use riftmesh_api::client::{AskError, Asker};
use riftmesh_api::orders::Order;
use riftmesh_node::leader::keys::START;
use riftmesh_node::leader::list::LearningList;
use riftmesh_node::leader::start::StartOptions;
use riftmesh_statemachine::setting::{Expected, SettingWrite};

/// Replaces the cluster's start options if they differ from `start`.
pub fn update_start(asker: &Asker, start: &StartOptions) -> Result<(), AskError> {
    let settings = asker.get::<Vec<SettingAnswer>>("/v1/settings")?.answer;
    let list = LearningList::new(settings.iter().map(|setting| &setting.record));
    if list.or_start(start).start().as_ref() == Some(start) {
        return Ok(());
    }
    let order = Order::WriteSetting(SettingWrite {
        key: START.to_owned(),
        value: Some(start.to_string()),
        expected: Expected::Any,
        author: "up".to_owned(),
        guard: None,
    });
    asker.order(asker.new_id(&order), &order).map(drop)
}
