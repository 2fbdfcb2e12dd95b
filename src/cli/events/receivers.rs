//! The receivers of `events publish`. Each confirms events in their order.

use std::collections::VecDeque;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use riftmesh_api::client::policy;
use ureq::http::Uri;

use super::mqtt::MqttPublisher;
use crate::cli::common::files::append_lines;

pub const DEADLINE: Duration = Duration::from_secs(15);

pub enum PublishFailure {
    /// Another try may work.
    Passing(String),
    /// Somebody has to change the receiver or the command.
    Denied(String),
}

/// Parses the address of a receiver. Errors do not quote it, because it often holds a secret.
pub fn parse_url(text: &str, scheme: &str) -> Result<Uri, String> {
    let has_scheme = |url: &Uri| url.scheme_str().map(|it| it.trim_suffix('s')) == Some(scheme);
    let url = text.trim().parse::<Uri>().ok();
    url.filter(|url| has_scheme(url) && url.host().is_some())
        .ok_or_else(|| format!("expected a URL that starts with {scheme}:// or {scheme}s://"))
}

pub fn passing(error: impl std::fmt::Display) -> PublishFailure {
    PublishFailure::Passing(error.to_string())
}

pub enum Receiver {
    Mqtt(MqttPublisher),
    Webhook(Uri),
    File(File, PathBuf),
}

impl Receiver {
    /// Returns a text that tells this receiver from others.
    pub fn identity(&self) -> String {
        match self {
            Self::Mqtt(MqttPublisher { url, topic, .. }) => {
                format!("{:?} {:?} {topic}", url.host(), url.port_u16())
            }
            Self::Webhook(url) => url.to_string(),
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
                    let receipt = policy::post(url, &json, first, DEADLINE).map_err(passing)?;
                    if !receipt.status.is_success() {
                        return Err(passing(format!("the webhook answered {}", receipt.status)));
                    }
                    events.pop_front();
                }
                Self::File(file, _) => {
                    let lines = String::from_iter(events.iter().flat_map(|event| [event, "\n"]));
                    append_lines(file, &lines).map_err(passing)?;
                    if file.metadata().map_err(passing)?.is_file() {
                        file.sync_data().map_err(passing)?;
                    }
                    events.clear();
                }
            }
        }
        Ok(())
    }
}
