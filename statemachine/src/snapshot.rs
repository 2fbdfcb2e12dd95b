//! The state as bytes: a header that names version and sections, then the sections, each with its hash.
//!
//! Indexes are not part of the image; they are rebuilt from what they follow from, and the whole is validated before
//! it replaces anything.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use riftmesh_base::limits::SNAPSHOT_BYTES_MAX;
use riftmesh_base::{BlobHash, DecodeError, codec, decode, encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::attempts::Attempts;
use crate::dates::Dates;
use crate::invariants::Violation;
use crate::level::LEVEL;

use crate::state::State;
use crate::submission::JobOptions;

const MAGIC: [u8; 4] = *b"RMst";
/// Rises with the meaning or the bytes of a section. A build that knows several reads the older ones too.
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
/// Behind them from version 6 on, in this order, each only if it holds something. So a section can be added without
/// another version: a build that lacks it reads every image in which it is not used yet, and names it in the others.
const LATER_SECTIONS: [&str; 4] = ["attempts", "options", "dates", "purposes"];

/// What the header says of a section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SectionHeader {
    name: String,
    bytes: u64,
    hash: BlobHash,
}

/// Why an image cannot be restored. Nothing was changed; the image is damaged or of another build.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// Larger than an image may be.
    #[error("image of {found} bytes: at most {SNAPSHOT_BYTES_MAX} are allowed")]
    Large {
        /// Its length.
        found: usize,
    },
    /// The header is damaged or of another version.
    #[error("image header: {0}")]
    Header(DecodeError),
    /// Other sections than this version has, or a wrong length.
    #[error("image sections: {0}")]
    Sections(String),
    /// A section's bytes do not have the hash the header gives.
    #[error("image section `{0}` is damaged: its hash does not match")]
    Hash(&'static str),
    /// A section does not decode.
    #[error("image section `{section}`: {error}")]
    Section {
        /// Which.
        section: &'static str,
        /// Why.
        error: DecodeError,
    },
    /// The cluster behaves by a level that this build does not know.
    #[error(
        "image of a cluster at level {found}: this build knows levels up to {LEVEL}; upgrade it"
    )]
    Level {
        /// The level.
        found: u32,
    },
    /// The image decodes to a state that breaks a rule.
    #[error("the image breaks {} rules, first: {}", .0.len(), .0[0])]
    Invalid(Vec<Violation>),
}

/// The state as it was at one moment, to be made an image of while the state itself goes on. It has none of the indexes.
#[derive(Debug)]
pub struct FrozenState(State);

impl FrozenState {
    /// The image, as [`State::snapshot`] would have made it then.
    pub fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }
}

impl State {
    /// Holds on to the state as it is now. Jobs and segments are shared and copied only once they change, so this takes
    /// a fraction of the time that an image takes.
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
            holds: self.holds.clone(),
            archive: self.archive.clone(),
            drains: self.drains.clone(),
            authorities: self.authorities.clone(),
            attempts: self.attempts.frozen(),
            options: self.options.clone(),
            dates: self.dates.clone(),
            purposes: self.purposes.clone(),
        })
    }

    /// The state's image. Equal states give equal bytes.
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
            encode(&self.holds),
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
        ];
        let later = LATER_SECTIONS.into_iter().zip(later);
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
        let mut image = codec::seal(MAGIC, version, &encode(&headers));
        sections.iter().for_each(|(_, bytes)| image.extend(bytes));
        image
    }

    /// Reads an image back: checks every hash, rebuilds the indexes and validates the result.
    ///
    /// # Errors
    /// [`RestoreError`]; the image must be fetched again or replaced by an older one.
    pub fn restore(image: &[u8]) -> Result<Self, RestoreError> {
        if image.len() > SNAPSHOT_BYTES_MAX {
            return Err(RestoreError::Large { found: image.len() });
        }
        let (version, header, mut rest) =
            open_any(MAGIC, BASE_VERSION..=VERSION, image).map_err(RestoreError::Header)?;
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
            holds: section(&mut headers, &mut rest)?,
            archive: section(&mut headers, &mut rest)?,
            drains: section(&mut headers, &mut rest)?,
            authorities: section(&mut headers, &mut rest)?,
            attempts: Attempts::default(),
            options: JobOptions::default(),
            dates: Dates::default(),
            purposes: BTreeMap::new(),
        };
        let mut known = LATER_SECTIONS.into_iter();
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
                "options" => state.options = section(header, &mut rest)?,
                "dates" => state.dates = section(header, &mut rest)?,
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

    /// A hash of everything in the state. Replicas at the same index must have the same; it costs an encoding.
    pub fn hash(&self) -> BlobHash {
        BlobHash::of(&self.snapshot())
    }

    fn rebuild(&mut self) {
        self.clients.rebuild();
        self.queue.rebuild();
        self.matches.rebuild();
        self.locks.rebuild();
        self.attempts.rebuild();
        self.holds.rebuild(self.queue.records());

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

/// The bytes of a section that holds something.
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
