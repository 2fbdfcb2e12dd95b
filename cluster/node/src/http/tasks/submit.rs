//! The routes that upload pieces and submit tasks.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body as HttpBody;
use axum::extract::{Path, Query, State as Extract};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use futures::StreamExt;
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::CallFailure;
use riftmesh_api::tasks::{
    Checksum, FileInfo, ItemReader, TaskJob, TaskText, UPLOAD_BYTES_MAX, UploadStatus,
    UploadedFolder,
};
use riftmesh_base::Scope::Submit;
use riftmesh_base::{BlobHash, Millis};
use riftmesh_httpd::answer::{AnswerError, FILE};
use riftmesh_httpd::error::ApiError;
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::{DeviceNeed, JobOwner, Work, WorkSpec};
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::roster::abilities::{RECIPES_LABEL, node_label};
use riftmesh_statemachine::submission::{JobOption, NewTask};
use riftmesh_statemachine::task::{
    ArrayPart, ArraySpec, TaskInput, TaskNeeds, TaskSetup, TaskVerb, Uploader,
};
use riftmesh_statemachine::terms::{KeyScope, Terms};
use riftmesh_tasks::folder::{
    FolderFile, FolderLayout, FolderManifest, FolderPacker, FolderPiece, ITEM_FILES, ITEMS_FILE,
    check_name, piece_buffer,
};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::task::spawn_blocking;

use super::files::entries;
use super::text::{CheckedText, ItemLines};
use super::{Answer, Handler, TaskHandler, Viewer, Wait, WaitParameter, invalid, unavailable};
use crate::files::NewFiles;
use crate::http::submit::wrong_content_type;
use crate::jobs::lookup::nodes_called;
use crate::jobs::task_view::has_ended;
use crate::peers::answer::refused;
use crate::runtime::fault::MachineFault;

/// The largest submission. It has room for the longest list of files.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// The time for which a piece, and a manifest, waits for its second copy.
const PIECE_PATIENCE: Duration = Duration::from_secs(120);
const MANIFEST_PATIENCE: Duration = Duration::from_secs(10);
/// The time in which a new cluster reaches its newest level by itself.
const LEVEL_PATIENCE: Duration = Duration::from_secs(3);
/// The most pieces of uploaded items that a submission reads. More would take longer than a client waits.
const ITEM_PIECES_CHECKED: usize = 4;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ForTenant {
    /// The tenant, if it is not the key's. Only an admin may name another.
    tenant: Option<String>,
}

pub fn routes(handler: &Arc<TaskHandler>) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(handler));
    vec![
        api.post("/v1/tasks", Submit, submit)
            .summary("Submits a task or an array.")
            .body::<TaskText>()
            .query::<WaitParameter>()
            .body_limit(TEXT_BYTES_MAX)
            .answers::<Envelope<TaskJob>>(),
        api.get("/v1/uploads/{sha256}", Submit, status)
            .summary(
                "Says whether a piece has been uploaded, and then keeps it for one submission.",
            )
            .query::<ForTenant>()
            .answers::<Envelope<UploadStatus>>(),
        api.post("/v1/uploads/{sha256}", Submit, upload)
            .summary("Uploads a piece of at most 16 MiB.")
            .query::<ForTenant>()
            .answers::<Envelope<UploadStatus>>()
            .body_with(FILE),
    ]
}

async fn status(
    Extract(node): Handler,
    viewer: Viewer,
    Path(sha256): Path<Checksum>,
    Query(named): Query<ForTenant>,
) -> Answer<UploadStatus> {
    let tenant = viewer.acting_for(named.tenant.as_deref())?;
    let state = node.confirmed().await?;
    // A piece whose only holder died during the upload has to come again.
    let file = state.upload_by_sha256(&tenant, BlobHash(sha256.0));
    let file = file.filter(|file| {
        let first = state.holders(*file).first().copied();
        first.is_some_and(|writer| state.has_second_copy(*file, writer))
    });
    let stored = match file {
        // The client will not send the piece, so it must outlive the jobs that keep it now.
        Some(file) if state.has_level_10() => {
            let renewal = Body::Task(TaskVerb::Renew { tenant, file });
            match node.propose(renewal).await {
                Ok(_) => true,
                Err(AnswerError::Refused(_)) => false,
                Err(error) => return Err(unavailable(error)),
            }
        }
        file => file.is_some(),
    };
    Ok(node.responder.linearizable(UploadStatus { sha256, stored }))
}

async fn upload(
    Extract(node): Handler,
    viewer: Viewer,
    Path(sha256): Path<Checksum>,
    Query(named): Query<ForTenant>,
    headers: HeaderMap,
    body: HttpBody,
) -> Result<Json<Envelope<UploadStatus>>, ApiError> {
    // A web page cannot send this type to another origin without asking first.
    if headers.get(CONTENT_TYPE).is_none_or(|kind| kind != FILE) {
        return Err(wrong_content_type("piece", FILE));
    }
    let (tenant, raft) = (viewer.acting_for(named.tenant.as_deref())?, node.raft()?);
    let _room = node.uploads.acquire().await.map_err(unavailable)?;
    let piece = read_piece(body).await?;
    // The leader checks again. This check keeps the piece off the disk.
    let name = BlobHash(sha256.0);
    let fits = raft.read(|_, state| match state.upload_by_sha256(&tenant, name) {
        Some(_) => Ok(()),
        None => state.check_quota(&tenant, piece.len() as u64, state.task_quota()),
    });
    fits.map_err(refused)?;
    let store = move |files: &mut NewFiles| match Checksum::of(&piece) {
        found if found == sha256 => Ok(files.add(&piece, Some(name))?),
        found => anyhow::bail!("the piece has the SHA-256 {found}; send it again"),
    };
    node.publish(tenant, PIECE_PATIENCE, store).await?;
    let stored = true;
    Ok(node.responder.linearizable(UploadStatus { sha256, stored }))
}

async fn read_piece(body: HttpBody) -> Result<Vec<u8>, AnswerError> {
    let (mut piece, mut chunks) = (piece_buffer(), body.into_data_stream());
    let wrong_size = || invalid("a piece has 1 byte to 16 MiB");
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(unavailable)?;
        if piece.len() + chunk.len() > UPLOAD_BYTES_MAX {
            return Err(wrong_size());
        }
        piece.extend_from_slice(&chunk);
    }
    (!piece.is_empty()).then_some(piece).ok_or_else(wrong_size)
}

impl TaskHandler {
    /// Stores a tenant's files, and returns once they have their second copy.
    async fn publish<T: Send + 'static>(
        &self,
        tenant: String,
        patience: Duration,
        store: impl FnOnce(&mut NewFiles) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<T, AnswerError> {
        let (raft, running) = (self.raft()?, self.blobs.running_nodes());
        let own = raft.status().node;
        let others =
            raft.read(|_, state| {
                let others = state
                    .nodes()
                    .filter(|it| !it.draining)
                    .map(|it| it.record.id);
                Vec::from_iter(others.filter(|node| {
                    *node != own && (state.is_store(*node) || state.is_voter(*node))
                }))
            });
        if !others.is_empty() && !others.iter().any(|node| running.contains(node)) {
            return Err(unavailable(
                "no other store is up to take a second copy; `riftmesh data risk` lists them",
            ));
        }
        let stored = self.blobs.new_files(store).await;
        let (value, files) = stored.map_err(|error| match MachineFault::of(&error) {
            Some(_) => unavailable(error),
            None => invalid(error),
        })?;
        let by = Uploader::Tenant(tenant);
        match files.publish(&self.client, by, false, patience).await {
            Err(CallFailure::Refused(refusal)) => Err(refused(refusal)),
            published => Ok(published.map(|()| value)?),
        }
    }

    /// Checks that the tenant has room for a submission. The leader checks again; this check comes before the files.
    async fn check_room(&self, submission: &Body) -> Result<(), AnswerError> {
        let fits = |state: &State| state.check_admission(submission).map_err(refused);
        if self.raft()?.read(|_, state| fits(state)).is_ok() {
            return Ok(());
        }
        fits(&self.confirmed().await?)
    }

    /// Checks that uploaded lines are `count` items. In a very large file, a bad item only fails its member.
    async fn check_items(&self, lines: &FolderManifest, count: u64) -> Result<(), AnswerError> {
        if lines.pieces().len() > ITEM_PIECES_CHECKED {
            return Ok(());
        }
        let mut pieces = Vec::new();
        for piece in lines.pieces() {
            pieces.push(self.piece(piece.hash).await?);
        }
        let checked = spawn_blocking(move || {
            let mut lines: Box<dyn Read> = Box::new(io::empty());
            for piece in &pieces {
                lines = Box::new(lines.chain(File::open(piece.path()).map_err(unavailable)?));
            }
            let mut items = ItemReader::new(BufReader::new(lines));
            let refused = |why| invalid(format!("`items_upload`, {why}"));
            while items.count() < count {
                let item = items.next_item().map_err(refused)?;
                item.ok_or_else(|| refused(format!("the file has fewer than {count} items")))?;
            }
            Ok(())
        });
        checked.await.map_err(unavailable)?
    }

    /// Stores the manifests of the input folder and of the array's items.
    async fn store_folders(
        &self,
        tenant: &str,
        text: &TaskText,
        items: Option<ItemLines>,
    ) -> Result<[Option<BlobHash>; 2], AnswerError> {
        let has_folders = text.input.is_some() || text.item_files.is_some();
        if !has_folders && items.is_none() && text.items_upload.is_none() {
            return Ok([None; 2]);
        }
        let mut state = self.confirmed().await?;
        let mut sent = text.input.iter().chain(&text.item_files);
        if !state.has_level_10() && sent.any(|it| !it.folders.is_empty() || !it.links.is_empty()) {
            state = self.until(LEVEL_PATIENCE, State::has_level_10).await?;
        }
        let folder =
            |files: &[FileInfo], pieces: &[Checksum]| manifest(&state, tenant, files, pieces);
        let whole = |sent: &UploadedFolder| {
            let (folders, links) = (sent.folders.clone(), sent.links.clone());
            let layout = FolderLayout { folders, links };
            if !layout.is_empty() && !state.has_level_10() {
                return Err(invalid(
                    "links and empty folders need level 10; run `riftmesh cluster upgrade`, or send an archive",
                ));
            }
            if let Some(file) = sent.files.iter().find(|file| !file.is_file()) {
                return Err(invalid(format!(
                    "name {:?} in `links` or `folders`, and not in `files`",
                    file.name
                )));
            }
            let plain = folder(&sent.files, &sent.pieces)?;
            plain.with_layout(layout).map_err(invalid)
        };
        let input = text.input.as_ref().map(whole).transpose()?;
        let mut parts = Vec::new();
        if let Some(lines) = &text.items_upload {
            let mut file = FileInfo::default();
            (file.name, file.bytes, file.sha256) =
                (ITEMS_FILE.to_owned(), lines.bytes, lines.sha256);
            let uploaded = folder(&[file], &lines.pieces)?;
            self.check_items(&uploaded, lines.count).await?;
            parts.push(uploaded);
        }
        if let Some(own) = &text.item_files {
            parts.push(whole(own)?.select("", ITEM_FILES).map_err(invalid)?);
        }
        let store = move |files: &mut NewFiles| {
            if let Some(ItemLines { lines, .. }) = items {
                let mut packer = FolderPacker::new(|piece: &[u8]| files.add(piece, None));
                packer.add(ITEMS_FILE, lines.as_bytes(), false)?;
                parts.push(packer.finish()?);
            }
            let items = (!parts.is_empty()).then(|| FolderManifest::merge(&parts));
            let [input, items] = [input, items.transpose()?]
                .map(|folder| folder.map(|it| files.add_manifest(&it)).transpose());
            Ok([input?, items?])
        };
        self.publish(tenant.to_owned(), MANIFEST_PATIENCE, store)
            .await
    }
}

/// Describes files that lie one after another in a tenant's uploads.
fn manifest(
    state: &State,
    tenant: &str,
    files: &[FileInfo],
    pieces: &[Checksum],
) -> Result<FolderManifest, AnswerError> {
    let piece = |sha256: &Checksum| {
        let hash = state.upload_by_sha256(tenant, BlobHash(sha256.0))?;
        let bytes = state.upload(tenant, hash)?.bytes;
        Some(FolderPiece { hash, bytes })
    };
    let missing =
        |sha256| format!("the piece {sha256} has not been uploaded, or is no longer kept");
    let pieces = pieces.iter().map(|it| piece(it).ok_or_else(|| missing(it)));
    let pieces = pieces.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
    let mut end = 0_u64;
    let files = files.iter().map(|file| {
        let offset = end;
        end = end.saturating_add(file.bytes);
        FolderFile {
            name: file.name.clone(),
            offset,
            bytes: file.bytes,
            sha256: file.sha256.to_string(),
            executable: file.executable,
        }
    });
    let files = files.collect();
    let uploaded: u64 = pieces.iter().map(|piece| piece.bytes).sum();
    if end != uploaded {
        let why = format!("the files have {end} bytes, and their pieces {uploaded}");
        return Err(invalid(why));
    }
    FolderManifest::new(pieces, files).map_err(invalid)
}

/// Returns the array that the text describes, without its items.
fn array_of(CheckedText { text, items }: &CheckedText) -> Result<Option<ArraySpec>, AnswerError> {
    let listed = items.as_ref().map(|items| items.count);
    let uploaded = text.items_upload.as_ref().map(|items| items.count);
    let clamped = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    match Vec::from_iter([text.count, listed, uploaded].into_iter().flatten())[..] {
        [] if text.item_files.is_some() || text.max_fails.is_some() || text.member_events => {
            Err(invalid(
                "`item_files`, `max_fails` and `member_events` are for arrays: give `count` or `items`",
            ))
        }
        [] => Ok(None),
        [0] => Err(invalid("the array has no members")),
        [count] => Ok(Some(ArraySpec {
            count: clamped(count),
            items: None,
            max_fails: text.max_fails.map(clamped),
            member_events: text.member_events,
        })),
        [..] => Err(invalid(
            "give only one of `count`, `items` and `items_upload`",
        )),
    }
}

/// Returns the job without its uploaded folders.
fn new_task(state: &State, text: &TaskText, mut setup: TaskSetup) -> Result<NewTask, AnswerError> {
    let params = text.params.as_ref().map_or("{}", |params| params.as_str());
    let mut spec = WorkSpec::plain(Work::Named(text.task.as_str().into()), params);
    // The name also makes this node's own retries safe.
    let name = text.name.clone().filter(|name| !name.is_empty());
    spec.unique_key = Some(name.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>())));
    spec.after.clone_from(&text.after);
    for output in &text.input_from {
        for name in output.name.iter().chain(&output.into) {
            check_name(name).map_err(invalid)?;
        }
        // A member that has succeeded does not depend on how its array ends.
        if !output
            .index
            .is_some_and(|index| state.is_member_done(output.job, index))
        {
            spec.after.push(output.job);
        }
        let whole = state.array(output.job).map(|_| ArrayPart::Whole);
        setup.inputs.push(TaskInput {
            from: Some(output.job),
            path: output.name.clone(),
            part: output.index.map(ArrayPart::Member).or(whole),
            into: output.into.clone(),
            ..TaskInput::default()
        });
    }
    spec.after.sort_unstable();
    spec.after.dedup();
    spec.priority = text.priority.unwrap_or(spec.priority);
    spec.needs.slots = text.slots.unwrap_or(spec.needs.slots);
    let implied = text.gpus.map(|_| DeviceNeed::Cuda);
    spec.needs.device = text.device.or(implied).unwrap_or(spec.needs.device);
    setup.needs = TaskNeeds {
        memory_mib: text.memory_mib.unwrap_or(0),
        further_gpus: text.gpus.unwrap_or(0).saturating_sub(1),
    };
    spec.retry.attempts_max = text.attempts.unwrap_or(spec.retry.attempts_max);
    spec.retry.backoff = text.backoff.map_or(spec.retry.backoff, Millis::from);
    let backoff_max = spec.retry.backoff_max.max(spec.retry.backoff);
    spec.retry.backoff_max = text.backoff_max.map_or(backoff_max, Millis::from);
    setup.keep = text.keep.map_or(setup.keep, Millis::from);
    let mut terms = Terms {
        tenant: setup.tenant.clone(),
        labels: text.labels.clone(),
        scope: KeyScope::Tenant,
        gpu_memory_mib: text.gpu_memory_mib.unwrap_or_default(),
        every: text.every.map(Millis::from),
        ..Terms::default()
    };
    if let Some(name) = &text.node {
        let mut nodes = nodes_called(state, name)?;
        if nodes.len() > 1 {
            // A machine that was wiped leaves its name behind.
            nodes.retain(|node| state.node(*node).is_some_and(|it| it.session.is_some()));
        }
        let [node] = nodes[..] else {
            return Err(invalid(format!(
                "several nodes are called `{name}`; give an id from `riftmesh node list`"
            )));
        };
        terms.labels.push(node_label(node));
    }
    // Workers of the last release could not read such a job, and lack this label.
    terms
        .labels
        .extend(setup.needs_level_10().then(|| RECIPES_LABEL.to_owned()));
    terms.labels.sort_unstable();
    terms.labels.dedup();
    spec.setup = Some(Box::new(setup));
    let limit = text.time_limit.map(|it| JobOption::TimeLimit(it.into()));
    Ok(NewTask {
        spec,
        terms,
        options: Vec::from_iter(limit),
        is_preemptible: text.gives_way,
    })
}

/// True for a job that has just been submitted, whose files then need not be read.
fn is_identical(one: &WorkSpec, other: &WorkSpec) -> bool {
    (&one.task, &one.payload, &one.setup) == (&other.task, &other.payload, &other.setup)
}

impl TaskHandler {
    /// Returns what a job computes. It has the files by their contents, because clients cut them into other pieces.
    async fn work_of(&self, spec: &WorkSpec) -> Result<impl PartialEq + use<>, AnswerError> {
        let (array, mut sources, mut files) = (spec.array(), Vec::new(), Vec::new());
        let mut folders = Vec::from_iter(array.and_then(|array| array.items));
        for input in spec.setup.iter().flat_map(|setup| setup.inputs.clone()) {
            let member = input.part.filter(|part| *part != ArrayPart::Whole);
            folders.extend(input.folder.filter(|_| input.from.is_none()));
            sources.push((input.from, member, input.path, input.into));
        }
        for folder in folders {
            files.push(entries(&*self.manifest(folder).await?, true));
        }
        let call = (spec.task.clone(), spec.payload.clone());
        Ok((call, sources, files, array.map(|array| array.count)))
    }
}

async fn submit(
    Extract(node): Handler,
    viewer: Viewer,
    Wait(wait): Wait,
    Json(body): Json<Box<RawValue>>,
) -> Result<Json<Envelope<TaskJob>>, ApiError> {
    let checked = CheckedText::parse(body)?;
    let (array, CheckedText { text, items }) = (array_of(&checked)?, checked);
    let tenant = viewer.acting_for(text.tenant.as_deref())?;
    let setup = TaskSetup {
        array,
        tenant: tenant.clone(),
        ..TaskSetup::default()
    };
    if text.node.is_some() || !text.input_from.is_empty() {
        node.confirmed().await?;
    }
    let mut task = (node.raft()?).read(|_, state| new_task(state, &text, setup))?;
    if let Some(delay) = text.delay {
        let now = node.confirmed().await?.now() + node.raft()?.time_since_entry().into();
        task.spec.not_before = now + delay.into();
    }
    if text.every.is_some() || task.needs_level_10() {
        let state = node.until(LEVEL_PATIENCE, State::has_level_10).await?;
        let why = "`every`, `gpus`, `memory_mib`, and arrays or subfolders as inputs need level 10; run \
            `riftmesh cluster upgrade`";
        state.has_level_10().ok_or_else(|| invalid(why))?;
    }
    let submission = |task: &NewTask| Body::SubmitTasks {
        owner: JobOwner::User,
        jobs: vec![task.clone()],
    };
    node.check_room(&submission(&task)).await?;
    let [input, items] = node.store_folders(&tenant, &text, items).await?;
    // The lists of files would otherwise stay in memory for the whole wait.
    drop(text);
    if let Some(setup) = &mut task.spec.setup {
        setup.array = array.map(|array| ArraySpec { items, ..array });
        if input.is_some() {
            let uploaded = TaskInput {
                folder: input,
                ..TaskInput::default()
            };
            setup.inputs.insert(0, uploaded);
        }
    }
    let reply = node.propose(submission(&task)).await;
    if matches!(reply, Err(AnswerError::Unavailable(_))) {
        // If others have taken the room meanwhile, the leader has only said that it is overloaded.
        node.check_room(&submission(&task)).await?;
    }
    let id = match reply? {
        Reply::Submitted { jobs } if !jobs.is_empty() => jobs[0],
        other => return Err(AnswerError::Unknown(format!("unexpected answer {other}")).into()),
    };
    // A job that has just ended may have handed its name and its period on to its successor.
    let known = node.raft()?.read(|_, state| state.job_record(id).cloned());
    if let Some(known) = known.filter(|job| job.spec.unique_key.is_some())
        && (known.terms.every != task.terms.every
            || (!is_identical(&known.spec, &task.spec)
                && node.work_of(&known.spec).await? != node.work_of(&task.spec).await?))
    {
        let why = format!(
            "{id} has this name, but another task, parameters, files or period; choose another name, or delete {id}"
        );
        return Err(refused(why).into());
    }
    let state = node.until(wait, |state| has_ended(state, id.into())).await;
    let unknown = |error| AnswerError::Unknown(format!("{id} is submitted, but {error}"));
    let state = state.map_err(unknown)?;
    let job = node.with_result(&state, viewer.find(&state, id)?).await;
    Ok(node.responder.linearizable(job.map_err(unknown)?))
}
