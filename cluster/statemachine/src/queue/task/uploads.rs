//! The files of tenants. Each counts the jobs and folders that name it, and goes when nothing does.
//!
//! Between its upload and the job that names it, a lease keeps a file. Each upload has a lease of its own, so that
//! the deletion of one job cannot take the file from another that has yet to name it. Level 9 does not count leases,
//! and ends them all when anything names the file.
//!
//! From level 10 on, an attempt's files have no lease. The attempt counts as their user for as long as it lasts.

use std::collections::BTreeMap;

use imbl::{OrdMap, OrdSet};
use riftmesh_base::size::parse_mebibytes;
use riftmesh_base::{BlobHash, FencingToken, JobId, Millis, NodeId};
use serde::{Deserialize, Serialize};

use super::TaskSetup;
use crate::bounds::{COPIES, UPLOAD_LEASE, UPLOADS_MAX};
use crate::cause::{Capacity, Cause, NameKind, Quantity};
use crate::files::{FileOwner, FileRecord, OwnedFile};
use crate::form::added;
use crate::queue::change::Change;
use crate::queue::job::StoredJob;
use crate::queue::job::lifecycle::{check_full, check_sum};
use crate::queue::tenants::check_label;
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The setting that bounds each tenant's files, and its default.
pub const QUOTA_KEY: &str = "tasks.quota-mib";
pub const QUOTA_MIB: u64 = 102_400;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Uploader {
    Tenant(String),
    /// The tenant of a running job.
    Attempt {
        job: JobId,
        token: FencingToken,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewUpload {
    pub hash: BlobHash,
    pub bytes: u64,
    /// The SHA-256 by which a client names it.
    pub sha256: Option<BlobHash>,
    /// The pieces, if it is a folder's manifest.
    pub parts: Vec<BlobHash>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    pub bytes: u64,
    #[serde(default, skip_serializing_if = "added::is_default")]
    sha256: Option<BlobHash>,
    #[serde(default, skip_serializing_if = "added::is_default")]
    parts: Vec<BlobHash>,
    /// The number of times that jobs and folders name it.
    users: u64,
    /// The cluster time until which it stays without users.
    until: Millis,
    /// The number of uploads whose job or folder has yet to name it. They all end at `until`.
    #[serde(default, skip_serializing_if = "added::is_default")]
    leases: u64,
    /// True once it has been named. Its other leases may be left over from uploads that were repeated.
    #[serde(default, skip_serializing_if = "added::is_default")]
    was_named: bool,
}

impl Upload {
    /// True if its jobs are gone, and only a further lease keeps it.
    fn is_leftover(&self) -> bool {
        self.users == 0 && self.was_named
    }
}

type Key = (String, BlobHash);
type AttemptKey = (JobId, FencingToken);

/// The files of all tenants. Two tenants with the same file have an entry each.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Uploads {
    files: OrdMap<Key, Upload>,
    /// The number of commands that have entered files.
    revision: u64,
    /// The tenant and the files of each running attempt that has entered some.
    #[serde(default, skip_serializing_if = "added::is_default")]
    attempts: OrdMap<AttemptKey, (String, OrdSet<BlobHash>)>,
    #[serde(skip)]
    index: UploadIndex,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct UploadIndex {
    /// The files without users, by the end of their lease.
    unused: OrdSet<(Millis, Key)>,
    by_sha256: OrdMap<Key, BlobHash>,
    /// The total size for each tenant that has files.
    bytes: OrdMap<String, u64>,
    /// The number of files for each tenant that has some.
    counts: OrdMap<String, u64>,
    /// The number of times that leftover folders name a piece.
    leftover_users: OrdMap<Key, u64>,
    /// The sizes of the leftover files, and of the pieces that only they name.
    leftovers: OrdMap<Key, u64>,
    /// The total of those for each tenant.
    leftover_bytes: OrdMap<String, u64>,
}

impl UploadIndex {
    fn update(&mut self, change: Change, key: &Key, upload: &Upload) {
        let (tenant, file) = key;
        if upload.users == 0 {
            change.member(&mut self.unused, (upload.until, key.clone()));
        }
        if let Some(sha256) = upload.sha256 {
            change.entry(&mut self.by_sha256, (tenant.clone(), sha256), *file);
        }
        change.sum_at(&mut self.bytes, tenant, upload.bytes);
        change.sum_at(&mut self.counts, tenant, 1);
        if upload.is_leftover() {
            for part in &upload.parts {
                change.sum_at(&mut self.leftover_users, &(tenant.clone(), *part), 1);
            }
        }
    }

    /// Decides anew whether a file's size counts as left over.
    fn judge(&mut self, key: &Key, upload: Option<&Upload>) {
        let sums = &mut self.leftover_bytes;
        if let Some(bytes) = self.leftovers.remove(key) {
            Change::Remove.sum_at(sums, &key.0, bytes);
        }
        if let Some(upload) = upload
            && (upload.is_leftover() || self.leftover_users.get(key) == Some(&upload.users))
        {
            self.leftovers.insert(key.clone(), upload.bytes);
            Change::Add.sum_at(sums, &key.0, upload.bytes);
        }
    }
}

impl Uploads {
    fn change(&mut self, key: &Key, change: impl FnOnce(&mut Upload)) {
        let Some(upload) = self.files.get_mut(key) else {
            return;
        };
        let was_leftover = upload.is_leftover();
        self.index.update(Change::Remove, key, upload);
        change(upload);
        self.index.update(Change::Add, key, upload);
        self.index.judge(key, Some(upload));
        if was_leftover || upload.is_leftover() {
            for part in upload.parts.clone() {
                let part = (key.0.clone(), part);
                self.index.judge(&part, self.files.get(&part));
            }
        }
    }

    /// Makes an attempt a user of a file, once however often it enters it.
    fn hold_for(&mut self, attempt: AttemptKey, (tenant, file): &Key) {
        let entry = self.attempts.entry(attempt);
        let (_, held) = entry.or_insert_with(|| (tenant.clone(), OrdSet::new()));
        if held.insert(*file).is_none() {
            self.hold(tenant, [*file]);
        }
    }

    /// Undoes [`Self::hold_for`].
    pub fn release_for(&mut self, attempt: AttemptKey, mut files: Vec<BlobHash>) {
        if let Some((tenant, mut held)) = self.attempts.remove(&attempt) {
            files.retain(|file| held.remove(file).is_some());
            self.release(&tenant, files);
            self.attempts
                .extend((!held.is_empty()).then_some((attempt, (tenant, held))));
        }
    }

    /// True if the attempt is a user of the file, which then has no lease of the attempt's.
    pub fn is_held_by(&self, attempt: AttemptKey, file: BlobHash) -> bool {
        let held = self.attempts.get(&attempt);
        held.is_some_and(|(_, files)| files.contains(&file))
    }

    fn of_attempts(&self) -> impl Iterator<Item = (&str, BlobHash)> {
        let held = self.attempts.values().rev();
        held.flat_map(|(tenant, files)| files.iter().map(move |file| (tenant.as_str(), *file)))
    }

    /// Counts a user of each file.
    pub fn hold(&mut self, tenant: &str, files: impl IntoIterator<Item = BlobHash>) {
        for file in files {
            self.change(&(tenant.to_owned(), file), |upload| {
                upload.users += 1;
                if upload.leases == 0 {
                    upload.until = Millis(0);
                }
            });
        }
    }

    /// Ends one lease of each file, because the job or the folder for which it was uploaded has named it.
    pub fn end_leases(&mut self, tenant: &str, files: impl IntoIterator<Item = BlobHash>) {
        for file in files {
            self.change(&(tenant.to_owned(), file), |upload| {
                if let Some(left) = upload.leases.checked_sub(1) {
                    (upload.leases, upload.was_named) = (left, true);
                    if left == 0 {
                        upload.until = Millis(0);
                    }
                }
            });
        }
    }

    /// Undoes [`Self::hold`].
    pub fn release(&mut self, tenant: &str, files: impl IntoIterator<Item = BlobHash>) {
        for file in files {
            self.change(&(tenant.to_owned(), file), |upload| upload.users -= 1);
        }
    }

    pub fn next_deadline(&self) -> Option<Millis> {
        self.index.unused.get_min().map(|(until, _)| *until)
    }

    pub fn rebuild(&mut self) {
        self.index = UploadIndex::default();
        for (key, upload) in &self.files {
            self.index.update(Change::Add, key, upload);
        }
        for (key, upload) in &self.files {
            self.index.judge(key, Some(upload));
        }
    }

    /// True if the index and the counts agree with the folders and with the files that jobs name.
    pub fn is_sound<'a>(&'a self, named: impl Iterator<Item = (&'a str, BlobHash)>) -> bool {
        let mut users = BTreeMap::new();
        let parts = self.files.iter().flat_map(|((tenant, _), upload)| {
            let parts = upload.parts.iter();
            parts.map(move |part| (tenant.as_str(), *part))
        });
        for file in named.chain(parts).chain(self.of_attempts()) {
            *users.entry(file).or_insert(0) += 1;
        }
        let used = self.files.iter().filter(|(_, upload)| upload.users > 0);
        let used = used.map(|((tenant, file), upload)| ((tenant.as_str(), *file), upload.users));
        let mut rebuilt = self.clone();
        rebuilt.rebuild();
        used.eq(users) && rebuilt.index == self.index
    }

    pub fn owned_files(&self, made: Millis) -> impl Iterator<Item = OwnedFile> {
        let files = self.files.iter();
        files.map(move |((tenant, hash), upload)| OwnedFile {
            hash: *hash,
            bytes: upload.bytes,
            owner: FileOwner::Tenant(tenant.clone()),
            made,
        })
    }
}

impl State {
    pub(super) fn enter_uploads(
        &mut self,
        by: &Uploader,
        files: &[NewUpload],
        holder: NodeId,
        quota: u64,
    ) -> Replied {
        let (tenant, attempt) = match by {
            Uploader::Tenant(tenant) => (tenant.clone(), None),
            Uploader::Attempt { job, token } => {
                self.fence(*job, *token)?;
                let attempt = self.has_level_10().then_some((*job, *token));
                (self.job(*job)?.terms.tenant.clone(), attempt)
            }
        };
        // Finished work may take the whole table, and so may everybody at level 9.
        let has_share = self.has_level_10() && attempt.is_none();
        self.check_uploads(&tenant, files, holder, quota, has_share)?;
        for file in files {
            let (key, uploads) = ((tenant.clone(), file.hash), &mut self.tasks.uploads);
            let upload = uploads.files.entry(key.clone()).or_insert_with(|| {
                let upload = Upload {
                    bytes: file.bytes,
                    ..Upload::default()
                };
                uploads.index.update(Change::Add, &key, &upload);
                upload
            });
            // The same bytes may have come first as a user's file, and only now as a manifest.
            let parts = if upload.parts.is_empty() {
                file.parts.as_slice()
            } else {
                &[]
            };
            let is_free = |sha256: &BlobHash| {
                let named = (tenant.clone(), *sha256);
                !uploads.index.by_sha256.contains_key(&named)
            };
            let sha256 = file.sha256.filter(is_free);
            uploads.change(&key, |upload| {
                upload.sha256 = upload.sha256.or(sha256);
                upload.parts.extend(parts);
            });
            match attempt {
                Some(attempt) => uploads.hold_for(attempt, &key),
                None => self.lease_upload(&key),
            }
            let uploads = &mut self.tasks.uploads;
            uploads.hold(&tenant, parts.iter().copied());
            if attempt.is_none() {
                uploads.end_leases(&tenant, file.parts.iter().copied());
            }
            let owned = OwnedFile {
                hash: file.hash,
                bytes: file.bytes,
                owner: FileOwner::Tenant(tenant.clone()),
                made: self.now(),
            };
            self.enter_file(owned, holder);
        }
        self.tasks.uploads.revision += 1;
        Ok(Reply::Done)
    }

    pub(super) fn renew_upload(&mut self, tenant: &str, file: BlobHash) -> Replied {
        self.check_uploaded(tenant, [file].into_iter())?;
        self.lease_upload(&(tenant.to_owned(), file));
        Ok(Reply::Done)
    }

    fn lease_upload(&mut self, key: &Key) {
        let (now, is_counted) = (self.now(), self.has_level_10());
        self.tasks.uploads.change(key, |upload| {
            let open = if upload.until > now { upload.leases } else { 0 };
            (upload.leases, upload.until) = (open + u64::from(is_counted), now + UPLOAD_LEASE);
        });
    }

    fn check_uploads(
        &self,
        tenant: &str,
        files: &[NewUpload],
        holder: NodeId,
        quota: u64,
        has_share: bool,
    ) -> Result<(), Cause> {
        if !tenant.is_empty() {
            check_label(NameKind::Tenant, tenant)?;
        }
        self.check_in_roster(holder)?;
        Quantity::Files.check(files.len())?;
        let mut new = BTreeMap::new();
        for file in files {
            Quantity::UploadBytes.check(file.bytes)?;
            Quantity::FolderParts.check(file.parts.len())?;
            let earlier = file.parts.iter().filter(|part| !new.contains_key(*part));
            self.check_uploaded(tenant, earlier.copied())?;
            if self.upload(tenant, file.hash).is_none() {
                new.insert(file.hash, file.bytes);
            }
        }
        // Pages of results have no quota, because an array cannot go on without them.
        if new.is_empty() || quota == u64::MAX {
            return Ok(());
        }
        let count = self.tasks.uploads.files.len() + new.len();
        check_full(Capacity::Uploads, count, UPLOADS_MAX)?;
        if has_share {
            self.check_share(tenant, new.len() as u64, 6)?;
        }
        self.check_quota(tenant, new.values().sum(), quota)
    }

    /// Checks that a tenant with `more` entries has at most `eighths` of those that the others leave.
    fn check_share(&self, tenant: &str, more: u64, eighths: u64) -> Result<(), Cause> {
        let uploads = &self.tasks.uploads;
        let own = uploads.index.counts.get(tenant).copied().unwrap_or(0);
        let left = (UPLOADS_MAX as u64).saturating_sub(uploads.files.len() as u64 - own);
        check_sum(Capacity::Uploads, (own + more).max(1), left / 8 * eighths)
    }

    /// Returns the quota as it is set, however small the stores are.
    pub fn full_task_quota(&self) -> u64 {
        let set = self.setting(QUOTA_KEY);
        let mebibytes = set.and_then(|set| parse_mebibytes(&set.value).ok());
        let quota = mebibytes.unwrap_or(QUOTA_MIB).saturating_mul(1 << 20);
        // Twice this stays below the largest value, which would mean a page of results without limits.
        quota.min(u64::MAX / 2)
    }

    /// Returns the bytes that each tenant's files may take.
    pub fn task_quota(&self) -> u64 {
        let quota = self.full_task_quota();
        let may_store = |(node, _): &(NodeId, _)| self.may_store_for_tenants(*node);
        let stores = || self.files.stores().filter(may_store);
        let copies = stores().take(COPIES).count() as u64;
        if self.setting(QUOTA_KEY).is_some() || copies == 0 {
            return quota;
        }
        let budgets = stores().map(|(_, offer)| offer.budget);
        quota.min(budgets.fold(0, u64::saturating_add) / copies / 2)
    }

    /// Returns the limit for the `next` files of an attempt with `bytes` in all, or `None` if they can never be kept.
    ///
    /// Finished work is worth more than an exact quota, so it may begin if all of it fits into twice the quota. What
    /// has begun may finish, or several attempts would wait for each other's room.
    pub fn attempt_quota(
        &self,
        job: JobId,
        token: FencingToken,
        next: &[NewUpload],
        bytes: u64,
    ) -> Option<u64> {
        let entered = self.tasks.uploads.attempts.get(&(job, token));
        let entered: Option<u64> = entered.map(|(tenant, files)| {
            let uploads = files.iter().filter_map(|file| self.upload(tenant, *file));
            uploads.map(|upload| upload.bytes).sum()
        });
        let quota = self.task_quota();
        let sizes = next.iter().map(|file| file.bytes);
        let later = sizes.fold(bytes, u64::saturating_sub);
        (bytes.max(entered.unwrap_or(0)) <= self.full_task_quota()).then(|| match entered {
            Some(_) => u64::MAX - 1,
            None if bytes <= quota => 2 * quota - later,
            // The stores are too small for now. Filling them with a part would hold up every other tenant.
            None => 0,
        })
    }

    /// Checks that the outputs of a tenant's further submissions could be kept.
    pub fn check_file_room(&self, tenant: &str) -> Result<(), Cause> {
        self.check_share(tenant, 0, 6)?;
        self.check_quota(tenant, 0, self.task_quota())
    }

    /// True if the outputs of a tenant's queued tasks could not be kept. They may take more entries than submissions.
    pub(super) fn are_files_full(&self, tenant: &str) -> bool {
        let quota = self.check_quota(tenant, 0, self.task_quota());
        quota.and(self.check_share(tenant, 0, 7)).is_err()
    }

    /// Checks that a tenant may have `more` bytes. What is left over from its deleted jobs does not count, up to the
    /// size of the quota, because no order could remove it.
    pub fn check_quota(&self, tenant: &str, more: u64, quota: u64) -> Result<(), Cause> {
        let excess = (self.uploaded_bytes(tenant) + more).saturating_sub(quota);
        let leftover = self.tasks.uploads.index.leftover_bytes.get(tenant);
        if excess > leftover.map_or(0, |bytes| quota.min(*bytes)) {
            let tenant = tenant.to_owned();
            return Err(Cause::OverQuota { tenant, quota });
        }
        Ok(())
    }

    pub(super) fn check_uploaded(
        &self,
        tenant: &str,
        mut files: impl Iterator<Item = BlobHash>,
    ) -> Result<(), Cause> {
        match files.find(|file| self.upload(tenant, *file).is_none()) {
            Some(blob) => Err(Cause::UnknownUpload { blob }),
            None => Ok(()),
        }
    }

    /// Lets go of the files of the attempts that are over, however they have ended.
    pub(crate) fn release_attempts_files(&mut self) {
        let attempts = self.tasks.uploads.attempts.keys().copied();
        let over = attempts.filter(|(job, token)| self.fence(*job, *token).is_err());
        for attempt in Vec::from_iter(over) {
            if let Some((tenant, files)) = self.tasks.uploads.attempts.remove(&attempt) {
                self.tasks.uploads.release(&tenant, files);
                self.expire_uploads();
            }
        }
    }

    /// Removes the files that have neither a user nor a lease.
    pub(super) fn expire_uploads(&mut self) {
        while let Some((until, key)) = self.tasks.uploads.index.unused.get_min().cloned()
            && until <= self.now()
            && let Some(upload) = self.tasks.uploads.files.remove(&key)
        {
            let uploads = &mut self.tasks.uploads;
            uploads.index.update(Change::Remove, &key, &upload);
            uploads.index.judge(&key, None);
            uploads.release(&key.0, upload.parts);
            self.files.disown(key.1, &FileOwner::Tenant(key.0));
        }
    }

    pub fn upload(&self, tenant: &str, file: BlobHash) -> Option<&Upload> {
        self.tasks.uploads.files.get(&(tenant.to_owned(), file))
    }

    /// Returns the files that a job or an array keeps, and the pieces of its folders.
    pub fn uploads_of<'a>(&'a self, job: &'a StoredJob) -> impl Iterator<Item = BlobHash> + 'a {
        let of_members = self.array(job.id).into_iter().flat_map(|run| &run.files);
        let named = job.files().into_iter().chain(of_members.copied());
        named.flat_map(|file| self.with_pieces(&job.terms.tenant, file))
    }

    /// Returns a tenant's file, and its pieces if it is a folder.
    pub fn with_pieces(
        &self,
        tenant: &str,
        file: BlobHash,
    ) -> impl Iterator<Item = BlobHash> + use<'_> {
        let upload = self.upload(tenant, file).into_iter();
        let parts = upload.flat_map(|upload| upload.parts.iter().copied());
        [file].into_iter().chain(parts)
    }

    /// Returns the hash of the piece that a tenant has uploaded under this SHA-256.
    pub fn upload_by_sha256(&self, tenant: &str, sha256: BlobHash) -> Option<BlobHash> {
        let known = &self.tasks.uploads.index.by_sha256;
        known.get(&(tenant.to_owned(), sha256)).copied()
    }

    /// True if only tenants own the file.
    pub fn is_private(&self, file: BlobHash) -> bool {
        self.files.get(file).is_some_and(FileRecord::is_private)
    }

    /// True if the node holds a job whose inputs, items or saved state have this file. An input may be an array.
    pub fn is_granted_file(&self, node: NodeId, file: BlobHash) -> bool {
        let session = self.session_of(node);
        let held = session.into_iter().flat_map(|session| &session.held);
        let setups = held.filter_map(|job| self.queue.get(*job)?.spec.setup.as_deref());
        let has_it = |setup: &TaskSetup, folder| {
            self.with_pieces(&setup.tenant, folder).any(|it| it == file)
        };
        let mut arrays = Vec::new();
        for setup in setups {
            let inputs = setup.inputs.iter().filter_map(|input| input.folder);
            let items = setup.member.and_then(|member| member.items);
            if inputs
                .chain(items)
                .chain(setup.state)
                .any(|it| has_it(setup, it))
            {
                return true;
            }
            let sources = setup.inputs.iter().filter_map(|it| self.array(it.from?));
            arrays.extend(sources.map(|run| (setup, &run.files)));
        }
        // The slow search comes last. Below level 10, an array lists its members' folders without their pieces.
        arrays.iter().any(|(_, files)| files.contains(&file))
            || (arrays.iter()).any(|(setup, files)| files.iter().any(|it| has_it(setup, *it)))
    }

    pub fn uploaded_bytes(&self, tenant: &str) -> u64 {
        let bytes = self.tasks.uploads.index.bytes.get(tenant);
        bytes.copied().unwrap_or(0)
    }

    /// Returns a number that grows with every upload.
    pub fn uploads_revision(&self) -> u64 {
        self.tasks.uploads.revision
    }

    /// Returns the files for whose copies somebody may wait: those of running attempts, and then those that nothing
    /// names yet with their pieces, newest first.
    pub fn pending_uploads(&self) -> impl Iterator<Item = BlobHash> {
        let uploads = &self.tasks.uploads;
        let unused = uploads.index.unused.iter().rev().flat_map(|(_, key)| {
            let parts = uploads.files.get(key).into_iter();
            let parts = parts.flat_map(|upload| upload.parts.iter().copied());
            [key.1].into_iter().chain(parts)
        });
        uploads.of_attempts().map(|(_, file)| file).chain(unused)
    }

    /// True if a store other than `writer` has the file, or if `writer` has it and no other store will stay.
    pub fn has_second_copy(&self, file: BlobHash, writer: NodeId) -> bool {
        let holders = self.holders(file);
        let is_store = |node| self.is_store(node) && self.may_store_for_tenants(node);
        let keeps_files = |node| is_store(node) || self.is_voter(node);
        let could_copy = |node: NodeId| node != writer && keeps_files(node);
        let mut lasting = self.nodes().filter(|entry| !entry.draining);
        if !keeps_files(writer) || lasting.any(|entry| could_copy(entry.record.id)) {
            holders.into_iter().any(could_copy)
        } else {
            holders.contains(&writer)
        }
    }

    /// Returns the running tasks that wait for second copies of their files, each with the number of those.
    pub fn tasks_awaiting_copies(&self) -> impl Iterator<Item = (JobId, u64)> {
        let attempts = self.tasks.uploads.attempts.iter();
        attempts.filter_map(|((job, _), (_, files))| {
            let writer = self.job(*job).ok()?.state.lease()?.node;
            let waits = |file: &&BlobHash| !self.has_second_copy(**file, writer);
            let waiting = files.iter().filter(waits);
            Some((*job, waiting.count() as u64)).filter(|(_, count)| *count > 0)
        })
    }
}
