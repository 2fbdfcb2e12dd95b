//! The history of a run: client operations and faults in chronological order, one EDN map per line.

use std::fmt;
use std::io::Write;
use std::sync::Mutex;
use std::time::Instant;

use crate::edn::Edn;
use crate::phase::lock;

mod text_log;

pub use text_log::MISMATCH;

/// The whole error of an operation that was refused for its stale fencing token.
pub const FENCED: &str = "fenced";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Invoke,
    /// The operation took effect between its invocation and this event.
    Ok,
    /// The operation did not take effect and never will.
    Fail,
    /// The outcome is unknown: the operation may have taken effect, or may do so at any later time.
    Info,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        [Self::Invoke, Self::Ok, Self::Fail, Self::Info]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Actor {
    /// A client with at most one pending operation. It takes a new number after an unknown outcome.
    Client(i64),
    /// The fault injector.
    Nemesis,
}

impl Actor {
    fn to_edn(self) -> Edn {
        match self {
            Self::Client(number) => Edn::Int(number),
            Self::Nemesis => Edn::keyword("nemesis"),
        }
    }

    fn from_edn(value: &Edn) -> Option<Self> {
        match value {
            Edn::Int(number) => Some(Self::Client(*number)),
            Edn::Keyword(name) if name == "nemesis" => Some(Self::Nemesis),
            _ => None,
        }
    }
}

/// One line of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Position in the history, from 0.
    pub index: usize,
    /// Nanoseconds since the run began.
    pub time_ns: i64,
    pub actor: Actor,
    pub kind: Kind,
    /// The operation's name.
    pub f: String,
    /// The operation's argument or result.
    pub value: Edn,
    /// The reason for a failed or unknown outcome.
    pub error: Option<String>,
}

impl Event {
    fn to_edn(&self) -> Edn {
        let mut map = vec![
            ("index", Edn::Int(self.index as i64)),
            ("time", Edn::Int(self.time_ns)),
            ("process", self.actor.to_edn()),
            ("type", Edn::keyword(self.kind.name())),
            ("f", Edn::keyword(&self.f)),
            ("value", self.value.clone()),
        ];
        if let Some(error) = &self.error {
            map.push(("error", Edn::from(error.as_str())));
        }
        Edn::Map(map.into_iter().map(|(k, v)| (Edn::keyword(k), v)).collect())
    }

    /// Parses one line's map. Other tools omit nil values, the index and the time. The last two default to `position`,
    /// because the checker needs only the ordering.
    fn from_edn(value: &Edn, position: usize) -> Option<Self> {
        let at = i64::try_from(position).ok()?;
        let index = value.get("index").map_or(Some(at), Edn::int)?;
        Some(Self {
            index: usize::try_from(index).ok()?,
            time_ns: value.get("time").map_or(Some(at), Edn::int)?,
            actor: Actor::from_edn(value.get("process")?)?,
            kind: Kind::parse(value.text_at("type")?)?,
            f: value.text_at("f")?.to_owned(),
            value: value.get("value").cloned().unwrap_or(Edn::Nil),
            error: value.get("error").map(|error| match error.text() {
                Some(text) => text.to_owned(),
                None => error.to_string(),
            }),
        })
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_edn().fmt(f)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    pub events: Vec<Event>,
}

impl History {
    /// Parses the output of a [`Recorder`], another tool's EDN history, or a text log of early Jepsen versions (`INFO
    /// jepsen.util - 3 :invoke :write 4`).
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let mut events = Vec::new();
        for (number, line) in text.lines().enumerate() {
            if line.trim().is_empty() {
                continue;
            }
            let position = events.len();
            let event = if line.trim_start().starts_with('{') {
                let value = Edn::parse(line)
                    .map_err(|error| anyhow::anyhow!("line {}: {error}", number + 1))?;
                Event::from_edn(&value, position)
            } else {
                text_log::event(line, position)
            };
            events.push(event.ok_or_else(|| {
                anyhow::anyhow!("line {}: not an event of a history", number + 1)
            })?);
        }
        Ok(Self { events })
    }

    /// Returns the events that acknowledge an operation named `f`.
    pub fn acknowledged(&self, f: &str) -> impl Iterator<Item = &Event> {
        let events = self.events.iter();
        events.filter(move |event| event.f == f && event.kind == Kind::Ok)
    }

    /// Returns the events of the fault injector.
    pub fn nemesis(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.events
            .iter()
            .filter(|event| event.actor == Actor::Nemesis)
    }

    /// Returns the operations named `f`, in invocation order.
    pub fn named(&self, f: &str) -> impl Iterator<Item = Operation<'_>> {
        let operations = self.operations().into_iter();
        operations.filter(move |operation| operation.invoke.f == f)
    }

    /// Returns the results of the acknowledged operations named `f`, in invocation order.
    pub fn results(&self, f: &str) -> impl Iterator<Item = &Edn> {
        self.named(f).filter_map(|operation| operation.ok_value())
    }

    /// Pairs each invocation with its outcome, in invocation order.
    pub fn operations(&self) -> Vec<Operation<'_>> {
        let mut operations: Vec<Operation<'_>> = Vec::new();
        for event in &self.events {
            if event.kind == Kind::Invoke {
                operations.push(Operation {
                    invoke: event,
                    outcome: None,
                });
                continue;
            }
            let open = operations
                .iter_mut()
                .rev()
                .find(|op| op.invoke.actor == event.actor && op.invoke.f == event.f);
            if let Some(operation) = open.filter(|op| op.outcome.is_none()) {
                operation.outcome = Some(event);
            }
        }
        operations
    }
}

/// An invocation and its outcome.
#[derive(Debug, Clone, Copy)]
pub struct Operation<'a> {
    pub invoke: &'a Event,
    /// The completion event, or `None` if the run ended first.
    pub outcome: Option<&'a Event>,
}

impl<'a> Operation<'a> {
    /// Returns the outcome's type. A missing outcome counts as [`Kind::Info`].
    pub fn kind(&self) -> Kind {
        self.outcome.map_or(Kind::Info, |event| event.kind)
    }

    pub fn ok_value(&self) -> Option<&'a Edn> {
        self.outcome
            .filter(|event| event.kind == Kind::Ok)
            .map(|event| &event.value)
    }
}

struct Log {
    file: Box<dyn Write + Send>,
    history: History,
}

/// Collects events from all threads of a run, flushing each to the file before returning.
pub struct Recorder {
    started: Instant,
    log: Mutex<Log>,
}

impl Recorder {
    /// Creates a recorder that writes to `file` and measures time from now.
    pub fn new(file: Box<dyn Write + Send>) -> Self {
        let history = History::default();
        Self {
            started: Instant::now(),
            log: Mutex::new(Log { file, history }),
        }
    }

    pub fn record(
        &self,
        actor: Actor,
        kind: Kind,
        f: &str,
        value: Edn,
        error: Option<String>,
    ) -> std::io::Result<()> {
        let mut log = lock(&self.log);
        // Read the clock under the lock, so that times increase with the index.
        let elapsed = self.started.elapsed().as_nanos();
        let event = Event {
            index: log.history.events.len(),
            time_ns: i64::try_from(elapsed).unwrap_or(i64::MAX),
            actor,
            kind,
            f: f.to_owned(),
            value,
            error,
        };
        // Written piece by piece, a long list would hold up all clients, and that would look like an outage.
        log.file.write_all(format!("{event}\n").as_bytes())?;
        log.file.flush()?;
        log.history.events.push(event);
        Ok(())
    }

    pub fn history(&self) -> History {
        lock(&self.log).history.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also checks that invocations are paired with outcomes when clients interleave.
    #[test]
    fn histories_round_trip() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let recorder = Recorder::new(Box::new(path.reopen().unwrap()));
        let record = |actor, kind, value: i64| {
            recorder
                .record(actor, kind, "write", Edn::Int(value), None)
                .unwrap()
        };
        record(Actor::Client(0), Kind::Invoke, 1);
        record(Actor::Client(1), Kind::Invoke, 2);
        record(Actor::Nemesis, Kind::Info, 9);
        record(Actor::Client(0), Kind::Ok, 1);
        let error = Some("timed \"out\"\n".to_owned());
        let recorded = recorder.record(Actor::Client(1), Kind::Info, "write", Edn::Nil, error);
        recorded.unwrap();
        let history = History::parse(&std::fs::read_to_string(path.path()).unwrap()).unwrap();
        assert_eq!(history, recorder.history());
        let kinds: Vec<_> = history.operations().iter().map(Operation::kind).collect();
        assert_eq!(kinds, [Kind::Ok, Kind::Info]);
    }

    #[test]
    fn an_event_is_one_write() {
        struct WholeLines;
        impl Write for WholeLines {
            fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
                assert!(bytes.ends_with(b"}\n"));
                Ok(bytes.len())
            }

            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let recorder = Recorder::new(Box::new(WholeLines));
        recorder
            .record(Actor::Client(0), Kind::Ok, "read", Edn::from("text"), None)
            .unwrap();
    }

    /// The public histories use both tabs and spaces as separators.
    #[test]
    fn text_logs_are_read() {
        let tabs = "INFO  jepsen.util - 1\t:fail\t:cas\t[1 2]";
        let spaces = "INFO  jepsen.util - 1   :fail :cas    [1 2]";
        let history = History::parse(tabs).unwrap();
        assert_eq!(history, History::parse(spaces).unwrap());
        let event = &history.events[0];
        assert_eq!(event.kind, Kind::Fail);
        assert_eq!(event.error.as_deref(), Some(MISMATCH));
        assert_eq!(event.value.to_string(), "[1 2]");
    }

    #[test]
    fn parse_error_includes_the_line_number() {
        let error = History::parse("{:index 0}").unwrap_err();
        assert_eq!(error.to_string(), "line 1: not an event of a history");
    }
}
