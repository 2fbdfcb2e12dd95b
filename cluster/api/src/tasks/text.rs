//! The bodies of requests about tasks.

use std::time::Duration;

use riftmesh_base::JobId;
use riftmesh_statemachine::job::DeviceNeed;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{JsonText, TASKS_NAMED_MAX, UploadedFolder, UploadedItems};

/// A job or an array as a user writes it. An array has one of `count`, `items` and `items_upload`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({"task": "resize", "params": {"width": 800}, "name": "photo-17"}))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskText {
    /// The name under which workers offer the program.
    pub task: String,
    /// The parameters, which only the program understands. The default is `{}`.
    pub params: Option<JsonText>,
    /// Makes the request safe to repeat: within a tenant, the same name gives the same job for as long as it is kept.
    pub name: Option<String>,
    /// The files of the input folder.
    pub input: Option<UploadedFolder>,
    /// Other jobs, arrays or members whose output files and results it gets. The job waits for them.
    #[serde(default)]
    pub input_from: Vec<OutputOf>,
    /// The jobs and arrays that must be done first.
    #[serde(default)]
    pub after: Vec<JobId>,
    /// Higher runs first. The default is 100.
    pub priority: Option<u8>,
    /// The number of a worker's slots that the job uses. The default is 1.
    #[schemars(range(min = 1))]
    pub slots: Option<u16>,
    /// The device that the job needs.
    pub device: Option<DeviceNeed>,
    /// The MiB of GPU memory to reserve, for a job that shares a GPU. The default is a whole GPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpu_memory_mib: Option<u32>,
    /// The number of whole GPUs that the job needs on one worker. It implies the device `cuda`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub gpus: Option<u16>,
    /// The MiB of memory to reserve. An attempt that uses more fails. By default there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub memory_mib: Option<u32>,
    /// The name or id of the only node that may run it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The labels that its worker must have.
    #[serde(default)]
    pub labels: Vec<String>,
    /// The tenant that owns the job. A key that is not an admin's has only its own.
    pub tenant: Option<String>,
    /// The time after which an attempt fails, such as `45m`.
    #[serde(default, with = "duration")]
    #[schemars(with = "Option<String>")]
    pub time_limit: Option<Duration>,
    /// The number of failed attempts after which the job is dead. The default is 3.
    #[schemars(range(min = 1))]
    pub attempts: Option<u32>,
    /// The delay before the first retry, which doubles for each further one. The default is `1s`.
    #[serde(default, with = "duration")]
    #[schemars(with = "Option<String>")]
    pub backoff: Option<Duration>,
    /// The longest delay between retries. The default is `1m`.
    #[serde(default, with = "duration", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub backoff_max: Option<Duration>,
    /// The time to wait before starting, such as `10m`.
    #[serde(default, with = "duration", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub delay: Option<Duration>,
    /// Repeats a single job at this interval, until one of the series is cancelled. Only the first has the name.
    #[serde(default, with = "duration", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub every: Option<Duration>,
    /// The time for which results, files and logs stay after the end, such as `7d`.
    #[serde(default, with = "duration")]
    #[schemars(with = "Option<String>")]
    pub keep: Option<Duration>,
    /// True if more urgent jobs may preempt it.
    #[serde(default)]
    pub gives_way: bool,
    /// Makes an array of this many members, which differ only by their index.
    pub count: Option<u64>,
    /// Makes an array with one member per item.
    pub items: Option<Vec<JsonText>>,
    /// Makes an array with one member per line of an uploaded file.
    pub items_upload: Option<UploadedItems>,
    /// Files for single members. Member 7 finds `7/photo.jpg` as `photo.jpg` in its input folder.
    pub item_files: Option<UploadedFolder>,
    /// An array stops when more members than this have failed.
    pub max_fails: Option<u64>,
    /// True to get events for all members of an array, and not only for those that fail.
    #[serde(default)]
    pub member_events: bool,
}

/// Another job's output as an input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OutputOf {
    /// The job or the array that makes the output. Each member's files lie in a folder that is named by its index.
    pub job: JobId,
    /// The index of the only member to take. If that has yet to succeed, the job waits for the whole array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    /// The subfolder of the input folder in which the files lie.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub into: Option<String>,
    /// One file of that output. The default is all of them.
    pub name: Option<String>,
}

impl OutputOf {
    /// Names one file of a job's output, or all of them.
    pub fn new(job: JobId, name: Option<String>) -> Self {
        Self {
            job,
            index: None,
            into: None,
            name,
        }
    }
}

/// The body of `POST /v1/tasks/wait`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WaitRequest {
    /// The jobs and arrays to wait for.
    #[schemars(length(max = TASKS_NAMED_MAX))]
    pub ids: Vec<JobId>,
    /// The longest time to wait, such as `30s`.
    #[serde(default, with = "duration")]
    #[schemars(with = "Option<String>")]
    pub wait: Option<Duration>,
}

/// Durations as people type them.
mod duration {
    use riftmesh_base::duration::parse_duration_or_zero;
    use serde::de::Error;
    use serde::{Deserializer, Serializer};

    use super::{Deserialize, Duration, Serialize};

    pub fn serialize<S: Serializer>(time: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
        time.map(|time| format!("{}ms", time.as_millis()))
            .serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
        let parse = |text: String| {
            parse_duration_or_zero(&text)
                .map_err(|reason| D::Error::custom(format!("`{text}` is invalid: {reason}")))
        };
        Option::deserialize(from)?.map(parse).transpose()
    }
}
