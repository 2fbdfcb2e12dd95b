//! A text form for commands, for test scripts that are easy to write and review.
//!
//! One line is one log entry; ` ; ` separates the commands of an entry. Ids are `n1` (node), `s1` (session), `j1` (job)
//! and two hexadecimal digits for a hash that repeats them; a token is `entry.ordinal`, such as `4.0`.
//!
//! ```text
//! at 10s                                   time of the entries that follow
//! calendar 500s                            wall-clock time at the current cluster time
//! bounds losses_max=3 segments_kept=2      before the first entry only
//! @7.1 submit self-play hex8_2p x=2        a command with an origin: client 7, sequence number 1
//! @7.5:0 cancel j1                         client 7's first command after it saw entry 4
//! by n1 cancel j1                          an order about jobs that was given at node 1
//! found | tick | admit n1 worker | drain n1 [within=60s] | undrain n1 | forget n1
//! open n1 gen=1 slots=2 [mem=MIB] [labels=a+b] cuda
//! expire s1 silent | claim s1 2 [self-play,train] | progress j1 4.0 3/8
//! submit KIND CONFIG [x=N] [key=K] [after=j1,j2] [prio=N] [from=10s] [slots=N] [cuda] [attempts=N]
//!     [backoff=1s] [payload=P]
//!     [tenant=T] [labels=a+b] [mem=MIB] [await=any|over] [scope=configuration|tenant] [every=10s] [limit=45s]
//! upgrade LEVEL [n1,n2] | share TENANT weight=N [jobs=N] [slots=N] | unshare TENANT
//! complete j1 4.0 [segment=aa:games:rows] [model=bb:parent] [match=bb@64:7-3:untrained@64]
//! fail j1 4.0 retry|final WORDS | timeout j1 4.0 | release j1 4.0 process|cannot-start
//! cancel j1 | requeue j1 | takeback j1
//! register CONFIG bb[:parent[:shape]] | match CONFIG id bb@64:7-3[/0/3/2]:cc@64 | promote CONFIG bb over=none
//! rollback CONFIG bb [over=cc] WORDS | reject CONFIG bb WORDS
//! holder aa n1
//! submit ... yields planned | checkpoint j1 4.0 cc BYTES DONE n1
//! lock NAME OWNER 30s | renew NAME 4.0 30s | unlock NAME 4.0
//! set KEY [if=any|absent|REVISION] [by=AUTHOR] [under=NAME:4.0] to WORDS | unset KEY [if=...] [by=...] [under=...]
//! token 1 secret=aa uses=N until=100s [wall=5s] [role=voter] | untoken 1 | join 1 n5 secret=aa key=cc wall=7s
//! recertify n5 key=cc wall=9s | distrust n5 wall=9s WORDS
//! authority 1 2 wall=9s | adopt n5 2 trusting | advance trusting wall=9s | force renewing wall=9s | abort
//! show jobs | show nodes | show ledger CONFIG | show models CONFIG | show pairs CONFIG | show lineage CONFIG bb
//! show locks | show settings | show tenants | show trust | show named bb
//! show attempts j1 | show records | show date 10s
//! ```

use riftmesh_base::{BlobHash, ConfigurationName, JobId, LogIndex, Millis};

use crate::bounds::Bounds;
use crate::command::{Batch, Command, Origin};
use crate::learning::models::Evidence;
use crate::note::Note;
use crate::query::JobFilter;
use crate::state::State;

mod ended;
mod parse;
mod services;
mod trust;
mod work;

pub use ended::{ArchiveFiles, apply_one, copy_archive, end_one_job, ended_jobs};
use parse::{Words, parse_body, parse_time};

/// A line that is not in the script language. Nothing was applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{line}`: {problem}")]
pub struct ScriptError {
    pub line: String,
    pub problem: String,
}

#[derive(Debug, Clone, Default)]
pub struct Script {
    state: State,
    now: Millis,
    /// The date at cluster time zero, once a `calendar` line has set it.
    calendar: Option<Millis>,
}

impl Script {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Runs one line and returns its output lines. Comments (`#`) and empty lines do nothing.
    pub fn line(&mut self, line: &str) -> Result<Vec<String>, ScriptError> {
        self.run(line.trim()).map_err(|problem| ScriptError {
            line: line.to_owned(),
            problem,
        })
    }

    fn run(&mut self, line: &str) -> Result<Vec<String>, String> {
        let mut words = Words::new(line);
        match words.take() {
            None => {}
            Some(word) if word.starts_with('#') => {}
            Some("at") => self.now = parse_time(words.next("a time")?)?,
            Some("calendar") => {
                let date = parse_time(words.next("a date")?)?;
                self.calendar = Some(date.since(self.now));
            }
            Some("bounds") => self.set_bounds(&mut words)?,
            Some("show") => return self.show(&mut words),
            Some(_) => return self.apply(line),
        }
        Ok(Vec::new())
    }

    fn set_bounds(&mut self, words: &mut Words<'_>) -> Result<(), String> {
        if self.state.applied() > LogIndex(0) {
            return Err("bounds are set before the first entry".to_owned());
        }
        let mut bounds = Bounds::default();
        while let Some((name, value)) = words.setting() {
            let value: usize = parse::parse(value, "a number")?;
            match name {
                "nodes_max" => bounds.nodes_max = value,
                "clients_max" => bounds.clients_max = value,
                "jobs_live_max" => bounds.jobs_live_max = value,
                "jobs_finished_kept" => bounds.jobs_finished_kept = value,
                "losses_max" => bounds.losses_max = u32::try_from(value).unwrap_or(u32::MAX),
                "segments_kept" => bounds.segments_kept = value,
                "models_kept" => bounds.models_kept = value,
                _ => return Err(format!("there is no bound `{name}` to set here")),
            }
        }
        words.end()?;
        self.state = State::with_bounds(bounds);
        Ok(())
    }

    fn apply(&mut self, line: &str) -> Result<Vec<String>, String> {
        let commands: Result<Vec<Command>, String> = line.split(" ; ").map(command).collect();
        let index = LogIndex(self.state.applied().0 + 1);
        let batch = Batch {
            date: self.calendar.map(|start| start + self.now),
            ..Batch::new(self.now, commands?)
        };
        let (replies, effects) = self.state.apply(index, &batch);
        let replies = Vec::from_iter(replies.iter().map(ToString::to_string));
        let mut lines = vec![format!("[{index}] {}", replies.join(" ; "))];
        lines.extend(effects.iter().map(|effect| format!("* {effect}")));
        Ok(lines)
    }

    fn show(&self, words: &mut Words<'_>) -> Result<Vec<String>, String> {
        let lines = match words.next("what to show")? {
            "jobs" => self.show_jobs(),
            "nodes" => self.show_nodes(),
            "ledger" => self.show_ledger(&words.configuration()?),
            "models" => self.show_models(&words.configuration()?),
            "pairs" => self.show_pairs(&words.configuration()?),
            "lineage" => {
                let name = words.configuration()?;
                self.show_lineage(&name, words.hash()?)
            }
            "locks" => self.state.locks().map(ToString::to_string).collect(),
            "settings" => self.show_settings(),
            "tenants" => self.show_tenants(),
            "trust" => trust::show(&self.state),
            "attempts" => self.show_attempts(words.job()?),
            "records" => self.show_records(),
            "date" => {
                let date = self.state.date_of(parse_time(words.next("a time")?)?);
                vec![date.map_or_else(|| "not known".to_owned(), |date| date.to_string())]
            }
            "named" => {
                let blob = words.hash()?;
                let is = if self.state.file_table().get(blob).is_none() {
                    "unreferenced:"
                } else {
                    "referenced:"
                };
                vec![format!("{is} {}", blob.short())]
            }
            other => return Err(format!("cannot show `{other}`")),
        };
        words.end()?;
        Ok(lines)
    }

    fn show_jobs(&self) -> Vec<String> {
        let filter = JobFilter {
            limit: usize::MAX,
            ..JobFilter::default()
        };
        let mut lines: Vec<String> = self
            .state
            .jobs(&filter)
            .into_iter()
            .map(|job| {
                let mut line = format!("{} {}{}: {}", job.id, job.spec.task, job.terms, job.state);
                let counters = [("failures", job.failures), ("losses", job.losses)];
                for (name, count) in counters.into_iter().filter(|(_, count)| *count > 0) {
                    line += &format!(", {count} {name}");
                }
                if let Some(from) = self.state.checkpoint(job.id) {
                    line += &format!(", from {from}");
                }
                if job.is_preemptible {
                    line += ", preemptible";
                }
                if let Some(limit) = self.state.time_limit(job.id) {
                    line += &format!(", within {limit}");
                }
                if job.note != Note::default() {
                    line += &format!(" ({})", job.note);
                }
                line
            })
            .collect();
        lines.reverse();
        lines
    }

    fn show_attempts(&self, job: JobId) -> Vec<String> {
        let attempts = self.state.attempts(job).iter().map(|attempt| {
            let (node, began, ended) = (attempt.node, attempt.began, attempt.ended);
            let why = attempt.end.reason();
            let why = why.map_or_default(|why| format!(": {why}"));
            format!("{node} {began} to {ended}, {}{why}", attempt.end.word())
        });
        attempts.collect()
    }

    fn show_records(&self) -> Vec<String> {
        let nodes = self.state.nodes().map(|entry| entry.record.id);
        let records = nodes.filter_map(|node| {
            let record = self.state.node_record(node)?;
            let (done, failed) = (record.done, record.failed);
            let (lost, returned) = (record.lost, record.returned);
            let row =
                format!("{node}: {done} done, {failed} failed, {lost} lost, {returned} returned");
            Some(match record.describe_failures() {
                Some(describe_failures) => format!("{row}; {describe_failures}"),
                None => row,
            })
        });
        let nodes = self.state.attempts.nodes.keys();
        let resting = nodes.filter_map(|node| self.state.node_cooldown(*node));
        let resting =
            resting.map(|rest| format!("{} is in cooldown for {} more", rest.node, rest.left));
        records.chain(resting).collect()
    }

    fn show_nodes(&self) -> Vec<String> {
        let rows = self.state.roster().into_iter().map(|row| {
            let node = row.node.record;
            let draining = match (row.node.draining, row.drained_by) {
                (false, _) => String::new(),
                (true, None) => ", draining".to_owned(),
                (true, Some(until)) => format!(", draining until {until}"),
            };
            match row.session {
                None => format!("{} {}{draining}", node.id, node.role),
                Some(session) => format!(
                    "{} {}{draining}: {} uses {} of {} slots{}",
                    node.id,
                    node.role,
                    session.record.id,
                    session.slots_used,
                    session.record.slots,
                    if session.cuda_used { " and CUDA" } else { "" },
                ),
            }
        });
        rows.collect()
    }

    fn show_ledger(&self, name: &ConfigurationName) -> Vec<String> {
        let totals = self.state.ledger(name);
        let head = format!(
            "{} segments, {} games, {} rows, {} retired",
            totals.segments, totals.games, totals.rows, totals.retired
        );
        let segments = self
            .state
            .segments(name)
            .map(|segment| format!("{} {} by {}", segment.serial, segment.record, segment.job));
        std::iter::once(head).chain(segments).collect()
    }

    fn show_tenants(&self) -> Vec<String> {
        let rows = self.state.tenants().into_iter().map(|row| {
            let name = if row.tenant.is_empty() {
                "(default)"
            } else {
                &row.tenant
            };
            let share = row.share.map_or_default(|share| format!(", {share}"));
            format!("{name}: {} jobs, {} slots{share}", row.jobs, row.slots)
        });
        rows.collect()
    }

    fn show_settings(&self) -> Vec<String> {
        let settings = self.state.settings().map(|setting| {
            format!(
                "{} = `{}` ({})",
                setting.key, setting.value, setting.revision
            )
        });
        let changes = self.state.setting_changes(None).map(ToString::to_string);
        settings.chain(changes).collect()
    }

    fn show_models(&self, name: &ConfigurationName) -> Vec<String> {
        let Some(known) = self.state.configurations.get(name) else {
            return Vec::new();
        };
        let rows = known.registry.models().map(|entry| {
            let is_champion = known.registry.champion() == Some(entry.record.hash);
            let champion = if is_champion { " *" } else { "" };
            let Evidence { wins, losses, .. } = known.registry.evidence(entry);
            let hash = entry.record.hash.short();
            format!(
                "{} {hash}{champion} {wins}-{losses}: {}",
                entry.number, entry.state
            )
        });
        rows.collect()
    }

    fn show_lineage(&self, name: &ConfigurationName, model: BlobHash) -> Vec<String> {
        let line = self.state.lineage(name, model).into_iter();
        line.map(|entry| format!("{} {}: {}", entry.number, entry.record, entry.state))
            .collect()
    }

    fn show_pairs(&self, name: &ConfigurationName) -> Vec<String> {
        let rows = self.state.pairs(name).into_iter().map(|pair| {
            let (wins, losses, openings) = (pair.first_wins, pair.second_wins, pair.openings.0);
            format!(
                "{} {wins}-{losses} {} {openings:?}",
                pair.first, pair.second
            )
        });
        rows.collect()
    }
}

fn command(text: &str) -> Result<Command, String> {
    let mut words = Words::new(text);
    let origin = match words.peek().and_then(|word| word.strip_prefix('@')) {
        None => None,
        Some(origin) => {
            words.skip();
            Some(parse_origin(origin)?)
        }
    };
    let node = words.flag("by").then(|| words.node()).transpose()?;
    let body = parse_body(&mut words)?;
    words.end()?;
    let body = match node {
        Some(node) => body.ordered_at(node),
        None => body,
    };
    Ok(Command { origin, body })
}

fn parse_origin(text: &str) -> Result<Origin, String> {
    let read = || {
        let (client, seq) = text.split_once('.')?;
        let client = client.parse().ok()?;
        if let Some((earliest, count)) = seq.split_once(':') {
            let earliest = LogIndex(earliest.parse().ok()?);
            return Some(Origin::since(client, earliest, count.parse().ok()?));
        }
        let seq = seq.parse().ok()?;
        Some(Origin { client, seq })
    };
    read().ok_or_else(|| format!("`@{text}` is not an origin such as `@7.1` or `@7.5:0`"))
}
