//! A voter's answers about files, and the leader's checks that no command loses a file and that no file is accepted for
//! which there is no room.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::text::printable;
use riftmesh_base::{BlobHash, ConfigurationName, Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::{GAME_FILES_MAX, RESULT_BYTES_MAX};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::files::{FileClass, FileVerb};
use riftmesh_statemachine::task::{NewUpload, TaskResult, TaskVerb, Uploader};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_blocking;

use super::{Checked, VoterService};
use crate::files::survey::FileSurvey;
use crate::files::surveyor::uncopied;
use crate::peers::protocol::files::FileRequest;
use crate::peers::protocol::{Holder, Located, Response};

/// The longest wait for second copies. It is below the time after which a client also asks the next voter.
const COPIES_WAIT: Duration = Duration::from_millis(300);
/// The time after which a worker offers a long result again.
const PAGING_WAIT: Millis = Millis(200);

impl VoterService {
    pub(super) async fn files(&self, node: NodeId, request: FileRequest) -> Checked<Response> {
        self.ensure_raised().await?;
        // A stale state would let the caller delete what was registered lately. A stale plan only wastes a copy.
        match &request {
            FileRequest::Plan => self.ensure_attached()?,
            FileRequest::Uncopied { blobs } => {
                let is_copied = |state: &State| uncopied(state, node, blobs).is_empty();
                self.raft.wait_until(COPIES_WAIT, is_copied).await;
                self.ensure_attached()?;
            }
            _ => self.confirm().await?,
        }
        let turn = match request {
            FileRequest::Risk { .. } | FileRequest::Losses { .. } => {
                Arc::clone(&self.risk_turns).acquire_owned().await.ok()
            }
            _ => None,
        };
        let answers = Arc::clone(&self.answers);
        let answer = spawn_blocking(move || {
            let _turn = turn;
            let losses = |state: &State, lost: &_| answers.workload.losses(state, lost);
            Response::Files(answers.voter.files.answer(node, request, losses))
        });
        answer.await.map_err(|_| self.not_leader())
    }

    /// Lists the holders that gossip has lost last, and among the others the voters first. Each dead holder costs the
    /// caller a timeout.
    pub(super) async fn locate(
        &self,
        configuration: Option<&ConfigurationName>,
        blobs: &[BlobHash],
    ) -> Checked<Response> {
        self.ensure_attached()?;
        // An old state may name holders, but only a quorum can say that a file has none.
        let is_unheld = |_, state: &State| blobs.iter().any(|blob| state.holders(*blob).is_empty());
        if self.raft.read(is_unheld) {
            self.confirm().await?;
        }
        let members = self.answers.voter.mesh.members();
        let members = BTreeMap::from_iter(members.into_iter().map(|it| (it.node, it)));
        let holder = |state: &State, node: NodeId| {
            let (member, entry) = (members.get(&node), state.node(node));
            let listed = || entry?.record.address.parse().ok();
            let address = member.map(|it| it.address).or_else(listed)?;
            let is_gone = member.is_none_or(|it| it.is_gone());
            let rank = (is_gone, !state.is_voter(node), rand::random::<u8>());
            Some((rank, Holder { node, address }))
        };
        let blobs = self.raft.read(|_, state| {
            let located = blobs.iter().map(|&blob| {
                let mut nodes = state.holders(blob);
                // Every reader may ask for a configuration's files by their hash, and must not get a tenant's.
                if configuration.is_some() && state.is_private(blob) {
                    nodes.clear();
                }
                let mut holders = Vec::from_iter(nodes.iter().filter_map(|it| holder(state, *it)));
                holders.sort_unstable();
                let model = configuration.and_then(|name| state.model(name, blob));
                Located {
                    blob,
                    manifest: model.map(|model| model.record.manifest),
                    holders: holders.into_iter().map(|(_, holder)| holder).collect(),
                }
            });
            located.collect()
        });
        Ok(Response::Located { blobs })
    }

    /// Checks a command's effect on the files. Keep the result until the command is applied.
    pub(super) async fn keep_files(&self, body: &mut Body) -> Checked<RemovalTurn> {
        match body {
            Body::ForgetNode { node } => return self.check_removal(*node).await,
            // A node of version 0.2.0 gives up the last copies of old games for room.
            Body::Files {
                verb: FileVerb::Drop { old, .. },
                ..
            } => old.clear(),
            Body::Data {
                configuration,
                verb: DataVerb::Import(_),
            } if self.raft.read(|_, it| it.is_ledger_full(configuration)) => {
                let reason = format!(
                    "{configuration} has {GAME_FILES_MAX} files of games; lower `learning.keep-games`"
                );
                return Err(Response::Invalid { reason });
            }
            // The room for tasks has a place for a short result of each running job, and not for a long one.
            Body::Task(TaskVerb::End { ending, .. }) => {
                let is_long = matches!(&ending.result, TaskResult::Done(json) if json.len() > RESULT_BYTES_MAX);
                if is_long && self.raft.read(|_, state| state.is_paging_behind()) {
                    let retry_after = PAGING_WAIT;
                    return Err(Response::Overloaded { retry_after });
                }
            }
            _ => {
                if let Some((class, bytes)) = self.raft.read(|_, state| new_bytes(state, body)) {
                    self.check_room(class, bytes).await?;
                }
            }
        }
        Ok(None)
    }

    /// Refuses the removal of a node that has the last copy of a file.
    pub(super) async fn check_removal(&self, node: NodeId) -> Checked<RemovalTurn> {
        let turn = Arc::clone(&self.risk_turns).acquire_owned().await.ok();
        self.catch_up().await?;
        self.refuse_if(move |state, survey| {
            let loss = survey.loss(state, &BTreeSet::from([node]));
            let name = printable(&state.node(node)?.record.name);

            (!loss.is_empty()).then(|| {
                format!(
                    "{name} has the last copy of {loss}; run and drain it until stores have copied them, or add \
                     --lose-files (the order `lose-copies`)"
                )
            })
        })
        .await?;
        Ok(turn)
    }

    /// Returns the limit for the `next` files of an upload that has `bytes` in all.
    pub(super) async fn quota_for(
        &self,
        by: &Uploader,
        next: &[NewUpload],
        bytes: u64,
    ) -> Checked<u64> {
        let limit = || {
            self.raft.read(|_, state| match by {
                Uploader::Tenant(_) => Some(state.task_quota()),
                Uploader::Attempt { job, token } => state.attempt_quota(*job, *token, next, bytes),
            })
        };
        if let Some(limit) = limit() {
            return Ok(limit);
        }
        // This refusal ends the job, so only a leader with the present state may give it.
        self.catch_up().await?;
        let reason = format!(
            "they take {} MiB, and the tenant's whole quota is {} MiB; raise `tasks.quota-mib`",
            bytes.div_ceil(1 << 20),
            self.raft.read(|_, state| state.full_task_quota()) >> 20
        );
        limit().ok_or(Response::Invalid { reason })
    }

    async fn check_room(&self, class: FileClass, bytes: u64) -> Checked {
        self.ensure_leader()?;
        self.refuse_if(move |_, survey| {
            let room = survey.room(class);
            (bytes > room).then(|| {
                format!(
                    "the stores are full: they have room for {} kB, and this needs {} kB; delete jobs, lower \
                     `learning.keep-games`, or start a node with a larger `--store`; `riftmesh data risk` lists them",
                    room / 1_000,
                    bytes.div_ceil(1_000)
                )
            })
        })
        .await
    }

    /// Refuses a command if `reason` finds one. It runs on a thread that may block.
    async fn refuse_if(
        &self,
        reason: impl FnOnce(&State, &FileSurvey) -> Option<String> + Send + 'static,
    ) -> Checked {
        let (files, raft) = (Arc::clone(&self.answers.voter.files), self.raft.clone());
        let found = spawn_blocking(move || {
            let survey = files.current();
            raft.read(|_, state| reason(state, &survey))
        });
        let found = found.await.map_err(|_| self.not_leader())?;
        found.map_or(Ok(()), |reason| Err(Response::Invalid { reason }))
    }
}

/// Keeps other removals waiting, so that two nodes cannot each be removed for the other's copy.
type RemovalTurn = Option<OwnedSemaphorePermit>;

/// Returns the class and the size of the new files that a user brings. The outputs of jobs and the pages of arrays are
/// not among them, because their work has been accepted.
fn new_bytes(state: &State, body: &Body) -> Option<(FileClass, u64)> {
    let (class, files) = match body {
        Body::Task(TaskVerb::Upload {
            by: Uploader::Tenant(_),
            files,
            quota,
            ..
        }) if *quota < u64::MAX => (
            FileClass::Task,
            files.iter().map(|file| (file.hash, file.bytes)).collect(),
        ),
        Body::Data {
            verb: DataVerb::Import(record),
            ..
        } => (FileClass::Games, vec![(record.hash, record.bytes)]),
        Body::RegisterModel { model, .. } => (FileClass::Network, vec![(model.hash, model.bytes)]),
        _ => return None,
    };
    let new = files
        .into_iter()
        .filter(|(file, _)| state.holders(*file).is_empty());
    let bytes = new.map(|(_, bytes)| bytes).fold(0, u64::saturating_add);
    (bytes > 0).then_some((class, bytes))
}
