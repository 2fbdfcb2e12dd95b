//! A worker's steps before and after a job: it downloads networks and games, and stores the result.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use riftmesh_api::data::{DataQuery, GameFile, SegmentList};
use riftmesh_api::orders::check_jobs;
use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, ConfigurationName, Millis};
use riftmesh_learning::games::segment::Segment;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::job::{
    MatchRecord, ModelRecord, Openings, Output, SegmentRecord, WorkGrant,
};
use riftmesh_statemachine::terms::JobRequest;
use riftmesh_transport::link::BoxFuture;
use serde_json::Value;

use super::assignment::{Assignment, FinishedJob, GpuUse, JobOutput};
use crate::data::fetch::ask;
use crate::gpu_room::PRIORITY_OWN_GPU;
use riftmesh_node::peers::client::deadlines;
use riftmesh_node::peers::protocol::{Request, Response};
use riftmesh_node::worker::handler::{CompletedJob, InvalidJob, JobHandler, LocalJob, PreparedJob};
use riftmesh_node::worker::{GpuSharing, JobProgram};

/// The checkpoint interval, which bounds the training lost in a crash.
const SAVE_EVERY: Millis = Millis::from_secs(120);
/// The pause between a trainer's looks for new games.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// The folder in the data directory that keeps optimiser states from one training to the next. Each configuration has
/// its own in it, or the trainings of the others would push its state out.
const OPTIMIZERS: &str = "optimizer-states";

/// Runs self-play, training and matches in this binary.
pub struct LearningJobs;

impl JobHandler for LearningJobs {
    fn check(&self, jobs: &[&JobRequest]) -> Result<(), String> {
        check_jobs(jobs.iter().copied())
    }

    fn program(&self) -> JobProgram {
        JobProgram::own()
    }

    fn gpu_sharing(&self) -> GpuSharing {
        crate::gpu_room::SHARING
    }

    fn prepare<'a>(
        &'a self,
        job: LocalJob<'a>,
        checkpoint: Option<PathBuf>,
    ) -> BoxFuture<'a, anyhow::Result<PreparedJob>> {
        Box::pin(prepare(job, checkpoint))
    }

    fn meanwhile<'a>(&'a self, job: LocalJob<'a>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Err(error) = download_new_games(job).await {
                // The next training downloads them itself, and reports what is wrong.
                tracing::debug!(job = %job.grant.job, %error, "cannot download games ahead");
            }
        })
    }

    fn finish<'a>(
        &'a self,
        job: LocalJob<'a>,
        assignment: Value,
        made: Value,
    ) -> BoxFuture<'a, anyhow::Result<CompletedJob>> {
        Box::pin(async move {
            let finished: FinishedJob =
                serde_json::from_value(made).context("the runner's result is malformed")?;
            log_output(job.grant, &finished);
            let made = finished.output;
            if let JobOutput::Segment { again, .. } = &made
                && let Some(error) = again.error()
            {
                return Err(error.into());
            }
            Ok(CompletedJob {
                outputs: vec![store(job, &serde_json::from_value(assignment)?, made).await?],
                processor: finished.processor_ms.map(Millis),
            })
        })
    }
}

fn configuration_of(job: LocalJob<'_>) -> Result<&ConfigurationName, InvalidJob> {
    let spec = &job.grant.spec;
    let unknown = || InvalidJob(format!("{} is not part of self-play", spec.task));
    spec.configuration().ok_or_else(unknown)
}

async fn prepare(job: LocalJob<'_>, checkpoint: Option<PathBuf>) -> anyhow::Result<PreparedJob> {
    let (id, spec) = (job.grant.job, &job.grant.spec);
    let configuration = configuration_of(job)?;
    let mut payload = Payload::from_json(&spec.payload)
        .map_err(|error| InvalidJob(format!("payload: {error}")))?;
    let (resume, champion) = match (&payload, checkpoint) {
        (Payload::Train(_) | Payload::Evaluate { .. }, resume) => (resume, None),
        (Payload::Selfplay { .. }, Some(file)) => match player_of(job, &file).await {
            Ok(model) => (Some(file), model),
            Err(error) => {
                tracing::warn!(job = %id, %error, "cannot resume self-play; starting from scratch");
                (None, selfplay_model(job).await?)
            }
        },
        (Payload::Selfplay { .. }, None) => (None, selfplay_model(job).await?),
    };
    if let Payload::Train(order) = &mut payload
        && let Some(list) = order.list.take()
    {
        let query = DataQuery::Files(configuration.clone(), list);
        let listed: Vec<GameFile> = ask(job.client, query).await?;
        order.segments.extend(listed.iter().map(|file| file.hash));
    }
    let (mut needed, games) = match &payload {
        Payload::Train(order) => (order.parent.into_iter().collect(), &order.segments[..]),
        Payload::Selfplay { .. } | Payload::Evaluate { .. } => (payload.inputs(), &[][..]),
    };
    needed.extend(champion);
    let obtained = job
        .blobs
        .gather(job.client, Some(configuration), &needed, games)
        .await?;
    if !obtained.missing.is_empty() {
        let missing = obtained.missing.len();
        tracing::warn!(job = %id, missing, "some segments are unavailable; training without them");
    }
    // Voters can resupply networks. A segment may be the only copy, and training skips corrupt ones.
    let networks = obtained.manifests.iter().flat_map(|(model, manifest)| {
        let name = manifest.file_name().and_then(|name| name.to_str());
        let manifest = name.and_then(|name| name.parse().ok());
        manifest.into_iter().chain([*model])
    });
    let replaceable = networks.collect();
    let gpu_use = match payload {
        _ if !job.is_planned => GpuUse::Shares,
        Payload::Selfplay { .. } => GpuUse::GivesWay,
        Payload::Train(_) if spec.priority == PRIORITY_OWN_GPU => GpuUse::Takes,
        Payload::Train(_) | Payload::Evaluate { .. } => GpuUse::Shares,
    };
    let assignment = Assignment {
        job: id,
        configuration: configuration.clone(),
        seed: payload.job_seed(id),
        payload,
        champion,
        inputs: obtained.files,
        manifests: obtained.manifests,
        missing: obtained.missing,
        resume,
        out: job.scratch.to_owned(),
        optimizers: job.dir.join(OPTIMIZERS).join(configuration.as_str()),
        device: job.device.to_owned(),
        cores: job.cores,
        save_every: Some(SAVE_EVERY),
        gpu_use,
    };
    Ok(PreparedJob {
        assignment: serde_json::to_value(assignment)?,
        pins: obtained.pins,
        replaceable,
    })
}

/// Downloads the games that arrive during a training of the loop. The next one stays on this machine, and would
/// otherwise wait for them.
async fn download_new_games(job: LocalJob<'_>) -> anyhow::Result<()> {
    let payload = Payload::from_json(&job.grant.spec.payload)?;
    let (Payload::Train(order), true) = (payload, job.is_planned) else {
        return Ok(());
    };
    let (name, mut known) = (configuration_of(job)?, BTreeSet::new());
    // Each look covers far more rows than arrive between two, and none from before this training's window.
    let rows = order.steps.saturating_mul(order.batch.into()) / 2;
    let newest = SegmentList {
        last: u64::MAX,
        rows,
    };
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let listed: Vec<GameFile> = ask(job.client, DataQuery::Files(name.clone(), newest)).await?;
        let hashes = listed.iter().map(|file| file.hash);
        let new = Vec::from_iter(hashes.filter(|hash| known.insert(*hash)));
        job.blobs.gather(job.client, Some(name), &[], &new).await?;
    }
}

/// Downloads the model that played a partial segment. A resumed job must keep it, because a segment holds one
/// model's games.
async fn player_of(job: LocalJob<'_>, games: &Path) -> anyhow::Result<Option<BlobHash>> {
    let file = games.to_owned();
    // This reads the whole file.
    let read = tokio::task::spawn_blocking(move || Segment::read(&file)).await?;
    let model = read.context("the games so far")?.header.model;
    let name = job.grant.spec.configuration();
    job.blobs.obtain(job.client, name, model.as_slice()).await?;
    Ok(model)
}

/// Asks the leader for the current self-play model. Running jobs keep the model that they started with.
async fn selfplay_model(job: LocalJob<'_>) -> anyhow::Result<Option<BlobHash>> {
    let configuration = configuration_of(job)?.clone();
    let request = Request::SelfplayModel { configuration };
    match job.client.ask_leader(request, deadlines::COMMAND).await? {
        Response::SelfplayModel { model } => Ok(model),
        other => {
            anyhow::bail!("unexpected response to the request for the self-play model: {other:?}")
        }
    }
}

/// Stores the job's output files as blobs and returns their record.
async fn store(
    job: LocalJob<'_>,
    assignment: &Assignment,
    made: JobOutput,
) -> anyhow::Result<Output> {
    match made {
        JobOutput::Segment {
            file, games, rows, ..
        } => {
            let (hash, bytes) = job.blobs.keep(file).await?;
            Ok(Output::Segment(SegmentRecord {
                hash,
                bytes,
                games,
                rows,
                model: assignment.champion,
                holder: job.node,
            }))
        }
        JobOutput::Model {
            weights,
            manifest,
            steps,
            ..
        } => {
            let Payload::Train(order) = &assignment.payload else {
                anyhow::bail!("a job that does not train made a model");
            };
            let (manifest, _) = job.blobs.keep(manifest).await?;
            let (hash, bytes) = job.blobs.keep(weights).await?;
            Ok(Output::Model(ModelRecord {
                hash,
                bytes,
                manifest,
                parent: order.parent,
                shape: order.shape.to_string(),
                rows: order.rows,
                steps,
                holder: job.node,
            }))
        }
        JobOutput::Match(score) => {
            let Payload::Evaluate {
                candidate,
                opponent,
                ..
            } = &assignment.payload
            else {
                anyhow::bail!("a job that does not evaluate reported a match");
            };
            Ok(Output::Match(MatchRecord {
                candidate: candidate.clone(),
                opponent: opponent.clone(),
                wins: score.wins,
                losses: score.losses,
                openings: Openings(score.openings),
            }))
        }
    }
}

fn log_output(grant: &WorkGrant, finished: &FinishedJob) {
    let (job, processor_ms) = (grant.job, finished.processor_ms);
    match &finished.output {
        JobOutput::Segment {
            evaluator: Some(device),
            cache_hits,
            ..
        } => {
            tracing::info!(
                %job,
                processor_ms,
                evaluations = device.evaluations,
                cache_hits,
                evaluations_per_second = device.evaluations_per_second.round(),
                batch = device.batch,
                batch_fill = device.batch_fill,
                queue_wait_ms = device.queue_wait_ms,
                busy = device.busy,
                "device utilization"
            );
        }
        JobOutput::Segment { games, .. } => tracing::info!(%job, processor_ms, games, "played"),
        JobOutput::Model { gate, missing, .. } if !gate.is_clean() => {
            tracing::warn!(%job, processor_ms, %gate, missing_segments = missing, "the training data failed validation checks");
        }
        JobOutput::Model { gate, missing, .. } => {
            tracing::info!(%job, processor_ms, %gate, missing_segments = missing, "trained");
        }
        JobOutput::Match(MatchScore { wins, losses, .. }) => {
            tracing::info!(%job, processor_ms, wins, losses, "played a match")
        }
    }
}
