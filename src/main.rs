//! The entry point of the `riftmesh` binary. All logic is in the library.

use std::process::ExitCode;

fn main() -> ExitCode {
    riftmesh::cli::main().into()
}
