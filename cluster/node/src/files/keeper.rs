//! A node's loop over its files: it offers room, copies, compares its disk with the table, and collects.
//!
//! One loop makes all reports and deletions, so a copy is never deleted between the check that it exists and its
//! report.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use riftmesh_api::client::CallFailure;
use riftmesh_api::files::RiskAnswer;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::FILES_NAMED_MAX;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::files::{FileClass, FileVerb, StoreOffer};
use riftmesh_statemachine::roster::{NodeRecord, Role};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};

use super::BlobAccess;
use super::collector::{self, Inventory, Standings, Sweep};
use super::copier::Copier;
use crate::peers::client::{ClientFactory, NodeClient, deadlines, misread};
use crate::peers::protocol::files::{
    CopyWorth, FilePlan, FilePolicy, FileRequest, FileResponse, FileStanding,
};
use crate::peers::protocol::{LOCATE_BLOBS_MAX, Request, Response};
use crate::runtime::config::NodeConfig;
use crate::runtime::disk::DiskSpace;

/// The interval at which a store asks for orders. A stopping worker waits for it.
const STORE_INTERVAL: Duration = Duration::from_millis(300);
/// The interval of any other node, which only needs the settings.
const IDLE_INTERVAL: Duration = Duration::from_secs(3);
/// The shortest time between two looks at the disk, and between two sweeps under pressure.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a look or a sweep is this many times its duration, which bounds its share of a core.
const REST_FACTOR: u32 = 30;
/// The bytes of found files that one round verifies, so that copying goes on meanwhile.
const VERIFIED_BYTES_MAX: u64 = 256 << 20;
/// A voter without `--store` uses a fifth of its disk, up to this.
const DEFAULT_BUDGET_MAX: u64 = 50 << 30;

/// The longest wait of a stopping node for one answer. It spans an election.
const STOPPING_WAIT: Duration = Duration::from_secs(3);
const HAND_OVER_INTERVAL: Duration = Duration::from_millis(200);

pub struct FileKeeper {
    config: NodeConfig,
    record: NodeRecord,
    /// A voter's state, in which it notices uploads at once.
    raft: Option<RaftNode>,
    blobs: Arc<BlobAccess>,
    table: TableClient,
    policy: watch::Sender<Option<FilePolicy>>,
    copier: Copier,
    inventory: Inventory,
    /// The copies that have not been reported yet.
    copied: Vec<BlobHash>,
    /// True while it copies files of tasks, whose jobs wait for its report.
    is_awaited: bool,
    /// The blobs that have appeared or vanished, and that the table may not reflect yet.
    changed: BTreeSet<BlobHash>,
    /// The bytes that all files may take now.
    budget: u64,
    /// The unlisted files that the last sweep found in use.
    bytes_in_use: u64,
    next_look: Instant,
    /// The end and the duration of the last sweep.
    swept: Option<(Instant, Duration)>,
}

impl FileKeeper {
    pub fn new(
        config: NodeConfig,
        record: NodeRecord,
        clients: &ClientFactory,
        blobs: Arc<BlobAccess>,
        policy: watch::Sender<Option<FilePolicy>>,
    ) -> Self {
        Self {
            copier: Copier::new(Arc::clone(&blobs)),
            config,
            record,
            raft: clients.raft(),
            blobs,
            table: TableClient::new(clients),
            policy,
            inventory: Inventory::default(),
            copied: Vec::new(),
            is_awaited: false,
            changed: BTreeSet::new(),
            budget: 0,
            bytes_in_use: 0,
            next_look: Instant::now(),
            swept: None,
        }
    }

    pub async fn run(mut self) {
        let mut has_failed = false;
        loop {
            let raft = self.raft.clone();
            let revision = |raft: &RaftNode| raft.read(|_, state| state.uploads_revision());
            let seen = raft.as_ref().map(revision);
            let outcome = self.round().await;
            if let Err(error) = &outcome
                && !has_failed
            {
                tracing::info!("cannot keep this node's files just now: {error:#}");
            }
            has_failed = outcome.is_err();
            let interval = if self.is_store() {
                STORE_INTERVAL
            } else {
                IDLE_INTERVAL
            };
            let next = Instant::now() + interval;
            let mut uploaded = std::pin::pin!(async {
                let is_new = |state: &State| Some(state.uploads_revision()) != seen;
                Some(raft?.wait_until(IDLE_INTERVAL, is_new).await)
            });
            let mut may_wake = !has_failed;
            loop {
                let used = self.inventory.bytes + self.copier.bytes_running();
                self.copier.begin(self.budget.saturating_sub(used));
                tokio::select! {
                    biased;
                    () = sleep_until(next) => break,
                    file = self.copier.next() => if let Some(file) = file {
                        // Otherwise a look could not notice that it has vanished again.
                        self.inventory.add(&self.blobs.store, file);
                        self.copied.push(file);
                    },
                    () = std::future::ready(()), if self.is_awaited && !self.copied.is_empty() => break,
                    is_new = &mut uploaded, if may_wake => match is_new {
                        Some(true) => break,
                        _ => may_wake = false,
                    },
                }
            }
        }
    }

    fn is_store(&self) -> bool {
        self.config.files.store.is_some() || self.config.role == Role::Voter
    }

    async fn round(&mut self) -> anyhow::Result<()> {
        // The next plan orders these copies again if their report fails.
        let mut found = take(&mut self.copied);
        found.retain(|file| self.blobs.local(file).is_some());
        self.table.report(&found, &[]).await?;
        let plan = self.table.plan().await?;
        let policy = plan.policy;
        self.policy
            .send_if_modified(|known| known.replace(policy) != Some(policy));
        if Instant::now() >= self.next_look {
            self.look(&policy).await?;
        }
        if !plan.is_admitted {
            // It may have been forgotten with all its copies.
            self.swept = None;
            // A worker with slots registers when it opens a session, and a voter when it starts.
            if self.config.files.store.is_some() && self.config.role == Role::Worker {
                let body = Body::AdmitNode(self.record.clone());
                self.table.client.commit(body).await?;
            }
            return Ok(());
        }
        self.offer(&plan).await?;
        self.is_awaited = plan.copies.iter().any(|it| it.class == FileClass::Task);
        self.copier.plan(plan.copies);
        if self.is_sweep_due(&policy) {
            self.sweep(policy).await?;
        } else if !self.changed.is_empty() {
            let changed = Vec::from_iter(self.changed.iter().copied());
            let standings = self.table.standings(&changed).await?;
            self.reconcile(&standings).await?;
        }
        Ok(())
    }

    /// Returns the bytes that are left of `bytes` for the files of the table. Offers and sweeps must use the same base,
    /// or old games would be copied and deleted in turns.
    fn for_table(&self, bytes: u64) -> u64 {
        bytes.saturating_sub(self.inventory.archive_bytes + self.bytes_in_use)
    }

    fn excess(&self) -> u64 {
        let [used, budget] = [self.inventory.bytes, self.budget].map(|it| self.for_table(it));
        collector::excess(used, budget)
    }

    /// Lists the disk, and sets the budget to what it has room for.
    async fn look(&mut self, policy: &FilePolicy) -> anyhow::Result<()> {
        let begin = Instant::now();
        let dir = self.config.dir.clone();
        let looked = self.on_disk(move |blobs, inventory| {
            (inventory.refresh(&blobs.store), DiskSpace::of(&dir))
        });
        let (changed, space) = looked.await?;
        let could_list = !replace(&mut self.blobs.remembered().cannot_list, changed.is_err());
        if let (true, Err(error)) = (could_list, &changed) {
            tracing::error!(%error, "cannot list this node's files");
        }
        self.changed.extend(changed?);
        self.find_archive();
        let usual = DEFAULT_BUDGET_MAX.min(space.map_or(u64::MAX, |space| space.total / 5));
        let chosen = self.config.files.store.or(self.is_store().then_some(usual));
        let room = space.map(|space| {
            (self.inventory.bytes + space.free).saturating_sub(space.reserve(policy.reserve_mib))
        });
        self.budget = chosen.into_iter().chain(room).min().unwrap_or(u64::MAX);
        self.next_look = Instant::now() + (begin.elapsed() * REST_FACTOR).max(LOOK_INTERVAL);
        Ok(())
    }

    /// Tells the archive's batches from users' files that begin like them. Only a voter has an archive.
    fn find_archive(&mut self) {
        let newest = self.raft.as_ref().map(|raft| {
            raft.read(|_, state| {
                // A voter that has no state yet may have been given the blobs of another.
                let head = state.archive_head().map_or(0, |head| head.number);
                state.node(raft.node()).map_or(u64::MAX, |_| head)
            })
        });
        let remembered = self.blobs.remembered();
        self.inventory.find_archive(|blob, number| {
            newest.is_some_and(|newest| number <= newest) && remembered.may_be_batch(blob, number)
        });
    }

    /// Brings this node's offer up to date, unless its budget has moved by under 2 %.
    async fn offer(&self, plan: &FilePlan) -> anyhow::Result<()> {
        let offer = self.is_store().then(|| StoreOffer {
            budget: self.for_table(self.budget),
            zone: self.config.zone.clone(),
        });
        let is_current = match (&offer, &plan.offer) {
            (Some(own), Some(listed)) => {
                own.zone == listed.zone && own.budget.abs_diff(listed.budget) <= own.budget / 50
            }
            (own, listed) => own == listed,
        };
        if is_current {
            return Ok(());
        }
        self.table.change(FileVerb::Offer(offer)).await
    }

    fn is_sweep_due(&self, policy: &FilePolicy) -> bool {
        self.swept.is_none_or(|(at, took)| {
            let mut rest = collector::sweep_interval(policy);
            if self.excess() > 0 || self.bytes_in_use > self.budget / 10 {
                rest = rest.min((took * REST_FACTOR).max(LOOK_INTERVAL));
            }
            // Uploads can fill a small store between two looks.
            let has_grown = self.blobs.remembered().new_bytes > self.budget / 10;
            (has_grown && at.elapsed() >= took) || at.elapsed() >= rest
        })
    }

    /// Reports the listed files that this node lacks, and the wanted ones that it has.
    async fn reconcile(&mut self, standings: &Standings) -> anyhow::Result<()> {
        let (mut found, mut lost, mut verified) = (Vec::new(), Vec::new(), 0);
        let mut postponed = BTreeSet::new();
        for &(file, standing) in standings {
            let Some(FileStanding { worth, bytes, .. }) = standing else {
                continue;
            };
            match (worth, self.inventory.blobs.get(&file)) {
                (_, None) if worth.is_listed() && self.blobs.local(&file).is_none() => {
                    lost.push(file)
                }
                (CopyWorth::Wanted, Some(_)) if verified >= VERIFIED_BYTES_MAX => {
                    postponed.extend([file])
                }
                (CopyWorth::Wanted, Some(local)) if local.is_fit(bytes) => {
                    verified += local.bytes;
                    self.blobs.set_damaged_aside(vec![file]).await;
                    found.extend(self.blobs.local(&file).map(|_| file));
                }
                _ => {}
            }
        }
        if !lost.is_empty() {
            tracing::error!(files = lost.len(), "files are missing from this disk");
        }
        self.table.report(&found, &lost).await?;
        self.changed = postponed;
        Ok(())
    }

    /// Compares the whole disk with the table, and collects.
    async fn sweep(&mut self, policy: FilePolicy) -> anyhow::Result<()> {
        let begin = Instant::now();
        self.blobs.remembered().new_bytes = 0;
        self.look(&policy).await?;
        let is_stored = |blob: &BlobHash| self.inventory.blobs.contains_key(blob);
        (self.blobs.remembered()).tidy(is_stored, begin, policy.archive_trimmed);
        let held = self.table.holdings().await?;
        let blobs: BTreeSet<_> = self.inventory.blobs.keys().copied().chain(held).collect();
        let standings = self.table.standings(&Vec::from_iter(blobs)).await?;
        // A voter that has just started may have caught up only now.
        self.find_archive();
        self.reconcile(&standings).await?;
        let measured = self.on_disk(|blobs, it| (it.bytes_in_use(blobs, &standings), standings));
        let standings;
        (self.bytes_in_use, standings) = measured.await?;
        let sweep = Sweep {
            policy,
            standings,
            excess: self.excess(),
            asked: begin,
        };
        let listed = self.on_disk(|blobs, it| it.sweep(blobs, sweep)).await?;
        self.swept = Some((Instant::now(), begin.elapsed()));
        self.give_up(listed?).await
    }

    /// Asks the log to drop these copies, and deletes those for which it has agreed.
    async fn give_up(&mut self, copies: BTreeMap<BlobHash, CopyWorth>) -> anyhow::Result<()> {
        let spare = Vec::from_iter(copies.keys().copied());
        let verb = |spare, old| FileVerb::Drop { spare, old };
        self.table.change_lists((&spare, &[]), verb).await?;
        let mut removed = 0;
        for (file, standing) in self.table.standings(&spare).await? {
            match standing.map(|standing| standing.worth) {
                // Its other holders have just vanished, so it is reported again.
                Some(CopyWorth::Wanted) if copies[&file] == CopyWorth::Spare => {
                    self.changed.extend([file])
                }
                Some(worth) if !worth.is_listed() => {
                    let removal = self.on_disk(move |blobs, _| collector::remove(blobs, file));
                    if removal.await?? {
                        self.inventory.forget(file);
                        removed += 1;
                    }
                }
                _ => {}
            }
        }
        if removed > 0 {
            tracing::info!(removed, "gave up copies to make room");
        }
        Ok(())
    }

    async fn on_disk<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&BlobAccess, &mut Inventory) -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        let (blobs, mut lent) = (Arc::clone(&self.blobs), take(&mut self.inventory));
        let outcome;
        (outcome, self.inventory) = spawn_blocking(move || (work(&blobs, &mut lent), lent)).await?;
        Ok(outcome)
    }
}

/// A node's calls about its own rows in the table of files.
pub struct TableClient {
    pub node: NodeId,
    pub client: NodeClient,
}

impl TableClient {
    pub fn new(clients: &ClientFactory) -> Self {
        let (node, client) = (clients.node, clients.make());
        Self { node, client }
    }

    async fn ask(
        &self,
        request: FileRequest,
        within: Duration,
    ) -> Result<FileResponse, CallFailure> {
        match self.client.ask_any(Request::Files(request), within).await? {
            Response::Files(response) => Ok(response),
            other => Err(misread(&other)),
        }
    }

    async fn plan(&self) -> anyhow::Result<FilePlan> {
        match self.ask(FileRequest::Plan, deadlines::QUERY).await? {
            FileResponse::Plan(plan) => Ok(plan),
            other => bail!("unexpected answer {other:?}"),
        }
    }

    async fn standings(&self, blobs: &[BlobHash]) -> anyhow::Result<Standings> {
        let mut all = Vec::with_capacity(blobs.len());
        for chunk in blobs.chunks(LOCATE_BLOBS_MAX) {
            let blobs = chunk.to_vec();
            let request = FileRequest::Standings { blobs };
            match self.ask(request, deadlines::COMMAND).await? {
                FileResponse::Standings(found) => all.extend(chunk.iter().copied().zip(found)),
                other => bail!("unexpected answer {other:?}"),
            }
        }
        Ok(all)
    }

    async fn holdings(&self) -> anyhow::Result<Vec<BlobHash>> {
        let mut all = Vec::new();
        loop {
            let after = all.last().copied();
            let request = FileRequest::Holdings { after };
            match self.ask(request, deadlines::COMMAND).await? {
                FileResponse::Holdings(page) if page.is_empty() => return Ok(all),
                FileResponse::Holdings(page) => all.extend(page),
                other => bail!("unexpected answer {other:?}"),
            }
        }
    }

    pub(super) async fn risk(
        &self,
        request: FileRequest,
        within: Duration,
    ) -> Result<RiskAnswer, CallFailure> {
        match self.ask(request, within).await? {
            FileResponse::Risk(answer) => Ok(answer),
            other => Err(misread(&other)),
        }
    }

    async fn own_risk(&self, deadline: Duration) -> Result<RiskAnswer, CallFailure> {
        let without = vec![self.node];
        self.risk(FileRequest::Risk { without }, deadline).await
    }

    async fn change(&self, verb: FileVerb) -> anyhow::Result<()> {
        let node = self.node;
        Ok(self.client.commit(Body::Files { node, verb }).await?)
    }

    /// Proposes `verb` for two lists of any length.
    async fn change_lists(
        &self,
        (first, second): (&[BlobHash], &[BlobHash]),
        verb: impl Fn(Vec<BlobHash>, Vec<BlobHash>) -> FileVerb,
    ) -> anyhow::Result<()> {
        let [mut first, mut second] = [first, second].map(|list| list.chunks(FILES_NAMED_MAX));
        while first.len() + second.len() > 0 {
            let parts = [first.next(), second.next()];
            let [first, second] = parts.map(|part| part.unwrap_or_default().to_vec());
            self.change(verb(first, second)).await?;
        }
        Ok(())
    }

    /// Reports files that this node has, and listed ones that it lacks.
    async fn report(&self, found: &[BlobHash], lost: &[BlobHash]) -> anyhow::Result<()> {
        let verb = |found, lost| FileVerb::Report { found, lost };
        self.change_lists((found, lost), verb).await
    }

    /// Waits until stores have fetched the files that only this node has, but not beyond `end`. A question that gets no
    /// answer is repeated once if copying was under way, and otherwise while the cluster `may_answer`.
    pub async fn hand_over(&self, end: Instant, may_answer: impl Fn() -> bool) {
        let mut was_copying = false;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let may_wait = || Instant::now() + 2 * HAND_OVER_INTERVAL < end;
            match self.own_risk(left.min(STOPPING_WAIT)).await {
                Ok(risk) if risk.copying > 0 && may_wait() => was_copying = true,
                Ok(risk) if risk.sole_copies == 0 => return,
                Ok(risk) => {
                    let files = risk.sole_copies;
                    return tracing::warn!(files, "no other running node has some files");
                }
                Err(_) if (was_copying || may_answer()) && may_wait() => was_copying = false,
                Err(error) => {
                    return tracing::warn!(%error, "cannot tell whether other nodes have this node's files");
                }
            }
            sleep(HAND_OVER_INTERVAL).await;
        }
    }

    /// Returns why this node must not vanish now, if it must not.
    pub async fn reason_to_stay(&self) -> Option<String> {
        match self.own_risk(STOPPING_WAIT).await {
            Ok(risk) if risk.needed_copies == 0 => None,
            Ok(_) => Some("no running store has some of its files".to_owned()),
            Err(error) => Some(format!(
                "it cannot tell whether other nodes have its files: {error}"
            )),
        }
    }
}
