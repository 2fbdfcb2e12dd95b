//! `--key` and `--ca`: how a command identifies itself and its server.

use std::ffi::{OsStr, OsString};

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Arg, Args, Command, Error};
use riftmesh_api::client::{ApiClient, CA_VARIABLE, KEY_VARIABLE, TrustRoots};
use riftmesh_api::keys::{ApiKey, KEY_PREFIX};
use riftmesh_userio::path::parse_path;

use super::logins::{Login, Logins};
use super::normalize::unless_empty;
use super::remote::CommandPatience;
use super::secret::{SecretOrFile, SecretParser};

/// Options for nodes that ask for a key or speak TLS.
#[derive(Debug, Clone, Default, Args)]
pub struct AccessArgs {
    /// API key, or @FILE to read it from a file
    #[arg(long = "key", alias = "api-key", value_name = "KEY", value_parser = KeyParser)]
    #[arg(env = unless_empty(KEY_VARIABLE), hide_env_values = true)]
    api_key: Option<ApiKey>,
    /// Certificates to trust for https://, from `cert authority`
    #[arg(long, value_name = "FILE", value_parser = OsStringValueParser::new().try_map(read_roots))]
    #[arg(env = unless_empty(CA_VARIABLE), hide_env_values = true)]
    ca: Option<TrustRoots>,
    #[arg(skip)]
    patience: CommandPatience,
}

impl AccessArgs {
    pub fn login(&self, addresses: Vec<String>) -> Login {
        Login {
            addresses,
            key: self.api_key.as_ref().map(ApiKey::to_text),
            authority: self.ca.as_ref().map(TrustRoots::to_pem),
        }
    }

    /// Returns a client for these addresses. Their saved login fills in for absent options.
    pub fn client(&self, addresses: &[String]) -> ApiClient {
        let mut client = ApiClient::new(addresses).with_patience(Some(self.patience.0.clone()));
        // The parser of `--addr` has reported a damaged file, unless the addresses were typed.
        if let Some(login) = Logins::saved().ok().and_then(|it| it.covering(addresses)) {
            client = login.apply(client.clone()).unwrap_or(client);
        }
        if let Some(key) = &self.api_key {
            client = client.with_key(key.clone());
        }
        if let Some(roots) = &self.ca {
            client = client.with_roots(roots);
        }
        client
    }

    /// Takes the value of a command's own `--key` option if it is an API key or `@FILE`, so that neither a secret nor a
    /// mistyped file name is ever stored as something else.
    pub fn take_key(&mut self, own: &mut Option<String>) -> anyhow::Result<()> {
        let is_key =
            |text: &mut String| text.trim().starts_with(KEY_PREFIX) || text.trim().starts_with('@');
        if let Some(text) = own.take_if(is_key) {
            let key = SecretOrFile::new(text.as_ref()).and_then(|key| key.parse());
            self.api_key = Some(key.map_err(|error| anyhow::anyhow!("--key: {error}"))?);
        }
        if let Some(text) = own.as_deref() {
            let file = parse_path(text).ok().filter(|path| path.is_file());
            let holds_key =
                file.is_some_and(|path| SecretOrFile::File(path).parse::<ApiKey>().is_ok());
            anyhow::ensure!(
                !holds_key,
                "--key: {text} is a file with an API key; write @{text}"
            );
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

fn read_roots(path: OsString) -> Result<TrustRoots, String> {
    TrustRoots::read(&parse_path(path)?)
}

/// Parses a key without quoting it in errors, as clap's own parsers would.
#[derive(Debug, Clone, Copy)]
struct KeyParser;

impl TypedValueParser for KeyParser {
    type Value = ApiKey;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<ApiKey, Error> {
        let secret = SecretParser("--key or RIFTMESH_KEY");
        let key = secret.parse_ref(command, arg, value)?.parse();
        key.map_err(|wrong| secret.error(command, &wrong))
    }
}
