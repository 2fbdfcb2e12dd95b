//! Sends a query to a node and prints the response.

use clap::Args;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use riftmesh_api::answers::{Envelope, ReadMode};
use riftmesh_api::client::{ApiClient, AskError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::access::AccessArgs;
use super::address::{AddressParser, LOCAL_NODES};
use crate::cli::Exit;
use crate::output::{Colour, paint, print_answer, print_freshness, print_line};

/// Options shared by all commands that contact a node.
#[derive(Debug, Clone, Args)]
pub struct AskArgs {
    /// HTTP addresses of nodes, tried in order, or @NAME of a login; the current login replaces the default
    #[arg(long, env = "RIFTMESH_ADDR", hide_env_values = true)]
    #[arg(value_parser = AddressParser, default_value = LOCAL_NODES)]
    pub addr: Vec<String>,
    /// Print the answer as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub access: AccessArgs,
}

impl AskArgs {
    pub fn client(&self) -> ApiClient {
        self.access.client(&self.addr)
    }
}

/// Returns the error for an item that `envelope` lacks. It is final only if a quorum confirmed the answer.
pub fn missing<T>(envelope: &Envelope<T>, why: String) -> AskError {
    match envelope.mode {
        ReadMode::Linearizable => AskError::Refused(why),
        _ => AskError::Unavailable(format!(
            "{} has no quorum and may be behind: {why}",
            envelope.name
        )),
    }
}

/// Fetches `path`, and prints the response as JSON or with `print`.
pub fn ask_and_print<T: DeserializeOwned + Serialize>(
    args: &AskArgs,
    path: &str,
    print: impl FnOnce(&T),
) -> anyhow::Result<Exit> {
    ask_and_check(args, path, print, |_| Exit::Ok)
}

/// Like [`ask_and_print`], for a command whose exit code depends on the answer.
pub fn ask_and_check<T: DeserializeOwned + Serialize>(
    args: &AskArgs,
    path: &str,
    print: impl FnOnce(&T),
    exit: impl FnOnce(&T) -> Exit,
) -> anyhow::Result<Exit> {
    let print = |envelope: &Envelope<T>| {
        print(&envelope.answer);
        print_freshness(envelope);
    };
    ask_and_print_envelope(args, path, print, exit)
}

/// Like [`ask_and_print`], for a node's facts about itself. They cannot be stale, so only the node is named.
pub fn ask_node_and_print<T: DeserializeOwned + Serialize>(
    args: &AskArgs,
    path: &str,
    print: impl FnOnce(&T),
) -> anyhow::Result<Exit> {
    let print = |envelope: &Envelope<T>| {
        print(&envelope.answer);
        print_node(envelope);
    };
    ask_and_print_envelope(args, path, print, |_| Exit::Ok)
}

pub fn print_node<T>(envelope: &Envelope<T>) {
    print_line(&paint(Colour::Dim, &format!("answer of {}", envelope.name)));
}

fn ask_and_print_envelope<T: DeserializeOwned + Serialize>(
    args: &AskArgs,
    path: &str,
    print: impl FnOnce(&Envelope<T>),
    exit: impl FnOnce(&T) -> Exit,
) -> anyhow::Result<Exit> {
    let envelope: Envelope<T> = args.client().get(path)?;
    print_answer(args.json, &envelope, || print(&envelope))?;
    Ok(exit(&envelope.answer))
}

/// Encodes all but the characters that RFC 3986 leaves unreserved.
pub fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}
