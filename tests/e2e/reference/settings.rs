//! Renders the registry of settings.

use riftmesh_node::runtime::settings::{SettingRegistry, SettingRole, SettingSpec};
use riftmesh_node::workload::Workload;
use riftmesh_selfplay::planner::settings::Preset;
use riftmesh_selfplay::workload::Selfplay;

use super::page::{code, prose, table};

pub fn render() -> String {
    let [tiny, gpu] = [Preset::Tiny, Preset::Gpu].map(|preset| {
        let mut workload = Selfplay::default();
        workload.start.preset = preset;
        SettingRegistry::new(workload.settings())
    });
    let default = |spec: &SettingSpec| spec.default.as_deref().map_or_else(String::new, code);
    let (mut cluster, mut learning, mut recorded) = (Vec::new(), Vec::new(), Vec::new());
    for (spec, on_gpu) in tiny.specs().iter().zip(gpu.specs()) {
        let (takes, help) = (prose(spec.takes), prose(spec.help));
        match &spec.role {
            SettingRole::Recorded if spec.key.ends_with('.') => {
                recorded.push([code(&format!("{}*", spec.key)), help]);
            }
            SettingRole::Recorded => recorded.push([code(&spec.key), help]),
            SettingRole::Specific { general: Some(_) } => {}
            SettingRole::Specific { general: None } if !spec.key.contains(".hex8_2p.") => {}
            _ if spec.key.starts_with("learning.") => {
                let key = code(&spec.key.replace("hex8_2p", "CONFIGURATION"));
                learning.push([key, takes, default(spec), default(on_gpu), help]);
            }
            _ => cluster.push([code(&spec.key), takes, default(spec), help]),
        }
    }
    format!(
        "## The cluster\n\n{}## Learning\n\n{}## Written by riftmesh\n\n{}",
        table(["Key", "Type", "Default", "Meaning"], cluster),
        table(
            ["Key", "Type", "Preset `tiny`", "Preset `gpu`", "Meaning"],
            learning
        ),
        table(["Key", "Meaning"], recorded),
    )
}
