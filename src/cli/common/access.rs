//! `--key` and `--ca`: how a command identifies itself and its server.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command, Error};
use riftmesh_api::client::{Asker, CA_VARIABLE, KEY_VARIABLE, TrustRoots, read_key};
use riftmesh_api::keys::{ApiKey, KEY_PREFIX};

use super::normalize::unless_empty;

/// Options for nodes that ask for a key or speak TLS.
#[derive(Debug, Clone, Default, Args)]
pub struct AccessArgs {
    /// API key, or @FILE to read it from a file
    #[arg(long = "key", alias = "api-key", value_name = "KEY", value_parser = KeyParser)]
    #[arg(env = unless_empty(KEY_VARIABLE), hide_env_values = true)]
    api_key: Option<ApiKey>,
    /// Certificates to trust for https://, from `cert authority`
    #[arg(long, value_name = "FILE", env = unless_empty(CA_VARIABLE), value_parser = read_roots)]
    ca: Option<TrustRoots>,
}

impl AccessArgs {
    /// Returns a client for these addresses.
    pub fn asker(&self, addresses: &[String]) -> Asker {
        let mut asker = Asker::new(addresses);
        if let Some(key) = &self.api_key {
            asker = asker.with_key(key.clone());
        }
        if let Some(roots) = &self.ca {
            asker = asker.with_roots(roots);
        }
        asker
    }

    /// Takes the value of a command's own `--key` option if it is an API key or names a file, so that a secret is never
    /// stored as something else.
    ///
    /// # Errors
    /// Fails if the key is damaged.
    pub fn take_key(&mut self, own: &mut Option<String>) -> anyhow::Result<()> {
        let is_file = |path: &str| std::path::Path::new(path).exists();
        let is_key = |text: &mut String| {
            text.trim().starts_with(KEY_PREFIX) || text.strip_prefix('@').is_some_and(is_file)
        };
        if let Some(text) = own.take_if(is_key) {
            self.api_key =
                Some(read_key(&text).map_err(|error| anyhow::anyhow!("--key: {error}"))?);
        }
        Ok(())
    }
}

/// Leaves the name `--key` to a command that has its own option of that name.
pub fn only_as_api_key(option: Arg) -> Arg {
    option
        .alias(None)
        .long("api-key")
        .help("API key, or @FILE to read it from a file; --key takes one too")
}

fn read_roots(path: &str) -> Result<TrustRoots, String> {
    TrustRoots::read(path.as_ref())
}

/// Parses a key without quoting it in errors, as clap's own parsers would.
#[derive(Debug, Clone, Copy)]
struct KeyParser;

impl TypedValueParser for KeyParser {
    type Value = ApiKey;

    fn parse_ref(
        &self,
        command: &Command,
        _arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<ApiKey, Error> {
        read_key(&value.to_string_lossy()).map_err(|wrong| {
            let text = format!("--key or {KEY_VARIABLE}: {wrong}");
            command.clone().error(ErrorKind::ValueValidation, text)
        })
    }
}
