//! Submitting jobs over HTTP, changing many jobs at once, and finding out which key did it.

use serde_json::{Value, json};

use crate::command::{Shell, assert_has, stderr};
use crate::machine::{Machine, wait};

/// A voter that runs no jobs, with a `submit` key called `ana` for the tenant `lab`.
struct Fixture {
    voter: Machine,
    key: String,
    agent: ureq::Agent,
}

fn job(more: Value) -> Value {
    let payload = json!({"do": "evaluate", "seed": 7, "games": 2,
        "candidate": "heuristic", "opponent": "random", "shape": "tiny"});
    let mut job = more;
    (job["configuration"], job["payload"]) = (json!("hex8_2p"), payload);
    job
}

impl Fixture {
    fn start() -> Self {
        let voter = Machine::founder("");
        let key = voter.until_success("key create --scope submit --tenant lab --name ana");
        let config = ureq::Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false);
        Self {
            voter,
            key,
            agent: config.build().into(),
        }
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.voter.address())
    }

    /// An empty key stands for that of the node's owner.
    fn post(&self, query: &str, key: &str, content_type: &str, body: &str) -> (u16, String) {
        let owner = self.voter.owner_key().unwrap();
        let key = if key.is_empty() { &owner } else { key };
        let request = self.agent.post(self.url(&format!("/v1/jobs{query}")));
        let request = request.header("authorization", format!("Bearer {key}"));
        let mut response = request.content_type(content_type).send(body).unwrap();
        (
            response.status().as_u16(),
            response.body_mut().read_to_string().unwrap(),
        )
    }

    fn submit(&self, query: &str, key: &str, jobs: &Value) -> Vec<String> {
        let (status, answer) = self.post(query, key, "application/json", &jobs.to_string());
        assert_eq!(status, 200, "{answer}");
        let answer: Value = serde_json::from_str(&answer).unwrap();
        serde_json::from_value(answer["answer"].clone()).unwrap()
    }

    fn record(&self, id: &str) -> Value {
        self.voter.ask(&format!("/v1/jobs/{id}")).unwrap()
    }

    fn count(&self, query: &str) -> usize {
        let first = self.voter.ask(&format!("/v1/jobs?limit=1000&{query}"));
        first.unwrap().as_array().unwrap().len()
    }
}

#[test]
fn http_takes_what_a_job_file_holds() {
    let node = Fixture::start();
    let written = job(json!({"tenant": "lab", "label": ["b", "a"], "time-limit": "45m"}));
    let file = node.voter.folder.join("job.json");
    std::fs::write(&file, written.to_string()).unwrap();
    let by_file = node.record(
        &node
            .voter
            .run(&format!("job submit --file {}", file.display())),
    );
    let ids = node.submit("?client=7", "", &written);
    let by_http = node.record(&ids[0]);
    for field in ["spec", "terms", "time_limit_ms"] {
        assert_eq!(by_http[field], by_file[field], "{field}");
    }
    assert_eq!(
        node.submit("?client=7", "", &written),
        ids,
        "a repeat adds no job"
    );
    assert_ne!(
        node.submit("?client=7", "", &job(json!({"priority": 1}))),
        ids
    );

    let delayed = node.record(&node.submit("", &node.key, &job(json!({"delay": "1h"})))[0]);
    assert_eq!(delayed["terms"]["tenant"], "lab");
    assert!(
        delayed["state"]["delayed"]["until"].as_u64().unwrap() > 3_600_000,
        "{delayed}"
    );

    let plain = job(json!({})).to_string();
    let reader = node.voter.run("key create --scope read");
    let (json, foreign) = (
        "application/json",
        job(json!({"tenant": "other"})).to_string(),
    );
    for (key, content_type, body, status, expected) in [
        (
            "",
            "application/x-ndjson",
            format!("\u{feff}{plain}\r\n{plain}\r\n"),
            200,
            "answer",
        ),
        (
            "",
            json,
            format!("[{plain},\n{{\"prio\": 1}}]"),
            400,
            "job 2: line 2, column 7: unknown field `prio`",
        ),
        (
            "",
            json,
            "[]".to_owned(),
            400,
            "one submission takes 1 to 256",
        ),
        (
            "",
            "text/plain",
            plain.clone(),
            415,
            "Content-Type: application/json",
        ),
        (
            node.key.as_str(),
            json,
            foreign,
            403,
            "only for tenant `lab`",
        ),
        (
            reader.as_str(),
            json,
            plain.clone(),
            403,
            "this needs submit",
        ),
    ] {
        let answer = node.post("", key, content_type, &body);
        assert!(
            answer.0 == status && answer.1.contains(expected),
            "{body}: {answer:?}"
        );
    }
}

#[test]
fn filters_and_long_lists_change_many_jobs() {
    let node = Fixture::start();
    let other = node.submit("", "", &job(json!({"tenant": "other"})));
    let batch = Value::from(vec![job(json!({})); 150]);
    let mut ids = [
        node.submit("", &node.key, &batch),
        node.submit("", &node.key, &batch),
    ]
    .concat();
    for _ in 0..8 {
        ids.extend(node.submit("", &node.key, &job(json!({"after": [ids.last()]}))));
    }

    let unconfirmed = node.voter.output("job cancel --tenant lab");
    let stderr = stderr(&unconfirmed);
    assert_eq!(unconfirmed.status.code(), Some(1), "{stderr}");
    assert_has(&stderr, "8 waiting, 300 ready");
    assert_has(&stderr, "--yes");
    assert!(stderr.contains("308 evaluate\n  308 of lab"), "{stderr}");
    assert_eq!(node.count("state=cancelled"), 0);
    for wrong in [
        "job cancel --yes",
        "job cancel --tenant= --state ready --yes",
        "job cancel",
        "job cancel j1 --tenant lab",
        "job retry --state ready --yes",
    ] {
        assert_eq!(node.voter.output(wrong).status.code(), Some(64), "{wrong}");
    }

    let reader = node.voter.run("key create --scope read");
    let refused = node
        .voter
        .output(&format!("job cancel --tenant lab --yes --key {reader}"));
    assert_eq!(
        String::from_utf8_lossy(&refused.stderr)
            .matches("needs submit")
            .count(),
        1,
        "{refused:?}"
    );

    assert_eq!(
        node.voter.run("job cancel --tenant lab --yes"),
        "cancelled 308 of 308 jobs"
    );
    assert_eq!(node.count("state=cancelled"), 308);
    assert_eq!(node.record(&other[0])["state"], "ready");
    assert_eq!(node.voter.run("job release --tenant lab --yes"), "");

    // Each job of the chain can only be retried after the one before it.
    let retried = node.voter.run(&format!("job retry {}", ids.join(" ")));
    let expected: Vec<_> = ids
        .iter()
        .map(|id| format!("{id} will be tried again"))
        .collect();
    assert_eq!(retried, expected.join("\n"));
    assert_eq!(node.count("state=cancelled"), 0);
}

#[test]
fn printed_names_of_states_and_kinds_are_read() {
    let node = Fixture::start();
    let mut games = job(json!({"tenant": "lab"}));
    games["payload"] =
        json!({"do": "selfplay", "seed": 7, "games": 1, "simulations": 2, "shape": "tiny"});
    let id = &node.submit("", "", &games)[0];
    assert!(
        node.voter
            .run("job list --tenant lab --kind self-play")
            .contains(id)
    );
    assert!(
        !node
            .voter
            .run("job list --tenant lab --state running")
            .contains(id)
    );
    assert_eq!(node.count("tenant=lab&kind=self-play"), 1);
    assert_eq!(node.count("tenant=lab&state=running"), 0);
}

#[test]
fn events_name_the_key() {
    let node = Fixture::start();
    let id = &node.submit("", &node.key, &job(json!({})))[0];
    node.voter
        .run(&format!("job cancel {id} --key {}", node.key));
    let admin = node.voter.run("key create --scope admin --name root");
    node.voter
        .run(&format!("config set motto hush --key {admin}"));
    node.voter.run("key revoke ana");
    let expected = [
        ("key ana (", ") is created".to_owned()),
        ("key ana (", format!(") at v: submit {id}")),
        ("key ana (", format!(") at v: cancel {id}")),
        ("key root (", ") at v: set motto".to_owned()),
        ("key ana (", ") is revoked".to_owned()),
    ];
    wait("the events", &[&node.voter], || {
        let page = node.voter.ask("/v1/events/history?kind=trust")?;
        let events = page["events"].as_array()?;
        let is_recorded = |(start, end): &(&str, String)| {
            let mut texts = events.iter().filter_map(|event| event["text"].as_str());
            texts.any(|text| text.starts_with(start) && text.ends_with(end))
        };
        expected.iter().all(is_recorded).then_some(())
    });
}

#[test]
fn every_stream_asks_proxies_not_to_buffer_it() {
    let node = Fixture::start();
    for (path, accept) in [
        ("/v1/events", "*/*"),
        ("/v1/events", "text/event-stream"),
        ("/v1/mesh/events?follow=true", "*/*"),
    ] {
        let response = node
            .agent
            .get(node.url(path))
            .header("authorization", format!("Bearer {}", node.key))
            .header("accept", accept)
            .call()
            .unwrap();
        assert_eq!(
            response.headers()["x-accel-buffering"],
            "no",
            "{path} as {accept}"
        );
    }
}
