//! `key list`: lists the API keys.

use riftmesh_base::Millis;
use riftmesh_base::time::wall_clock;
use riftmesh_httpd::keys::file as key_file;
use riftmesh_statemachine::trust::keys::KeyRecord;

use super::store::KeyStore;
use crate::cli::Exit;
use crate::cli::common::query::ask_and_print;
use crate::output::Column::{Cut, Spare, Whole};
use crate::output::{print_answer, print_line, table};

const DAY_MS: u64 = 24 * 3_600 * 1_000;

pub fn run(store: &KeyStore) -> anyhow::Result<Exit> {
    let Some(path) = &store.file else {
        return ask_and_print(&store.ask, "/v1/keys", |keys: &Vec<KeyRecord>| {
            print_keys(keys)
        });
    };
    let keys = key_file::read(path)?;
    print_answer(store.ask.json, &keys, || print_keys(&keys))?;
    Ok(Exit::Ok)
}

fn print_keys(keys: &[KeyRecord]) {
    if keys.is_empty() {
        return print_line("no keys; `riftmesh key create --scope read` makes one");
    }
    let now = wall_clock();
    let row = |key: &KeyRecord| {
        let cells = [
            Some(key.id.to_string()),
            Some(key.name.clone()).filter(|name| !name.is_empty()),
            Some(key.scope.to_string()),
            key.tenant.clone(),
            key.rate.map(|rate| rate.to_string()),
            key.simulations.map(|most| most.to_string()),
            Some(expiry(key, now)),
        ];
        cells
            .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
            .to_vec()
    };
    table(
        &[
            Whole("ID"),
            Cut("NAME"),
            Whole("SCOPE"),
            Spare("TENANT", 1),
            Spare("RATE", 2),
            Spare("SIMULATIONS", 3),
            Whole("EXPIRES"),
        ],
        keys.iter().map(row),
    );
}

/// Says when a key expires, or that it has ended.
pub fn expiry(key: &KeyRecord, now: Millis) -> String {
    match key.expires.map(|expires| expires.since(now)) {
        _ if key.revoked => "revoked".to_owned(),
        None => "never".to_owned(),
        Some(Millis(0)) => "expired".to_owned(),
        Some(left) if left.0 >= 2 * DAY_MS => format!("in {}d", left.0.div_ceil(DAY_MS)),
        Some(left) => format!("in {left}"),
    }
}
