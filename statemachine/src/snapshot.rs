//! The snapshot format: a header with the version and each section's length and hash, followed by the sections.
//!
//! Indexes are not stored. Restoring rebuilds them and validates the whole state.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use riftmesh_base::limits::SNAPSHOT_BYTES_MAX;
use riftmesh_base::{BlobHash, DecodeError, codec, decode, encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::dates::Dates;
use crate::cluster::trust::keys::KeyTable;
use crate::invariants::Violation;
use crate::level::LEVEL;
use crate::queue::attempt::table::Attempts;
use crate::queue::slicing::Slicing;

use crate::queue::submission::JobOptions;
use crate::state::State;

const MAGIC: [u8; 4] = *b"RMst";
/// The newest format version. It increases when the encoding or meaning of a section changes.
const VERSION: u16 = 6;
/// The version that a cluster below level 8 writes, so that voters of older builds can read it.
const BASE_VERSION: u16 = 5;
/// The sections of every snapshot, in order.
const SECTIONS: [&str; 15] = [
    "head",
    "clients",
    "nodes",
    "queue",
    "matches",
    "configurations",
    "locks",
    "settings",
    "tenants",
    "level",
    "trust",
    "holds",
    "archive",
    "drains",
    "authorities",
];
/// Optional sections of version 6, written in this order and only if they are not empty. Adding a section needs no new
/// version: a build that lacks it reads snapshots without it, and names it in the error otherwise.
const OPTIONAL_SECTIONS: [&str; 7] = [
    "attempts", "options", "dates", "purposes", "curves", "keys", "slicing",
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SectionHeader {
    name: String,
    bytes: u64,
    hash: BlobHash,
}

/// An error for a snapshot that is damaged or was written by an incompatible build.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot exceeds `SNAPSHOT_BYTES_MAX`.
    #[error("snapshot of {found} bytes: at most {SNAPSHOT_BYTES_MAX} are allowed")]
    Large {
        /// The snapshot's length in bytes.
        found: usize,
    },
    /// The header is damaged or of another version.
    #[error("snapshot header: {0}")]
    Header(DecodeError),
    /// A section is missing, unexpected or of the wrong length.
    #[error("snapshot sections: {0}")]
    Sections(String),
    /// A section's bytes do not have the hash the header gives.
    #[error("snapshot section `{0}` is damaged: its hash does not match")]
    Hash(&'static str),
    /// A section does not decode.
    #[error("snapshot section `{section}`: {error}")]
    Section {
        /// The name of the section.
        section: &'static str,
        /// The decoder's error.
        error: DecodeError,
    },
    /// The cluster is at a level that this build does not support.
    #[error(
        "snapshot of a cluster at level {found}: this build knows levels up to {LEVEL}; upgrade it"
    )]
    Level {
        /// The snapshot's level.
        found: u32,
    },
    /// The decoded state violates invariants.
    #[error("the snapshot violates {} invariants, first: {}", .0.len(), .0[0])]
    Invalid(Vec<Violation>),
}

/// A point-in-time copy of the state, for encoding a snapshot while further entries are applied.
#[derive(Debug)]
pub struct FrozenState(State);

impl FrozenState {
    /// Encodes the snapshot that [`State::snapshot`] would have returned when the state was frozen.
    pub fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }
}

impl State {
    /// Takes a point-in-time copy. Jobs and segments are copied on write, so this is much faster than encoding.
    pub fn freeze(&self) -> FrozenState {
        let configurations = self.configurations.iter();
        FrozenState(Self {
            head: self.head.clone(),
            clients: self.clients.clone(),
            nodes: self.nodes.clone(),
            queue: self.queue.frozen(),
            matches: self.matches.frozen(),
            configurations: configurations
                .map(|(name, configuration)| (name.clone(), configuration.frozen()))
                .collect(),
            locks: self.locks.clone(),
            settings: self.settings.clone(),
            tenants: self.tenants.clone(),
            level: self.level,
            trust: self.trust.clone(),
            keys: self.keys.clone(),
            preemptions: self.preemptions.clone(),
            archive: self.archive.clone(),
            drains: self.drains.clone(),
            authorities: self.authorities.clone(),
            attempts: self.attempts.frozen(),
            options: self.options.clone(),
            dates: self.dates.clone(),
            curves: self.curves.clone(),
            purposes: self.purposes.clone(),
            slicing: self.slicing.clone(),
        })
    }

    /// Encodes a snapshot. Equal states give equal bytes.
    pub fn snapshot(&self) -> Vec<u8> {
        let sections = [
            encode(&self.head),
            encode(&self.clients),
            encode(&self.nodes),
            encode(&self.queue),
            encode(&self.matches),
            encode(&self.configurations),
            encode(&self.locks),
            encode(&self.settings),
            encode(&self.tenants),
            encode(&self.level),
            encode(&self.trust),
            encode(&self.preemptions),
            encode(&self.archive),
            encode(&self.drains),
            encode(&self.authorities),
        ];
        let sections = SECTIONS.into_iter().zip(sections);
        let later = [
            used(&self.attempts),
            used(&self.options),
            used(&self.dates),
            used(&self.purposes),
            used(&self.curves),
            used(&self.keys),
            used(&self.slicing),
        ];
        let later = OPTIONAL_SECTIONS.into_iter().zip(later);
        let later = later.filter_map(|(name, bytes)| Some((name, bytes?)));
        let sections: Vec<_> = sections.chain(later).collect();
        let headers = sections.iter().map(|(name, bytes)| SectionHeader {
            name: (*name).to_owned(),
            bytes: bytes.len() as u64,
            hash: BlobHash::of(bytes),
        });
        let headers: Vec<SectionHeader> = headers.collect();
        let version = if self.has_level_8() {
            VERSION
        } else {
            BASE_VERSION
        };
        let mut snapshot = codec::seal(MAGIC, version, &encode(&headers));
        sections
            .iter()
            .for_each(|(_, bytes)| snapshot.extend(bytes));
        snapshot
    }

    /// Decodes a snapshot: checks every hash, rebuilds the indexes and validates the result.
    ///
    /// # Errors
    /// Fails if the snapshot is damaged or incompatible. Fetch it again or use an older snapshot.
    pub fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        if snapshot.len() > SNAPSHOT_BYTES_MAX {
            return Err(RestoreError::Large {
                found: snapshot.len(),
            });
        }
        let (version, header, mut rest) =
            open_any(MAGIC, BASE_VERSION..=VERSION, snapshot).map_err(RestoreError::Header)?;
        let headers: Vec<SectionHeader> = decode(header).map_err(RestoreError::Header)?;

        let (headers, later) = headers.split_at(headers.len().min(SECTIONS.len()));
        let named = headers.iter().map(|header| header.name.as_str());
        if !named.eq(SECTIONS.iter().copied()) || (version < VERSION && !later.is_empty()) {
            return Err(RestoreError::Sections(format!(
                "{} found, {} expected in version {version}",
                headers.len() + later.len(),
                SECTIONS.len()
            )));
        }
        let mut headers = headers.iter().zip(SECTIONS);
        let mut state = Self {
            head: section(&mut headers, &mut rest)?,
            clients: section(&mut headers, &mut rest)?,
            nodes: section(&mut headers, &mut rest)?,
            queue: section(&mut headers, &mut rest)?,
            matches: section(&mut headers, &mut rest)?,
            configurations: section(&mut headers, &mut rest)?,
            locks: section(&mut headers, &mut rest)?,
            settings: section(&mut headers, &mut rest)?,
            tenants: section(&mut headers, &mut rest)?,
            level: section(&mut headers, &mut rest)?,
            trust: section(&mut headers, &mut rest)?,
            preemptions: section(&mut headers, &mut rest)?,
            archive: section(&mut headers, &mut rest)?,
            drains: section(&mut headers, &mut rest)?,
            authorities: section(&mut headers, &mut rest)?,
            keys: KeyTable::default(),
            attempts: Attempts::default(),
            options: JobOptions::default(),
            dates: Dates::default(),
            curves: BTreeMap::new(),
            purposes: BTreeMap::new(),
            slicing: Slicing::default(),
        };
        let mut known = OPTIONAL_SECTIONS.into_iter();
        for header in later {
            let name = known.find(|name| *name == header.name).ok_or_else(|| {
                RestoreError::Sections(format!(
                    "`{}` is unknown to this build, or not in its place; upgrade it",
                    header.name
                ))
            })?;
            let header = &mut std::iter::once((header, name));
            match name {
                "attempts" => state.attempts = section(header, &mut rest)?,
                "keys" => state.keys = section(header, &mut rest)?,
                "options" => state.options = section(header, &mut rest)?,
                "curves" => state.curves = section(header, &mut rest)?,
                "dates" => state.dates = section(header, &mut rest)?,
                "slicing" => state.slicing = section(header, &mut rest)?,
                _ => state.purposes = section(header, &mut rest)?,
            }
        }
        if !rest.is_empty() {
            let left = format!("{} bytes left over behind the last one", rest.len());
            return Err(RestoreError::Sections(left));
        }
        if state.level.0 > LEVEL {
            return Err(RestoreError::Level {
                found: state.level.0,
            });
        }
        state.rebuild();
        match state.validate() {
            Ok(()) => Ok(state),
            Err(violations) => Err(RestoreError::Invalid(violations)),
        }
    }

    /// Hashes the whole state, at the cost of encoding a snapshot. Replicas at the same index have the same hash.
    pub fn hash(&self) -> BlobHash {
        BlobHash::of(&self.snapshot())
    }

    fn rebuild(&mut self) {
        self.derive_abilities();
        self.clients.rebuild();
        self.queue.rebuild();
        self.matches.rebuild();
        self.locks.rebuild();
        self.attempts.rebuild();
        self.preemptions.rebuild(self.queue.records());

        for configuration in self.configurations.values_mut() {
            configuration.ledger.rebuild();
            configuration.registry.rebuild();
        }
        for record in self.queue.records() {
            let session = record.state.lease().map(|lease| lease.session);
            if let Some(session) = session.and_then(|id| self.nodes.sessions.get_mut(&id)) {
                session.reserve(record.id, record.spec.needs, &record.terms);
            }
        }
    }
}

/// Encodes a section, or returns `None` if it is empty.
fn used<T: Serialize + Default + PartialEq>(section: &T) -> Option<Vec<u8>> {
    (*section != T::default()).then(|| encode(section))
}

/// Opens a sealed record of any of `versions`. Returns its version, its payload and the bytes that follow it.
pub(crate) fn open_any(
    magic: [u8; 4],
    versions: RangeInclusive<u16>,
    bytes: &[u8],
) -> Result<(u16, &[u8], &[u8]), DecodeError> {
    let open = |version| {
        codec::open(magic, version, bytes).map(|(payload, rest)| (version, payload, rest))
    };
    match open(*versions.end()) {
        Err(DecodeError::Version { found, .. }) if versions.contains(&found) => open(found),
        opened => opened,
    }
}

/// Takes the next section off `rest`.
fn section<'h, T: DeserializeOwned>(
    headers: &mut impl Iterator<Item = (&'h SectionHeader, &'static str)>,
    rest: &mut &[u8],
) -> Result<T, RestoreError> {
    let missing = || RestoreError::Sections("one is missing".to_owned());
    let (header, name) = headers.next().ok_or_else(missing)?;
    let bytes = usize::try_from(header.bytes).map_err(|_| missing())?;
    let (section, behind) = rest.split_at_checked(bytes).ok_or_else(|| {
        RestoreError::Sections(format!("`{name}` is cut off: {bytes} bytes announced"))
    })?;
    *rest = behind;
    if BlobHash::of(section) != header.hash {
        return Err(RestoreError::Hash(name));
    }
    decode(section).map_err(|error| RestoreError::Section {
        section: name,
        error,
    })
}
