//! The result of a claim, and its conversion to and from the three released replies.

use std::collections::BTreeMap;

use riftmesh_base::{JobId, Millis, TraceId};
use serde::{Deserialize, Serialize};

use crate::form::added;
use crate::legacy::level8;
use crate::queue::job::{JobOwner, WorkGrant, WorkSpec};
use crate::queue::preemption::JobCheckpoint;
use crate::queue::submission::{JobOption, time_limit};
use crate::reply::Reply;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedJob {
    pub grant: WorkGrant,
    pub owner: JobOwner,
    /// The checkpoint from which to resume.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub from: Option<JobCheckpoint>,
    /// The maximum duration of this attempt.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub time_limit: Option<Millis>,
    /// The trace of the request that submitted the job.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub trace: Option<TraceId>,
}

/// The checkpoints and options of those grants that have any.
pub(crate) struct GrantExtras(
    pub Vec<(JobId, JobCheckpoint)>,
    pub Vec<(JobId, Vec<JobOption>)>,
);

impl GrantExtras {
    pub fn of(jobs: &[GrantedJob]) -> Self {
        let (mut checkpoints, mut options) = (Vec::new(), Vec::new());
        for granted in jobs {
            let job = granted.grant.job;
            let limit = granted.time_limit.map(JobOption::TimeLimit);
            options.extend(limit.map(|limit| (job, vec![limit])));
            checkpoints.extend(granted.from.clone().map(|from| (job, from)));
        }
        Self(checkpoints, options)
    }

    pub fn join(self, grants: impl Iterator<Item = (WorkGrant, JobOwner)>) -> Vec<GrantedJob> {
        let (mut checkpoints, options) = (BTreeMap::from_iter(self.0), BTreeMap::from_iter(self.1));
        let jobs = grants.map(|(grant, owner)| GrantedJob {
            owner,
            from: checkpoints.remove(&grant.job),
            time_limit: options.get(&grant.job).and_then(|known| time_limit(known)),
            trace: None,
            grant,
        });
        jobs.collect()
    }
}

impl Reply {
    /// Returns the oldest reply that can hold these jobs. None has a place for owners or tasks, so workers get
    /// [`State::grants_after`](crate::State::grants_after) instead.
    pub fn granting(jobs: &[GrantedJob]) -> Self {
        let grants = jobs.iter().map(|job| &job.grant);
        let grants = grants.filter_map(|grant| Some(grant.with(grant.spec.released()?)));
        let grants = grants.collect();
        let GrantExtras(checkpoints, options) = GrantExtras::of(jobs);
        match (checkpoints.is_empty(), options.is_empty()) {
            (true, true) => Self::Granted { grants },
            (false, true) => Self::GrantedFrom {
                grants,
                checkpoints,
            },
            (_, false) => Self::GrantedWith {
                grants,
                checkpoints,
                options,
            },
        }
    }

    /// Returns the granted jobs, or the reply itself if it is not the answer to a claim.
    pub fn granted(self) -> Result<Vec<GrantedJob>, Self> {
        let (grants, checkpoints, options) = match self {
            Self::Granted { grants } => (grants, Vec::new(), Vec::new()),
            Self::GrantedFrom {
                grants,
                checkpoints,
            } => (grants, checkpoints, Vec::new()),
            Self::GrantedWith {
                grants,
                checkpoints,
                options,
            } => (grants, checkpoints, options),
            other => return Err(other),
        };
        let grants = grants.iter().map(|grant| {
            let spec = WorkSpec::from(grant.spec.clone());
            let owner = level8::owner(&spec);
            (grant.with(spec), owner)
        });
        Ok(GrantExtras(checkpoints, options).join(grants))
    }
}
