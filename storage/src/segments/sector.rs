//! Frames a batch as sectors, each with its batch number and a checksum.
//!
//! ```text
//! sector, 512 bytes:  payload (496, zero-padded) | batch number (8) | payload bytes and flags (2) | 0 (1)
//!                     | CRC-32 of all before (4) | MARK (1)                        all numbers little-endian
//! ```
//!
//! The last byte distinguishes a torn write from corruption. A crash leaves each sector complete, unwritten or with a
//! prefix of its bytes. In the last two cases the last byte is zero or missing. A sector with a nonzero last byte and a
//! wrong checksum was therefore once complete and may have been acknowledged.

pub const SECTOR_BYTES: usize = 512;
pub const PAYLOAD_BYTES: usize = 496;
/// The last byte of a whole sector; no single flipped bit makes it zero.
const MARK: u8 = 0xA5;
/// The flag of a batch's first sector.
const FIRST: u16 = 1 << 15;
/// The flag of a batch's last sector.
const LAST: u16 = 1 << 14;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sector<'a> {
    /// Complete, with a valid checksum.
    Whole {
        batch: u64,
        first: bool,
        last: bool,
        /// The sector's part of the batch's payload.
        payload: &'a [u8],
    },
    /// Never completely written.
    Missing,
    /// Completely written, but corrupted later.
    Damaged,
}

/// Parses a sector. `bytes` is shorter than [`SECTOR_BYTES`] only at the end of a file.
pub fn read(bytes: &[u8]) -> Sector<'_> {
    let trailer = bytes
        .get(PAYLOAD_BYTES..)
        .and_then(<[u8]>::as_array::<{ SECTOR_BYTES - PAYLOAD_BYTES }>);
    let Some(&[batch @ .., f0, f1, zero, c0, c1, c2, c3, mark @ 1..=u8::MAX]) = trailer else {
        return Sector::Missing;
    };
    let flags = u16::from_le_bytes([f0, f1]);
    let length = usize::from(flags & !(FIRST | LAST));
    let sum = crc32fast::hash(&bytes[..SECTOR_BYTES - 5]);
    let fits = mark == MARK && zero == 0 && sum == u32::from_le_bytes([c0, c1, c2, c3]);
    match bytes.get(..length) {
        Some(payload) if fits && length <= PAYLOAD_BYTES => Sector::Whole {
            batch: u64::from_le_bytes(batch),
            first: flags & FIRST != 0,
            last: flags & LAST != 0,
            payload,
        },
        _ => Sector::Damaged,
    }
}

/// Encodes a batch as one or more sectors.
pub fn frame(batch: u64, payload: &[u8]) -> Vec<u8> {
    let count = payload.len().div_ceil(PAYLOAD_BYTES).max(1);
    let mut out = Vec::with_capacity(count * SECTOR_BYTES);
    for number in 0..count {
        let rest = &payload[(number * PAYLOAD_BYTES).min(payload.len())..];
        let part = &rest[..rest.len().min(PAYLOAD_BYTES)];
        let start = out.len();
        out.extend_from_slice(part);
        out.resize(start + PAYLOAD_BYTES, 0);
        out.extend_from_slice(&batch.to_le_bytes());
        let first = if number == 0 { FIRST } else { 0 };
        let last = if number + 1 == count { LAST } else { 0 };
        // The length is at most 496, so it does not overlap the flag bits.
        let flags = first | last | part.len() as u16;
        out.extend_from_slice(&flags.to_le_bytes());
        out.push(0);
        let sum = crc32fast::hash(&out[start..]);
        out.extend_from_slice(&sum.to_le_bytes());
        out.push(MARK);
    }
    out
}

/// Maps a range of a batch's payload to its first sector, its number of sectors and its offset in the first sector. All
/// sectors of a batch except the last are full.
pub fn locate(skip: usize, len: usize) -> (usize, usize, usize) {
    let first = skip / PAYLOAD_BYTES;
    let end = (skip + len).div_ceil(PAYLOAD_BYTES).max(first + 1);
    (first, end - first, skip % PAYLOAD_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(len: usize) -> Vec<u8> {
        (0..len).map(|i| (i % 251) as u8).collect()
    }

    #[test]
    fn batches_round_trip() {
        for len in [0, 1, 495, 496, 497, 992, 5_000] {
            let payload = bytes(len);
            let framed = frame(7, &payload);
            let sectors: Vec<Sector<'_>> = framed.chunks(SECTOR_BYTES).map(read).collect();
            let mut back = Vec::new();
            for (i, sector) in sectors.iter().enumerate() {
                let Sector::Whole {
                    batch: 7,
                    first,
                    last,
                    payload,
                } = *sector
                else {
                    panic!("{sector:?}");
                };
                assert_eq!((first, last), (i == 0, i + 1 == sectors.len()));
                back.extend_from_slice(payload);
            }
            assert_eq!(back, payload);
            for skip in [0, 1, 400, 496, 700] {
                let piece = 300;
                if skip + piece > len {
                    continue;
                }
                let (first, count, within) = locate(skip, piece);
                let region: Vec<u8> = (first..first + count)
                    .flat_map(|i| framed[i * SECTOR_BYTES..][..PAYLOAD_BYTES].to_vec())
                    .collect();
                assert_eq!(region[within..within + piece], payload[skip..skip + piece]);
            }
        }
    }

    /// A sector with one flipped bit parses as damaged. It never parses as valid, nor as missing, which would drop it.
    #[test]
    fn a_flipped_bit_is_damage() {
        let framed = frame(7, &bytes(300));
        for bit in 0..SECTOR_BYTES * 8 {
            let mut sector = framed.clone();
            sector[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&sector), Sector::Damaged, "bit {bit}");
        }
    }

    /// Any prefix of a sector parses as missing, whether zeros or the end of the file follow.
    #[test]
    fn torn_sector_reads_as_missing() {
        let framed = frame(7, &bytes(496));
        for cut in 0..SECTOR_BYTES {
            assert_eq!(read(&framed[..cut]), Sector::Missing);
            let mut zeros = framed[..cut].to_vec();
            zeros.resize(SECTOR_BYTES, 0);
            assert_eq!(read(&zeros), Sector::Missing);
        }
    }
}
