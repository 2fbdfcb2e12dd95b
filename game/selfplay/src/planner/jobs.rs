//! Builds the jobs that the scheduler submits.

use std::fmt::Display;

use riftmesh_api::payload::Payload;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::{ConfigurationName, Millis};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::{DeviceNeed, JobSpec, Needs, Player, RetryPolicy};
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::submission::{NewJob, Submission};
use riftmesh_statemachine::terms::{JobRequest, Terms};

use super::settings::{DevicePolicy, LoopSettings};
use crate::runner::run::CONCURRENT;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedJob {
    pub spec: JobSpec,
    pub purpose: JobPurpose,
    /// The labels that its worker must offer, sorted.
    pub labels: Vec<String>,
    pub is_preemptible: bool,
}

impl PlannedJob {
    /// Creates a job. `serial` makes its key unique among the jobs with the same purpose.
    pub fn new(
        settings: &LoopSettings,
        purpose: JobPurpose,
        payload: &Payload,
        priority: u8,
        serial: impl Display,
    ) -> Self {
        let key = unique_key(&settings.configuration, &purpose, serial);
        Self {
            spec: job_spec(settings, payload, priority, key),
            purpose,
            labels: Vec::new(),
            is_preemptible: is_preemptible(payload),
        }
    }

    fn to_new(&self, gpu_share_mib: u32) -> NewJob {
        let spec = self.spec.clone();
        let needs_gpu = spec.needs.device == DeviceNeed::Cuda;
        let terms = Terms {
            labels: self.labels.clone(),
            gpu_memory_mib: if needs_gpu { gpu_share_mib } else { 0 },
            ..Terms::default()
        };
        NewJob {
            request: JobRequest { spec, terms },
            options: Vec::new(),
            purpose: Some(self.purpose.clone()),
        }
    }
}

/// Returns the commands that submit `jobs`. Those that need a GPU reserve `gpu_share_mib` of it, or all for zero.
pub fn submissions(jobs: &[PlannedJob], gpu_share_mib: u32) -> Vec<Body> {
    let mut bodies = Vec::new();
    for is_preemptible in [false, true] {
        let jobs = jobs.iter().filter(|it| it.is_preemptible == is_preemptible);
        let jobs: Vec<_> = jobs.map(|job| job.to_new(gpu_share_mib)).collect();
        bodies.extend(jobs.chunks(SUBMIT_JOBS_MAX).map(|jobs| {
            Body::Submit(Submission {
                jobs: jobs.to_vec(),
                yielding: is_preemptible,
                ordered_at: None,
            })
        }));
    }
    bodies
}

fn unique_key(name: &ConfigurationName, purpose: &JobPurpose, serial: impl Display) -> String {
    match purpose {
        JobPurpose::Selfplay => format!("selfplay/{name}/{serial}"),
        JobPurpose::Training => format!("train/{name}/{serial}"),
        JobPurpose::Promotion {
            candidate,
            champion,
        } => {
            let champion = champion.map_or_else(|| "untrained".to_owned(), |model| model.short());
            format!("match/{}/{champion}/{serial}", candidate.short())
        }
        JobPurpose::Baseline { model, opponent } => {
            format!("floor/{opponent}/{}/{serial}", model.short())
        }
        JobPurpose::PolicyRating { model } => format!("yardstick/bare/{}", model.short()),
    }
}

/// True if the job loses little when it is preempted. Training resumes from a checkpoint. Self-play keeps finished
/// games, but finishes none early if all run concurrently. A match would restart while the loop waits for it.
fn is_preemptible(payload: &Payload) -> bool {
    match payload {
        Payload::Train(_) => true,
        Payload::Selfplay { games, .. } => *games as usize > CONCURRENT,
        Payload::Evaluate { .. } => false,
    }
}

pub fn match_payload(
    settings: &LoopSettings,
    candidate: Player,
    opponent: Player,
    games: u32,
) -> Payload {
    Payload::Evaluate {
        seed: settings.seed,
        shape: settings.shape,
        candidate,
        opponent,
        games,
    }
}

pub fn job_spec(settings: &LoopSettings, payload: &Payload, priority: u8, key: String) -> JobSpec {
    let configuration = settings.configuration.clone();
    JobSpec {
        priority,
        unique_key: Some(key),
        needs: Needs {
            slots: 1,
            device: match settings.device(payload.kind()) {
                DevicePolicy::Cuda => DeviceNeed::Cuda,
                DevicePolicy::Auto | DevicePolicy::Any => DeviceNeed::Any,
            },
        },
        retry: RetryPolicy {
            attempts_max: 5,
            backoff: Millis(2_000),
            backoff_max: Millis(30_000),
        },
        ..JobSpec::plain(payload.kind(), configuration, payload.to_json())
    }
}
