//! Logging to stderr and for `node logs`, configured by environment variables.

pub mod recent;
pub mod redact;
pub(crate) mod rotated_file;

use anyhow::{Context, ensure};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{Directive, LevelFilter};
use tracing_subscriber::fmt::writer::MakeWriterExt;

use self::recent::RecentLog;

const LOG: &str = "RIFTMESH_LOG";
const FORMAT: &str = "RIFTMESH_LOG_FORMAT";
const DEFAULT_FILTER: &str = "info,openraft=warn";

#[derive(Debug)]
pub struct LogSettings {
    filter: EnvFilter,
    as_json: bool,
}

impl LogSettings {
    /// An empty variable counts as unset.
    pub fn from_environment() -> anyhow::Result<Self> {
        let variable = |name| {
            let text = std::env::var_os(name).map(|text| text.to_string_lossy().into_owned());
            text.filter(|text| !text.is_empty())
        };
        Self::parse(variable(LOG).as_deref(), variable(FORMAT).as_deref())
    }

    fn parse(log: Option<&str>, format: Option<&str>) -> anyhow::Result<Self> {
        let parts = Vec::from_iter(log.unwrap_or(DEFAULT_FILTER).split(',').map(str::trim));
        for part in &parts {
            ensure!(
                is_valid_directive(part),
                "{LOG}: `{part}` is not a log level (error, warn, info, debug, trace or off), or a module with a level, \
                 such as `riftmesh_raft=debug`"
            );
        }
        let as_json = match format {
            None | Some("text") => false,
            Some("json") => true,
            Some(other) => anyhow::bail!("{FORMAT}: expected text or json, found `{other}`"),
        };
        let filter = EnvFilter::try_new(parts.join(",")).context(LOG)?;
        Ok(Self { filter, as_json })
    }

    /// Installs the global logger, unless one is already installed.
    pub fn start(self) {
        let log = tracing_subscriber::fmt()
            .with_env_filter(self.filter)
            .with_writer(std::io::stderr.and(|| RecentLog))
            .with_ansi(false);
        let started = if self.as_json {
            log.json().try_init()
        } else {
            log.try_init()
        };
        if started.is_err() {
            tracing::debug!("a logger is already installed");
        }
    }
}

/// True if `part` is a valid directive. A bare word must be a level, because `EnvFilter` would treat a misspelt level
/// as a target and log nothing.
fn is_valid_directive(part: &str) -> bool {
    if part.contains(['=', '[']) {
        part.parse::<Directive>().is_ok()
    } else {
        part.parse::<LevelFilter>().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_log_settings_are_rejected() {
        for good in [
            "debug",
            "INFO, riftmesh_raft=trace",
            "off",
            "warn,[job]=debug",
        ] {
            LogSettings::parse(Some(good), Some("json")).expect(good);
        }
        LogSettings::parse(None, None).expect("the usual");
        let refused = [
            ("dbug", None, "`dbug`"),
            ("info,riftmesh_raft=loud", None, "`riftmesh_raft=loud`"),
            ("info,raft debug", None, "`raft debug`"),
            (
                "info",
                Some("jsn"),
                "RIFTMESH_LOG_FORMAT: expected text or json",
            ),
        ];
        for (log, format, expected) in refused {
            let error = LogSettings::parse(Some(log), format).unwrap_err();
            let error = error.to_string();
            assert!(error.contains(expected), "{log}: {error}");
        }
    }
}
