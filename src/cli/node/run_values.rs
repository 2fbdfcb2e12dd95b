//! Parses and validates the option values of `node run`.

use anyhow::Context;
use clap::ValueEnum;
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::limits::{NODE_NAME_BYTES_MAX, ZONE_BYTES_MAX};
use riftmesh_base::text::is_printable;
use riftmesh_membership::PAUSE_TOLERANCES;
use riftmesh_statemachine::cause::NameKind;
use riftmesh_statemachine::check_label;
use riftmesh_storage::LogKind;
use riftmesh_transport::JoinToken;

use crate::cli::common::secret::SecretOrFile;

/// The minimum `--job-silence`. Healthy jobs are silent for several seconds.
const SILENCE_MIN: Millis = Millis::from_secs(10);

/// A log engine on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogEngineArg {
    /// The sled embedded database
    Sled,
    /// Append-only files, with less overhead per command
    Segments,
}

impl From<LogEngineArg> for LogKind {
    fn from(engine: LogEngineArg) -> Self {
        match engine {
            LogEngineArg::Sled => Self::Sled,
            LogEngineArg::Segments => Self::Segments,
        }
    }
}

pub fn read_token(join: &SecretOrFile) -> anyhow::Result<JoinToken> {
    join.parse().map_err(anyhow::Error::msg).context("--join")
}

pub fn parse_name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let fits = (1..=NODE_NAME_BYTES_MAX).contains(&name.len());
    if fits && name.chars().all(is_printable) {
        return Ok(name.to_owned());
    }
    Err(format!(
        "a name has 1 to {NODE_NAME_BYTES_MAX} bytes, and no line breaks or other control characters, such as `gpu-1`"
    ))
}

/// Validates a label at startup, because the state machine would refuse the sessions of a worker with an invalid label.
pub fn parse_label(text: &str) -> Result<String, String> {
    let checked = check_label(NameKind::Label, text);
    checked.map_err(|refusal| format!("{refusal}, such as `big-memory`"))?;
    Ok(text.to_owned())
}

pub fn parse_zone(text: &str) -> Result<String, String> {
    let fits = (1..=ZONE_BYTES_MAX).contains(&text.len());
    let plain = |c: char| c.is_alphanumeric() || "-_./".contains(c);
    if fits && text.chars().all(plain) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "a zone has 1 to {ZONE_BYTES_MAX} bytes: letters, digits, `-`, `_`, `.` and `/`"
    ))
}

pub fn parse_tolerance(text: &str) -> Result<Millis, String> {
    let tolerance = Millis::from(parse_duration(text)?);
    if PAUSE_TOLERANCES.contains(&tolerance) {
        return Ok(tolerance);
    }
    let (shortest, longest) = PAUSE_TOLERANCES.into_inner();
    Err(format!(
        "from {shortest} to {longest}: a shorter pause is normal on a busy machine, and after a longer one its jobs are lost anyway"
    ))
}

pub fn parse_silence(text: &str) -> Result<Millis, String> {
    let silence = Millis::from(parse_duration(text)?);
    if silence >= SILENCE_MIN {
        return Ok(silence);
    }
    Err(format!(
        "{SILENCE_MIN} or more: healthy jobs are silent for several seconds"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// PowerShell writes `riftmesh token create > token` in UTF-16.
    #[test]
    fn a_token_is_read_from_any_text_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let refused = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            let token = read_token(&SecretOrFile::File(path.clone()));
            format!("{:#}", token.unwrap_err())
        };
        let plain = refused(b"riftmesh-join-1\r\n");
        let utf16 = "\u{feff}riftmesh-join-1\r\n".encode_utf16();
        let utf16: Vec<_> = utf16.flat_map(u16::to_le_bytes).collect();
        assert_eq!(refused(&utf16), plain);
        assert_ne!(refused(b"sesame"), plain);
    }
}
