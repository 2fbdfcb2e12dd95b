//! Jobs as users write them: the options and files of `riftmesh job submit`, and the body of `POST /v1/jobs`.

use std::time::Duration;

use riftmesh_base::duration::parse_duration;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::size::parse_mebibytes;
use riftmesh_base::{ConfigurationName, JobId, Millis};
use riftmesh_statemachine::bounds::{LABEL_BYTES_MAX, LABELS_MAX};
use riftmesh_statemachine::cause::NameKind;
use riftmesh_statemachine::job::{DeviceNeed, JobSpec, Needs, RetryPolicy};
use riftmesh_statemachine::submission::{JobOption, NewJob};
use riftmesh_statemachine::terms::{AfterPolicy, JobRequest, KeyScope, Terms};
use riftmesh_statemachine::{check_job, check_label};
use riftmesh_userio::json::{parse_part, parts};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use crate::orders::{Order, check_jobs};
use crate::payload::Payload;

/// The maximum size of the text of one submission.
pub const JOB_FILE_BYTES_MAX: usize = 8 << 20;

/// A job as a user writes it. The fields are the options of `riftmesh job submit`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, JsonSchema)]
#[cfg_attr(
    feature = "clap",
    derive(clap::Args),
    group(id = "one", multiple = true)
)]
#[schemars(extend("required" = ["configuration", "payload"]), example = example())]
#[non_exhaustive]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct JobText {
    /// Board and number of players, such as `hex8_2p`
    #[cfg_attr(feature = "clap", arg(long))]
    #[schemars(with = "ConfigurationName")]
    pub configuration: Option<ConfigurationName>,
    /// The work to do
    #[cfg_attr(feature = "clap", arg(long, value_parser = Payload::from_json, help = "The work to do, as JSON or as `@FILE`"))]
    #[schemars(with = "Payload")]
    pub payload: Option<Payload>,
    /// 0 to 255, higher first [default: 100]
    #[cfg_attr(feature = "clap", arg(long))]
    pub priority: Option<u8>,
    /// Deduplication key: no second job is added while a job with this key is unfinished
    #[cfg_attr(feature = "clap", arg(long))]
    pub key: Option<String>,
    /// Scope in which the key is unique: cluster, configuration, tenant [default: cluster]
    #[cfg_attr(feature = "clap", arg(long, value_parser = named::<KeyScope>))]
    pub scope: Option<KeyScope>,
    /// Jobs to wait for, such as `j41,j42`
    #[cfg_attr(feature = "clap", arg(long, value_delimiter = ','))]
    pub after: Vec<JobId>,
    /// Required outcome of the jobs to wait for: all-done, any-done, all-over [default: all-done]
    #[cfg_attr(feature = "clap", arg(long, value_parser = named::<AfterPolicy>))]
    pub after_policy: Option<AfterPolicy>,
    /// Cluster time to wait before starting, such as `10m`
    #[cfg_attr(feature = "clap", arg(long, value_parser = parse_duration))]
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "Option<String>")]
    pub delay: Option<Duration>,
    /// Repeat the job at this interval, such as `1h`
    #[cfg_attr(feature = "clap", arg(long, value_parser = parse_duration))]
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "Option<String>")]
    pub every: Option<Duration>,
    /// Number of worker slots the job uses [default: 1]
    #[cfg_attr(feature = "clap", arg(long))]
    #[schemars(range(min = 1))]
    pub slots: Option<u16>,
    /// Device the job needs: any, cuda [default: any]
    #[cfg_attr(feature = "clap", arg(long, value_parser = named::<DeviceNeed>))]
    pub device: Option<DeviceNeed>,
    /// MiB of GPU memory to reserve, for a CUDA job that shares a GPU
    #[cfg_attr(feature = "clap", arg(long, alias = "gpu-memory", value_parser = parse_mebibytes::<u32>))]
    #[serde(alias = "gpu-memory", deserialize_with = "mebibytes")]
    pub gpu_memory_mib: Option<u32>,
    /// Labels that its worker must have, such as `big,quiet`
    #[cfg_attr(feature = "clap", arg(long, alias = "labels", value_delimiter = ','))]
    #[serde(alias = "labels", deserialize_with = "labels")]
    #[schemars(length(max = LABELS_MAX))]
    pub label: Vec<String>,
    /// Tenant (project) that owns the job
    #[cfg_attr(feature = "clap", arg(long))]
    #[serde(deserialize_with = "tenant")]
    #[schemars(length(max = LABEL_BYTES_MAX), regex(pattern = "^[!-~]*$"))]
    pub tenant: Option<String>,
    /// Time after which an attempt fails, such as `45m` [default: none]
    #[cfg_attr(feature = "clap", arg(long, value_parser = parse_duration))]
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "Option<String>")]
    pub time_limit: Option<Duration>,
    /// Number of failed attempts after which the job is dead [default: 3]
    #[cfg_attr(feature = "clap", arg(long))]
    #[schemars(range(min = 1))]
    pub attempts: Option<u32>,
    /// Delay before the first retry, doubled for each further retry [default: 1s]
    #[cfg_attr(feature = "clap", arg(long, value_parser = parse_duration))]
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "Option<String>")]
    pub backoff: Option<Duration>,
    /// Maximum delay between retries [default: 1m]
    #[cfg_attr(feature = "clap", arg(long, value_parser = parse_duration))]
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "Option<String>")]
    pub backoff_max: Option<Duration>,
}

/// Deserializes a duration written as on the command line.
fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let text = Option::<String>::deserialize(from)?;
    text.map(|text| parse_duration(&text).map_err(|reason| invalid(&text, reason)))
        .transpose()
}

/// Deserializes a number of MiB, or a size written as on the command line.
fn mebibytes<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    let text = Option::deserialize(from)?.map(|size| match size {
        Value::String(text) => text,
        number => number.to_string(),
    });
    text.map(|text| parse_mebibytes(&text).map_err(|reason| invalid(&text, reason)))
        .transpose()
}

fn invalid<E: serde::de::Error>(value: &str, reason: impl std::fmt::Display) -> E {
    E::custom(format!("`{value}` is invalid: {reason}"))
}

/// Validates labels during parsing, so that an error has a line number.
fn labels<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let labels = Vec::<String>::deserialize(from)?;
    for label in &labels {
        check_name::<D::Error>(NameKind::Label, label)?;
    }
    Ok(labels)
}

/// Validates a tenant during parsing. An empty name means no tenant.
fn tenant<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let tenant = Option::<String>::deserialize(from)?;
    if let Some(name) = tenant.as_ref().filter(|name| !name.is_empty()) {
        check_name::<D::Error>(NameKind::Tenant, name)?;
    }
    Ok(tenant)
}

fn check_name<E: serde::de::Error>(kind: NameKind, name: &str) -> Result<(), E> {
    check_label(kind, name).map_err(|cause| invalid(name, cause))
}

/// Parses an enum variant by its serde name.
#[cfg(feature = "clap")]
fn named<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, serde::de::value::Error> {
    T::deserialize(serde::de::value::StrDeserializer::new(text))
}

fn example() -> Value {
    json!({
        "configuration": "hex8_2p",
        "payload": {"do": "selfplay", "seed": 7, "games": 16, "simulations": 16, "shape": "tiny"},
        "priority": 200,
        "time-limit": "45m",
    })
}

impl JobText {
    /// Builds the job. Its delay counts from the cluster time `now`.
    fn job(self, now: Millis) -> Result<NewJob, String> {
        let missing = |field| format!("`{field}` is missing");
        let payload = self.payload.ok_or_else(|| missing("payload"))?;
        let configuration = self.configuration.ok_or_else(|| missing("configuration"))?;
        let plain = JobSpec::plain(payload.kind(), configuration, payload.to_json());
        let (needs, retry) = (plain.needs, plain.retry);
        let mut labels = self.label;
        labels.sort_unstable();
        labels.dedup();
        let spec = JobSpec {
            priority: self.priority.unwrap_or(plain.priority),
            unique_key: self.key,
            after: self.after,
            not_before: self.delay.map_or(Millis(0), |delay| now + delay.into()),
            needs: Needs {
                slots: self.slots.unwrap_or(needs.slots),
                device: self.device.unwrap_or(needs.device),
            },
            retry: RetryPolicy {
                attempts_max: self.attempts.unwrap_or(retry.attempts_max),
                backoff: self.backoff.map_or(retry.backoff, Into::into),
                backoff_max: self.backoff_max.map_or(retry.backoff_max, Into::into),
            },
            ..plain
        };
        let terms = Terms {
            tenant: self.tenant.unwrap_or_default(),
            labels,
            gpu_memory_mib: self.gpu_memory_mib.unwrap_or_default(),
            after: self.after_policy.unwrap_or_default(),
            scope: self.scope.unwrap_or_default(),
            every: self.every.map(Into::into),
        };
        let limit = self.time_limit.map(|it| JobOption::TimeLimit(it.into()));
        Ok(NewJob {
            options: Vec::from_iter(limit),
            request: JobRequest { spec, terms },
            purpose: None,
        })
    }
}

/// Parses an array or a sequence of job objects.
///
/// # Errors
/// Names the first invalid job, with the line, the column and the cause.
pub fn parse_jobs(text: &str) -> Result<Vec<JobText>, String> {
    let parts = parts(text).map_err(|error| error.to_string())?;
    let count = parts.len();
    if count > SUBMIT_JOBS_MAX {
        return Err(wrong_count(count));
    }
    let jobs = (1..).zip(parts).map(|(number, part)| {
        parse_part(text, part).map_err(|error| format!("job {number}: {error}"))
    });
    jobs.collect()
}

fn wrong_count(count: usize) -> String {
    format!("{count} jobs; one submission takes 1 to {SUBMIT_JOBS_MAX}")
}

/// Returns the order that submits the jobs atomically. Their delays count from the cluster time `now`, and more urgent
/// jobs may preempt them if `give_way` is set.
///
/// # Errors
/// Names the first job that no cluster would accept or no worker could run.
pub fn submission(texts: Vec<JobText>, now: Millis, give_way: bool) -> Result<Order, String> {
    let count = texts.len();
    if !(1..=SUBMIT_JOBS_MAX).contains(&count) {
        return Err(wrong_count(count));
    }
    let named = |number: usize, problem: String| format!("job {number} of {count}: {problem}");
    let jobs = (1..)
        .zip(texts)
        .map(|(number, text)| text.job(now).map_err(|problem| named(number, problem)));
    let jobs = jobs.collect::<Result<Vec<_>, _>>()?;
    check_jobs(jobs.iter().map(|job| &job.request))?;
    for (number, job) in (1..).zip(&jobs) {
        check_job(&job.request.spec, &job.request.terms)
            .map_err(|cause| named(number, cause.to_string()))?;
    }
    if jobs.iter().any(|job| !job.options.is_empty()) {
        return Ok(Order::SubmitJobsWith { jobs, give_way });
    }
    // Older nodes understand only this form.
    let jobs = jobs.into_iter().map(|job| job.request).collect();
    Ok(Order::SubmitJobs { jobs, give_way })
}
