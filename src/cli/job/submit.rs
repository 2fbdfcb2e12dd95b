//! `job submit`: submits one job from options, or many from JSON.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use riftmesh_api::client::AskError;
use riftmesh_api::orders::{Order, OrderAnswer, check_jobs};
use riftmesh_api::payload::Payload;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::{ConfigurationName, JobId, Millis};
use riftmesh_statemachine::cause::NameKind;
use riftmesh_statemachine::job::{DeviceNeed, JobSpec, Needs, RetryPolicy};
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::submission::{JobOption, NewJob};
use riftmesh_statemachine::terms::{AfterPolicy, JobRequest, KeyScope, Terms};
use riftmesh_statemachine::{check_job, check_label};
use riftmesh_userio::text::decode_text;
use serde::de::{DeserializeOwned, IntoDeserializer, value};
use serde::{Deserialize, Deserializer};

use crate::cli::Exit;
use crate::cli::common::access::only_as_api_key;
use crate::cli::common::json_text::{parse, parse_part, parts};
use crate::cli::common::order::{OrderArgs, order, outcome_text, report_failure};
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::parse_configuration;

/// The maximum size of a job file.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// The examples in `job submit --help`.
pub const EXAMPLES: &str = r#"Examples:
  riftmesh job submit --configuration hex8_2p --priority 200 --payload \
    '{"do":"selfplay","seed":7,"games":16,"simulations":16,"shape":"tiny"}'
  riftmesh job submit --configuration hex8_2p --payload @train.json --after j41,j42 --gives-way
  riftmesh job submit --configuration hex8_2p --payload @train.json --time-limit 2h
  riftmesh job submit --configuration hex8_2p --payload @baseline.json --every 1h --key nightly --scope configuration
  riftmesh job submit --file jobs.json
  generate-jobs | riftmesh job submit --file - --json
A file holds an array or a sequence of objects. The fields of an object are the option names without the leading
dashes, and the payload is an object: {"configuration": "hex8_2p", "payload": {"do": ...}, "after": ["j41"], "delay": "10m"}.
A file's jobs, at most 256, are submitted atomically. If an unfinished job has the same key, its id is returned instead.
Exit codes: 0 submitted, 1 refused or a file that cannot be read, 3 no node answered, 4 outcome unknown (see --repeat), 64 the command line is wrong"#;

/// Options of `job submit`.
#[derive(Debug, Args)]
#[command(mut_arg("api_key", only_as_api_key))]
pub struct SubmitArgs {
    /// JSON file of jobs; `-` reads from stdin
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    job: JobText,
    /// Allow preemption: a running job may be checkpointed and stopped for a more urgent job, and resumes later
    #[arg(long)]
    gives_way: bool,
    #[command(flatten)]
    order: OrderArgs,
}

/// A job as the user writes it, either as command-line options or as a JSON object.
#[derive(Debug, Clone, Default, PartialEq, Args, Deserialize)]
#[group(id = "one", multiple = true, conflicts_with = "file")]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct JobText {
    /// Board and number of players, such as `hex8_2p`
    #[arg(long, value_parser = parse_configuration, required_unless_present = "file")]
    configuration: Option<ConfigurationName>,
    /// The work to do, as JSON or as `@FILE`
    #[arg(long, value_parser = parse_payload, required_unless_present = "file")]
    payload: Option<Payload>,
    /// 0 to 255, higher first [default: 100]
    #[arg(long)]
    priority: Option<u8>,
    /// Deduplication key: no second job is added while a job with this key is unfinished
    #[arg(long)]
    key: Option<String>,
    /// Scope in which the key is unique: cluster, configuration, tenant [default: cluster]
    #[arg(long, value_parser = named::<KeyScope>)]
    scope: Option<KeyScope>,
    /// Jobs to wait for, such as `j41,j42`
    #[arg(long, value_delimiter = ',')]
    after: Vec<JobId>,
    /// Required outcome of the --after jobs: all-done, any-done, all-over [default: all-done]
    #[arg(long, value_parser = named::<AfterPolicy>)]
    after_policy: Option<AfterPolicy>,
    /// Cluster time to wait before starting, such as `10m`
    #[arg(long, value_parser = parse_duration)]
    #[serde(deserialize_with = "duration")]
    delay: Option<Duration>,
    /// Repeat the job at this interval, such as `1h`
    #[arg(long, value_parser = parse_duration)]
    #[serde(deserialize_with = "duration")]
    every: Option<Duration>,
    /// Number of worker slots the job uses [default: 1]
    #[arg(long)]
    slots: Option<u16>,
    /// Device the job needs: any, cuda [default: any]
    #[arg(long, value_parser = named::<DeviceNeed>)]
    device: Option<DeviceNeed>,
    /// MiB of GPU memory to reserve, for a CUDA job that shares a GPU
    #[arg(long, alias = "gpu-memory")]
    #[serde(alias = "gpu-memory")]
    gpu_memory_mib: Option<u32>,
    /// Labels that its worker must have, such as `big,quiet`
    #[arg(long, alias = "labels", value_delimiter = ',')]
    #[serde(alias = "labels", deserialize_with = "labels")]
    label: Vec<String>,
    /// Tenant (project) that owns the job
    #[arg(long)]
    #[serde(deserialize_with = "tenant")]
    tenant: Option<String>,
    /// Time after which an attempt fails, such as `45m` [default: none]
    #[arg(long, value_parser = parse_duration)]
    #[serde(deserialize_with = "duration")]
    time_limit: Option<Duration>,
    /// Number of failed attempts after which the job is dead [default: 3]
    #[arg(long)]
    attempts: Option<u32>,
    /// Delay before the first retry, doubled for each further retry [default: 1s]
    #[arg(long, value_parser = parse_duration)]
    #[serde(deserialize_with = "duration")]
    backoff: Option<Duration>,
    /// Maximum delay between retries [default: 1m]
    #[arg(long, value_parser = parse_duration)]
    #[serde(deserialize_with = "duration")]
    backoff_max: Option<Duration>,
}

/// Deserializes a duration written as on the command line.
fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let text = Option::<String>::deserialize(from)?;
    let read = text.as_deref().map(parse_duration).transpose();
    read.map_err(serde::de::Error::custom)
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
    check_label(kind, name).map_err(|cause| E::custom(format!("`{name}` is invalid: {cause}")))
}

/// Parses an enum variant by its serde name.
fn named<T: DeserializeOwned>(text: &str) -> Result<T, value::Error> {
    T::deserialize(text.into_deserializer())
}

/// Parses `--payload`. The error's causes are flattened into the message, because clap does not print them.
fn parse_payload(text: &str) -> Result<Payload, String> {
    read_payload(text).map_err(|error| format!("{error:#}"))
}

fn read_payload(text: &str) -> anyhow::Result<Payload> {
    if let Some(path) = text.strip_prefix('@') {
        let payload = parse(&read_file(Path::new(path))?);
        return payload.with_context(|| path.to_owned());
    }
    let name = text.trim();
    let is_name = Path::new(name).is_file() || name.ends_with(".json");
    ensure!(
        name.starts_with('{') || !is_name,
        "this is the name of a file: write @{name} to read the payload from it"
    );
    Ok(parse(text)?)
}

impl JobText {
    /// Builds the job. Its delay counts from the cluster time `now`.
    fn job(self, now: Millis) -> anyhow::Result<NewJob> {
        let limit = self.time_limit.map(Millis::from);
        Ok(NewJob {
            options: limit.map(JobOption::TimeLimit).into_iter().collect(),
            request: self.request(now)?,
            purpose: None,
        })
    }

    fn request(self, now: Millis) -> anyhow::Result<JobRequest> {
        let missing = |field| anyhow!("`{field}` is missing");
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
        Ok(JobRequest { spec, terms })
    }
}

/// Runs `job submit`.
pub fn run(mut args: SubmitArgs) -> anyhow::Result<Exit> {
    args.order.ask.access.take_key(&mut args.job.key)?;
    let texts = match &args.file {
        Some(path) => parse_jobs(&read_file(path)?).with_context(|| path.display().to_string())?,
        None => vec![args.job],
    };
    let now = if texts.iter().any(|text| text.delay.is_some()) {
        match cluster_time(&args.order.ask) {
            Ok(now) => now,
            Err(error) => return Ok(report_failure(&error)),
        }
    } else {
        Millis(0)
    };
    let jobs = jobs(texts, now)?;
    check(&jobs)?;
    order(&args.order, submission(jobs, args.gives_way), ids)
}

/// Builds the order. Unless a job has options, uses `SubmitJobs`, which older nodes understand too.
fn submission(jobs: Vec<NewJob>, give_way: bool) -> Order {
    if jobs.iter().any(|job| !job.options.is_empty()) {
        return Order::SubmitJobsWith { jobs, give_way };
    }
    let jobs = jobs.into_iter().map(|job| job.request).collect();
    Order::SubmitJobs { jobs, give_way }
}

/// Formats one job id per line, for use in scripts.
fn ids(answer: &OrderAnswer) -> String {
    match &answer.reply {
        Reply::Submitted { jobs } => {
            let ids: Vec<_> = jobs.iter().map(ToString::to_string).collect();
            ids.join("\n")
        }
        _ => outcome_text(answer),
    }
}

fn cluster_time(ask: &AskArgs) -> Result<Millis, AskError> {
    let queue = ask.asker().get::<QueueView>("/v1/queue")?;
    Ok(queue.answer.now + queue.answer.idle)
}

fn jobs(texts: Vec<JobText>, now: Millis) -> anyhow::Result<Vec<NewJob>> {
    let count = texts.len();
    ensure!(
        (1..=SUBMIT_JOBS_MAX).contains(&count),
        "{count} jobs; one submission takes 1 to {SUBMIT_JOBS_MAX}"
    );
    let jobs = (1..).zip(texts).map(|(number, text)| {
        let job = text.job(now);
        job.with_context(|| format!("job {number} of {count}"))
    });
    jobs.collect()
}

/// Rejects jobs that no cluster would accept or no worker could run. The error names the job's position.
fn check(jobs: &[NewJob]) -> anyhow::Result<()> {
    check_jobs(jobs.iter().map(|job| &job.request)).map_err(anyhow::Error::msg)?;
    for (number, job) in (1..).zip(jobs) {
        check_job(&job.request.spec, &job.request.terms)
            .with_context(|| format!("job {number} of {}", jobs.len()))?;
    }
    Ok(())
}

/// Parses an array or a sequence of job objects.
fn parse_jobs(text: &str) -> anyhow::Result<Vec<JobText>> {
    let parts = parts(text)?;
    // One job over the limit is enough for the count check to fail.
    let parts = (1..).zip(parts).take(SUBMIT_JOBS_MAX + 1);
    let jobs = parts.map(|(number, part)| {
        let job = parse_part(text, part);
        job.with_context(|| format!("job {number}"))
    });
    jobs.collect()
}

fn read_file(path: &Path) -> anyhow::Result<String> {
    let read = || {
        let file: Box<dyn Read> = match path == Path::new("-") {
            true => Box::new(std::io::stdin()),
            false => Box::new(std::fs::File::open(path)?),
        };
        let mut bytes = Vec::new();
        let text = decode_text(file)?;
        text.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        Ok::<_, std::io::Error>(bytes)
    };
    let bytes = read().with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        bytes.len() as u64 <= FILE_BYTES_MAX,
        "{} is longer than {} MB, the limit for one submission; split it",
        path.display(),
        FILE_BYTES_MAX >> 20
    );
    String::from_utf8(bytes).with_context(|| format!("{} is not UTF-8 text", path.display()))
}

#[cfg(test)]
#[path = "submit_tests.rs"]
mod tests;
