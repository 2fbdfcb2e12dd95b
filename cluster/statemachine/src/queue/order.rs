//! Operators' orders about jobs, and the nodes at which they were given.

use std::fmt::{Display, Formatter, Result as Written};

use riftmesh_base::{JobId, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command::Body;
use crate::effect::Effect;
use crate::legacy::level7;
use crate::note::{JobEvent, Note};
use crate::queue::job::JobSpec;
use crate::queue::submission::{NewJob, Submission};
use crate::queue::terms::{JobRequest, Terms};
use crate::state::State;

/// An action on jobs that an operator ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Ordered {
    /// The jobs were submitted.
    Submitted,
    /// The jobs were cancelled.
    Cancelled,
    /// The jobs were requeued.
    Requeued,
    /// The jobs were taken from their workers.
    TakenBack,
}

impl Display for Ordered {
    fn fmt(&self, f: &mut Formatter<'_>) -> Written {
        f.pad(match self {
            Self::Submitted => "submitted",
            Self::Cancelled => "cancelled",
            Self::Requeued => "requeued",
            Self::TakenBack => "taken back",
        })
    }
}

impl Body {
    pub fn submit(jobs: Vec<JobSpec>) -> Self {
        let request = |spec| JobRequest {
            spec,
            terms: Terms::default(),
        };
        Self::submit_with(jobs.into_iter().map(request).collect(), false)
    }

    pub fn submit_with(jobs: Vec<JobRequest>, preemptible: bool) -> Self {
        Self::Submit(Submission {
            jobs: jobs.into_iter().map(NewJob::from).collect(),
            yielding: preemptible,
            ordered_at: None,
        })
    }

    pub fn cancel(job: JobId) -> Self {
        Self::Cancel {
            job,
            ordered_at: None,
        }
    }

    pub fn requeue(job: JobId) -> Self {
        Self::Requeue {
            job,
            ordered_at: None,
        }
    }

    pub fn take_back(job: JobId) -> Self {
        Self::TakeBack {
            job,
            ordered_at: None,
        }
    }

    /// Records the node at which an order about jobs was given. Other commands are returned unchanged.
    #[must_use]
    pub fn ordered_at(mut self, node: NodeId) -> Self {
        if let Self::Submit(Submission { ordered_at, .. })
        | Self::Cancel { ordered_at, .. }
        | Self::Requeue { ordered_at, .. }
        | Self::TakeBack { ordered_at, .. } = &mut self
        {
            *ordered_at = Some(node);
        }
        self
    }
}

impl State {
    /// Writes into the notes of `jobs` at which node the order was given, if that is known.
    pub(crate) fn record_order(
        &mut self,
        ordered_at: Option<NodeId>,
        what: Ordered,
        jobs: Vec<JobId>,
    ) {
        let Some(node) = ordered_at.filter(|_| !jobs.is_empty()) else {
            return;
        };
        let known = self.nodes.roster.get(&node);
        let name = known.map_or_else(|| node.to_string(), |entry| entry.record.name.clone());
        for job in &jobs {
            let Some(record) = self.queue.get(*job) else {
                continue;
            };
            let note = match (what, &record.note) {
                (Ordered::TakenBack, Note::Text(outcome)) => {
                    Note::text(&level7::taken_back(outcome, &name))
                }
                // The job has ended, and the cause of that matters more.
                (Ordered::TakenBack, _) if record.state.phase().is_final() => continue,
                _ => self.job_note(JobEvent::Ordered {
                    what,
                    node: name.clone(),
                }),
            };
            self.change_job(*job, |record| record.note = note);
        }
        self.effects.push(Effect::JobsOrdered { jobs, node, what });
    }

    /// Returns the name of the node at which a running job was cancelled, if an operator cancelled it.
    pub(crate) fn cancelled_at(&self, job: JobId) -> Option<String> {
        match &self.queue.get(job)?.note {
            Note::Value(JobEvent::Ordered {
                what: Ordered::Cancelled,
                node,
            }) => Some(node.clone()),
            Note::Text(text) if !self.has_level_8() => level7::cancelled_at(text),
            Note::Value(_) | Note::Text(_) => None,
        }
    }
}
