//! Parses commands about jobs, sessions, shares and levels.

use crate::command::Body;
use crate::queue::job::{DeviceNeed, JobSpec};
use crate::queue::preemption::JobCheckpoint;
use crate::queue::purpose::JobPurpose;
use crate::queue::submission::{JobOption, NewJob, Submission};
use crate::queue::terms::{AfterPolicy, JobRequest, KeyScope, Offer, TenantShare, Terms};

use super::parse::{Words, parse, parse_time};

pub(super) fn parse_submit(words: &mut Words<'_>) -> Result<Body, String> {
    let kind = words.parse("a kind of job")?;
    let mut spec = JobSpec::plain(kind, words.configuration()?, "{}");
    let mut terms = Terms::default();
    let mut copies = 1;
    let mut preemptible = false;
    let mut options = Vec::new();
    let mut purpose = None;
    loop {
        if words.flag("yields") {
            preemptible = true;
        } else if words.flag("planned") {
            purpose = Some(JobPurpose::Training);
        } else if words.flag("cuda") {
            spec.needs.device = DeviceNeed::Cuda;
        } else if let Some((name, value)) = words.setting() {
            if name == "x" {
                copies = parse(value, "a number of jobs")?;
            } else if name == "limit" {
                options.push(JobOption::TimeLimit(parse_time(value)?));
            } else if !set_term(&mut terms, name, value)? {
                set_spec(&mut spec, name, value)?;
            }
        } else {
            let request = JobRequest { spec, terms };
            return Ok(Body::Submit(Submission {
                jobs: vec![
                    NewJob {
                        request,
                        options,
                        purpose
                    };
                    copies
                ],
                yielding: preemptible,
                ordered_at: None,
            }));
        }
    }
}

fn set_spec(spec: &mut JobSpec, name: &str, value: &str) -> Result<(), String> {
    match name {
        "key" => spec.unique_key = Some(value.to_owned()),
        "payload" => spec.payload = value.to_owned(),
        "prio" => spec.priority = parse(value, "a priority")?,
        "from" => spec.not_before = parse_time(value)?,
        "slots" => spec.needs.slots = parse(value, "a number of slots")?,
        "attempts" => spec.retry.attempts_max = parse(value, "a number of attempts")?,
        "backoff" => spec.retry.backoff = parse_time(value)?,
        "after" => {
            let jobs = value.split(',').map(|job| parse(job, "a job"));
            spec.after = jobs.collect::<Result<_, _>>()?;
        }
        _ => return Err(format!("a job has no `{name}`")),
    }
    Ok(())
}

/// Sets the term called `name`. Returns false if there is no such term.
fn set_term(terms: &mut Terms, name: &str, value: &str) -> Result<bool, String> {
    match (name, value) {
        ("tenant", _) => terms.tenant = value.to_owned(),
        ("labels", _) => terms.labels = labels(value),
        ("mem", _) => terms.gpu_memory_mib = parse(value, "a number of MiB")?,
        ("every", _) => terms.every = Some(parse_time(value)?),
        ("await", "any") => terms.after = AfterPolicy::AnyDone,
        ("await", "over") => terms.after = AfterPolicy::AllOver,
        ("scope", "configuration") => terms.scope = KeyScope::Configuration,
        ("scope", "tenant") => terms.scope = KeyScope::Tenant,
        ("await" | "scope", _) => return Err(format!("`{value}` is no {name}")),
        (_, _) => return Ok(false),
    }
    Ok(true)
}

fn labels(text: &str) -> Vec<String> {
    text.split('+').map(str::to_owned).collect()
}

pub(super) fn parse_open(words: &mut Words<'_>) -> Result<Body, String> {
    let node = words.node()?;
    let mut generation = 1;
    let mut offer = Offer::plain(1, false);
    while let Some((name, value)) = words.setting() {
        match name {
            "gen" => generation = parse(value, "a generation")?,
            "slots" => offer.slots = parse(value, "a number of slots")?,
            "mem" => offer.gpu_memory_mib = parse(value, "a number of MiB")?,
            "labels" => offer.labels = labels(value),
            _ => return Err(format!("a session has no `{name}`")),
        }
    }
    offer.cuda = words.flag("cuda");
    Ok(Body::OpenSession {
        node,
        generation,
        offer,
    })
}

/// Parses arguments such as `j1 4.0 cc BYTES DONE n1`.
pub(super) fn parse_checkpoint(words: &mut Words<'_>) -> Result<Body, String> {
    let (job, token) = words.grant()?;
    let checkpoint = JobCheckpoint {
        blob: words.hash()?,
        bytes: words.parse("a number of bytes")?,
        done: words.parse("how far it is")?,
        holder: words.node()?,
    };
    Ok(Body::Checkpoint {
        job,
        token,
        checkpoint,
    })
}

/// Parses a level and an optional list of voters that support it, such as `8 n1,n2`.
pub(super) fn parse_upgrade(words: &mut Words<'_>) -> Result<Body, String> {
    let level = words.parse("a level")?;
    let named = words.rest();
    let names = named.split(',').filter(|name| !name.is_empty());
    let nodes = names.map(|name| Words::new(name).node());
    Ok(Body::UpgradeTo {
        level,
        advertised: nodes.collect::<Result<_, _>>()?,
    })
}

pub(super) fn parse_share(give: bool, words: &mut Words<'_>) -> Result<Body, String> {
    let tenant = words.next("a tenant")?.to_owned();
    let mut share = TenantShare {
        weight: 1,
        jobs_live_max: None,
        slots_max: None,
    };
    while let Some((name, value)) = words.setting() {
        match name {
            "weight" => share.weight = parse(value, "a weight")?,
            "jobs" => share.jobs_live_max = Some(parse(value, "a number of jobs")?),
            "slots" => share.slots_max = Some(parse(value, "a number of slots")?),
            _ => return Err(format!("a share has no `{name}`")),
        }
    }
    let share = give.then_some(share);
    Ok(Body::SetTenant { tenant, share })
}
