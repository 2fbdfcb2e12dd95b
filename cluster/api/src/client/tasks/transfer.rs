//! Uploads and downloads of any size. They are checked by SHA-256, and go on from where they broke.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, BufRead, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use riftmesh_statemachine::bounds::FOLDER_PARTS_MAX;
use riftmesh_userio::path::folder_of;
use serde_json::json;

use super::{AskError, CallFailure, TaskClient, url};
use crate::tasks::{
    Checksum, ChecksumWriter, FileInfo, FolderKind, ItemReader, TaskRef, UPLOAD_BYTES_MAX,
    UploadStatus, UploadedFolder, UploadedItems,
};

const CHUNK_BYTES: usize = 256 << 10;
/// The deadline of one piece, which a line of 250 kbit/s can meet.
const PIECE_DEADLINE: Duration = Duration::from_secs(600);

/// Cuts a stream into pieces, and uploads those that the cluster lacks.
struct PieceSender<'a> {
    client: &'a TaskClient,
    piece: Vec<u8>,
    sent: Vec<Checksum>,
}

impl<'a> PieceSender<'a> {
    fn new(client: &'a TaskClient) -> Self {
        Self {
            client,
            piece: Vec::new(),
            sent: Vec::new(),
        }
    }

    fn add(&mut self, mut bytes: &[u8]) -> Result<(), AskError> {
        while !bytes.is_empty() {
            let (fitting, rest) =
                bytes.split_at(bytes.len().min(UPLOAD_BYTES_MAX - self.piece.len()));
            self.piece.extend_from_slice(fitting);
            if self.piece.len() == UPLOAD_BYTES_MAX {
                self.send()?;
            }
            bytes = rest;
        }
        Ok(())
    }

    fn send(&mut self) -> Result<(), AskError> {
        let sha256 = Checksum::of(&self.piece);
        let query = json!({"tenant": self.client.tenant});
        let path = url(&format!("/v1/uploads/{sha256}"), query, Duration::ZERO);
        self.client.persist(|client| {
            let known = client.get_within::<UploadStatus>(&path, super::ANSWER_WITHIN)?;
            if !known.answer.stored {
                client.upload_within::<UploadStatus>(&path, &self.piece, PIECE_DEADLINE)?;
            }
            Ok(())
        })?;
        self.sent.push(sha256);
        self.piece.clear();
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<Checksum>, AskError> {
        if !self.piece.is_empty() {
            self.send()?;
        }
        Ok(self.sent)
    }
}

impl TaskClient {
    /// Uploads files under the given names, and reports the bytes read so far. It skips what the cluster has already.
    pub fn upload(
        &self,
        files: &[(String, PathBuf)],
        progress: &mut dyn FnMut(u64),
    ) -> Result<UploadedFolder, AskError> {
        check_size(files)?;
        let (mut sender, mut listed) = (PieceSender::new(self), Vec::new());
        let (mut chunk, mut total) = (vec![0; CHUNK_BYTES], 0);
        for (name, path) in files {
            let unreadable = |error| local("read", path, &error);
            // Opening a FIFO would wait for its writer.
            if !path.metadata().map_err(unreadable)?.is_file() {
                return Err(unreadable(io::Error::other("it is no regular file")));
            }
            let mut file = File::open(path).map_err(unreadable)?;
            let mode = file.metadata().map_err(unreadable)?.permissions().mode();
            let (mut digest, start) = (ChecksumWriter::default(), total);
            while let length @ 1.. = file.read(&mut chunk).map_err(unreadable)? {
                digest.update(&chunk[..length]);
                sender.add(&chunk[..length])?;
                total += length as u64;
                progress(total);
            }
            listed.push(FileInfo {
                name: name.clone(),
                bytes: total - start,
                sha256: digest.finish(),
                executable: mode & 0o100 != 0,
                ..FileInfo::default()
            });
        }
        Ok(UploadedFolder {
            files: listed,
            pieces: sender.finish()?,
            ..UploadedFolder::default()
        })
    }

    /// Uploads the items of an array, one JSON value per line, and stops at the first bad one. Empty lines are skipped.
    /// An [`ItemReader`] can check them all beforehand.
    pub fn upload_items(&self, lines: &mut dyn BufRead) -> Result<UploadedItems, AskError> {
        let (mut sender, mut digest) = (PieceSender::new(self), ChecksumWriter::default());
        let (mut reader, mut items) = (ItemReader::new(lines), UploadedItems::default());
        let refused = |why| CallFailure::Refused(format!("the items, {why}"));
        while let Some(item) = reader.next_item().map_err(refused)? {
            for bytes in [item.as_bytes(), b"\n"] {
                digest.update(bytes);
                sender.add(bytes)?;
                items.bytes += bytes.len() as u64;
            }
        }
        items.count = reader.count();
        (items.sha256, items.pieces) = (digest.finish(), sender.finish()?);
        Ok(items)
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
        let unwritable = |error| local("write", to, &error);
        let partial = folder_of(to).join(format!(".riftmesh-{:.16}.part", file.sha256));
        fs::create_dir_all(folder_of(to)).map_err(unwritable)?;
        let mut options = OpenOptions::new();
        let options = options.read(true).append(true).create(true);
        let mut output = options.open(&partial).map_err(unwritable)?;
        let mut digest = ChecksumWriter::default();
        let mut have = io::copy(&mut output, &mut digest).map_err(unwritable)?;
        self.receive(job, folder, file, have, &mut |chunk| {
            output.write_all(chunk).map_err(unwritable)?;
            digest.update(chunk);
            have += chunk.len() as u64;
            progress(have);
            Ok(())
        })?;
        if digest.finish() != file.sha256 {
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

    /// Hands a file's bytes after the first `have` to `take`.
    pub(super) fn receive(
        &self,
        job: TaskRef,
        folder: FolderKind,
        file: &FileInfo,
        mut have: u64,
        take: &mut impl FnMut(&[u8]) -> Result<(), AskError>,
    ) -> Result<(), AskError> {
        let query = json!({"index": job.index, "folder": folder, "name": file.name});
        let path = url(&format!("/v1/tasks/{}/file", job.id), query, Duration::ZERO);
        let mut chunk = vec![0; CHUNK_BYTES];
        while have < file.bytes {
            self.persist(|client| {
                let before = have;
                let mut body = client.download_from(&path, have)?.take(file.bytes - have);
                let broken = loop {
                    match body.read(&mut chunk) {
                        Ok(0) => break "it ended early".to_owned(),
                        Err(error) => break error.to_string(),
                        Ok(length) => {
                            take(&chunk[..length])?;
                            have += length as u64;
                        }
                    }
                };
                // Any progress renews the patience.
                (have > before).ok_or_else(|| {
                    CallFailure::Unavailable(format!("cannot fetch {}: {broken}", file.name))
                })
            })?;
        }
        Ok(())
    }
}

/// Checks that the files fit into one folder.
fn check_size(files: &[(String, PathBuf)]) -> Result<(), AskError> {
    const GIB: u64 = 1 << 30;
    let mut bytes = 0;
    for (_, path) in files {
        let unreadable = |error| local("read", path, &error);
        bytes += path.metadata().map_err(unreadable)?.len();
    }
    let max = FOLDER_PARTS_MAX as u64 * UPLOAD_BYTES_MAX as u64;
    if bytes <= max {
        return Ok(());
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
