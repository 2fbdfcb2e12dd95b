//! The harness's own types for API responses, parsed without any code from riftmesh.

mod change;
mod model;
mod position;

use anyhow::{Context, bail};
use serde_json::Value;

use crate::edn::Edn;
use crate::workload::JOBS_LISTED;

pub use change::{ObservedChange, ObservedEffect};
pub use model::ObservedModel;
pub use position::ObservedPosition;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedJob {
    /// The job id without the `j` prefix.
    pub id: i64,
    /// The unique key with which the job was submitted, if any.
    pub key: Option<String>,
    pub kind: String,
    pub configuration: String,
    pub state: String,
    /// The fencing token of the last grant, if any, without the `t` prefix.
    pub token: Option<i64>,
    /// The cluster time of the grant, if the job is leased.
    pub since: Option<i64>,
    /// The earliest cluster time at which the job may be granted; zero for no delay.
    pub not_before: i64,
    pub failures: i64,
    /// The number of leases that ended because the worker was lost.
    pub losses: i64,
    /// The cluster time of the last state change.
    pub changed: i64,
    pub output_count: i64,
    /// The number of self-play or match games in the outputs.
    pub games: i64,
    /// The outputs as JSON, to be compared between nodes.
    pub made: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedQueue {
    /// True if the response reflects every write acknowledged before the query.
    pub linearizable: bool,
    /// The jobs, newest first.
    pub jobs: Vec<ObservedJob>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedLeader {
    pub name: Option<String>,
    /// True if a quorum confirmed the leader during the query.
    pub confirmed: bool,
    pub term: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedRaftStatus {
    pub node: String,
    /// True if the node considers itself a voter and is not in joint consensus.
    pub votes: bool,
    /// True if the node is in contact with a leader, or is the leader and has a quorum.
    pub has_leader: bool,
    pub leads: bool,
    pub term: i64,
    pub committed: i64,
    pub applied: i64,
}

impl ObservedRaftStatus {
    /// True if the node is a voter, has a leader and has applied entry `least`.
    pub fn is_caught_up(&self, least: i64) -> bool {
        self.votes && self.has_leader && self.applied >= least
    }

    /// Parses a response of `/v1/raft`.
    pub fn from_json(answer: &Value) -> anyhow::Result<Self> {
        let status = &answer["answer"]["status"];
        let node = text(status, "node")?;
        let members = list(status, "members")?;
        let is_own = |member: &Value| member["node"] == node && member["voter"] == true;
        Ok(Self {
            node: node.clone(),
            votes: members.iter().any(is_own) && !truth(status, "joint")?,
            has_leader: truth(status, "has_quorum")?,
            leads: status["role"] == "leader",
            term: number(status, "term")?,
            committed: status["committed"].as_i64().unwrap_or(0),
            applied: status["applied"].as_i64().unwrap_or(0),
        })
    }
}

/// The Raft membership as reported by one voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedMembership {
    /// The index of the membership entry.
    pub index: i64,
    /// True if the membership is committed and not joint.
    pub settled: bool,
    /// The sorted ids of the voters.
    pub voters: Vec<String>,
    /// The sorted ids of the learners.
    pub learners: Vec<String>,
}

impl ObservedMembership {
    /// Parses a response of `/v1/raft`.
    pub fn from_json(answer: &Value) -> anyhow::Result<Self> {
        let status = &answer["answer"]["status"];
        let members = list(status, "members")?;
        let joint = truth(status, "joint")?;
        let of = |voter: bool| {
            let is = move |member: &&Value| member["voter"] == voter;
            let ids = members
                .iter()
                .filter(is)
                .filter_map(|member| member["node"].as_str());
            let mut ids: Vec<_> = ids.map(str::to_owned).collect();
            ids.sort_unstable();
            ids
        };
        let index = status["members_index"].as_i64().unwrap_or(0);
        Ok(Self {
            index,
            settled: !joint && index <= status["committed"].as_i64().unwrap_or(-1),
            voters: of(true),
            learners: of(false),
        })
    }
}

impl ObservedQueue {
    /// False if the last page was full, so that older jobs may be missing.
    pub fn is_whole(&self) -> bool {
        self.jobs.is_empty() || !self.jobs.len().is_multiple_of(JOBS_LISTED)
    }

    /// Parses a response of `/v1/jobs`.
    pub fn from_json(answer: &Value) -> anyhow::Result<Self> {
        let jobs = list(answer, "answer")?;
        let jobs = jobs.iter().map(ObservedJob::from_json);
        Ok(Self {
            linearizable: is_linearizable(answer)?,
            jobs: jobs.collect::<anyhow::Result<_>>()?,
        })
    }

    pub fn to_edn(&self, node: &str) -> Edn {
        Edn::map([
            ("node", Edn::from(node)),
            ("linearizable", Edn::Bool(self.linearizable)),
            ("jobs", self.jobs.iter().map(ObservedJob::to_edn).collect()),
        ])
    }

    pub fn from_edn(value: &Edn) -> Option<Self> {
        let jobs = value.get("jobs")?.items()?.iter();
        Some(Self {
            linearizable: *value.get("linearizable")? == Edn::Bool(true),
            jobs: jobs.map(ObservedJob::from_edn).collect::<Option<_>>()?,
        })
    }
}

pub fn is_linearizable(answer: &Value) -> anyhow::Result<bool> {
    Ok(text(answer, "mode")? == "linearizable")
}

impl ObservedLeader {
    /// Parses a response of `/v1/leader`.
    pub fn from_json(answer: &Value) -> anyhow::Result<Self> {
        let leader = &answer["answer"];
        Ok(Self {
            name: leader["name"].as_str().map(str::to_owned),
            confirmed: truth(leader, "confirmed")?,
            term: number(leader, "term")?,
        })
    }

    pub fn to_edn(&self, node: &str) -> Edn {
        Edn::map([
            ("node", Edn::from(node)),
            ("leader", self.name.as_deref().into()),
            ("confirmed", Edn::Bool(self.confirmed)),
            ("term", Edn::Int(self.term)),
        ])
    }
}

impl ObservedJob {
    pub fn is_over(&self) -> bool {
        ["done", "dead", "cancelled"].contains(&self.state.as_str())
    }

    pub fn outputs(&self) -> Vec<Value> {
        serde_json::from_str(&self.made).unwrap_or_default()
    }

    /// Returns the id of the node that produced the job's segment or model, if any.
    pub fn holder(&self) -> Option<String> {
        let outputs = self.outputs();
        let holder = |output: &Value| {
            let holder = ["segment", "model"].map(|kind| output[kind]["holder"].as_str());
            holder.into_iter().flatten().next().map(str::to_owned)
        };
        outputs.iter().find_map(holder)
    }

    fn from_json(job: &Value) -> anyhow::Result<Self> {
        let outputs = list(job, "outputs")?;
        let token = match &job["last_token"] {
            Value::Null => None,
            token => Some(parse_id(token, 't').context("`last_token`")?),
        };
        let spec = &job["spec"];
        Ok(Self {
            id: parse_id(&job["id"], 'j').context("`id`")?,
            key: spec["unique_key"].as_str().map(str::to_owned),
            kind: text(spec, "kind")?,
            configuration: text(spec, "configuration")?,
            state: state_name(&job["state"])?,
            token,
            since: job["state"]["leased"]["since"].as_i64(),
            not_before: number(spec, "not_before")?,
            failures: number(job, "failures")?,
            losses: number(job, "losses")?,
            changed: number(job, "changed")?,
            output_count: i64::try_from(outputs.len())?,
            games: outputs.iter().map(games_of).sum(),
            made: Value::from(outputs.clone()).to_string(),
        })
    }

    fn to_edn(&self) -> Edn {
        Edn::map([
            ("id", Edn::Int(self.id)),
            ("key", self.key.as_deref().into()),
            ("kind", Edn::keyword(&self.kind)),
            ("configuration", Edn::from(self.configuration.as_str())),
            ("state", Edn::keyword(&self.state)),
            ("token", self.token.into()),
            ("since", self.since.into()),
            ("not-before", Edn::Int(self.not_before)),
            ("failures", Edn::Int(self.failures)),
            ("losses", Edn::Int(self.losses)),
            ("changed", Edn::Int(self.changed)),
            ("outputs", Edn::Int(self.output_count)),
            ("games", Edn::Int(self.games)),
            ("made", Edn::from(self.made.as_str())),
        ])
    }

    fn from_edn(value: &Edn) -> Option<Self> {
        Some(Self {
            since: value.int_at("since"),
            not_before: value.int_at("not-before")?,
            failures: value.int_at("failures")?,
            changed: value.int_at("changed")?,
            id: value.int_at("id")?,
            key: value.text_at("key").map(str::to_owned),
            kind: value.text_at("kind")?.to_owned(),
            configuration: value.text_at("configuration")?.to_owned(),
            state: value.text_at("state")?.to_owned(),
            token: value.int_at("token"),
            losses: value.int_at("losses")?,
            output_count: value.int_at("outputs")?,
            games: value.int_at("games")?,
            made: value.text_at("made")?.to_owned(),
        })
    }
}

fn text(of: &Value, name: &str) -> anyhow::Result<String> {
    let text = of[name].as_str().map(str::to_owned);
    text.with_context(|| format!("`{name}` is missing"))
}

fn number(of: &Value, name: &str) -> anyhow::Result<i64> {
    let number = of[name].as_i64();
    number.with_context(|| format!("`{name}` is missing"))
}

fn truth(of: &Value, name: &str) -> anyhow::Result<bool> {
    let truth = of[name].as_bool();
    truth.with_context(|| format!("`{name}` is missing"))
}

fn list<'a>(of: &'a Value, name: &str) -> anyhow::Result<&'a Vec<Value>> {
    let list = of[name].as_array();
    list.with_context(|| format!("`{name}` is not a list"))
}

/// Returns the name of a state, given as `"done"` or as the only key of `{"leased": {...}}`.
fn state_name(state: &Value) -> anyhow::Result<String> {
    match state {
        Value::String(name) => Ok(name.clone()),
        Value::Object(fields) if fields.len() == 1 => {
            Ok(fields.keys().next().cloned().unwrap_or_default())
        }
        other => bail!("`state` is {other}"),
    }
}

/// Parses the number in an id such as `j42`.
fn parse_id(id: &Value, letter: char) -> anyhow::Result<i64> {
    let text = id
        .as_str()
        .with_context(|| format!("{id} is not a string"))?;
    let digits = text
        .strip_prefix(letter)
        .with_context(|| format!("`{text}` does not begin with `{letter}`"))?;
    digits
        .parse()
        .with_context(|| format!("`{text}` is not an id"))
}

/// Returns the number of games in a segment or match output.
fn games_of(output: &Value) -> i64 {
    let segment = output["segment"]["games"].as_i64();
    let result = &output["match"];
    let played = || Some(result["wins"].as_i64()? + result["losses"].as_i64()?);
    segment.or_else(played).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers plain and structured states, textual ids, and segment and match outputs.
    #[test]
    fn job_lists_are_parsed() {
        let answer = serde_json::json!({
            "mode": "linearizable",
            "answer": [
                {"id": "j7", "spec": {"kind": "selfplay", "configuration": "c", "not_before": 0}, "state": {"leased": {"token": "t65536", "since": 90}},
                 "failures": 0, "losses": 1, "changed": 90, "last_token": "t65536", "outputs": []},
                {"id": "j6", "spec": {"kind": "evaluate", "configuration": "c", "not_before": 5, "unique_key": "asked/a/0"}, "state": "done", "failures": 2,
                 "losses": 0, "changed": 80, "last_token": "t65537", "outputs": [{"match": {"wins": 3, "losses": 1}}]},
                {"id": "j5", "spec": {"kind": "selfplay", "configuration": "c", "not_before": 0}, "state": "ready", "failures": 0, "losses": 0, "changed": 7,
                 "last_token": null, "outputs": [{"segment": {"games": 8, "holder": "0a"}}]},
            ],
        });
        let queue = ObservedQueue::from_json(&answer).unwrap();
        let seen = queue.jobs.iter();
        let seen: Vec<_> = seen.map(|j| (j.id, &*j.state, j.token, j.games)).collect();
        let expected = [
            (7, "leased", Some(65_536), 0),
            (6, "done", Some(65_537), 4),
            (5, "ready", None, 8),
        ];
        assert_eq!(seen, expected);
        let [leased, done, ready] = &queue.jobs[..] else {
            panic!("{queue:?}");
        };
        assert_eq!(leased.since, Some(90));
        assert_eq!((done.not_before, done.failures), (5, 2));
        assert_eq!(ready.holder().as_deref(), Some("0a"));
        assert_eq!(done.holder(), None);
        assert_eq!(ObservedQueue::from_edn(&queue.to_edn("v1")), Some(queue));
    }

    /// A malformed response must be an error that names the field, not an empty queue.
    #[test]
    fn malformed_response_is_an_error() {
        let job = serde_json::json!({"id": 7, "outputs": [], "last_token": null});
        let wrong = serde_json::json!({"mode": "stale", "answer": [job]});
        let error = ObservedQueue::from_json(&wrong).unwrap_err();
        assert_eq!(format!("{error:#}"), "`id`: 7 is not a string");
    }
}
