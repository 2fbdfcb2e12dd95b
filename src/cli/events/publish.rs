//! `events publish`: delivers the events of tasks in order and at least once.
//!
//! The position is written after the receiver has confirmed a page, so a crash repeats events and loses none.

use std::collections::VecDeque;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::{ArgGroup, Args, ValueEnum};
use riftmesh_api::client::{CallFailure, TaskClient, policy};
use riftmesh_api::events::EventId;
use riftmesh_api::tasks::{TaskEvent, TaskEventFilter, TaskRef, WAIT_MAX};
use riftmesh_base::{BlobHash, LogIndex};
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::if_present;
use riftmesh_userio::text::read_ascii;
use serde_json::json;
use ureq::http::Uri;

use super::mqtt::{MqttPublisher, MqttVersion};
use crate::cli::Exit;
use crate::cli::common::files::{append_lines, open_lines};
use crate::cli::common::query::AskArgs;
use crate::cli::common::secret::{SecretOrFile, SecretParser};
use crate::output::{eprint_line, print_line};

pub const EXAMPLES: &str = "\
Examples:
  riftmesh events publish --mqtt mqtt://broker:1883 --topic inference/events --form cl
  riftmesh events publish --webhook @hook.url --task resize
  riftmesh events publish --jsonl events.jsonl --all --once
It goes on where the same command stopped, and waits for a receiver that is down. An event may arrive twice.
Exit codes: 0 --once has sent all, 1 refused, denied by the broker, or a file cannot be written,
3 no voter answered at the start";

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("receiver").required(true)))]
pub struct PublishArgs {
    /// Broker, as `mqtt://[USER:PASSWORD@]HOST[:PORT]` or `mqtts://...`, or @FILE to read that from a file
    #[arg(long, value_name = "URL", group = "receiver", value_parser = SecretParser("--mqtt"))]
    mqtt: Option<SecretOrFile>,
    /// MQTT topic
    #[arg(long, default_value = "riftmesh/events", conflicts_with_all = ["webhook", "jsonl"])]
    topic: String,
    /// Version of MQTT
    #[arg(long, value_name = "VERSION", default_value = "5", conflicts_with_all = ["webhook", "jsonl"])]
    mqtt_version: MqttVersion,
    /// URL that gets one POST for each event, or @FILE to read it from a file
    #[arg(long, value_name = "URL", group = "receiver", value_parser = SecretParser("--webhook"))]
    webhook: Option<SecretOrFile>,
    /// File that gets one more line for each event
    #[arg(long, value_name = "FILE", group = "receiver")]
    jsonl: Option<PathBuf>,
    /// Form of an event
    #[arg(long, value_enum, default_value_t = EventForm::Riftmesh)]
    form: EventForm,
    /// Only the events of this task
    #[arg(long)]
    task: Option<String>,
    /// File that remembers how far it has come. Default: riftmesh-HASH.position here, one for each receiver
    #[arg(long, value_name = "FILE")]
    position: Option<PathBuf>,
    /// On the first run, begin with the oldest stored event instead of now
    #[arg(long)]
    all: bool,
    /// Exit when the stored events are sent
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum EventForm {
    /// All fields
    Riftmesh,
    /// job_id, event_type, timestamp and progress, as cl_server_shared sends them
    Cl,
}

impl EventForm {
    fn text(self, event: &TaskEvent) -> serde_json::Result<String> {
        match self {
            Self::Riftmesh => serde_json::to_string(event),
            Self::Cl => serde_json::to_string(&json!({
                "job_id": TaskRef::new(event.job, event.index).to_string(),
                "event_type": event.status,
                "timestamp": event.timestamp,
                "progress": event.progress,
            })),
        }
    }
}

impl PublishArgs {
    fn receiver(&self) -> anyhow::Result<Receiver> {
        let url = |given: &SecretOrFile, option: &str, scheme| {
            let url = given.parse_with(|text| parse_url(text, scheme));
            url.map_err(|why| anyhow::anyhow!("{option}: {why}"))
        };
        if let Some(broker) = &self.mqtt {
            let (broker, topic) = (url(broker, "--mqtt", "mqtt")?, &self.topic);
            anyhow::ensure!(
                !topic.is_empty() && !topic.contains(['+', '#', '\0']),
                "--topic: a topic is not empty, and has neither + nor #"
            );
            let publisher = MqttPublisher::new(broker, topic, self.mqtt_version);
            return Ok(Receiver::Mqtt(publisher));
        }
        if let Some(webhook) = &self.webhook {
            return url(webhook, "--webhook", "http").map(Receiver::Webhook);
        }
        let path = self.jsonl.clone().context("no receiver is named")?;
        let unopened = || format!("--jsonl: cannot open {}", path.display());
        let file = open_lines(&path).with_context(unopened)?;
        Ok(Receiver::File(file, path))
    }
}

fn read_position(path: &Path) -> anyhow::Result<Option<EventId>> {
    let position = if_present(read_ascii(path, 100))?.map(|text| text.trim().parse());
    let position = position.transpose().map_err(anyhow::Error::msg);
    position.with_context(|| format!("{} holds no position", path.display()))
}

/// Repeats a delivery until it succeeds or is denied, and reports each new kind of failure.
fn insist(mut deliver: impl FnMut() -> Result<(), PublishFailure>) -> anyhow::Result<()> {
    let (mut pause, mut reported) = (PAUSE_MIN, String::new());
    loop {
        match deliver() {
            Ok(()) => return Ok(()),
            Err(PublishFailure::Denied(why)) => anyhow::bail!(why),
            Err(PublishFailure::Passing(why)) if why == reported => {}
            Err(PublishFailure::Passing(why)) => {
                eprint_line(&format!("cannot deliver: {why}; trying again"));
                reported = why;
            }
        }
        std::thread::park_timeout(pause);
        pause = PAUSE_MAX.min(pause * 2);
    }
}

pub fn run(args: &PublishArgs) -> anyhow::Result<Exit> {
    let mut receiver = args.receiver()?;
    let named = BlobHash::of(format!("{} {:?}", receiver.identity(), args.task).as_bytes());
    let usual = format!("riftmesh-{}.position", named.short());
    let path = args.position.clone().unwrap_or(usual.into());
    let client = TaskClient::new(args.ask.client());
    let mut filter = TaskEventFilter::default();
    filter.after = read_position(&path)?.or(args.all.then_some(LogIndex(0).into()));
    filter.task.clone_from(&args.task);
    let mut is_first = true;
    loop {
        let may_wait = !is_first && !args.once;
        let wait = if may_wait { WAIT_MAX } else { Duration::ZERO };
        let page = match client.events(&filter, wait) {
            Ok(page) => page,
            Err(error @ CallFailure::Refused(_)) => return Err(error.into()),
            Err(error) if !may_wait => return Err(error.into()),
            Err(error) => {
                eprint_line(&format!("{error}; trying again"));
                continue;
            }
        };
        if page.gap {
            eprint_line(&format!(
                "warning: events before {} may be lost, because no voter has them all",
                page.cursor
            ));
        }
        let texts = page.events.iter().map(|event| args.form.text(event));
        let mut texts = texts.collect::<Result<_, _>>()?;
        insist(|| receiver.deliver(&mut texts))?;
        if filter.after.replace(page.cursor) != Some(page.cursor) {
            let position = format!("{}\n", page.cursor);
            write_file(&path, position.as_bytes(), Replace::AnyFile)?;
        }
        if args.ask.json {
            print_line(&json!({"sent": page.events.len(), "position": page.cursor}).to_string());
        } else if is_first && !args.once {
            let file = path.display();
            eprint_line(&format!("publishing; the position is kept in {file}"));
        }
        if args.once && !page.more {
            return Ok(Exit::Ok);
        }
        is_first = false;
    }
}

pub const DEADLINE: Duration = Duration::from_secs(15);

pub enum PublishFailure {
    /// Another try may work.
    Passing(String),
    /// Somebody has to change the receiver or the command.
    Denied(String),
}

/// Parses the address of a receiver. Errors do not quote it, because it often holds a secret.
fn parse_url(text: &str, scheme: &str) -> Result<Uri, String> {
    let has_scheme = |url: &Uri| url.scheme_str().map(|it| it.trim_suffix('s')) == Some(scheme);
    let url = text.trim().parse::<Uri>().ok();
    url.filter(|url| has_scheme(url) && url.host().is_some())
        .ok_or_else(|| format!("expected a URL that starts with {scheme}:// or {scheme}s://"))
}

pub fn passing(error: impl std::fmt::Display) -> PublishFailure {
    PublishFailure::Passing(error.to_string())
}

/// A receiver confirms events in their order.
enum Receiver {
    Mqtt(MqttPublisher),
    Webhook(Uri),
    File(File, PathBuf),
}

impl Receiver {
    /// Returns a text that tells this receiver from others.
    fn identity(&self) -> String {
        match self {
            Self::Mqtt(MqttPublisher { url, topic, .. }) => {
                format!("{:?} {:?} {topic}", url.host(), url.port_u16())
            }
            Self::Webhook(url) => url.to_string(),
            Self::File(_, path) => path.display().to_string(),
        }
    }

    /// Sends the events, and removes each when it is confirmed.
    fn deliver(&mut self, events: &mut VecDeque<String>) -> Result<(), PublishFailure> {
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
