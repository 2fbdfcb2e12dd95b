//! Uploads and downloads of any size. They are checked by SHA-256, and go on from where they broke.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, BufRead, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use riftmesh_statemachine::bounds::FOLDER_PARTS_MAX;
use riftmesh_userio::path::folder_of;
use serde_json::json;

use super::{AskError, CallFailure, TaskClient, url};
use crate::tasks::{
    Checksum, ChecksumWriter, FileInfo, FolderKind, ItemReader, TaskRef, UPLOAD_BYTES_MAX,
    UploadStatus, UploadedFolder, UploadedItems,
};

const CHUNK_BYTES: u64 = 256 << 10;
/// The chunks by which a download may be ahead of its digest.
const CHUNKS_AHEAD: usize = 16;
/// From this size on, a file shares no piece and no request with others.
const LARGE_BYTES: u64 = 1 << 20;
/// The most pieces under way, which together have at most [`UPLOAD_BYTES_MAX`]. A voter takes eight.
const PIECES_AT_ONCE: usize = 6;
/// The usual limit of a piece. One is read and hashed while two are under way.
const PIECE_BYTES: usize = UPLOAD_BYTES_MAX / 2;
/// The deadline of one piece, which a line of 250 kbit/s can meet for all that are under way.
const PIECE_DEADLINE: Duration = Duration::from_secs(600);
/// A folder's small files form at most about this many groups, because asking for each costs a commit.
const GROUPS: usize = 32;

/// Returns for each file whether a piece ends after it, and the limit of a piece. The borders depend on names and not
/// on offsets, so an edit leaves the other pieces as they were.
fn borders(files: &[(&str, u64)]) -> (Vec<bool>, usize) {
    let group = (files.len() / GROUPS).next_power_of_two().max(8);
    let is_large = |index: usize| files.get(index).is_some_and(|it| it.1 >= LARGE_BYTES);
    let ends = files.iter().enumerate().map(|(index, (name, _))| {
        let [a, b, ..] = Checksum::of(name.as_bytes()).0;
        let ends_group = usize::from(u16::from_le_bytes([a, b])).is_multiple_of(group);
        ends_group || is_large(index) || is_large(index + 1)
    });
    let ends = Vec::from_iter(ends);
    let bytes: u64 = files.iter().map(|it| it.1).sum();
    let most = ends.iter().filter(|end| **end).count() as u64 + bytes / PIECE_BYTES as u64 + 1;
    // A worker joins this folder with other inputs, under the same limit.
    if most > FOLDER_PARTS_MAX as u64 / 4 {
        return (vec![false; files.len()], UPLOAD_BYTES_MAX);
    }
    (ends, PIECE_BYTES)
}

/// Cuts a stream into pieces, and uploads those that the cluster lacks, several at a time.
struct PieceSender<'scope, 'env> {
    client: &'env TaskClient,
    scope: &'scope Scope<'scope, 'env>,
    piece: Vec<u8>,
    piece_max: usize,
    under_way: VecDeque<(usize, ScopedJoinHandle<'scope, Result<Checksum, AskError>>)>,
    sent: Vec<Checksum>,
}

impl<'scope, 'env> PieceSender<'scope, 'env> {
    fn new(client: &'env TaskClient, scope: &'scope Scope<'scope, 'env>, piece_max: usize) -> Self {
        Self {
            client,
            scope,
            piece: Vec::new(),
            piece_max,
            under_way: VecDeque::new(),
            sent: Vec::new(),
        }
    }

    /// Adds all of `source`, and shows each part of it to `look`. Errors name `path`.
    fn add(
        &mut self,
        mut source: impl Read,
        path: &Path,
        mut look: impl FnMut(&[u8]),
    ) -> Result<(), AskError> {
        loop {
            let filled = self.piece.len();
            let mut fitting = source.by_ref().take((self.piece_max - filled) as u64);
            let read = fitting.read_to_end(&mut self.piece);
            read.map_err(|error| local("read", path, &error))?;
            look(&self.piece[filled..]);
            if self.piece.len() < self.piece_max {
                return Ok(());
            }
            self.cut()?;
            self.piece.reserve(self.piece_max);
        }
    }

    fn cut(&mut self) -> Result<(), AskError> {
        if self.piece.is_empty() {
            return Ok(());
        }
        let (client, piece) = (self.client, std::mem::take(&mut self.piece));
        let bytes = piece.len();
        self.settle(PIECES_AT_ONCE - 1, UPLOAD_BYTES_MAX - bytes)?;
        let sending = self.scope.spawn(move || {
            let sha256 = Checksum::of(&piece);
            client.send_piece(sha256, &piece).map(|()| sha256)
        });
        self.under_way.push_back((bytes, sending));
        Ok(())
    }

    /// Waits until at most so many pieces and bytes are under way.
    fn settle(&mut self, pieces: usize, bytes: usize) -> Result<(), AskError> {
        while (self.under_way.len() > pieces
            || self.under_way.iter().map(|it| it.0).sum::<usize>() > bytes)
            && let Some((_, oldest)) = self.under_way.pop_front()
        {
            self.sent.push(outcome(oldest)?);
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<Checksum>, AskError> {
        self.cut()?;
        self.settle(0, 0)?;
        Ok(self.sent)
    }
}

fn outcome<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}

/// One file of a job's folder, or all of them one after another. It asks again where a connection has broken.
pub(super) struct Download<'a> {
    client: &'a TaskClient,
    job: TaskRef,
    path: String,
    /// The open answer, and the offset of its next byte.
    body: Option<(Box<dyn Read>, u64)>,
}

impl<'a> Download<'a> {
    pub(super) fn new(
        client: &'a TaskClient,
        job: TaskRef,
        folder: FolderKind,
        name: Option<&str>,
    ) -> Self {
        let query = json!({"index": job.index, "folder": folder, "name": name});
        let path = url(&format!("/v1/tasks/{}/file", job.id), query, Duration::ZERO);
        Self {
            client,
            job,
            path,
            body: None,
        }
    }

    pub(super) fn read(&mut self, offset: u64, count: u64) -> Result<Vec<u8>, AskError> {
        let mut bytes = Vec::with_capacity(count.min(CHUNK_BYTES) as usize);
        while let missing @ 1.. = count - bytes.len() as u64 {
            let from = offset + bytes.len() as u64;
            self.client.persist(|client| {
                // Reading over a short gap is quicker than another request.
                let is_near = |(_, at): &(_, u64)| (*at..*at + LARGE_BYTES).contains(&from);
                let (mut body, at) = match self.body.take().filter(is_near) {
                    Some(open) => open,
                    None => (
                        Box::new(client.download_from(&self.path, from)?) as Box<dyn Read>,
                        from,
                    ),
                };
                let before = bytes.len();
                let read = io::copy(&mut body.by_ref().take(from - at), &mut io::sink())
                    .and_then(|_| body.by_ref().take(missing).read_to_end(&mut bytes));
                if read.as_ref().is_ok_and(|read| *read as u64 == missing) {
                    self.body = Some((body, from + missing));
                }
                // Any progress renews the patience.
                (bytes.len() > before).ok_or_else(|| {
                    let why = read
                        .map_or_else(|error| error.to_string(), |_| "it ended early".to_owned());
                    CallFailure::Unavailable(format!("cannot fetch a file of {}: {why}", self.job))
                })
            })?;
        }
        Ok(bytes)
    }

    /// Writes the file that begins at `start` to `to`.
    fn save(
        &mut self,
        start: u64,
        file: &FileInfo,
        to: &Path,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), AskError> {
        let unwritable = |error| local("write", to, &error);
        let partial = folder_of(to).join(format!(".riftmesh-{:.16}.part", file.sha256));
        fs::create_dir_all(folder_of(to)).map_err(unwritable)?;
        let mut options = OpenOptions::new();
        let options = options.read(true).append(true).create(true);
        let mut output = options.open(&partial).map_err(unwritable)?;
        let mut digest = ChecksumWriter::default();
        let mut have = io::copy(&mut output, &mut digest).map_err(unwritable)?;
        let sha256 = thread::scope(|scope| {
            let (sender, chunks) = sync_channel::<Vec<u8>>(CHUNKS_AHEAD);
            let hash = move || {
                chunks.iter().for_each(|chunk| digest.update(&chunk));
                digest.finish()
            };
            // A small file fits into the channel, and is not worth a thread.
            let hashing = if file.bytes < LARGE_BYTES {
                Err(hash)
            } else {
                Ok(scope.spawn(hash))
            };
            while have < file.bytes {
                let chunk = self.read(start + have, CHUNK_BYTES.min(file.bytes - have))?;
                output.write_all(&chunk).map_err(unwritable)?;
                have += chunk.len() as u64;
                progress(have);
                sender.send(chunk).ok();
            }
            drop(sender);
            Ok::<_, AskError>(hashing.map_or_else(|hash| hash(), outcome))
        })?;
        if sha256 != file.sha256 {
            fs::remove_file(&partial).map_err(unwritable)?;
            return Err(CallFailure::Refused(format!(
                "the download of {} has a wrong SHA-256 digest, and was deleted; fetch it again",
                file.name
            )));
        }
        if file.executable {
            let mode = output.metadata().map_err(unwritable)?.permissions().mode();
            let runnable = Permissions::from_mode(mode | (mode & 0o444) >> 2);
            output.set_permissions(runnable).map_err(unwritable)?;
        }
        fs::rename(&partial, to).map_err(unwritable)
    }
}

impl TaskClient {
    /// Uploads files under the given names, and reports the bytes read so far. It skips what the cluster has already,
    /// so after an edit only the changed files and a few neighbours travel.
    pub fn upload(
        &self,
        files: &[(String, PathBuf)],
        progress: &mut dyn FnMut(u64),
    ) -> Result<UploadedFolder, AskError> {
        let (ends, piece_max) = borders(&checked_sizes(files)?);
        thread::scope(|scope| {
            let mut sender = PieceSender::new(self, scope, piece_max);
            let (mut folder, mut total) = (UploadedFolder::default(), 0);
            for ((name, path), ends_piece) in files.iter().zip(ends) {
                let unreadable = |error| local("read", path, &error);
                let file = File::open(path).map_err(unreadable)?;
                let mode = file.metadata().map_err(unreadable)?.permissions().mode();
                let (mut digest, start) = (ChecksumWriter::default(), total);
                sender.add(file, path, |bytes| {
                    digest.update(bytes);
                    total += bytes.len() as u64;
                    progress(total);
                })?;
                if ends_piece {
                    sender.cut()?;
                }
                folder.files.push(FileInfo {
                    name: name.clone(),
                    bytes: total - start,
                    sha256: digest.finish(),
                    executable: mode & 0o100 != 0,
                    ..FileInfo::default()
                });
            }
            folder.pieces = sender.finish()?;
            Ok(folder)
        })
    }

    /// Uploads the items of an array, one JSON value per line, and stops at the first bad one. Empty lines are skipped.
    /// An [`ItemReader`] can check them all beforehand.
    pub fn upload_items(&self, lines: &mut dyn BufRead) -> Result<UploadedItems, AskError> {
        thread::scope(|scope| {
            let mut sender = PieceSender::new(self, scope, UPLOAD_BYTES_MAX);
            let (mut reader, mut items) = (ItemReader::new(lines), UploadedItems::default());
            let mut digest = ChecksumWriter::default();
            let refused = |why| CallFailure::Refused(format!("the items, {why}"));
            while let Some(item) = reader.next_item().map_err(refused)? {
                let line = item.as_bytes().chain(&b"\n"[..]);
                sender.add(line, Path::new("the items"), |bytes| digest.update(bytes))?;
                items.bytes += item.len() as u64 + 1;
            }
            items.count = reader.count();
            (items.sha256, items.pieces) = (digest.finish(), sender.finish()?);
            Ok(items)
        })
    }

    fn send_piece(&self, sha256: Checksum, piece: &[u8]) -> Result<(), AskError> {
        let query = json!({"tenant": self.tenant});
        let path = url(&format!("/v1/uploads/{sha256}"), query, Duration::ZERO);
        self.persist(|client| {
            let known = client.get_within::<UploadStatus>(&path, super::ANSWER_WITHIN)?;
            if !known.answer.stored {
                client.upload_within::<UploadStatus>(&path, piece, PIECE_DEADLINE)?;
            }
            Ok(())
        })
    }

    /// Downloads a file to the path `to`, which it replaces, and reports the bytes that it has so far. Until its digest
    /// is right, the file has another name in the same folder, where a later call finds it.
    pub fn fetch(
        &self,
        job: TaskRef,
        folder: FolderKind,
        file: &FileInfo,
        to: &Path,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), AskError> {
        Download::new(self, job, folder, Some(&file.name)).save(0, file, to, progress)
    }

    /// Like [`Self::fetch`] for each file for which `place` has a path, but small files come in one request. `entries`
    /// is the whole answer of [`Self::entries`].
    pub fn fetch_many(
        &self,
        job: TaskRef,
        folder: FolderKind,
        entries: &[FileInfo],
        place: impl Fn(&FileInfo) -> Option<PathBuf>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), AskError> {
        let (mut joined, mut end, mut done) = (Some(Download::new(self, job, folder, None)), 0, 0);
        for file in entries.iter().filter(|entry| entry.is_file()) {
            let start = end;
            end += file.bytes;
            let Some(to) = place(file) else { continue };
            let report = &mut |have| progress(done + have);
            let shared = joined.as_mut().filter(|_| file.bytes < LARGE_BYTES);
            match shared.map(|all| all.save(start, file, &to, report)) {
                // During a rollout, a voter of the last release sends only single files. Any other refusal comes again.
                Some(Err(CallFailure::Refused(_))) => {
                    joined = None;
                    self.fetch(job, folder, file, &to, report)?;
                }
                Some(saved) => saved?,
                None => self.fetch(job, folder, file, &to, report)?,
            }
            done += file.bytes;
        }
        Ok(())
    }
}

/// Returns the names and sizes of files that fit into one folder.
fn checked_sizes(files: &[(String, PathBuf)]) -> Result<Vec<(&str, u64)>, AskError> {
    const GIB: u64 = 1 << 30;
    let mut sizes = Vec::new();
    for (name, path) in files {
        let unreadable = |error| local("read", path, &error);
        let metadata = path.metadata().map_err(unreadable)?;
        // Opening a FIFO would wait for its writer.
        if !metadata.is_file() {
            return Err(unreadable(io::Error::other("it is no regular file")));
        }
        sizes.push((name.as_str(), metadata.len()));
    }
    let bytes: u64 = sizes.iter().map(|(_, bytes)| bytes).sum();
    let max = FOLDER_PARTS_MAX as u64 * UPLOAD_BYTES_MAX as u64;
    if bytes <= max {
        return Ok(sizes);
    }
    Err(CallFailure::Refused(format!(
        "the files have {} GiB; at most {} GiB are allowed for one job",
        bytes.div_ceil(GIB),
        max / GIB
    )))
}

fn local(verb: &str, path: &Path, error: &io::Error) -> AskError {
    CallFailure::Refused(format!("cannot {verb} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn borders_stay_where_they_are_and_within_the_limit() {
        let names = Vec::from_iter((0..5_000).map(|number| format!("lab/{number}.py")));
        let of_size = |bytes| Vec::from_iter(names.iter().map(|name| (name.as_str(), bytes)));
        let (mut files, (mut ends, _)) = (of_size(200), borders(&of_size(100)));
        assert!((8..=2 * GROUPS).contains(&ends.iter().filter(|end| **end).count()));
        files.remove(0);
        ends.remove(0);
        (files[9].1, ends[8], ends[9]) = (LARGE_BYTES, true, true);
        assert_eq!(borders(&files), (ends, PIECE_BYTES));
        let none = (vec![false; 5_000], UPLOAD_BYTES_MAX);
        assert_eq!(borders(&of_size(LARGE_BYTES)), none);
    }
}
