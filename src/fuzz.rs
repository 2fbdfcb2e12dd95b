//! Entries for fuzz targets into the private readers of untrusted input. None of them may panic.

use std::io::Cursor;

use riftmesh_learning::Backend;

use riftmesh_selfplay::engine::command::EngineCommand;
use riftmesh_selfplay::engine::models::ModelSet;
use riftmesh_selfplay::engine::session::EngineSession;
pub use riftmesh_selfplay::serve::ringrift::legal_answers as game_server_request;

/// Executes `input` as the commands of `riftmesh engine`. A `go` is parsed, but not searched.
pub fn engine_input(input: &[u8]) -> std::io::Result<()> {
    let is_search = |line: &[u8]| {
        let text = String::from_utf8_lossy(line);
        let command = EngineCommand::parse(text.trim_start_matches('\u{feff}'));
        matches!(command, Ok(EngineCommand::Go(_)))
    };
    let lines = input.split_inclusive(|byte| *byte == b'\n');
    let input: Vec<_> = lines.filter(|line| !is_search(line)).collect();
    let mut models = ModelSet::default();
    models.fill_with_heuristic();
    EngineSession::new(models, Backend::Cpu, &|_| {}).run(Cursor::new(input.concat()))
}
