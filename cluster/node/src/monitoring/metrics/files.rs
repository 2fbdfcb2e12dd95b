//! The metrics of files, their copies and backups.

use riftmesh_statemachine::State;
use riftmesh_statemachine::files::FileClass;

use crate::files::survey::{ClassTotals, FileSurvey};
use crate::monitoring::health::settings::HealthSettings;
use riftmesh_httpd::metrics::exposition::Exposition;

pub fn write(out: &mut Exposition, survey: &FileSurvey, state: &State) {
    let by_class = |figure: fn(ClassTotals) -> u64| {
        let totals = |class| survey.classes.get(&class).copied().unwrap_or_default();
        FileClass::ALL.map(|class| (class.name(), figure(totals(class)) as f64))
    };
    out.gauge("riftmesh_files", "Files that the cluster keeps.")
        .by("class", by_class(|totals| totals.files));
    out.gauge("riftmesh_files_bytes", "Their size, for one copy of each.")
        .by("class", by_class(|totals| totals.bytes));
    out.gauge("riftmesh_files_at_risk", "Files that too few stores hold.")
        .by("class", by_class(|totals| totals.at_risk));
    out.gauge("riftmesh_files_lost", "Files that no running node holds.")
        .by("class", by_class(|totals| totals.lost));
    let held = (survey.stores()).map(|(store, bytes, _)| (store.to_string(), bytes as f64));
    let help = "The size of the files that a store holds.";
    out.gauge("riftmesh_store_bytes", help).by("store", held);
    let budgets = (survey.stores()).map(|(store, _, budget)| (store.to_string(), budget as f64));
    let help = "The bytes that a store can use.";
    out.gauge("riftmesh_store_budget_bytes", help)
        .by("store", budgets);
    let backed_up = HealthSettings::of(state).backed_up.unwrap_or_default();
    out.gauge(
        "riftmesh_backup_timestamp_seconds",
        "The date of the newest backup, or 0.",
    )
    .value(backed_up.duration().as_secs_f64());
}
