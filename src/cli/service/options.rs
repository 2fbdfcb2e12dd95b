//! Turns the options of `node run` into the files of a service.

use std::ffi::{OsStr, OsString};
use std::path::{PathBuf, absolute};

use anyhow::{Context, bail, ensure};
use clap::parser::ValueSource;
use clap::{ArgAction, FromArgMatches};
use riftmesh_transport::ClusterAuthority;
use toml::{Table, Value};
use zeroize::Zeroizing;

use super::SETTINGS;
use crate::cli::common::credential::SERVICE_DIR;
use crate::cli::common::normalize::normalize_lists;
use crate::cli::node::RunArgs;

pub struct ServiceFiles {
    /// The keys of `node.toml`.
    pub options: Table,
    /// The path and the text of the token or the credential.
    pub secret: Option<(String, Zeroizing<String>)>,
}

impl ServiceFiles {
    /// Checks the options as `node run` does. A wrong command line is a [`clap::Error`].
    pub fn from_options(typed: &[OsString]) -> anyhow::Result<Self> {
        let command = RunArgs::command_named("riftmesh service install");
        let words = [&[command.get_name().into()], typed].concat();
        let matches = command
            .clone()
            .try_get_matches_from(normalize_lists(&command, words))?;
        let mut options = Table::new();
        for option in command.get_arguments() {
            let id = option.get_id().as_str();
            let key = option.get_long().unwrap_or_default();
            if matches.value_source(id) != Some(ValueSource::CommandLine)
                || ["join", "credential"].contains(&key)
            {
                continue;
            }
            ensure!(
                !option.is_hide_set() && key != "check",
                "--{key} is not for a service"
            );
            let not_text = || format!("--{key} is not UTF-8");
            let text = |value: &OsStr| value.to_str().map(Value::from).with_context(not_text);
            let mut values = matches.get_raw(id).into_iter().flatten().map(text);
            let value = match (key, option.get_action(), matches.try_get_one::<PathBuf>(id)) {
                ("dir", ..) => bail!(
                    "--dir: the service keeps its data in {SERVICE_DIR}; mount another disk at /var/lib/riftmesh"
                ),
                ("config", ..) => {
                    bail!("--config: copy the file to {SETTINGS}/node.toml, and give no options")
                }
                (_, ArgAction::SetTrue, _) => true.into(),
                (_, ArgAction::Append, _) => Value::Array(values.collect::<Result<_, _>>()?),
                (_, _, Ok(Some(path))) => text(absolute(path)?.as_os_str())?,
                _ => values
                    .next()
                    .with_context(|| format!("--{key} has no value"))??,
            };
            options.insert(key.to_owned(), value);
        }
        let (config, _) = RunArgs::from_arg_matches(&matches)?.check()?;
        let mut secret = None;
        if let Some(token) = config.join {
            let path = format!("{SETTINGS}/join.token");
            options.insert("join".to_owned(), format!("@{path}").into());
            secret = Some((path, token.to_text()));
        } else if let Some(given) = config.credential {
            let path = format!("{SETTINGS}/cluster.credential");
            options.insert("credential".to_owned(), path.clone().into());
            let authority = ClusterAuthority::read(&given).context("--credential")?;
            secret = Some((path, authority.to_pem().into()));
        }
        Ok(Self { options, secret })
    }
}
