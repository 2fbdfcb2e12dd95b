//! The format of a snapshot backup file: the origin, the metadata and the encoded state.

use riftmesh_base::codec::{open, seal};
use riftmesh_base::limits::SNAPSHOT_BYTES_MAX;
use riftmesh_base::{ClusterId, DecodeError, NodeId, decode, encode};
use riftmesh_storage::SavedSnapshot;
use serde::{Deserialize, Serialize};

const HEADER_MAGIC: [u8; 4] = *b"RMsv";
const META_MAGIC: [u8; 4] = *b"RMsm";
const IMAGE_MAGIC: [u8; 4] = *b"RMsi";
const VERSION: u16 = 1;
/// The maximum size of a backup file, including its origin and metadata.
pub const FILE_BYTES_MAX: usize = SNAPSHOT_BYTES_MAX + (1 << 20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotOrigin {
    /// The cluster's id, if it had one yet.
    pub cluster: Option<ClusterId>,
    /// The cluster's epoch. [`crate::epoch::name`] formats it for display.
    pub epoch: u64,
    pub node: NodeId,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFile {
    pub origin: SnapshotOrigin,
    pub snapshot: SavedSnapshot,
}

impl SnapshotFile {
    /// Encodes the file, with a checksum on each section.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = seal(HEADER_MAGIC, VERSION, &encode(&self.origin));
        bytes.extend(seal(META_MAGIC, VERSION, &self.snapshot.meta));
        bytes.extend(seal(IMAGE_MAGIC, VERSION, &self.snapshot.image));
        bytes
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (origin, rest) = open(HEADER_MAGIC, VERSION, bytes)?;
        let (meta, rest) = open(META_MAGIC, VERSION, rest)?;
        let (image, rest) = open(IMAGE_MAGIC, VERSION, rest)?;
        if !rest.is_empty() {
            return Err(DecodeError::Trailing(rest.len()));
        }
        let (origin, snapshot) = (decode(origin)?, SavedSnapshot::copy_of(meta, image));
        Ok(Self { origin, snapshot })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file round-trips, and every flipped byte and every truncation is detected.
    #[test]
    fn damage_is_noticed() {
        let file = SnapshotFile {
            origin: SnapshotOrigin {
                cluster: Some(ClusterId([3; 16])),
                epoch: 2,
                node: NodeId(7),
            },
            snapshot: SavedSnapshot {
                meta: b"meta".to_vec(),
                image: b"image".to_vec(),
            },
        };
        let bytes = file.to_bytes();
        assert_eq!(SnapshotFile::from_bytes(&bytes), Ok(file));
        for i in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[i] ^= 0x10;
            assert!(SnapshotFile::from_bytes(&flipped).is_err(), "byte {i}");
            assert!(SnapshotFile::from_bytes(&bytes[..i]).is_err(), "cut at {i}");
        }
        assert!(SnapshotFile::from_bytes(&[&bytes[..], b"x"].concat()).is_err());
    }
}
