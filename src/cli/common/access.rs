//! `--addr`, `--key` and `--ca`: which nodes a command asks, and how it identifies itself and them.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, Args, Command, Error};
use riftmesh_api::client::{
    ApiClient, CA_VARIABLE, KEY_VARIABLE, RatePatience, TrustRoots, parse_addresses,
};
use riftmesh_api::keys::{ApiKey, KEY_PREFIX};
use riftmesh_base::Millis;
use riftmesh_userio::path::parse_path;

use super::logins::{LOCAL, Login, Logins};
use super::secret::{SecretOrFile, SecretParser};
use super::values::unless_empty;
use crate::output::eprint_line;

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

/// The wait at a rate limit that a command accepts before it has done anything.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(10);
/// The wait that a command accepts for each later request.
const LATER_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// The patience with rate limits that all clients of one command share.
#[derive(Debug, Clone)]
struct CommandPatience(RatePatience);

impl Default for CommandPatience {
    fn default() -> Self {
        Self(RatePatience::new(FIRST_WAIT_MAX, LATER_WAIT_MAX, |pause| {
            eprint_line(&format!(
                "the key has reached its rate limit; waiting {}, then going on at that rate",
                Millis::from(pause)
            ));
        }))
    }
}

/// The default addresses: those of `riftmesh up`, and of a node that was started by hand.
pub const LOCAL_NODES: &str = "127.0.0.1:7700,127.0.0.1:7701,127.0.0.1:7702,127.0.0.1:7703";

/// Replaces `@NAME` by the addresses of that login. Without a value, returns those of the current login.
fn expand(typed: Option<&str>) -> anyhow::Result<String> {
    let name = match typed.map(|typed| typed.strip_prefix('@').ok_or(typed)) {
        Some(Err(addresses)) => return Ok(addresses.to_owned()),
        Some(Ok(name)) => name,
        None => Logins::saved()?.current.as_deref().unwrap_or(LOCAL),
    };
    Ok(match name {
        LOCAL => LOCAL_NODES.to_owned(),
        _ => Logins::saved()?.named(name)?.addresses.join(","),
    })
}

/// Makes `--addr` default to this machine, for a command that changes the one node which it asks.
pub fn ignoring_login(option: Arg) -> Arg {
    option
        .default_value("@local")
        .help("HTTP addresses of nodes, tried in order")
}

/// True if a command without `--addr` asks the nodes of this machine.
pub fn asks_this_machine() -> bool {
    std::env::var_os("RIFTMESH_ADDR").is_none()
        && expand(None).is_ok_and(|asked| asked == LOCAL_NODES)
}

/// Parses a list of addresses, so that an invalid address is a usage error rather than an unreachable cluster.
#[derive(Debug, Clone, Copy)]
pub struct AddressParser;

impl TypedValueParser for AddressParser {
    type Value = String;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<String, Error> {
        self.parse_ref_(command, arg, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<String, Error> {
        let text = value.to_string_lossy();
        let name = match source {
            ValueSource::EnvVariable => "RIFTMESH_ADDR",
            _ => "--addr",
        };
        // An empty variable counts as unset.
        let is_unset = source == ValueSource::DefaultValue
            || (source == ValueSource::EnvVariable && text.trim().is_empty());
        let default = arg
            .and_then(|arg| arg.get_default_values().first()?.to_str())
            .filter(|it| *it != LOCAL_NODES);
        let text = expand(if is_unset { default } else { Some(text.trim()) })
            .map_err(|error| error.to_string());
        match text.and_then(|text| parse_addresses(&text)) {
            Ok(addresses) => Ok(addresses.join(",")),
            Err(wrong) => {
                let text = format!("{name}: {wrong}");
                Err(command.clone().error(ErrorKind::ValueValidation, text))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_variable_uses_default_addresses() {
        let read = |text: &str, source| {
            let command = Command::new("status");
            let read = AddressParser.parse_ref_(&command, None, OsStr::new(text), source);
            read.map_err(|error| error.to_string())
        };
        assert_eq!(
            read("@local", ValueSource::CommandLine).unwrap(),
            LOCAL_NODES
        );
        let usual = read(LOCAL_NODES, ValueSource::DefaultValue);
        assert_eq!(read("", ValueSource::EnvVariable), usual);
        assert_eq!(read(" \n", ValueSource::EnvVariable), usual);
        let typed = read("", ValueSource::CommandLine).unwrap_err();
        assert!(typed.contains("--addr: no node is named"), "{typed}");
    }
}
