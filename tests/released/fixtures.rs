//! Unpacks what the releases wrote, and prepares voters to start on it.

use std::fs;

use riftmesh_base::time::wall_clock;
use riftmesh_transport::ClusterAuthority;
use serde_json::Value;

use crate::command::{Folder, Shell};
use crate::machine::{Machine, TRUSTED};

pub const THREE_VOTERS: &[u8] = include_bytes!("data/three-voters.tar.gz");
pub const SEGMENTS_VOTER: &[u8] = include_bytes!("data/segments-voter.tar.gz");
pub const FILES: &[u8] = include_bytes!("data/files.tar.gz");

/// Asserts that two values are equal, except that objects in `actual` may have additional fields.
#[track_caller]
pub fn assert_contains(actual: &Value, expected: &Value) {
    match (actual, expected) {
        (Value::Object(fields), Value::Object(expected)) => {
            for (name, value) in expected {
                assert!(fields.contains_key(name), "no field {name} in {actual}");
                assert_contains(&fields[name], value);
            }
        }
        (Value::Array(items), Value::Array(expected)) if items.len() == expected.len() => {
            for (item, value) in items.iter().zip(expected) {
                assert_contains(item, value);
            }
        }
        _ => assert_eq!(actual, expected),
    }
}

/// Returns a new folder with the contents of `archives`.
pub fn unpack(archives: &[&[u8]]) -> Folder {
    let folder = Folder::new();
    for archive in archives {
        tar::Archive::new(flate2::read::GzDecoder::new(*archive))
            .unpack(folder.path())
            .unwrap();
    }
    folder
}

/// Reads a released credential and gives voters a new one for the same cluster, because the released one expires.
pub fn renew_credential(folder: &Folder, name: &str) {
    let released = ClusterAuthority::read(&folder.join(name)).unwrap();
    let renewed = ClusterAuthority::create(released.cluster(), wall_clock()).unwrap();
    renewed.write(&folder.join("credential")).unwrap();
}

/// Returns a machine for the released voter in `dir`. `recover` replaces the addresses in its log, where a real cluster
/// may be running.
pub fn recovered(folder: &Folder, dir: &str) -> Machine {
    let voter = Machine::with_data(folder, dir);
    folder.run(&format!("recover {dir} --peers {} --yes", voter.address()));
    voter
}

/// Returns a machine whose voter in `dir` is restored from the released snapshot.
pub fn restored(folder: &Folder, dir: &str) -> Machine {
    let voter = Machine::with_data(folder, dir);
    let listen = voter.address();
    folder.run(&format!(
        "snapshot restore state.snapshot --dir {dir} --listen {listen}"
    ));
    voter
}

/// Writes placeholders for the model files that the fixtures leave out. Otherwise a voter would fetch them from the
/// default ports in the released roster, where a real cluster may be running.
pub fn stub_models(voter: &Machine) {
    stub_blobs(voter, include_str!("data/replicated-blobs.txt"));
}

/// Like [`stub_models`], for the hash on each line of `hashes`.
pub fn stub_blobs(voter: &Machine, hashes: &str) {
    // A scrub would set the placeholders aside.
    fs::write(voter.data().join("scrubbed"), "").unwrap();
    for hash in hashes.lines() {
        let path = voter.blob(hash);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "placeholder").unwrap();
    }
}

/// Starts a voter with the renewed credential. Its cache of peers is removed first, because another cluster may be
/// using the ports recorded there.
pub fn start(voter: &mut Machine, seeds: &str, options: &str) {
    fs::remove_file(voter.data().join("peers")).ok();
    voter.start(seeds, &format!("{TRUSTED} {options}"));
}

/// Like [`start`], for a voter that is its own only seed.
pub fn start_alone(voter: &mut Machine, options: &str) {
    let own = voter.address();
    start(voter, &own, options);
}
