//! Turns files into pieces and back, with at most one piece in memory.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use data_encoding::HEXLOWER;
use riftmesh_base::BlobHash;
use ring::digest::{Context, SHA256};

use super::beneath::{create_file, create_link, open_file, open_folder};
use super::{
    FolderError, FolderFile, FolderListing, FolderManifest, FolderPiece, PIECE_BYTES_MAX,
    SharedUses, check_counts, check_name,
};

pub(super) fn failed(
    verb: &str,
    what: impl std::fmt::Debug,
) -> impl FnOnce(io::Error) -> FolderError {
    move |error| FolderError::Io {
        action: format!("{verb} {what:?}"),
        error,
    }
}

/// Returns an empty buffer for a piece. Only the pages that are written take memory.
pub fn piece_buffer() -> Vec<u8> {
    // glibc returns a block of over 32 MiB to the system. It would keep a smaller one for each thread.
    Vec::with_capacity(33 << 20)
}

/// Builds a folder from files. The same files in the same order give the same manifest.
pub struct FolderPacker<S> {
    store: S,
    piece: Vec<u8>,
    pieces: Vec<FolderPiece>,
    files: Vec<FolderFile>,
    stream: u64,
}

impl<S: FnMut(&[u8]) -> io::Result<BlobHash>> FolderPacker<S> {
    /// Starts an empty folder. `store` keeps one piece and returns its hash.
    pub fn new(store: S) -> Self {
        Self {
            store,
            piece: piece_buffer(),
            pieces: Vec::new(),
            files: Vec::new(),
            stream: 0,
        }
    }

    pub fn add(
        &mut self,
        name: &str,
        mut content: impl Read,
        executable: bool,
    ) -> Result<(), FolderError> {
        check_name(name)?;
        check_counts(self.pieces.len(), self.files.len() + 1)?;
        let (offset, mut digest) = (self.stream, Context::new(&SHA256));
        loop {
            let filled = self.piece.len();
            let room = PIECE_BYTES_MAX - filled as u64;
            let read = content.by_ref().take(room).read_to_end(&mut self.piece);
            let read = read.map_err(failed("read", name))? as u64;
            self.stream += read;
            if read < room {
                digest.update(&self.piece[filled..]);
                break;
            }
            // The digest takes as long as storing the piece.
            let mut piece = std::mem::take(&mut self.piece);
            std::thread::scope(|scope| {
                scope.spawn(|| digest.update(&piece[filled..]));
                self.store_piece(&piece)
            })?;
            piece.clear();
            self.piece = piece;
        }
        self.files.push(FolderFile {
            name: name.to_owned(),
            offset,
            bytes: self.stream - offset,
            sha256: HEXLOWER.encode(digest.finish().as_ref()),
            executable,
        });
        Ok(())
    }

    /// Adds the files that can be kept of a job's `folder`, which lies in `workspace`. Returns what else it has.
    pub fn add_job_folder(
        &mut self,
        workspace: &Path,
        folder: &Path,
    ) -> Result<FolderListing, FolderError> {
        let real = workspace
            .canonicalize()
            .map_err(failed("read", workspace))?;
        let inner = folder.strip_prefix(workspace).unwrap_or(folder);
        let folder = real.join(inner);
        open_folder(&real, &folder, false).map_err(failed("open", inner))?;
        let mut listing = FolderListing::of_job(&real, &folder)?;
        for (name, path) in std::mem::take(&mut listing.files) {
            // A warm program runs on, and may have put a link in the file's place by now.
            match open_file(&real, &path).and_then(|file| Ok((file.metadata()?, file))) {
                Ok((metadata, file)) => {
                    self.add(&name, file, metadata.permissions().mode() & 0o100 != 0)?
                }
                Err(error) => listing
                    .losses
                    .push(format!("cannot read {name:?}: {error}")),
            }
        }
        Ok(listing)
    }

    /// Stores the last piece and returns the manifest.
    pub fn finish(mut self) -> Result<FolderManifest, FolderError> {
        let last = std::mem::take(&mut self.piece);
        if !last.is_empty() {
            self.store_piece(&last)?;
        }
        FolderManifest::new(self.pieces, self.files)
    }

    fn store_piece(&mut self, piece: &[u8]) -> Result<(), FolderError> {
        check_counts(self.pieces.len() + 1, self.files.len())?;
        let hash = (self.store)(piece).map_err(failed("store piece", self.pieces.len() + 1))?;
        let bytes = piece.len() as u64;
        self.pieces.push(FolderPiece { hash, bytes });
        Ok(())
    }
}

/// A writer that hashes what it passes on.
struct Hashing<W> {
    to: W,
    digest: Context,
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        self.digest.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Writes one file's content to `to`. `open` gives a piece's content. A mismatch with the file's SHA-256 is an error
/// that comes after the writing.
pub fn copy_file(
    manifest: &FolderManifest,
    file: &FolderFile,
    mut open: impl FnMut(&FolderPiece) -> io::Result<File>,
    to: &mut impl Write,
) -> Result<(), FolderError> {
    let digest = Context::new(&SHA256);
    let mut hashing = Hashing { to, digest };
    for range in manifest.ranges(file, 0..file.bytes) {
        let copied = open(&range.piece).and_then(|mut piece| {
            piece.seek(SeekFrom::Start(range.start))?;
            let mut piece = BufReader::with_capacity(128 << 10, piece.take(range.bytes));
            io::copy(&mut piece, &mut hashing)
        });
        copied.map_err(failed("copy", &file.name))?;
    }
    if HEXLOWER.encode(hashing.digest.finish().as_ref()) != file.sha256 {
        return Err(FolderError::Damaged(file.name.clone()));
    }
    Ok(())
}

/// Writes the folder to `into`, which lies in `workspace`. It follows no link in there, and fails instead of
/// overwriting a file. With `shared`, large files are links to those that other jobs use too. `open` is told
/// whether it fills such a file, after which no job needs the piece.
pub fn unpack(
    manifest: &FolderManifest,
    workspace: &Path,
    into: &Path,
    shared: Option<&SharedUses>,
    open: impl Fn(&FolderPiece, bool) -> io::Result<File>,
) -> Result<(), FolderError> {
    let mut files: Vec<_> = manifest.files().iter().collect();
    // In the order of the stream, each piece is needed only once.
    files.sort_by_key(|file| file.offset);
    for file in files {
        let path = into.join(&file.name);
        let fill = |to: &mut File| copy_file(manifest, file, |piece| open(piece, true), to);
        if let Some(shared) = shared
            && shared.link(file, workspace, &path, fill)?
        {
            continue;
        }
        let created = create_file(workspace, &path, file.executable);
        let mut created = created.map_err(failed("create", &file.name))?;
        copy_file(manifest, file, |piece| open(piece, false), &mut created)?;
    }
    for name in &manifest.layout().folders {
        open_folder(workspace, &into.join(name), true).map_err(failed("create", name))?;
    }
    for (name, target) in &manifest.layout().links {
        create_link(workspace, &into.join(name), target).map_err(failed("create", name))?;
    }
    Ok(())
}
