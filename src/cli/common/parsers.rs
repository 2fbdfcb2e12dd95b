//! Gives every path and listening address on the command line its parser, so that no command can forget it.

use std::any::TypeId;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Arg, Command};
use riftmesh_base::{HostAddress, NODE_PORT};
use riftmesh_userio::path::parse_path;

/// Replaces clap's own parsers in a command and all commands below it.
pub fn with_value_parsers(command: Command) -> Command {
    command
        .mut_args(with_value_parser)
        .mut_subcommands(with_value_parsers)
}

fn with_value_parser(arg: Arg) -> Arg {
    let kind = arg.get_value_parser().type_id();
    if kind == TypeId::of::<PathBuf>() {
        return arg.value_parser(OsStringValueParser::new().try_map(parse_path));
    }
    if kind == TypeId::of::<SocketAddr>() {
        let default = arg.get_default_values().first();
        let default = default.and_then(|text| text.to_str()?.parse::<SocketAddr>().ok());
        let port = default.map_or(NODE_PORT, |address| address.port());
        return arg.value_parser(move |text: &str| parse_listen_address(text, port));
    }
    arg
}

fn parse_listen_address(text: &str, default_port: u16) -> Result<SocketAddr, String> {
    if let Ok(port) = text.trim_prefix(':').parse::<u16>() {
        return Err(format!(
            "write 127.0.0.1:{port} for this machine alone, or 0.0.0.0:{port} for all"
        ));
    }
    match HostAddress::parse(text, default_port) {
        Ok(HostAddress::Ip(address)) => Ok(address),
        Ok(HostAddress::Name(name, port)) if name == "localhost" => {
            Ok((Ipv4Addr::LOCALHOST, port).into())
        }
        Ok(HostAddress::Name(_, port)) => Err(format!(
            "expected an IP address of this machine with a port, such as 127.0.0.1:{port} or 0.0.0.0:{port}"
        )),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
#[path = "parsers_tests.rs"]
mod tests;
