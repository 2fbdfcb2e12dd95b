//! `--addr` and `RIFTMESH_ADDR`: the nodes to ask.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, Command, Error};
use riftmesh_api::client::parse_addresses;

use super::logins::{LOCAL, Logins};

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
