//! A voter reads the answers, problems and metrics of its workload through this trait.

use std::collections::BTreeSet;
use std::sync::Arc;

use riftmesh_api::answers::{ProgressAnswer, Query};
use riftmesh_api::files::ConfigurationLoss;
use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_httpd::metrics::exposition::Exposition;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::{Body, State};
use serde_json::value::RawValue;

use super::health::facts::WorkloadRules;
use crate::files::BlobAccess;
use crate::files::surveyor::Surveyor;
use crate::jobs::sessions::LiveProgress;
use crate::peers::gossip::SharedMesh;

pub trait WorkloadView: WorkloadRules {
    /// Answers a query about models, games or progress, as JSON. It is called on a blocking thread.
    fn answer(&self, _query: &Query) -> Result<Box<RawValue>, AnswerError> {
        Err(AnswerError::NotFound(
            "this cluster does not learn".to_owned(),
        ))
    }

    fn progress(&self) -> Vec<ProgressAnswer> {
        Vec::new()
    }

    /// Returns the model that new self-play jobs of a configuration use.
    fn selfplay_model(&self, _configuration: &ConfigurationName) -> Option<BlobHash> {
        None
    }

    /// Says what the loss of these files means to each configuration.
    fn losses(&self, _state: &State, _lost: &BTreeSet<BlobHash>) -> Vec<ConfigurationLoss> {
        Vec::new()
    }

    /// Returns the commands that raise the workload's limits in bytes, where they are below what is stored.
    fn limits_that_keep(&self, _state: &State) -> Vec<Body> {
        Vec::new()
    }

    fn write_metrics(&self, _out: &mut Exposition) {}
}

impl WorkloadView for () {}

#[derive(Clone)]
pub struct VoterServices {
    pub raft: RaftNode,
    pub mesh: SharedMesh,
    pub blobs: Arc<BlobAccess>,
    pub files: Arc<Surveyor>,
    pub progress: LiveProgress,
}
