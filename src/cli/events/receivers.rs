//! The receivers of `events publish`. Each confirms events in their order.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, ensure};
use percent_encoding::percent_decode_str;
use riftmesh_api::client::policy;
use rumqttc::{Client, Connection, Event, MqttOptions, Packet, PublishOptions, QoS, Transport};
use ureq::http::Uri;

const DEADLINE: Duration = Duration::from_secs(15);
/// The number of messages that a broker gets before it has confirmed any.
const IN_FLIGHT_MAX: usize = 16;

/// The address of a webhook. Errors do not quote it, because it often holds a secret.
pub struct WebhookUrl(Uri);

/// The address of an MQTT broker.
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

impl Broker {
    fn connect(&self) -> Result<(Client, Connection), String> {
        let (url, is_tls) = (&self.0, self.0.scheme_str() == Some("mqtts"));
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_u16().unwrap_or(if is_tls { 8_883 } else { 1_883 });
        let id = format!("riftmesh{:08x}", rand::random::<u32>());
        let mut options = MqttOptions::new(id, rumqttc::Broker::tcp(host, port));
        // Between pages nothing answers the broker's timer.
        options.set_keep_alive(0);
        if let Some((user, _)) = url
            .authority()
            .and_then(|authority| authority.as_str().rsplit_once('@'))
        {
            let (name, password) = user.split_once(':').unwrap_or((user, ""));
            let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
            options.set_credentials(decoded(name), decoded(password));
        }
        if is_tls {
            options.set_transport(
                Transport::try_tls_with_default_config().map_err(|error| error.to_string())?,
            );
        }
        Client::builder(options)
            .capacity(IN_FLIGHT_MAX)
            .try_build()
            .map_err(|error| error.to_string())
    }
}

/// Where events go.
pub enum Receiver {
    Mqtt {
        broker: Broker,
        topic: String,
        connection: Option<Box<(Client, Connection)>>,
    },
    Webhook(WebhookUrl),
    File(File, PathBuf),
}

impl Receiver {
    pub fn mqtt(broker: Broker, topic: &str) -> anyhow::Result<Self> {
        let is_valid = !topic.is_empty() && !topic.contains(['+', '#', '\0']);
        ensure!(
            is_valid,
            "--topic: a topic is not empty, and has neither + nor #"
        );
        let (topic, connection) = (topic.to_owned(), None);
        Ok(Self::Mqtt {
            broker,
            topic,
            connection,
        })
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
            Self::Mqtt { broker, topic, .. } => {
                format!("{:?} {:?} {topic}", broker.0.host(), broker.0.port_u16())
            }
            Self::Webhook(url) => url.0.to_string(),
            Self::File(_, path) => path.display().to_string(),
        }
    }

    /// Sends the events, and removes each when it is confirmed.
    pub fn deliver(&mut self, events: &mut VecDeque<String>) -> Result<(), String> {
        while let Some(first) = events.front() {
            match self {
                Self::Mqtt {
                    broker,
                    topic,
                    connection,
                } => {
                    // A connection that fails is dropped, and the next one sends what it has not confirmed.
                    let mut open = connection
                        .take()
                        .map_or_else(|| broker.connect().map(Box::new), Ok)?;
                    publish(&mut open, topic, events)?;
                    *connection = Some(open);
                }
                Self::Webhook(url) => {
                    let json = [("content-type", "application/json")];
                    let receipt = policy::post(&url.0, &json, first, DEADLINE)
                        .map_err(|error| error.to_string())?;
                    if !receipt.status.is_success() {
                        return Err(format!("the webhook answered {}", receipt.status));
                    }
                    events.pop_front();
                }
                Self::File(file, _) => {
                    append(file, events).map_err(|error| error.to_string())?;
                    events.clear();
                }
            }
        }
        Ok(())
    }
}

fn publish(
    (client, connection): &mut (Client, Connection),
    topic: &str,
    events: &mut VecDeque<String>,
) -> Result<(), String> {
    let mut unconfirmed = events.len().min(IN_FLIGHT_MAX);
    for event in events.iter().take(unconfirmed) {
        let sent = client.try_publish(
            topic,
            event.clone().into_bytes(),
            PublishOptions::new(QoS::AtLeastOnce),
        );
        sent.map_err(|error| error.to_string())?;
    }
    while unconfirmed > 0 {
        let heard = connection
            .recv_timeout(DEADLINE)
            .map_err(|_| "the broker does not answer")?;
        if let Event::Incoming(Packet::PubAck(_)) = heard.map_err(|error| error.to_string())? {
            events.pop_front();
            unconfirmed -= 1;
        }
    }
    Ok(())
}

fn append(file: &mut File, events: &VecDeque<String>) -> std::io::Result<()> {
    let (metadata, mut last) = (file.metadata()?, [b'\n']);
    if metadata.len() > 0 {
        file.read_at(&mut last, metadata.len() - 1)?;
    }
    // A crash may have cut the last line, which must not swallow the next one.
    let mut lines = String::from(if last == [b'\n'] { "" } else { "\n" });
    lines.extend(events.iter().flat_map(|event| [event, "\n"]));
    file.write_all(lines.as_bytes())?;
    if metadata.is_file() {
        file.sync_data()
    } else {
        Ok(())
    }
}
