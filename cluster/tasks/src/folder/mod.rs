//! A folder as one manifest over pieces.
//!
//! The pieces, laid end to end, form one stream of bytes, and each file is a range of it. So small files share a piece,
//! and a large file moves in parts of bounded size.

mod beneath;
mod layout;
mod listing;
mod pack;
mod shared;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use riftmesh_base::BlobHash;
use serde::{Deserialize, Serialize};

use self::layout::{below, join};

pub(crate) use self::beneath::open_file;
pub use self::beneath::{create_file, create_link};
pub use self::layout::{FolderLayout, link_target};
pub use self::listing::FolderListing;
pub use self::pack::{FolderPacker, copy_file, piece_buffer, unpack};
pub(crate) use self::shared::backdate;
pub use self::shared::{SharedInputs, SharedUses};

pub const PIECE_BYTES_MAX: u64 = 16 << 20;
/// The most pieces in a folder, which is 64 GiB.
pub const PIECES_MAX: usize = 4_096;
pub const FILES_MAX: usize = 50_000;
pub const ENCODED_BYTES_MAX: u64 = 16 << 20;

/// In an array's folder of items, the file with one JSON value for each member.
pub const ITEMS_FILE: &str = "items.jsonl";
/// In that folder, the subfolder with a folder of input files for each index.
pub const ITEM_FILES: &str = "files";

/// The version of a manifest with only files, which every release reads.
const PLAIN_VERSION: u32 = 1;
/// The version of one with links or empty folders. It needs level 10.
const VERSION: u32 = 2;
const NAME_BYTES_MAX: usize = 1_024;
/// The longest name of one file or folder that Linux takes.
const PART_BYTES_MAX: usize = 255;
/// The most that a file's entry takes in the encoding, without its name.
const FILE_ENTRY_BYTES: usize = 160;
/// The most that a piece's entry takes in the encoding.
const PIECE_ENTRY_BYTES: usize = 96;

#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    #[error("{0}")]
    Invalid(String),
    #[error("the content of {0:?} does not match its SHA-256")]
    Damaged(String),
    #[error("cannot {action}")]
    Io {
        /// What was tried, such as `read "a.txt"`.
        action: String,
        #[source]
        error: io::Error,
    },
}

fn invalid<T>(why: String) -> Result<T, FolderError> {
    Err(FolderError::Invalid(why))
}

/// Checks that `name` is a relative path that stays inside its folder on every system.
pub fn check_name(name: &str) -> Result<(), FolderError> {
    let why = if name.len() > NAME_BYTES_MAX {
        "is longer than 1,024 bytes"
    } else if name.starts_with('/') || name.split('/').any(|part| part == "..") {
        "leaves its folder"
    } else if name.split('/').any(|part| matches!(part, "" | ".")) {
        "has an empty part or a part \".\""
    } else if name.split('/').any(|part| part.len() > PART_BYTES_MAX) {
        "has a part longer than 255 bytes"
    } else if name.chars().any(|c| c == '\\' || c.is_control()) {
        "has a backslash or a control character"
    } else {
        return Ok(());
    };
    let start: String = name.chars().take(100).collect();
    invalid(format!("the file name {start:?} {why}"))
}

/// A part of a folder's stream, stored as one blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FolderPiece {
    pub hash: BlobHash,
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FolderFile {
    /// Its path in the folder, with `/` between the parts.
    pub name: String,
    /// Its start in the folder's stream.
    pub offset: u64,
    pub bytes: u64,
    /// The SHA-256 of its content, in lower-case hexadecimal.
    pub sha256: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub executable: bool,
}

/// A run of bytes within one piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PieceRange {
    pub piece: FolderPiece,
    /// The first byte, counted within the piece.
    pub start: u64,
    pub bytes: u64,
}

/// The description of a folder. Every value is valid.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Encoded", into = "Encoded")]
pub struct FolderManifest {
    pieces: Vec<FolderPiece>,
    /// Sorted by name.
    files: Vec<FolderFile>,
    layout: FolderLayout,
    /// The end of each piece in the stream.
    ends: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Encoded {
    version: u32,
    pieces: Vec<FolderPiece>,
    files: Vec<FolderFile>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    folders: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    links: BTreeMap<String, String>,
}

impl From<FolderManifest> for Encoded {
    fn from(manifest: FolderManifest) -> Self {
        let is_plain = manifest.layout.is_empty();
        Self {
            version: if is_plain { PLAIN_VERSION } else { VERSION },
            pieces: manifest.pieces,
            files: manifest.files,
            folders: manifest.layout.folders,
            links: manifest.layout.links,
        }
    }
}

impl TryFrom<Encoded> for FolderManifest {
    type Error = FolderError;

    fn try_from(encoded: Encoded) -> Result<Self, FolderError> {
        let (folders, links) = (encoded.folders, encoded.links);
        match encoded.version {
            PLAIN_VERSION | VERSION => Self::new(encoded.pieces, encoded.files)?
                .with_layout(FolderLayout { folders, links }),
            other => invalid(format!(
                "it has version {other}, and this build reads up to {VERSION}"
            )),
        }
    }
}

impl FolderManifest {
    /// Describes a folder. The files may come in any order.
    pub fn new(pieces: Vec<FolderPiece>, mut files: Vec<FolderFile>) -> Result<Self, FolderError> {
        check_counts(pieces.len(), files.len())?;
        let mut ends = Vec::with_capacity(pieces.len());
        let mut stream = 0;
        for FolderPiece { bytes, .. } in &pieces {
            if !(1..=PIECE_BYTES_MAX).contains(bytes) {
                return invalid(format!(
                    "a piece has {bytes} bytes; it must have 1 byte to 16 MiB"
                ));
            }
            stream += bytes;
            ends.push(stream);
        }
        files.sort_by(|a, b| a.name.cmp(&b.name));
        check_files(&files, stream)?;
        let layout = FolderLayout::default();
        Self {
            pieces,
            files,
            layout,
            ends,
        }
        .within_limits()
    }

    /// Gives the folder these links and empty folders, in place of those that it has.
    pub fn with_layout(self, layout: FolderLayout) -> Result<Self, FolderError> {
        layout.check(&self.files)?;
        Self { layout, ..self }.within_limits()
    }

    fn within_limits(self) -> Result<Self, FolderError> {
        let count = self.files.len() + self.layout.names().count();
        check_counts(self.pieces.len(), count)?;
        let files = self.files.iter().map(|file| &file.name);
        let names = files.chain(self.layout.names());
        // Quotes are the only characters of a valid name that JSON escapes.
        let bytes = |text: &String| text.len() + text.matches('"').count();
        let texts: usize = names.chain(self.layout.links.values()).map(bytes).sum();
        let encoded =
            texts + count * FILE_ENTRY_BYTES + (self.pieces.len() + 1) * PIECE_ENTRY_BYTES;
        if encoded as u64 > ENCODED_BYTES_MAX {
            return invalid(
                "the list of files takes more than 16 MiB; put them into an archive".to_owned(),
            );
        }
        Ok(self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, FolderError> {
        if bytes.len() as u64 > ENCODED_BYTES_MAX {
            return invalid("the folder's manifest is larger than 16 MiB".to_owned());
        }
        serde_json::from_slice(bytes)
            .or_else(|error| invalid(format!("the folder's manifest is invalid: {error}")))
    }

    /// Returns the bytes whose hash names the folder.
    pub fn encode(&self) -> Vec<u8> {
        // Strings and numbers always serialize.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn pieces(&self) -> &[FolderPiece] {
        &self.pieces
    }

    /// Returns the files, sorted by name.
    pub fn files(&self) -> &[FolderFile] {
        &self.files
    }

    pub fn layout(&self) -> &FolderLayout {
        &self.layout
    }

    /// Finds a file by its name, also through links.
    pub fn file(&self, name: &str) -> Option<&FolderFile> {
        find(&self.files, &self.layout.resolve(name)?)
    }

    /// True if the subfolder exists. The empty name asks whether the folder has anything at all.
    pub fn has_folder(&self, folder: &str) -> bool {
        let has_files =
            !self.files_under(folder).is_empty() || (folder.is_empty() && !self.files.is_empty());
        has_files || self.layout.has_folder(folder)
    }

    pub fn files_under(&self, folder: &str) -> &[FolderFile] {
        under(&self.files, folder)
    }

    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns where the bytes `within` a file are. The part of the range beyond the file is ignored.
    pub fn ranges(&self, file: &FolderFile, within: Range<u64>) -> Vec<PieceRange> {
        let place = |at: u64| file.offset.saturating_add(at.min(file.bytes));
        let (from, to) = (place(within.start), place(within.end));
        let range = |index: usize| {
            let (piece, begins) = (self.pieces[index], self.start_of(index));
            let start = from.max(begins) - begins;
            let bytes = to.min(self.ends[index]) - begins - start;
            PieceRange {
                piece,
                start,
                bytes,
            }
        };
        self.pieces_over(from..to).map(range).collect()
    }

    /// Like [`Self::ranges`] for the contents of several files, one after another. Neighbours in a piece share a range.
    pub fn joined_ranges(&self, files: &[FolderFile], within: Range<u64>) -> Vec<PieceRange> {
        let (mut joined, mut start) = (Vec::<PieceRange>::new(), 0);
        for file in files {
            let own = within.start.saturating_sub(start)..within.end.saturating_sub(start);
            for range in self.ranges(file, own) {
                match joined.last_mut() {
                    Some(last)
                        if (last.piece, last.start + last.bytes) == (range.piece, range.start) =>
                    {
                        last.bytes += range.bytes
                    }
                    _ => joined.push(range),
                }
            }
            start += file.bytes;
        }
        joined
    }

    /// Returns a folder with only the file or subfolder `name`, which is called `as_name` there. An empty name stands
    /// for the whole folder. Pieces that are no longer needed are left out.
    pub fn select(&self, name: &str, as_name: &str) -> Result<Self, FolderError> {
        let place = self.layout.resolve(name);
        let is_there = |place: &String| {
            place.is_empty() || self.file(place).is_some() || self.has_folder(place)
        };
        let Some(place) = place.filter(is_there) else {
            return invalid(format!("there is no file or folder {name:?}"));
        };
        let chosen = match self.file(&place) {
            Some(file) => std::slice::from_ref(file),
            None if place.is_empty() => &self.files,
            None => self.files_under(&place),
        };
        let renamed = chosen.iter().map(|file| FolderFile {
            name: join(as_name, below(&file.name, &place).unwrap_or_default()),
            ..file.clone()
        });
        self.with_only(renamed.collect())?
            .with_layout(self.layout.select(&place, as_name)?)
    }

    /// Returns a folder with the files of all parts. No name may occur twice.
    pub fn merge(parts: &[Self]) -> Result<Self, FolderError> {
        let (mut pieces, mut files, mut stream) = (Vec::new(), Vec::new(), 0);
        let mut layout = FolderLayout::default();
        for part in parts {
            layout.add(&part.layout)?;
            pieces.extend(&part.pieces);
            files.extend(part.files.iter().map(|file| FolderFile {
                offset: stream + file.offset,
                ..file.clone()
            }));
            check_counts(pieces.len(), files.len())?;
            stream += part.ends.last().unwrap_or(&0);
        }
        Self::new(pieces, files)?.with_layout(layout)
    }

    /// Returns a folder with only the result's file `name`, and one with all others.
    ///
    /// It returns `None` if there is no such file, or if that has at most `inline_max` bytes and so needed none.
    pub fn split_result(
        &self,
        name: &str,
        inline_max: usize,
    ) -> Result<Option<(Self, Self)>, FolderError> {
        let Some(result) = self.file(name).filter(|it| it.bytes > inline_max as u64) else {
            return Ok(None);
        };
        let others = self.files.iter().filter(|file| *file != result).cloned();
        let only = self.select(name, name)?;
        let others = self.with_only(others.collect())?;
        Ok(Some((only, others.with_layout(self.layout.clone())?)))
    }

    /// Describes some of this folder's files over just the pieces that they need.
    fn with_only(&self, mut files: Vec<FolderFile>) -> Result<Self, FolderError> {
        let span = |file: &FolderFile| self.pieces_over(file.offset..file.offset + file.bytes);
        let needed: BTreeSet<usize> = files.iter().flat_map(span).collect();
        let (mut starts, mut stream) = (BTreeMap::new(), 0);
        for &index in &needed {
            starts.insert(index, stream);
            stream += self.pieces[index].bytes;
        }
        for file in &mut files {
            let moved = |first: usize| starts[&first] + file.offset - self.start_of(first);
            file.offset = span(file).next().map_or(0, moved);
        }
        let pieces = needed.iter().map(|&index| self.pieces[index]);
        Self::new(pieces.collect(), files)
    }

    fn start_of(&self, piece: usize) -> u64 {
        self.ends[piece] - self.pieces[piece].bytes
    }

    /// Returns the indices of the pieces that hold a range of the stream.
    fn pieces_over(&self, range: Range<u64>) -> Range<usize> {
        if range.is_empty() {
            return 0..0;
        }
        let first = self.ends.partition_point(|&end| end <= range.start);
        let last = self.ends.partition_point(|&end| end < range.end);
        first..(last + 1).min(self.ends.len())
    }
}

fn find<'a>(files: &'a [FolderFile], name: &str) -> Option<&'a FolderFile> {
    let index = files.binary_search_by(|file| file.name.as_str().cmp(name));
    files.get(index.ok()?)
}

fn under<'a>(files: &'a [FolderFile], folder: &str) -> &'a [FolderFile] {
    let prefix = format!("{folder}/");
    let rest = &files[files.partition_point(|file| file.name < prefix)..];
    &rest[..rest.partition_point(|file| file.name.starts_with(&prefix))]
}

fn check_counts(pieces: usize, files: usize) -> Result<(), FolderError> {
    if pieces > PIECES_MAX {
        return invalid("a folder may have 4,096 pieces of 16 MiB, which is 64 GiB".to_owned());
    }
    if files > FILES_MAX {
        return invalid("a folder may have 50,000 files; put them into an archive".to_owned());
    }
    Ok(())
}

/// Checks files that are sorted by name against a stream of `stream` bytes.
fn check_files(files: &[FolderFile], stream: u64) -> Result<(), FolderError> {
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    for (index, file) in files.iter().enumerate() {
        let name = &file.name;
        check_name(name)?;
        if files.get(index + 1).is_some_and(|next| next.name == *name) {
            return invalid(format!("two files are called {name:?}"));
        }
        if !under(files, name).is_empty() {
            return invalid(format!("{name:?} is both a file and a folder"));
        }
        if file.sha256.len() != 64 || !file.sha256.bytes().all(is_hex) {
            return invalid(format!(
                "the SHA-256 of {name:?} is not 64 lower-case hexadecimal digits"
            ));
        }
        let end = file.offset.checked_add(file.bytes);
        if end.is_none_or(|end| end > stream) {
            return invalid(format!("{name:?} reaches beyond the folder's pieces"));
        }
    }
    // Otherwise a small upload, which is all that a quota sees, could unpack to any size.
    if files.iter().map(|file| file.bytes).sum::<u64>() > stream {
        return invalid("the files are larger than the folder's pieces".to_owned());
    }
    Ok(())
}
