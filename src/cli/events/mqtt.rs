//! A connection to an MQTT broker. Only version 5 tells a message that was taken from one that was denied.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use percent_encoding::percent_decode_str;
use riftmesh_api::client::policy::public_tls;
use rumqttc_v5::mqttbytes::v5::{ConnectReturnCode, PubAckReason};
use ureq::http::Uri;

use super::publish::{DEADLINE, PublishFailure, passing};

/// The number of messages that a broker gets before it has confirmed any.
const IN_FLIGHT_MAX: usize = 16;
const KEEP_ALIVE_SECONDS: u16 = 60;
/// Between pages nothing answers the broker's timer, so a connection that has rested for this long is not used again.
const REST_MAX: Duration = Duration::from_secs(KEEP_ALIVE_SECONDS as u64 / 2);
const OLD_BROKER: &str = "a broker without MQTT 5 needs --mqtt-version 3.1.1";

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum MqttVersion {
    /// The broker says if it denies an event
    #[value(name = "5")]
    V5,
    /// For a broker that knows no other. It may confirm an event that it denies
    #[value(name = "3.1.1")]
    V3,
}

enum Link {
    V5(Box<(rumqttc_v5::Client, rumqttc_v5::Connection)>),
    V3(Box<(rumqttc_v4::Client, rumqttc_v4::Connection)>),
}

pub struct MqttPublisher {
    pub url: Uri,
    pub topic: String,
    version: MqttVersion,
    /// The open connection, and its last use.
    link: Option<(Link, Instant)>,
}

/// The crates for the two versions have the same names for different types.
macro_rules! connect {
    ($library:ident, $url:expr) => {{
        let (url, id) = ($url, format!("riftmesh{:08x}", rand::random::<u32>()));
        let is_tls = url.scheme_str() == Some("mqtts");
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_u16().unwrap_or(if is_tls { 8_883 } else { 1_883 });
        let mut options = $library::MqttOptions::new(id, $library::Broker::tcp(host, port));
        options.set_keep_alive(KEEP_ALIVE_SECONDS);
        if let Some((name, password)) = credentials(url) {
            options.set_credentials(name, password);
        }
        if is_tls {
            let tls = $library::TlsConfiguration::Rustls(public_tls().map_err(passing)?);
            options.set_transport($library::Transport::tls_with_config(tls));
        }
        let client = $library::Client::builder(options).capacity(IN_FLIGHT_MAX);
        Box::new(client.try_build().map_err(passing)?)
    }};
}

fn credentials(url: &Uri) -> Option<(String, String)> {
    let (user, _) = url.authority()?.as_str().rsplit_once('@')?;
    let (name, password) = user.split_once(':').unwrap_or((user, ""));
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    Some((decoded(name), decoded(password)))
}

impl MqttPublisher {
    pub fn new(url: Uri, topic: &str, version: MqttVersion) -> Self {
        Self {
            url,
            topic: topic.to_owned(),
            version,
            link: None,
        }
    }

    /// Sends the first events, and removes each when it is confirmed.
    pub fn publish(&mut self, events: &mut VecDeque<String>) -> Result<(), PublishFailure> {
        // A connection that fails is dropped, and the next one sends what it has not confirmed.
        let open = self.link.take();
        let open = open.filter(|(_, used)| used.elapsed() < REST_MAX);
        let mut link = match (open, self.version) {
            (Some((link, _)), _) => link,
            (None, MqttVersion::V5) => Link::V5(connect!(rumqttc_v5, &self.url)),
            (None, MqttVersion::V3) => Link::V3(connect!(rumqttc_v4, &self.url)),
        };
        let count = events.len().min(IN_FLIGHT_MAX);
        for event in events.iter().take(count) {
            link.send(&self.topic, event.clone().into_bytes())?;
        }
        // A broker answers in the order of the messages.
        for _ in 0..count {
            while !link.hears_confirmation(&self.topic)? {}
            events.pop_front();
        }
        self.link = Some((link, Instant::now()));
        Ok(())
    }
}

impl Link {
    fn send(&self, topic: &str, event: Vec<u8>) -> Result<(), PublishFailure> {
        match self {
            Self::V5(link) => {
                let options = rumqttc_v5::PublishOptions::new(rumqttc_v5::QoS::AtLeastOnce);
                link.0.try_publish(topic, event, options).map_err(passing)
            }
            Self::V3(link) => {
                let options = rumqttc_v4::PublishOptions::new(rumqttc_v4::QoS::AtLeastOnce);
                link.0.try_publish(topic, event, options).map_err(passing)
            }
        }
    }

    /// Waits for the connection's next news, and returns true if the broker has taken a message.
    fn hears_confirmation(&mut self, topic: &str) -> Result<bool, PublishFailure> {
        let silence = || passing("the broker does not answer");
        match self {
            Self::V5(link) => match link.1.recv_timeout(DEADLINE).map_err(|_| silence())? {
                Ok(rumqttc_v5::Event::Incoming(rumqttc_v5::Packet::PubAck(answer))) => {
                    check_reason(answer.reason, topic).map(|()| true)
                }
                Ok(_) => Ok(false),
                Err(error) => Err(connection_failure(&error)),
            },
            Self::V3(link) => {
                let heard = link.1.recv_timeout(DEADLINE).map_err(|_| silence())?;
                Ok(matches!(
                    heard.map_err(passing)?,
                    rumqttc_v4::Event::Incoming(rumqttc_v4::Packet::PubAck(_))
                ))
            }
        }
    }
}

fn check_reason(reason: PubAckReason, topic: &str) -> Result<(), PublishFailure> {
    match reason {
        PubAckReason::Success | PubAckReason::NoMatchingSubscribers => Ok(()),
        PubAckReason::NotAuthorized | PubAckReason::TopicNameInvalid => {
            Err(PublishFailure::Denied(format!(
                "the broker denies events on {topic} ({reason:?}); allow that topic there, or give another --topic"
            )))
        }
        other => Err(passing(format!(
            "the broker has not taken an event ({other:?})"
        ))),
    }
}

/// An older broker answers a client of version 5 with a refusal in its own form, or only hangs up.
fn connection_failure(error: &rumqttc_v5::ConnectionError) -> PublishFailure {
    use rumqttc_v5::ConnectionError::{ConnectionRefused, MqttState};
    match error {
        ConnectionRefused(
            ConnectReturnCode::RefusedProtocolVersion
            | ConnectReturnCode::UnsupportedProtocolVersion,
        ) => PublishFailure::Denied(OLD_BROKER.to_owned()),
        MqttState(_) => passing(format!("{error} ({OLD_BROKER})")),
        _ => passing(error),
    }
}
