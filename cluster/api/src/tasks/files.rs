//! The files and logs of jobs, and the uploads that bring them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::io::{self, Write};
use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE;
use ring::digest::{Context, SHA256};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum size of one uploaded piece.
pub const UPLOAD_BYTES_MAX: usize = 16 << 20;

/// A SHA-256 digest, which every client's standard library can compute.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Checksum(pub [u8; 32]);

riftmesh_base::text_schema!(Checksum, "pattern": "^[0-9a-f]{64}$");

impl Checksum {
    /// Returns the digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        let mut writer = ChecksumWriter::default();
        writer.update(bytes);
        writer.finish()
    }
}

impl Display for Checksum {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(&HEXLOWER_PERMISSIVE.encode(&self.0))
    }
}

impl FromStr for Checksum {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
        let digest = bytes.and_then(|bytes| bytes.try_into().ok());
        digest
            .map(Self)
            .ok_or_else(|| format!("`{text:.80}` is not a SHA-256 digest of 64 hexadecimal digits"))
    }
}

crate::text_serde::string_conversions!(Checksum);

/// Computes the [`Checksum`] of the bytes that are written to it.
pub struct ChecksumWriter(Context);

impl Default for ChecksumWriter {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl ChecksumWriter {
    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the digest of all bytes.
    pub fn finish(self) -> Checksum {
        let mut digest = Checksum::default();
        digest.0.copy_from_slice(self.0.finish().as_ref());
        digest
    }
}

impl Write for ChecksumWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// One of a job's folders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum FolderKind {
    /// The files that the job has made.
    #[default]
    Output,
    /// The files that were uploaded for it.
    Input,
    /// The one file with a result of more than 4 KiB.
    Result,
}

/// A file of a folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileInfo {
    /// Its path inside the folder, with `/` between the parts.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// The digest of its contents.
    pub sha256: Checksum,
    /// True if it may be run.
    #[serde(default)]
    pub executable: bool,
    /// In a list of all entries, the target if this is a link. It is relative, and stays inside the folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// In a list of all entries, true if this is an empty folder.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub folder: bool,
}

impl FileInfo {
    /// True unless it is a link or a folder, which have no contents.
    pub fn is_file(&self) -> bool {
        self.link.is_none() && !self.folder
    }
}

/// A folder whose contents have been uploaded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UploadedFolder {
    /// The files.
    pub files: Vec<FileInfo>,
    /// The uploads that, one after another, hold the contents of the files in their order.
    pub pieces: Vec<Checksum>,
    /// The empty folders.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub folders: BTreeSet<String>,
    /// The links, each with its target. That is relative, has `..` only at its start, and stays inside the folder.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
}

/// An uploaded file with one item of an array per line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UploadedItems {
    /// The number of lines.
    pub count: u64,
    /// The file's size.
    pub bytes: u64,
    /// The digest of the file.
    pub sha256: Checksum,
    /// The uploads that, one after another, hold the file.
    pub pieces: Vec<Checksum>,
}

/// Says whether a piece has to be uploaded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UploadStatus {
    /// The piece's digest.
    pub sha256: Checksum,
    /// True if the piece stays until a submission of the caller's tenant names it, for up to a day.
    pub stored: bool,
}

/// A part of a job's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogPage {
    /// The text, in which bytes that are not UTF-8 are replaced. A line tells where the next attempt begins.
    pub text: String,
    /// The offset of the next page.
    pub offset: u64,
    /// Identifies the attempt that wrote the end of the text. The next page goes on with it and with all later ones.
    pub attempt: u64,
    /// True if the job has ended and this is the last page.
    pub ended: bool,
}
