//! Binary encoding and decoding of everything that is sent over the network or stored on disk.
//!
//! The format is postcard: compact, stable across platforms and not self-describing. Records on disk are wrapped by
//! [`seal`], so that a truncated, corrupt or unrelated file is detected before it is decoded.

use std::ops::RangeInclusive;

use postcard::DeserializerError;
use serde::Serialize;
use serde::de::DeserializeOwned;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("malformed value: {0}")]
    Malformed(String),
    #[error("{0} bytes left over after the value")]
    Trailing(usize),
    #[error("not a {expected} file: it starts with {found:?}")]
    Magic {
        expected: String,
        /// The bytes that were found, escaped as ASCII.
        found: String,
    },
    #[error("format version {found} of {magic} cannot be read: this build reads {supported}")]
    Version {
        magic: String,
        found: u16,
        supported: u16,
    },
    #[error("cut off: {expected} bytes announced, {found} found")]
    Short {
        /// The expected length in bytes.
        expected: usize,
        /// The actual length in bytes.
        found: usize,
    },
    #[error("checksum mismatch: the bytes were damaged")]
    Checksum,
}

/// Panics if `value` contains a sequence of unknown length. No type encoded in this workspace does.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Room for a typical call, which would otherwise be moved four times as it grows.
    let mut bytes = Vec::with_capacity(128);
    #[expect(
        clippy::expect_used,
        reason = "postcard fails only for sequences of unknown length, which no type here has"
    )]
    postcard::to_extend(value, &mut bytes).expect("every encoded type knows its length");
    bytes
}

/// Reads a value that must fill `bytes` exactly.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match decode_first(bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(DecodeError::Trailing(rest.len())),
    }
}

/// Decodes a value from the start of `bytes` and returns it with the remaining bytes. This can be used to read only the
/// leading fields of a struct.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), DecodeError> {
    postcard::take_from_bytes(bytes).map_err(|error| {
        DecodeError::Malformed(match error {
            // postcard calls this "Pop".
            DeserializerError::Decode(postcard::DecodeError::Pop(_)) => "it ends early".to_owned(),
            DeserializerError::Custom(error) => error.message().unwrap_or_default().to_owned(),
            error => error.to_string(),
        })
    })
}

/// The header size of a sealed record: magic (4), version (2), length (4), CRC-32 of version, length and payload (4).
pub const SEAL_BYTES: usize = 14;

/// Prefixes `payload` with a header that lets [`open`] verify its type, version and integrity. Panics if the payload is
/// 4 GiB or longer; all callers have much lower limits.
pub fn seal(magic: [u8; 4], version: u16, payload: &[u8]) -> Vec<u8> {
    [&seal_header(magic, version, payload), payload].concat()
}

/// Returns the bytes that [`seal`] puts before `payload`, for a payload that is too large to copy. Panics as it does.
pub fn seal_header(magic: [u8; 4], version: u16, payload: &[u8]) -> Vec<u8> {
    #[expect(
        clippy::expect_used,
        reason = "every payload is bounded by a limit far below 4 GiB"
    )]
    let length = u32::try_from(payload.len()).expect("payload shorter than 4 GiB");
    let mut out = Vec::with_capacity(SEAL_BYTES);
    out.extend_from_slice(&magic);
    out.extend_from_slice(&version.to_le_bytes());
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&checksum(version, length, payload).to_le_bytes());
    out
}

/// Verifies the sealed record at the start of `bytes`. Returns its payload and the bytes after the record.
pub fn open(magic: [u8; 4], version: u16, bytes: &[u8]) -> Result<(&[u8], &[u8]), DecodeError> {
    let (_, payload, rest) = open_any(magic, version..=version, bytes)?;
    Ok((payload, rest))
}

/// Opens a sealed record of any of `versions`. Returns its version, its payload and the bytes that follow it.
pub fn open_any(
    magic: [u8; 4],
    versions: RangeInclusive<u16>,
    bytes: &[u8],
) -> Result<(u16, &[u8], &[u8]), DecodeError> {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let found = &bytes[..bytes.len().min(4)];
    if found != magic {
        return Err(DecodeError::Magic {
            expected: text(&magic),
            found: text(found),
        });
    }
    let Some((header, rest)) = bytes.split_at_checked(SEAL_BYTES) else {
        return Err(DecodeError::Short {
            expected: SEAL_BYTES,
            found: bytes.len(),
        });
    };
    let version = u16::from_le_bytes([header[4], header[5]]);
    if !versions.contains(&version) {
        return Err(DecodeError::Version {
            magic: text(&magic),
            found: version,
            supported: *versions.end(),
        });
    }
    let length = u32::from_le_bytes([header[6], header[7], header[8], header[9]]);
    let expected = length as usize;
    let Some((payload, rest)) = rest.split_at_checked(expected) else {
        return Err(DecodeError::Short {
            expected,
            found: rest.len(),
        });
    };
    let crc = u32::from_le_bytes([header[10], header[11], header[12], header[13]]);
    if checksum(version, length, payload) == crc {
        Ok((version, payload, rest))
    } else {
        Err(DecodeError::Checksum)
    }
}

fn checksum(version: u16, length: u32, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&version.to_le_bytes());
    hasher.update(&length.to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MAGIC: [u8; 4] = *b"RMxx";

    proptest! {
        #[test]
        fn seals_round_trip(payload: Vec<u8>, rest: Vec<u8>) {
            let mut bytes = seal(MAGIC, 3, &payload);
            bytes.extend_from_slice(&rest);
            prop_assert_eq!(open(MAGIC, 3, &bytes).unwrap(), (&payload[..], &rest[..]));
        }

        #[test]
        fn a_flipped_bit_is_noticed(payload in prop::collection::vec(any::<u8>(), 0..64), bit: prop::sample::Index) {
            let mut bytes = seal(MAGIC, 3, &payload);
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(open(MAGIC, 3, &bytes).is_err());
        }

        #[test]
        fn prefixes_are_refused(payload in prop::collection::vec(any::<u8>(), 0..32), cut: prop::sample::Index) {
            let bytes = seal(MAGIC, 3, &payload);
            let cut = cut.index(bytes.len());
            prop_assert!(open(MAGIC, 3, &bytes[..cut]).is_err());
        }
    }

    #[test]
    fn errors_name_their_cause() {
        let message = |bytes| decode::<Result<u8, u8>>(bytes).unwrap_err().to_string();
        assert_eq!(message(&[0]), "malformed value: it ends early");
        assert!(message(&[2, 0]).contains("integer `2`"));
    }

    #[test]
    fn leftover_bytes_are_an_error() {
        let mut bytes = encode(&7u32);
        bytes.push(0);
        assert_eq!(decode::<u32>(&bytes), Err(DecodeError::Trailing(1)));
    }
}
