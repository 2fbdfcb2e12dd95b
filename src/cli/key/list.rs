//! `key list`: lists the API keys.

use riftmesh_base::Millis;
use riftmesh_base::time::wall_clock;
use riftmesh_httpd::keys::file as key_file;
use riftmesh_statemachine::trust::keys::KeyRecord;

use super::store::KeyStore;
use crate::cli::Exit;
use crate::cli::common::query::ask_and_print;
use crate::output::{Table, or_dash, print_answer, print_line};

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
    let name = |key: &KeyRecord| or_dash(Some(&key.name).filter(|name| !name.is_empty()));
    Table::of(keys)
        .whole("ID", |key| key.id)
        .cut("NAME", name)
        .whole("SCOPE", |key| key.scope)
        .spare("TENANT", 1, |key| or_dash(key.tenant.as_ref()))
        .spare("RATE", 2, |key| or_dash(key.rate))
        .spare("SIMULATIONS", 3, |key| or_dash(key.simulations))
        .whole("EXPIRES", |key| expiry(key, now))
        .print();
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
