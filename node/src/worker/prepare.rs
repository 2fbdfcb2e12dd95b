//! Downloads a job's inputs before its process starts.

use std::path::{Path, PathBuf};

use anyhow::Context;
use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, Millis};
use riftmesh_learning::games::segment::Segment;
use riftmesh_statemachine::job::Grant;
use riftmesh_statemachine::preemption::JobCheckpoint;

use super::GrantedJob;
use super::grant::GrantRunner;
use crate::client::deadlines;
use crate::job::wire::Assignment;
use crate::protocol::{Request, Response};
use crate::selfplay::data::fetch::resolve_list;

/// The checkpoint interval, which bounds the training lost in a crash.
const SAVE_EVERY: Millis = Millis::from_secs(120);

/// A job whose inputs are stored locally.
pub struct PreparedJob {
    pub assignment: Assignment,
    /// Local segments for which this node has yet to register as a holder.
    pub unlisted: Vec<BlobHash>,
}

impl GrantRunner {
    /// Downloads the inputs and builds the assignment.
    pub(super) async fn prepare(
        &self,
        granted: &GrantedJob,
        mut payload: Payload,
        scratch: &Path,
    ) -> anyhow::Result<PreparedJob> {
        let grant = &granted.grant;
        std::fs::create_dir_all(scratch)
            .with_context(|| format!("cannot make {}", scratch.display()))?;
        let resume = match &granted.from {
            Some(from) => self.fetch_checkpoint(grant, from).await,
            None => None,
        };
        let (resume, champion) = match (&payload, resume) {
            (Payload::Train(_) | Payload::Evaluate { .. }, resume) => (resume, None),
            (Payload::Selfplay { .. }, Some(file)) => match self.player_of(grant, &file).await {
                Ok(model) => (Some(file), model),
                Err(error) => {
                    tracing::warn!(job = %grant.job, %error, "cannot resume self-play; starting from scratch");
                    (None, self.selfplay_model(grant).await?)
                }
            },
            (Payload::Selfplay { .. }, None) => (None, self.selfplay_model(grant).await?),
        };
        let configuration = &grant.spec.configuration;
        if let Payload::Train(order) = &mut payload
            && let Some(list) = order.list.take()
        {
            order
                .segments
                .extend(resolve_list(&self.client, configuration, list).await?);
        }
        let (mut needed, games) = match &payload {
            Payload::Train(order) => (order.parent.into_iter().collect(), &order.segments[..]),
            Payload::Selfplay { .. } | Payload::Evaluate { .. } => (payload.inputs(), &[][..]),
        };
        needed.extend(champion);
        let obtained = self
            .blobs
            .gather(&self.client, configuration, &needed, games)
            .await?;
        if !obtained.missing.is_empty() {
            let missing = obtained.missing.len();
            tracing::warn!(job = %grant.job, missing, "some segments are unavailable; training without them");
        }
        let unlisted = obtained.unlisted.into_iter().collect();
        let seed = payload.job_seed(grant.job);
        let assignment = Assignment {
            job: grant.job,
            configuration: configuration.clone(),
            payload,
            seed,
            champion,
            inputs: obtained.files,
            manifests: obtained.manifests,
            missing: obtained.missing,
            resume,
            out: scratch.to_owned(),
            optimizers: self.optimizers.clone(),
            device: self.device.name().to_owned(),
            cores: self.device.cores(),
            save_every: Some(SAVE_EVERY),
        };
        Ok(PreparedJob {
            assignment,
            unlisted,
        })
    }

    /// Downloads the checkpoint. Returns `None` if it is unavailable, and the job then starts from scratch.
    async fn fetch_checkpoint(&self, grant: &Grant, from: &JobCheckpoint) -> Option<PathBuf> {
        let (job, configuration) = (grant.job, &grant.spec.configuration);
        let wanted = [from.blob];
        let obtained = self
            .blobs
            .obtain(&self.client, configuration, &wanted)
            .await;
        match obtained {
            Ok(mut obtained) => {
                tracing::info!(%job, %from, "resuming the job from a checkpoint");
                obtained.files.remove(&from.blob)
            }
            Err(error) => {
                tracing::warn!(%job, %error, "the checkpoint is unavailable; starting from scratch");
                None
            }
        }
    }

    /// Downloads the model that played a partial segment. A resumed job must keep it, because a segment holds one
    /// model's games.
    async fn player_of(&self, grant: &Grant, games: &Path) -> anyhow::Result<Option<BlobHash>> {
        let model = segment_model(games.to_owned()).await?;
        let wanted: Vec<_> = model.into_iter().collect();
        self.blobs
            .obtain(&self.client, &grant.spec.configuration, &wanted)
            .await?;
        Ok(model)
    }

    /// Asks the leader for the current self-play model. Running jobs keep the model that they started with.
    async fn selfplay_model(&self, grant: &Grant) -> anyhow::Result<Option<BlobHash>> {
        let request = Request::SelfplayModel {
            configuration: grant.spec.configuration.clone(),
        };
        match self.client.ask_leader(request, deadlines::COMMAND).await? {
            Response::SelfplayModel { model } => Ok(model),
            other => anyhow::bail!(
                "unexpected response to the request for the self-play model: {other:?}"
            ),
        }
    }
}

/// Returns the model that played a segment. This reads the whole file.
async fn segment_model(file: PathBuf) -> anyhow::Result<Option<BlobHash>> {
    let read = tokio::task::spawn_blocking(move || Segment::read(&file)).await?;
    Ok(read.context("the games so far")?.header.model)
}
