//! The receivers of `events publish`. Each confirms events in their order.

use std::collections::VecDeque;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, ensure};
use riftmesh_api::client::policy;
use ureq::http::Uri;

use super::mqtt::{MqttPublisher, MqttVersion};
use crate::cli::common::files::append_lines;

pub const DEADLINE: Duration = Duration::from_secs(15);

pub enum PublishFailure {
    /// Another try may work.
    Passing(String),
    /// Somebody has to change the receiver or the command.
    Denied(String),
}

/// The address of a webhook. Errors do not quote it, because it often holds a secret.
pub struct WebhookUrl(Uri);

pub struct Broker(Uri);

fn parse_url(text: &str, schemes: [&str; 2]) -> Result<Uri, String> {
    let url = text.trim().parse::<Uri>().ok();
    let fits = |url: &Uri| {
        url.scheme_str()
            .is_some_and(|scheme| schemes.contains(&scheme))
            && url.host().is_some()
    };
    url.filter(fits).ok_or_else(|| {
        format!(
            "expected a URL that starts with {}:// or {}://",
            schemes[0], schemes[1]
        )
    })
}

impl FromStr for WebhookUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_url(text, ["http", "https"]).map(Self)
    }
}

impl FromStr for Broker {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_url(text, ["mqtt", "mqtts"]).map(Self)
    }
}

pub enum Receiver {
    Mqtt(MqttPublisher),
    Webhook(WebhookUrl),
    File(File, PathBuf),
}

impl Receiver {
    pub fn mqtt(broker: Broker, topic: &str, version: MqttVersion) -> anyhow::Result<Self> {
        let is_valid = !topic.is_empty() && !topic.contains(['+', '#', '\0']);
        ensure!(
            is_valid,
            "--topic: a topic is not empty, and has neither + nor #"
        );
        Ok(Self::Mqtt(MqttPublisher::new(broker.0, topic, version)))
    }

    pub fn file(path: &Path) -> anyhow::Result<Self> {
        let file = File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(path);
        let file = file.with_context(|| format!("--jsonl: cannot open {}", path.display()))?;
        Ok(Self::File(file, path.to_owned()))
    }

    /// Returns a text that tells this receiver from others.
    pub fn identity(&self) -> String {
        match self {
            Self::Mqtt(MqttPublisher { url, topic, .. }) => {
                format!("{:?} {:?} {topic}", url.host(), url.port_u16())
            }
            Self::Webhook(url) => url.0.to_string(),
            Self::File(_, path) => path.display().to_string(),
        }
    }

    /// Sends the events, and removes each when it is confirmed.
    pub fn deliver(&mut self, events: &mut VecDeque<String>) -> Result<(), PublishFailure> {
        while let Some(first) = events.front() {
            match self {
                Self::Mqtt(publisher) => publisher.publish(events)?,
                Self::Webhook(url) => {
                    let json = [("content-type", "application/json")];
                    let receipt = policy::post(&url.0, &json, first, DEADLINE)
                        .map_err(|error| PublishFailure::Passing(error.to_string()))?;
                    if !receipt.status.is_success() {
                        let why = format!("the webhook answered {}", receipt.status);
                        return Err(PublishFailure::Passing(why));
                    }
                    events.pop_front();
                }
                Self::File(file, _) => {
                    append(file, events)
                        .map_err(|error| PublishFailure::Passing(error.to_string()))?;
                    events.clear();
                }
            }
        }
        Ok(())
    }
}

fn append(file: &File, events: &VecDeque<String>) -> std::io::Result<()> {
    let lines = String::from_iter(events.iter().flat_map(|event| [event, "\n"]));
    append_lines(file, &lines)?;
    if file.metadata()?.is_file() {
        file.sync_data()
    } else {
        Ok(())
    }
}
