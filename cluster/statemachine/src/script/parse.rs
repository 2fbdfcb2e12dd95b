//! Parses script lines into commands.

use std::str::FromStr;

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, EngineMix, FencingToken, JobId, LogIndex, Millis,
    NodeId, SessionId,
};

use crate::cluster::roster::{NodeRecord, Role};
use crate::command::{Body, Loss};
use crate::note::Note;
use crate::queue::job::{
    JobKind, MatchRecord, ModelRecord, Openings, Output, Player, SegmentRecord,
};

use super::services::parse_service;
use super::trust::parse_trust;
use super::work::{parse_checkpoint, parse_open, parse_share, parse_submit, parse_upgrade};

pub(super) struct Words<'a> {
    words: Vec<&'a str>,
    at: usize,
}

impl<'a> Words<'a> {
    pub fn new(line: &'a str) -> Self {
        Self {
            words: line.split_whitespace().collect(),
            at: 0,
        }
    }

    pub fn peek(&self) -> Option<&'a str> {
        self.words.get(self.at).copied()
    }

    pub fn skip(&mut self) {
        self.at += 1;
    }

    pub fn take(&mut self) -> Option<&'a str> {
        let word = self.peek()?;
        self.skip();
        Some(word)
    }

    pub fn next(&mut self, what: &str) -> Result<&'a str, String> {
        self.take().ok_or_else(|| format!("{what} is missing"))
    }

    /// Returns the next word if it is a setting, `name=value`.
    pub fn setting(&mut self) -> Option<(&'a str, &'a str)> {
        let setting = self.peek()?.split_once('=')?;
        self.skip();
        Some(setting)
    }

    /// Consumes the next word if it is `word`, and returns true if so.
    pub fn flag(&mut self, word: &str) -> bool {
        let found = self.peek() == Some(word);
        self.at += usize::from(found);
        found
    }

    pub fn rest(&mut self) -> String {
        let rest = self.words[self.at.min(self.words.len())..].join(" ");
        self.at = self.words.len();
        rest
    }

    pub fn parse<T: FromStr>(&mut self, what: &str) -> Result<T, String> {
        parse(self.next(what)?, what)
    }

    pub fn configuration(&mut self) -> Result<ConfigurationName, String> {
        self.parse("a configuration")
    }

    pub fn node(&mut self) -> Result<NodeId, String> {
        let word = self.next("a node")?;
        let number = word
            .strip_prefix('n')
            .ok_or_else(|| format!("`{word}` is not a node"))?;
        Ok(NodeId(parse(number, "a node")?))
    }

    fn session(&mut self) -> Result<SessionId, String> {
        self.parse("a session")
    }

    pub fn job(&mut self) -> Result<JobId, String> {
        self.parse("a job")
    }

    pub fn grant(&mut self) -> Result<(JobId, FencingToken), String> {
        Ok((self.job()?, parse_token(self.next("a token")?)?))
    }

    pub fn hash(&mut self) -> Result<BlobHash, String> {
        parse_hash(self.next("a hash")?)
    }

    pub fn end(&mut self) -> Result<(), String> {
        match self.take() {
            None => Ok(()),
            Some(word) => Err(format!("`{word}` is one word too many")),
        }
    }
}

pub(super) fn parse<T: FromStr>(text: &str, what: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("`{text}` is not {what}"))
}

/// Parses a time such as `10s` or `250ms`.
pub(super) fn parse_time(text: &str) -> Result<Millis, String> {
    match text.strip_suffix("ms") {
        Some(millis) => parse(millis, "a time").map(Millis),
        None => {
            let seconds = text.trim_suffix('s');
            parse(seconds, "a time").map(Millis::from_secs)
        }
    }
}

/// Parses a token written as `entry.ordinal`.
pub(super) fn parse_token(text: &str) -> Result<FencingToken, String> {
    let (index, ordinal) = text
        .split_once('.')
        .ok_or_else(|| format!("`{text}` is not a token such as `4.0`"))?;
    let index = LogIndex(parse(index, "a log index")?);
    Ok(FencingToken::new(index, parse(ordinal, "an ordinal")?))
}

/// Parses two hexadecimal digits into a hash that repeats that byte.
pub(super) fn parse_hash(text: &str) -> Result<BlobHash, String> {
    match u8::from_str_radix(text, 16) {
        Ok(byte) if text.len() == 2 => Ok(BlobHash([byte; 32])),
        Ok(_) | Err(_) => Err(format!("`{text}` is not a hash of two digits")),
    }
}

fn parse_loss(text: &str) -> Result<Loss, String> {
    match text {
        "silent" => Ok(Loss::Silent),
        "down" => Ok(Loss::Down),
        "died" => Ok(Loss::Died),
        "left" => Ok(Loss::Left),
        "process" => Ok(Loss::Process),
        "cannot-start" => Ok(Loss::CannotStart),
        "no-space" => Ok(Loss::NoSpace),
        "no-device" => Ok(Loss::NoDevice),
        "missing-input" => Ok(Loss::MissingInput),
        "stalled" => Ok(Loss::Stalled),
        _ => Err(format!(
            "`{text}` is not a reason: silent, down, died, left, process, cannot-start, no-space, no-device, \
             missing-input or stalled"
        )),
    }
}

fn parse_player(text: &str) -> Result<Player, String> {
    match text.split_once('@') {
        None if text == "random" => Ok(Player::Random),
        None if text == "heuristic" => Ok(Player::Heuristic),
        None => Err(format!("`{text}` is not a player")),
        Some((who, budget)) => {
            let (budget, engines) = budget.split_once(',').unwrap_or((budget, "gumbel"));
            let engines = engines.parse::<EngineMix>().map_err(|e| e.to_string())?;
            let model = match who {
                "untrained" => None,
                hash => Some(parse_hash(hash)?),
            };
            Ok(Player::new(model, engines, parse(budget, "a budget")?))
        }
    }
}

/// Parses a match written as `candidate:wins-losses:opponent`. The counts of openings may follow the score, each after
/// a slash.
fn parse_match(text: &str) -> Result<MatchRecord, String> {
    let wrong = || format!("`{text}` is not a match such as `bb@64:7-3:random`");
    let (candidate, rest) = text.split_once(':').ok_or_else(wrong)?;
    let (score, opponent) = rest.split_once(':').ok_or_else(wrong)?;
    let mut parts = score.split('/');
    let score = parts.next().unwrap_or_default();
    let openings = parts.map(|count| parse(count, "a number of openings"));
    let (wins, losses) = score.split_once('-').ok_or_else(wrong)?;
    Ok(MatchRecord {
        candidate: parse_player(candidate)?,
        opponent: parse_player(opponent)?,
        wins: parse(wins, "a number of wins")?,
        losses: parse(losses, "a number of losses")?,
        openings: Openings(openings.collect::<Result<_, _>>()?),
    })
}

/// `hash`, `hash:parent`, or `hash:parent:shape`, where the parent may be empty.
fn parse_model(text: &str) -> Result<ModelRecord, String> {
    let mut parts = text.split(':');
    let hash = parse_hash(parts.next().unwrap_or_default())?;
    let parent = parts.next().filter(|parent| !parent.is_empty());
    let parent = parent.map(parse_hash).transpose()?;
    Ok(ModelRecord {
        hash,
        bytes: 1_000,
        manifest: BlobHash::of(&hash.0),
        parent,
        shape: parts.next().unwrap_or("tiny").to_owned(),
        rows: 0,
        steps: 0,
        holder: NodeId(1),
    })
}

/// Parses a segment written as `hash:games:rows`.
fn parse_segment(text: &str) -> Result<SegmentRecord, String> {
    let mut parts = text.split(':');
    let mut part = || {
        parts
            .next()
            .ok_or_else(|| format!("`{text}` is not a segment"))
    };
    Ok(SegmentRecord {
        hash: parse_hash(part()?)?,
        bytes: 1_000,
        games: parse(part()?, "a number of games")?,
        rows: parse(part()?, "a number of rows")?,
        model: None,
        holder: NodeId(1),
    })
}

fn parse_outputs(words: &mut Words<'_>) -> Result<Vec<Output>, String> {
    let mut outputs = Vec::new();
    while let Some((kind, text)) = words.setting() {
        outputs.push(match kind {
            "segment" => Output::Segment(parse_segment(text)?),
            "model" => Output::Model(parse_model(text)?),
            "match" => Output::Match(parse_match(text)?),
            _ => return Err(format!("`{kind}` is not an output")),
        });
    }
    Ok(outputs)
}

fn parse_claim(words: &mut Words<'_>) -> Result<Body, String> {
    let session = words.session()?;
    let jobs_max = words.parse("a number of jobs")?;
    let kinds = match words.take() {
        None => JobKind::ALL.to_vec(),
        Some(kinds) => {
            let kinds = kinds.split(',').map(|kind| parse(kind, "a kind of job"));
            kinds.collect::<Result<_, _>>()?
        }
    };
    Ok(Body::Claim {
        session,
        kinds,
        jobs_max,
        ahead: Default::default(),
    })
}

fn parse_admit(words: &mut Words<'_>) -> Result<Body, String> {
    let id = words.node()?;
    let role = match words.next("a role")? {
        "voter" => Role::Voter,
        "worker" => Role::Worker,
        other => return Err(format!("`{other}` is not a role")),
    };
    let name = format!("n{}", id.0);
    let address = format!("{name}:7400");
    Ok(Body::AdmitNode(NodeRecord {
        id,
        name,
        role,
        address,
    }))
}

/// Parses a worker's report on a leased job. Returns `None` for other verbs.
fn parse_held(verb: &str, words: &mut Words<'_>) -> Result<Option<Body>, String> {
    if verb == "checkpoint" {
        return parse_checkpoint(words).map(Some);
    }
    if !["progress", "complete", "fail", "timeout", "release"].contains(&verb) {
        return Ok(None);
    }
    let (job, token) = words.grant()?;
    Ok(Some(match verb {
        "progress" => {
            let word = words.next("progress")?;
            let (done, total) = word.split_once('/').ok_or("progress is `done/total`")?;
            let progress = (parse(done, "a number")?, parse(total, "a number")?);
            Body::progress(job, token, progress)
        }
        "complete" => Body::complete(job, token, parse_outputs(words)?),
        "fail" => Body::Fail {
            job,
            token,
            retry: match words.next("`retry` or `final`")? {
                "retry" => true,
                "final" => false,
                other => return Err(format!("`{other}` is neither `retry` nor `final`")),
            },
            error: words.rest(),
        },
        "timeout" => Body::TimedOut { job, token },
        _ => Body::Release {
            job,
            token,
            reason: parse_loss(words.next("a reason")?)?,
        },
    }))
}

/// Parses a command about models. Returns `None` for other verbs.
fn parse_registry(verb: &str, words: &mut Words<'_>) -> Result<Option<Body>, String> {
    if !["register", "match", "promote", "rollback", "reject"].contains(&verb) {
        return Ok(None);
    }
    let configuration = words.configuration()?;
    Ok(Some(match verb {
        "register" => Body::RegisterModel {
            configuration,
            model: parse_model(words.next("a model")?)?,
        },
        "match" => Body::ReportMatch {
            id: words.hash()?,
            configuration,
            result: parse_match(words.next("a match")?)?,
        },
        "promote" => Body::Promote {
            configuration,
            model: words.hash()?,
            expected: match words.setting() {
                Some(("over", "none")) => None,
                Some(("over", champion)) => Some(parse_hash(champion)?),
                Some(_) | None => return Err("`over=` the champion is missing".to_owned()),
            },
        },
        "reject" => Body::RejectModel {
            configuration,
            model: words.hash()?,
            reason: Note::Text(words.rest()),
        },
        _ => parse_rollback(configuration, words)?,
    }))
}

fn parse_rollback(configuration: ConfigurationName, words: &mut Words<'_>) -> Result<Body, String> {
    let model = words.hash()?;
    let expected = match words.setting() {
        Some(("over", champion)) => Some(parse_hash(champion)?),
        Some((name, value)) => return Err(format!("a rollback has no `{name}={value}`")),
        None => None,
    };
    Ok(Body::Rollback {
        configuration,
        model,
        expected,
        reason: Note::Text(words.rest()),
    })
}

fn parse_drain(drain: bool, words: &mut Words<'_>) -> Result<Body, String> {
    let node = words.node()?;
    Ok(match words.setting() {
        Some(("within", grace)) if drain => Body::DrainNode {
            node,
            grace: Some(parse_time(grace)?),
        },
        Some((name, value)) => return Err(format!("a drain has no `{name}={value}`")),
        None if drain => Body::DrainNode { node, grace: None },
        None => Body::UndrainNode { node },
    })
}

pub(super) fn parse_body(words: &mut Words<'_>) -> Result<Body, String> {
    let verb = words.next("a verb")?;
    for subject in [parse_held, parse_registry, parse_service, parse_trust] {
        if let Some(body) = subject(verb, words)? {
            return Ok(body);
        }
    }
    Ok(match verb {
        "found" => Body::FoundCluster {
            cluster: ClusterId([0xc1; 16]),
        },
        "tick" => Body::Tick,
        "admit" => parse_admit(words)?,
        "drain" | "undrain" => parse_drain(verb == "drain", words)?,
        "forget" => Body::ForgetNode {
            node: words.node()?,
        },
        "open" => parse_open(words)?,
        "expire" => Body::ExpireSession {
            session: words.session()?,
            reason: parse_loss(words.next("a reason")?)?,
        },
        "submit" => parse_submit(words)?,
        "upgrade" => parse_upgrade(words)?,
        "share" | "unshare" => parse_share(verb == "share", words)?,
        "claim" => parse_claim(words)?,
        "cancel" => Body::cancel(words.job()?),
        "requeue" => Body::requeue(words.job()?),
        "takeback" => Body::take_back(words.job()?),
        "holder" => Body::AddHolder {
            blob: words.hash()?,
            node: words.node()?,
        },
        _ => return Err(format!("`{verb}` is not a verb")),
    })
}
