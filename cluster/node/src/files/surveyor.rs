//! Keeps a voter's survey of the files up to date, and answers the nodes' questions from it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::files::{ConfigurationLoss, RiskAnswer, StoreAnswer};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{BlobHash, Millis, NodeId, Role};
use riftmesh_membership::NodeState;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::files::FileTable;
use tokio::time::Instant;

use super::placement::{Store, StoreFleet};
use super::survey::FileSurvey;
use crate::peers::gossip::SharedMesh;
use crate::peers::protocol::files::{
    CopyOrder, FilePlan, FilePolicy, FileRequest, FileResponse, FileStanding,
};
use crate::runtime::disk::chosen_reserve;
use crate::runtime::settings::{Setting, declare};

declare! {
    /// The time for which nodes keep a file that the state no longer names, unless they need its room. A snapshot that
    /// is restored within this time still finds all of its files.
    const KEEP_UNNAMED: Setting<Millis> = Setting::new("blobs.keep-unnamed", Millis::from_secs(24 * 3_600));
    /// The time for which a store may be down before its copies are made again on the others.
    const REPAIR_AFTER: Setting<Millis> = Setting::new("blobs.repair-after", Millis::from_secs(60));
    /// The interval at which each node reads all its files and compares them with their hashes.
    const SCRUB_EVERY: Setting<Millis> = Setting::new("blobs.scrub-every", Millis::from_secs(7 * 24 * 3_600));
}

/// The shortest life of a survey, and the longest, which a stopping worker can still wait for.
const SURVEY_LIFE_MIN: Duration = Duration::from_millis(100);
const SURVEY_LIFE_MAX: Duration = Duration::from_secs(2);
/// A survey lives this many times as long as it took, which bounds its share of a core.
const SURVEY_LIFE_FACTOR: u32 = 20;
const HOLDINGS_MAX: usize = 16_384;
/// The owners' losses in one answer, which keeps it within one message.
const LOSSES_MAX: usize = 64;
/// The newest uploads that a plan looks at. The survey finds the others.
const PENDING_MAX: usize = 256;

/// A voter's view of all copies. Its methods block.
pub struct Surveyor {
    raft: RaftNode,
    mesh: SharedMesh,
    started: Instant,
    /// The latest survey and the end of its life.
    latest: Mutex<(Arc<FileSurvey>, Instant)>,
}

impl Surveyor {
    pub fn new(raft: RaftNode, mesh: SharedMesh) -> Self {
        let started = Instant::now();
        Self {
            raft,
            mesh,
            started,
            latest: Mutex::new((Arc::default(), started)),
        }
    }

    pub fn current(&self) -> Arc<FileSurvey> {
        let mut latest = self.latest.lock();
        let (begin, (survey, until)) = (Instant::now(), &mut *latest);
        if begin >= *until {
            self.raft.read(|_, state| {
                let table = state.file_table();
                let fleet = self.fleet(state, &table);
                if !table.is_clone_of(&survey.table) || fleet != survey.fleet {
                    *survey = Arc::new(FileSurvey::of(state, table, fleet));
                }
            });
            *until = Instant::now()
                + (begin.elapsed() * SURVEY_LIFE_FACTOR).clamp(SURVEY_LIFE_MIN, SURVEY_LIFE_MAX);
        }
        Arc::clone(survey)
    }

    fn fleet(&self, state: &State, table: &FileTable) -> StoreFleet {
        let (members, repair_after) = (self.mesh.members(), REPAIR_AFTER.read_or_default(state));
        let stores = table.stores().filter_map(|(node, offer)| {
            let entry = state.node(node)?;
            let member = members.iter().find(|member| member.node == node);
            let absence = match member {
                Some(member) => member.is_gone().then_some(member.since),
                None => Some(self.started.elapsed().into()),
            };
            Some(Store {
                node,
                zone: offer.zone.clone(),
                budget: offer.budget,
                is_voter: entry.record.role == Role::Voter,
                is_draining: entry.draining,
                is_suspect: member.is_some_and(|it| it.state == NodeState::Suspect),
                is_given_up: absence.is_some_and(|absence| absence >= repair_after),
            })
        });
        let running = members.iter().filter(|member| !member.is_gone());
        StoreFleet {
            stores: stores.collect(),
            running: running.map(|it| (it.node, it.address)).collect(),
            distrusted: (table.stores().map(|(node, _)| node))
                .filter(|node| !state.may_store_for_tenants(*node))
                .collect(),
        }
    }

    /// Answers `node`. `losses` says what a set of lost files means to the workload.
    pub(crate) fn answer(
        &self,
        node: NodeId,
        request: FileRequest,
        losses: impl Fn(&State, &BTreeSet<BlobHash>) -> Vec<ConfigurationLoss>,
    ) -> FileResponse {
        let survey = self.current();
        let risk = |state: &State, without: Vec<NodeId>, losses_max| {
            let (loss, mut answer) = survey.risk(state, &without.into_iter().collect());
            answer.losses = loss.parts.iter().take(losses_max).map(Into::into).collect();
            answer.configurations = losses(state, &loss.files);
            with_stores(answer, state, &survey)
        };
        self.raft.read(|_, state| match request {
            FileRequest::Plan => FileResponse::Plan(plan(state, &survey, node)),
            FileRequest::Standings { blobs } => {
                FileResponse::Standings(standings(state, &survey, node, &blobs))
            }
            FileRequest::Holdings { after } => {
                let table = state.file_table();
                let held = table
                    .after(after)
                    .filter(|(_, it)| it.holders.contains(&node));
                FileResponse::Holdings(held.map(|(file, _)| file).take(HOLDINGS_MAX).collect())
            }
            FileRequest::EarlierCheckpoint { job } => {
                FileResponse::EarlierCheckpoint(state.earlier_checkpoint(job).cloned())
            }
            FileRequest::Uncopied { blobs } => {
                FileResponse::Uncopied(uncopied(state, node, &blobs))
            }
            FileRequest::Upstream { job, position } => {
                FileResponse::Upstream(state.upstream_results(node, job, position))
            }
            FileRequest::Risk { without } => FileResponse::Risk(risk(state, without, 0)),
            FileRequest::Losses { without } => FileResponse::Risk(risk(state, without, LOSSES_MAX)),
        })
    }
}

fn plan(state: &State, survey: &FileSurvey, node: NodeId) -> FilePlan {
    FilePlan {
        policy: FilePolicy {
            has_table: true,
            keep_unnamed: KEEP_UNNAMED.read(state).ok(),
            scrub_every: SCRUB_EVERY.read_or_default(state),
            reserve_mib: chosen_reserve(state),
            archive_trimmed: state.archive_trimmed(),
        },
        is_admitted: state.node(node).is_some(),
        offer: survey.table.store(node).cloned(),
        copies: orders(state, survey, node),
    }
}

/// Puts the orders for new uploads before those of the survey, which is too old for somebody who waits for a copy.
fn orders(state: &State, survey: &FileSurvey, node: NodeId) -> Vec<CopyOrder> {
    let surveyed = survey.orders.get(&node).into_iter().flatten().cloned();
    if !state.is_store(node) {
        return surveyed.collect();
    }
    let (table, fleet) = (state.file_table(), &survey.fleet);
    let fresh = state
        .pending_uploads()
        .take(PENDING_MAX)
        .filter_map(|file| {
            let record = table.get(file).filter(|it| !it.holders.contains(&node))?;
            let targets = fleet.targets(file, record, &survey.used);
            let is_target = targets.iter().any(|store| store.node == node);
            is_target.then(|| fleet.order(file, record))
        });
    let fresh = fresh.filter(|order| !order.holders.is_empty());
    fresh.chain(surveyed).collect()
}

/// Returns the files of `writer` that have no second copy yet.
pub fn uncopied(state: &State, writer: NodeId, blobs: &[BlobHash]) -> Vec<BlobHash> {
    let is_single = |blob: &BlobHash| !state.has_second_copy(*blob, writer);
    blobs.iter().copied().filter(is_single).collect()
}

/// Reads the state and not the survey's older table, because the node deletes what this calls unnamed.
fn standings(
    state: &State,
    survey: &FileSurvey,
    node: NodeId,
    blobs: &[BlobHash],
) -> Vec<Option<FileStanding>> {
    let table = state.file_table();
    let standing = |blob: &BlobHash| {
        let record = table.get(*blob)?;
        Some(FileStanding {
            worth: survey.fleet.worth(node, *blob, record, &survey.used),
            bytes: record.bytes,
            made: record.made,
        })
    };
    blobs.iter().map(standing).collect()
}

fn with_stores(mut answer: RiskAnswer, state: &State, survey: &FileSurvey) -> RiskAnswer {
    for store in &survey.fleet.stores {
        let (node, entry) = (store.node, state.node(store.node));
        let (files, bytes) = survey.held.get(&node).copied().unwrap_or_default();
        answer.stores.push(StoreAnswer {
            node,
            name: entry.map_or_default(|it| it.record.name.clone()),
            zone: store.zone.clone(),
            is_up: survey.fleet.is_running(node),
            files,
            bytes,
            budget: Some(store.budget),
        });
    }
    answer
}
