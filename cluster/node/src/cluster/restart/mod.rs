//! Restarts a node with another build, under any supervisor or none (`docs/adr/0066-rollouts.md`).
//!
//! The node stops and executes its own binary again, which frees all ports and locks. That process runs the new build
//! as a child until it reaches a quorum. It then executes the new build, or else the old one. The process id stays.

mod handover;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use riftmesh_api::restart::{
    RestartAnswer, RestartOrder, RestartPhase, RestartReport, SignedBuild,
};
use riftmesh_base::BlobHash;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;
use riftmesh_transport::authority::has_signed_build;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use self::handover::{Candidate, SentBuilds};
pub use self::handover::{Handover, INSTALLED_VARIABLE, PROVEN_EXIT_CODE};
use crate::files::{BlobAccess, BlobPin};
use crate::runtime::config::NodeConfig;
use crate::trust::CertificateKeeper;

/// Long enough for a worker to open its session and begin a job.
const PROBATION: Duration = Duration::from_secs(3);

pub struct Restarts {
    pub(crate) dir: PathBuf,
    pub(crate) blobs: Arc<BlobAccess>,
    keeper: Arc<CertificateKeeper>,
    config: NodeConfig,
    /// Keeps the latest binary from the collector, because the state does not name it.
    offered: Mutex<Option<(BlobHash, BlobPin)>>,
    handover: watch::Sender<Handover>,
}

impl Restarts {
    pub(crate) fn new(
        config: &NodeConfig,
        keeper: Arc<CertificateKeeper>,
        blobs: Arc<BlobAccess>,
    ) -> anyhow::Result<Arc<Self>> {
        let handover = Handover::of_this_process()?;
        if let Some(error) = handover.latest.as_ref().and_then(|it| it.error.as_ref()) {
            tracing::error!("the last restart has failed: {error}");
        }
        Ok(Arc::new(Self {
            dir: config.dir.clone(),
            offered: Mutex::new(handover.sent.map(|hash| (hash, blobs.pin(hash)))),
            blobs,
            keeper,
            config: config.clone(),
            handover: watch::Sender::new(handover),
        }))
    }

    pub(crate) fn answer(&self, follows_log: bool) -> RestartAnswer {
        let handover = self.handover.borrow();
        RestartAnswer {
            version: riftmesh_base::build::version().to_owned(),
            sent: handover.sent,
            follows_log,
            accepts_updates: self.config.accept_updates,
            gpus: self.config.gpus.len(),
            latest: handover.latest.clone(),
        }
    }

    /// Keeps this binary for the other nodes, in place of the last one.
    pub(crate) fn offer(&self, hash: BlobHash) {
        *self.offered.lock() = Some((hash, self.blobs.pin(hash)));
    }

    pub(crate) fn offers(&self, blob: BlobHash) -> bool {
        let offered = self.offered.lock();
        offered.as_ref().is_some_and(|(hash, _)| *hash == blob)
    }

    /// Checks that the holder of the cluster's credential has lately vouched for a binary.
    pub(crate) async fn verify(&self, build: &SignedBuild) -> anyhow::Result<()> {
        let has_signed = |authority: &Vec<u8>| {
            has_signed_build(authority, build.hash, build.expires, &build.signature)
        };
        ensure!(
            self.keeper.authorities().await.iter().any(has_signed),
            "the binary is not signed with the cluster's credential; `riftmesh rollout --binary` signs it"
        );
        let why = "the signature of the binary has expired, or a clock is wrong";
        ensure!(wall_clock() <= build.expires, why);
        Ok(())
    }

    /// Begins a restart in the background, unless it has begun already.
    pub(crate) async fn begin(self: &Arc<Self>, order: RestartOrder) -> anyhow::Result<()> {
        if let Some(build) = &order.build {
            let why = "the node takes no binary, because it was started without --accept-updates";
            ensure!(self.config.accept_updates, why);
            self.verify(build).await?;
        }
        let mut is_busy = false;
        self.handover.send_modify(|it| match &it.latest {
            Some(latest) if latest.id == order.id => {}
            Some(latest) if !latest.phase.is_over() => is_busy = true,
            _ => {
                let (id, phase, error) = (order.id, RestartPhase::Preparing, None);
                it.latest = Some(RestartReport { id, phase, error });
                tokio::spawn(Arc::clone(self).prepare(order));
            }
        });
        ensure!(!is_busy, "another restart of the node is under way");
        Ok(())
    }

    async fn prepare(self: Arc<Self>, order: RestartOrder) {
        let candidate = self.candidate(order).await;
        self.handover.send_modify(|handover| match candidate {
            Ok(candidate) => {
                handover.note(RestartPhase::Trying, None);
                handover.candidate = Some(candidate);
            }
            Err(error) => {
                tracing::warn!("this node does not restart: {error:#}");
                handover.note(RestartPhase::Failed, Some(error));
            }
        });
    }

    async fn candidate(&self, order: RestartOrder) -> anyhow::Result<Candidate> {
        let mut sent = order.build.map(|build| build.hash);
        let (builds, voters) = (SentBuilds::of(&self.dir), self.blobs.running_voters());
        if let Some(hash) = sent {
            let download = self.blobs.borrow_blob(hash, &voters).await;
            let download = download.context("cannot fetch the binary")?;
            spawn_blocking(move || builds.store(hash, download.path())).await??;
        } else if self.config.accept_updates {
            let installed = self.handover.borrow().installed.clone();
            sent = spawn_blocking(move || builds.chosen(&installed)).await??;
        }
        handover::check_options().await?;
        // A download can take long enough to outdate the rollout's look at the voters.
        let (left, within) = (self.blobs.running_voters(), order.within);
        ensure!(left.len() >= voters.len(), "a voter has gone meanwhile");
        Ok(Candidate { sent, within })
    }

    /// Makes later starts run the new build too, once it has worked for a while. If it crashes before that, the node's
    /// supervisor starts the earlier one.
    pub(crate) async fn confirm(self: Arc<Self>) {
        tokio::time::sleep(PROBATION).await;
        let (handover, builds) = (self.handover.borrow().clone(), SentBuilds::of(&self.dir));
        let is_rollout = handover.latest.is_some();
        let is_new = match handover.latest {
            Some(latest) => latest.phase == RestartPhase::Probation,
            // A sent binary that an installed one has replaced must not return if the earlier file is put back.
            None => self.config.accept_updates && !self.config.is_trial && handover.sent.is_none(),
        };
        if is_new {
            let stored =
                spawn_blocking(move || builds.choose(handover.sent, &handover.installed)).await;
            let error = stored.unwrap_or_else(|error| Err(error.into())).err();
            if is_rollout {
                self.handover
                    .send_modify(|it| it.note(RestartPhase::Done, error));
            } else if let Some(error) = error {
                tracing::warn!("{error:#}");
            }
        }
    }

    /// Returns what the next process must know after a full disk, which ends a restart that is under way.
    pub(crate) fn after_full_disk(&self) -> Handover {
        let mut handover = self.handover.borrow().clone();
        let phase = handover.latest.as_ref().map(|latest| latest.phase);
        if handover.candidate.take().is_some() || phase == Some(RestartPhase::Preparing) {
            let error = anyhow::anyhow!("the disk is full");
            handover.note(RestartPhase::Failed, Some(error));
        }
        handover
    }

    /// Waits until the node should stop for a restart, and returns what the next process must know.
    pub(crate) async fn prepared(&self) -> Handover {
        let mut changes = self.handover.subscribe();
        changes.wait_for(|it| it.candidate.is_some()).await.ok();
        self.handover.borrow().clone()
    }
}
