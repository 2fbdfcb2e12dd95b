//! `--addr` and `RIFTMESH_ADDR`: the nodes to ask.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, Command, Error};
use riftmesh_api::client::parse_addresses;

/// The default addresses: those of `riftmesh up`, and of a node that was started by hand.
pub const LOCAL_NODES: &str = "127.0.0.1:7700,127.0.0.1:7701,127.0.0.1:7702,127.0.0.1:7703";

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
        _arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<String, Error> {
        let text = value.to_string_lossy();
        let name = match source {
            // An empty variable counts as unset.
            ValueSource::EnvVariable if text.trim().is_empty() => return Ok(LOCAL_NODES.to_owned()),
            ValueSource::EnvVariable => "RIFTMESH_ADDR",
            _ => "--addr",
        };
        match parse_addresses(&text) {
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
        let usual = Ok(LOCAL_NODES.to_owned());
        assert_eq!(read("", ValueSource::EnvVariable), usual);
        assert_eq!(read(" \n", ValueSource::EnvVariable), usual);
        let typed = read("", ValueSource::CommandLine).unwrap_err();
        assert!(typed.contains("--addr: no node is named"), "{typed}");
    }
}
