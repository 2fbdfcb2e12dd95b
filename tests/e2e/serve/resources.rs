//! Tests that a command checks what it needs before it takes it.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use super::server::{BINARY, write_network};

/// Runs the binary with 1 GB of address space, and returns its error.
fn error_of(folder: &Path, arguments: &str) -> String {
    let script = format!("ulimit -v 1000000; exec timeout -s KILL 60 \"$0\" {arguments}");
    let output = Command::new("sh")
        .args(["-c", &script, BINARY])
        // With stacks this large, it is a thread that finds no room, and not some small allocation.
        .env("RUST_MIN_STACK", (32 << 20).to_string())
        .env("MALLOC_ARENA_MAX", "1")
        .current_dir(folder)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn threads_that_cannot_start_are_an_error() {
    let folder = tempfile::tempdir().unwrap();
    for (arguments, advice) in [
        (
            "serve heuristic --listen 127.0.0.1:0 --threads 1024",
            "fewer --threads",
        ),
        (
            "selfplay hex8_2p --games 256 --workers 256 --out games",
            "fewer --workers",
        ),
    ] {
        let error = error_of(folder.path(), arguments);
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn a_huge_file_is_not_read_as_a_model() {
    let folder = tempfile::tempdir().unwrap();
    write_network(folder.path(), "hex8_2p");
    for (file, model, reason) in [
        ("games.npz", "games.npz", "too large for a manifest"),
        ("hex8_2p/weights", "hex8_2p", "has 1073741824 bytes"),
    ] {
        // The file is sparse.
        let file = File::create(folder.path().join(file)).unwrap();
        file.set_len(1 << 30).unwrap();
        let error = error_of(folder.path(), &format!("engine {model}"));
        assert!(error.contains(reason), "{error}");
    }
}
