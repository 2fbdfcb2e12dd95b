//! Sends a query to a node and prints the response.

use clap::Args;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use riftmesh_api::answers::{Envelope, ReadMode, SettingAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_node::runtime::config::name::{NAME_SETTING, parse_cluster_name};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::access::{AccessArgs, AddressParser, LOCAL_NODES};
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

/// Like [`ask_and_print`], for an answer that is a list.
pub fn ask_and_list<T: DeserializeOwned + Serialize>(
    args: &AskArgs,
    path: &str,
    print: fn(&[T]),
) -> anyhow::Result<Exit> {
    ask_and_print(args, path, |items: &Vec<T>| print(items))
}

/// Like [`ask_and_print`], for a command whose exit code depends on the answer.
pub fn ask_and_check<T: DeserializeOwned + Serialize>(
    args: &AskArgs,
    path: &str,
    print: impl FnOnce(&T),
    exit: impl FnOnce(&T) -> Exit,
) -> anyhow::Result<Exit> {
    let envelope = args.client().get(path)?;
    print_envelope(args, &envelope, print)?;
    Ok(exit(&envelope.answer))
}

/// Prints a response as JSON, or its answer with `print` and then a line if it may be stale.
pub fn print_envelope<T: Serialize>(
    args: &AskArgs,
    envelope: &Envelope<T>,
    print: impl FnOnce(&T),
) -> anyhow::Result<Exit> {
    print_answer(args.json, envelope, || {
        print(&envelope.answer);
        print_freshness(envelope);
    })
}

/// Like [`print_envelope`], for a node's facts about itself. They cannot be stale, so only the node is named.
pub fn print_of_node<T: Serialize>(
    args: &AskArgs,
    envelope: &Envelope<T>,
    print: impl FnOnce(&T),
) -> anyhow::Result<Exit> {
    print_answer(args.json, envelope, || {
        print(&envelope.answer);
        print_line(&paint(Colour::Dim, &format!("answer of {}", envelope.name)));
    })
}

/// Prints the outcome of a change: `value` as JSON, or else `line`.
pub fn print_done(args: &AskArgs, value: &impl Serialize, line: &str) -> anyhow::Result<Exit> {
    print_answer(args.json, value, || print_line(line))
}

/// Returns `&name=value` for a query string, or nothing without a value.
pub fn parameter(name: &str, value: Option<impl ToString>) -> String {
    value.map_or_default(|value| format!("&{name}={}", percent_encode(&value.to_string())))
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

pub fn cluster_name(client: &ApiClient) -> Option<String> {
    let settings = client.get::<Vec<SettingAnswer>>("/v1/settings?read=stale");
    let mut settings = settings.ok()?.answer.into_iter();
    let name = settings.find(|setting| setting.record.key == NAME_SETTING)?;
    parse_cluster_name(&name.record.value).ok()
}
