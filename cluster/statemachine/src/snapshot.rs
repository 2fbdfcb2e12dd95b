//! The snapshot format: a header with the version and each section's length and hash, followed by the sections.
//!
//! Indexes are not stored. Restoring rebuilds them and validates the whole state.

use riftmesh_base::limits::SNAPSHOT_BYTES_MAX;
use riftmesh_base::{BlobHash, DecodeError, codec, decode, encode};
use serde::{Deserialize, Serialize};

use crate::invariants::Violation;
use crate::legacy::level8;
use crate::level::LEVEL;
use crate::state::{ReadSection, SECTIONS, State};

const MAGIC: [u8; 4] = *b"RMst";
/// The newest format version. Its sections are tagged, so they can gain fields without a new version.
const VERSION: u16 = 7;
/// The version that level 7 wrote. Level 8 wrote version 6.
const BASE_VERSION: u16 = 5;
/// The number of [`SECTIONS`] that every snapshot has. The later ones need version 6 and are written only if they are
/// not empty. Adding one needs no new version: a build that lacks it reads snapshots without it, and names it in the
/// error otherwise.
const BASE_SECTIONS: usize = 15;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SectionHeader {
    name: String,
    bytes: u64,
    hash: BlobHash,
}

/// An error for a snapshot that is damaged or was written by an incompatible build.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error("snapshot of {found} bytes: at most {SNAPSHOT_BYTES_MAX} are allowed")]
    Large { found: usize },
    #[error("snapshot header: {0}")]
    Header(DecodeError),
    #[error("snapshot sections: {0}")]
    Sections(String),
    #[error("snapshot section `{0}` is damaged: its hash does not match")]
    Hash(&'static str),
    #[error("snapshot section `{section}`: {error}")]
    Section {
        section: &'static str,
        error: DecodeError,
    },
    #[error(
        "snapshot of a cluster at level {found}: this build knows levels up to {LEVEL}; upgrade it"
    )]
    Level { found: u32 },
    #[error("the snapshot violates {} invariants, first: {}", .0.len(), .0[0])]
    Invalid(Vec<Violation>),
}

impl State {
    /// Encodes a snapshot. Equal states give equal bytes.
    pub fn snapshot(&self) -> Vec<u8> {
        let (base, optional) = SECTIONS.split_at(BASE_SECTIONS);
        let used = optional.iter().filter(|section| !(section.is_empty)(self));
        let written = base.iter().chain(used);
        let (mut headers, mut snapshot) = (Vec::new(), Vec::new());
        for section in written {
            let bytes = (section.encode)(self);
            headers.push(SectionHeader {
                name: section.name.to_owned(),
                bytes: bytes.len() as u64,
                hash: BlobHash::of(&bytes),
            });
            snapshot = concatenate(snapshot, bytes);
        }
        concatenate(codec::seal(MAGIC, VERSION, &encode(&headers)), snapshot)
    }

    /// Decodes a snapshot: checks every hash, rebuilds the indexes and validates the result. After an error, fetch it
    /// again or use an older snapshot.
    pub fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        let found = snapshot.len();
        (found <= SNAPSHOT_BYTES_MAX).ok_or(RestoreError::Large { found })?;
        let (version, header, mut rest) = codec::open_any(MAGIC, BASE_VERSION..=VERSION, snapshot)
            .map_err(RestoreError::Header)?;
        let headers: Vec<SectionHeader> = decode(header).map_err(RestoreError::Header)?;

        let (headers, later) = headers.split_at(headers.len().min(BASE_SECTIONS));
        let known = match version {
            VERSION => SECTIONS.iter().map(|it| (it.name, it.decode)).collect(),
            _ => level8::sections(),
        };
        let named = headers.iter().map(|header| header.name.as_str());
        let has_base = named.eq(known[..BASE_SECTIONS].iter().map(|(name, _)| *name));
        if !has_base || (version == BASE_VERSION && !later.is_empty()) {
            return Err(RestoreError::Sections(format!(
                "{} found, {BASE_SECTIONS} expected in version {version}",
                headers.len() + later.len(),
            )));
        }
        let mut state = Self::new();
        let mut known = known.into_iter();
        for header in headers.iter().chain(later) {
            let section = known.find(|(name, _)| *name == header.name);
            let section = section.ok_or_else(|| {
                RestoreError::Sections(format!(
                    "`{}` is unknown to this build, or not in its place; upgrade it",
                    header.name
                ))
            })?;
            rest = state.read_section(section, header, rest)?;
        }
        if !rest.is_empty() {
            let left = format!("{} bytes left over behind the last one", rest.len());
            return Err(RestoreError::Sections(left));
        }
        let found = state.level();
        (found <= LEVEL).ok_or(RestoreError::Level { found })?;
        state.rebuild();
        state.validate().map_err(RestoreError::Invalid)?;
        Ok(state)
    }

    /// Hashes the whole state, at the cost of encoding a snapshot. Replicas at the same index have the same hash.
    pub fn hash(&self) -> BlobHash {
        BlobHash::of(&self.snapshot())
    }

    /// Reads a section from the start of `bytes`, and returns the bytes behind it.
    fn read_section<'a>(
        &mut self,
        (name, read): (&'static str, ReadSection),
        header: &SectionHeader,
        bytes: &'a [u8],
    ) -> Result<&'a [u8], RestoreError> {
        let length = header.bytes;
        let split = usize::try_from(length)
            .ok()
            .and_then(|length| bytes.split_at_checked(length));
        let (own, behind) = split.ok_or_else(|| {
            RestoreError::Sections(format!("`{name}` is cut off: {length} bytes announced"))
        })?;
        if BlobHash::of(own) != header.hash {
            return Err(RestoreError::Hash(name));
        }
        read(self, own).map_err(|error| RestoreError::Section {
            section: name,
            error,
        })?;
        Ok(behind)
    }
}

/// Joins two buffers within the longer one, so that a large queue is not in memory twice.
fn concatenate(mut first: Vec<u8>, mut second: Vec<u8>) -> Vec<u8> {
    if first.len() < second.len() {
        second.splice(..0, first);
        return second;
    }
    first.append(&mut second);
    first
}
