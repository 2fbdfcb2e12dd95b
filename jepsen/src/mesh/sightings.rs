//! Reads each node's local view of the membership from `mesh events`. `members` would not do, because a worker forwards
//! it to a voter.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use serde_json::Value;

use super::machine::Machine;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeenState {
    /// The member joined, returned or refuted a suspicion.
    Up,
    /// The member failed a probe.
    Suspect,
    /// The member was declared down.
    Down,
    /// The member left or was removed from the view.
    Gone,
}

/// A line of `mesh events`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sighting {
    /// The time in Unix milliseconds, on the clock that all nodes share.
    pub at: u64,
    pub node: String,
    pub state: SeenState,
}

/// Returns the current time on the clock of [`Sighting::at`].
#[expect(
    clippy::disallowed_methods,
    reason = "compared with what nodes wrote down by this clock; the harness shares no code with them"
)]
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

/// Returns the membership events seen by the machine's node, oldest first.
pub fn of(machine: &Machine) -> anyhow::Result<Vec<Sighting>> {
    let text = machine.cli(&["mesh", "events", "--json"])?;
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let sightings = lines.map(|line| read(line).with_context(|| format!("in `{line}`")));
    sightings.filter_map(Result::transpose).collect()
}

/// Returns the latest state of `node`, or `None` if it was never seen.
pub fn state(sightings: &[Sighting], node: &str) -> Option<SeenState> {
    let last = sightings.iter().rfind(|sighting| sighting.node == node);
    last.map(|sighting| sighting.state)
}

/// Parses one line. Returns `None` if it changes no member's state.
fn read(line: &str) -> anyhow::Result<Option<Sighting>> {
    let line: Value = serde_json::from_str(line)?;
    let Some(seen) = line.get("seen") else {
        return Ok(None);
    };
    let what = &seen["what"];
    // Events with details are objects with a single field.
    let fields = what.as_object();
    let name = what.as_str().or_else(|| Some(fields?.keys().next()?));
    let state = match name.context("the event has no name")? {
        "joined" | "returned" | "recovered" => SeenState::Up,
        "suspected" => SeenState::Suspect,
        "died" => SeenState::Down,
        "left" | "forgotten" => SeenState::Gone,
        "moved" => return Ok(None),
        other => bail!("`{other}` is unknown"),
    };
    Ok(Some(Sighting {
        at: seen["at"].as_u64().context("no time")?,
        node: seen["node"].as_str().context("no node")?.to_owned(),
        state,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last event about a member determines its state.
    #[test]
    fn lines_are_read() {
        let line = |at: u64, what: &str| {
            format!(
                r#"{{"seen":{{"at":{at},"node":"0a","name":"a","generation":5,"what":{what}}}}}"#
            )
        };
        let lines = [
            line(1, r#"{"joined":{"address":"10.0.0.1:7700"}}"#),
            line(2, r#""suspected""#),
            line(3, r#""died""#),
            r#""gap""#.to_owned(),
            line(
                4,
                r#"{"moved":{"from":"10.0.0.1:7700","to":"10.0.0.2:7700"}}"#,
            ),
        ];
        let sightings: Vec<_> = lines
            .iter()
            .filter_map(|line| read(line).unwrap())
            .collect();
        assert_eq!(sightings.len(), 3);
        assert_eq!((sightings[2].at, sightings[2].state), (3, SeenState::Down));
        assert_eq!(state(&sightings, "0a"), Some(SeenState::Down));
        assert_eq!(state(&sightings, "0b"), None);
        assert!(read(&line(5, r#""danced""#)).is_err());
    }
}
