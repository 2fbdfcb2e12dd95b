//! The steps of a job that depend on its workload.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use riftmesh_base::{BlobHash, Millis, NodeId};
use riftmesh_statemachine::job::{Output, WorkGrant};
use riftmesh_statemachine::terms::JobRequest;
use riftmesh_transport::link::BoxFuture;
use serde_json::{Value, json};

use super::devices::GpuSharing;
use super::process::JobProgram;
use crate::files::{BlobAccess, BlobPin};
use crate::peers::client::NodeClient;

#[derive(Clone, Copy)]
pub struct LocalJob<'a> {
    pub grant: &'a WorkGrant,
    pub node: NodeId,
    pub client: &'a NodeClient,
    pub blobs: &'a BlobAccess,
    pub dir: &'a Path,
    /// An empty directory, which is removed after the job.
    pub scratch: &'a Path,
    /// The device that the job is bound to, such as `cpu` or `cuda:0`.
    pub device: &'a str,
    /// The node's cores divided by its devices.
    pub cores: usize,
    /// True if the workload's planner submitted the job.
    pub is_planned: bool,
}

#[derive(Debug, Default)]
pub struct PreparedJob {
    /// The JSON object that the runner reads.
    pub assignment: Value,
    /// Keep the inputs on this disk until the job has ended.
    pub pins: Vec<BlobPin>,
    /// Inputs that other nodes can supply again. If the job fails, those that are damaged are set aside.
    pub replaceable: Vec<BlobHash>,
}

#[derive(Debug, Default)]
pub struct CompletedJob {
    /// Its outputs, whose files are stored on this node.
    pub outputs: Vec<Output>,
    pub processor: Option<Millis>,
}

/// The error of a job that no attempt can run.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidJob(pub String);

/// Runs a workload's jobs on a worker. The defaults are for jobs without files.
pub trait JobHandler: Send + Sync + 'static {
    /// Returns the names of its tasks, beside the kinds of built-in job that
    /// [`NodeConfig::kinds`](crate::runtime::config::NodeConfig) selects.
    fn tasks(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Checks a user's submission before it enters the log.
    fn check(&self, _jobs: &[&JobRequest]) -> Result<(), String> {
        Ok(())
    }

    /// Returns the program that runs jobs. It should ignore SIGINT and SIGTERM, which may be sent to all of a node's
    /// processes: the node then asks it to save its work.
    fn program(&self) -> JobProgram;

    fn gpu_sharing(&self) -> GpuSharing {
        GpuSharing::default()
    }

    /// Downloads the job's inputs and builds its assignment. An [`InvalidJob`] ends the job, and a
    /// [fault of the machine](crate::runtime::fault::MachineFault) costs no attempt.
    fn prepare<'a>(
        &'a self,
        job: LocalJob<'a>,
        _checkpoint: Option<PathBuf>,
    ) -> BoxFuture<'a, anyhow::Result<PreparedJob>> {
        let assignment = json!({"job": job.grant.job, "payload": job.grant.spec.payload});
        Box::pin(std::future::ready(Ok(PreparedJob {
            assignment,
            ..PreparedJob::default()
        })))
    }

    /// Runs beside the job's process, and is dropped when that ends. It may download what the next job will need.
    fn meanwhile<'a>(&'a self, _job: LocalJob<'a>) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Stores what the runner has `made` of its `assignment`, and returns the job's outputs. An error fails the
    /// attempt, and a [`ReplayDifference`](riftmesh_statemachine::attempt::ReplayDifference) also marks the node as
    /// faulty.
    fn finish<'a>(
        &'a self,
        _job: LocalJob<'a>,
        _assignment: Value,
        _made: Value,
    ) -> BoxFuture<'a, anyhow::Result<CompletedJob>> {
        Box::pin(std::future::ready(Ok(CompletedJob::default())))
    }
}
