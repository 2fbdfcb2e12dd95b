//! The subset of the FUSE protocol (version 7.31, little-endian) needed for files and folders.

use rustix::io::Errno;

use super::volume::{Attributes, ROOT, Volume};

pub const WRITE_BYTES_MAX: usize = 128 << 10;
pub const MESSAGE_BYTES_MAX: usize = WRITE_BYTES_MAX + 4_096;

const VERSION: (u32, u32) = (7, 31);
const HEADER_BYTES: usize = 40;
/// Writes may be longer than a page.
const BIG_WRITES: u32 = 1 << 5;
const SET_MODE: u32 = 1;
const SET_LENGTH: u32 = 1 << 3;
const SET_MODIFIED: u32 = 1 << 5;
const SET_MODIFIED_NOW: u32 = 1 << 8;
const FOLDER: u32 = 0o040_000;
const FILE: u32 = 0o100_000;

/// The code of an operation. Those without a name are answered with `ENOSYS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verb(u32);

impl Verb {
    pub const LOOK_UP: Self = Self(1);
    pub const FORGET: Self = Self(2);
    pub const GET_ATTRIBUTES: Self = Self(3);
    pub const SET_ATTRIBUTES: Self = Self(4);
    pub const MAKE_FOLDER: Self = Self(9);
    pub const UNLINK: Self = Self(10);
    pub const REMOVE_FOLDER: Self = Self(11);
    pub const RENAME: Self = Self(12);
    pub const OPEN: Self = Self(14);
    pub const READ: Self = Self(15);
    pub const WRITE: Self = Self(16);
    pub const SPACE: Self = Self(17);
    pub const RELEASE: Self = Self(18);
    pub const SYNC: Self = Self(20);
    pub const FLUSH: Self = Self(25);
    pub const INIT: Self = Self(26);
    pub const OPEN_FOLDER: Self = Self(27);
    pub const READ_FOLDER: Self = Self(28);
    pub const RELEASE_FOLDER: Self = Self(29);
    pub const SYNC_FOLDER: Self = Self(30);
    pub const CREATE: Self = Self(35);
    pub const INTERRUPT: Self = Self(36);
    pub const FORGET_MANY: Self = Self(42);
    pub const ALLOCATE: Self = Self(43);

    /// True if the kernel expects no response.
    pub fn is_silent(self) -> bool {
        matches!(self, Self::FORGET | Self::FORGET_MANY | Self::INTERRUPT)
    }
}

#[derive(Debug, Clone, Copy)]
pub struct DiskRequest<'a> {
    pub verb: Verb,
    /// The request id, echoed in the response.
    pub number: u64,
    /// The inode number that the request refers to.
    pub entry: u64,
    body: &'a [u8],
}

fn u32_at(bytes: &[u8], at: usize) -> Result<u32, Errno> {
    let field = bytes.get(at..).and_then(<[u8]>::first_chunk);
    field.copied().map(u32::from_le_bytes).ok_or(Errno::INVAL)
}

fn u64_at(bytes: &[u8], at: usize) -> Result<u64, Errno> {
    let field = bytes.get(at..).and_then(<[u8]>::first_chunk);
    field.copied().map(u64::from_le_bytes).ok_or(Errno::INVAL)
}

/// Returns the NUL-terminated names that start at offset `at`.
fn names(bytes: &[u8], at: usize) -> impl Iterator<Item = &[u8]> {
    bytes.get(at..).unwrap_or_default().split(|byte| *byte == 0)
}

fn name(bytes: &[u8], at: usize) -> Result<&[u8], Errno> {
    let name = names(bytes, at).next();
    name.filter(|name| !name.is_empty()).ok_or(Errno::INVAL)
}

impl<'a> DiskRequest<'a> {
    pub fn read(message: &'a [u8]) -> Result<Self, Errno> {
        Ok(Self {
            verb: Verb(u32_at(message, 4)?),
            number: u64_at(message, 8)?,
            entry: u64_at(message, 16)?,
            body: message.get(HEADER_BYTES..).ok_or(Errno::INVAL)?,
        })
    }

    /// Executes the request at `time` (Unix seconds) and returns the response body, or the errno for the calling
    /// process.
    pub fn execute(&self, volume: &mut Volume, time: u64) -> Result<Vec<u8>, Errno> {
        let Self { entry, body, .. } = *self;
        let empty = Ok(Vec::new());
        match self.verb {
            Verb::LOOK_UP => volume.look_up(entry, name(body, 0)?).map(known),
            Verb::FORGET => {
                volume.forget(entry, u64_at(body, 0)?);
                empty
            }
            Verb::FORGET_MANY => {
                for one in body.get(8..).unwrap_or_default().as_chunks::<16>().0 {
                    volume.forget(u64_at(one, 0)?, u64_at(one, 8)?);
                }
                empty
            }
            Verb::GET_ATTRIBUTES => volume.attributes(entry).map(described),
            Verb::SET_ATTRIBUTES => set_attributes(volume, entry, body, time),
            Verb::MAKE_FOLDER => {
                let made = volume.create(entry, name(body, 8)?, u32_at(body, 0)?, true, time);
                made.map(known)
            }
            Verb::CREATE => {
                let made = volume.create(entry, name(body, 16)?, u32_at(body, 4)?, false, time)?;
                Ok([known(made), OPENED.to_vec()].concat())
            }
            Verb::UNLINK => volume.remove(entry, name(body, 0)?, false).and(empty),
            Verb::REMOVE_FOLDER => volume.remove(entry, name(body, 0)?, true).and(empty),
            Verb::RENAME => {
                let mut names = names(body, 8);
                let (Some(from), Some(to)) = (names.next(), names.next()) else {
                    return Err(Errno::INVAL);
                };
                let folder = u64_at(body, 0)?;
                volume.rename((entry, from), (folder, to)).and(empty)
            }
            Verb::OPEN | Verb::OPEN_FOLDER => Ok(OPENED.to_vec()),
            Verb::READ => {
                let bytes = u32_at(body, 16)? as usize;
                Ok(volume.read(entry, u64_at(body, 8)?, bytes)?.to_vec())
            }
            Verb::WRITE => {
                let length = u32_at(body, 16)?;
                let bytes = body.get(40..40 + length as usize).ok_or(Errno::INVAL)?;
                volume.write(entry, u64_at(body, 8)?, bytes, time)?;
                Ok(fields(&[length, 0]))
            }
            // The other modes keep the length or punch holes.
            Verb::ALLOCATE if u32_at(body, 24)? != 0 => Err(Errno::OPNOTSUPP),
            Verb::ALLOCATE => {
                let end = u64_at(body, 8)?.saturating_add(u64_at(body, 16)?);
                volume.allocate(entry, end).and(empty)
            }
            Verb::SPACE => Ok(space(volume)),
            Verb::SYNC => volume.sync(entry).and(empty),
            Verb::READ_FOLDER => {
                let listed = volume.list(entry, u64_at(body, 8)?)?;
                Ok(listing(listed, u32_at(body, 16)? as usize))
            }
            Verb::INIT => init(body),
            Verb::RELEASE
            | Verb::FLUSH
            | Verb::RELEASE_FOLDER
            | Verb::SYNC_FOLDER
            | Verb::INTERRUPT => empty,
            _ => Err(Errno::NOSYS),
        }
    }
}

pub fn answer(number: u64, outcome: Result<Vec<u8>, Errno>) -> Vec<u8> {
    let (error, content) = match outcome {
        Ok(content) => (0, content),
        Err(error) => (-error.raw_os_error(), Vec::new()),
    };
    let mut out = Vec::with_capacity(16 + content.len());
    out.extend((16 + content.len() as u32).to_le_bytes());
    out.extend(error.to_le_bytes());
    out.extend(number.to_le_bytes());
    out.extend(content);
    out
}

fn fields(values: &[u32]) -> Vec<u8> {
    values.iter().copied().flat_map(u32::to_le_bytes).collect()
}

/// A dummy file handle. Files are identified by inode number.
const OPENED: [u8; 16] = [0; 16];

fn init(body: &[u8]) -> Result<Vec<u8>, Errno> {
    if u32_at(body, 0)? != VERSION.0 || u32_at(body, 4)? < VERSION.1 {
        return Err(Errno::PROTO);
    }
    let ahead = u32_at(body, 8)?;
    let mut out = fields(&[VERSION.0, VERSION.1, ahead, BIG_WRITES]);
    // `max_background` = 16, `congestion_threshold` = 12.
    out.extend([16, 0, 12, 0]);
    // `max_write` and `time_gran` (nanoseconds), followed by unused fields.
    out.extend(fields(&[WRITE_BYTES_MAX as u32, 1_000_000_000]));
    out.resize(64, 0);
    Ok(out)
}

fn set_attributes(
    volume: &mut Volume,
    entry: u64,
    body: &[u8],
    time: u64,
) -> Result<Vec<u8>, Errno> {
    let which = u32_at(body, 0)?;
    let has = |what: u32| which & what != 0;
    if has(SET_LENGTH) {
        volume.set_length(entry, u64_at(body, 16)?, time)?;
    }
    let mode = has(SET_MODE).then(|| u32_at(body, 68)).transpose()?;
    let modified = match (has(SET_MODIFIED_NOW), has(SET_MODIFIED)) {
        (true, _) => Some(time),
        (false, true) => Some(u64_at(body, 40)?),
        (false, false) => None,
    };
    volume.mark(entry, mode, modified)?;
    volume.attributes(entry).map(described)
}

fn attributes(of: Attributes) -> Vec<u8> {
    let kind = if of.is_folder { FOLDER } else { FILE };
    let (blocks, time) = (of.bytes.div_ceil(512), of.modified);
    let long = [of.id, of.bytes, blocks, time, time, time];
    let mut out: Vec<u8> = long.into_iter().flat_map(u64::to_le_bytes).collect();
    // Nanoseconds of atime, mtime and ctime; then mode, nlink, uid, gid, rdev, blksize and flags.
    out.extend(fields(&[0, 0, 0, kind | of.mode, 1, 0, 0, 0, 4_096, 0]));
    out
}

/// Encodes a `fuse_entry_out` with zero cache timeouts, because a power cut changes attributes.
fn known(of: Attributes) -> Vec<u8> {
    let mut out = of.id.to_le_bytes().to_vec();
    out.resize(40, 0);
    out.extend(attributes(of));
    out
}

fn described(of: Attributes) -> Vec<u8> {
    [vec![0; 16], attributes(of)].concat()
}

fn space(volume: &Volume) -> Vec<u8> {
    const BLOCK: usize = 4_096;
    let blocks = |bytes: usize| (bytes / BLOCK) as u64;
    let free = blocks(volume.free());
    let long = [blocks(volume.size()), free, free, 1 << 20, 1 << 19];
    let mut out: Vec<u8> = long.into_iter().flat_map(u64::to_le_bytes).collect();
    out.extend(fields(&[BLOCK as u32, 255, BLOCK as u32]));
    out.resize(80, 0);
    out
}

/// Encodes as many directory entries as fit into `bytes`.
fn listing(listed: Vec<(u64, Vec<u8>, bool)>, bytes: usize) -> Vec<u8> {
    let mut out = Vec::new();
    for (id, name, is_folder) in listed {
        let length = (24 + name.len()).next_multiple_of(8);
        if out.len() + length > bytes {
            break;
        }
        let end = out.len() + length;
        let kind = if is_folder { FOLDER } else { FILE };
        // The inode number doubles as the offset at which the listing resumes.
        out.extend([id, id].into_iter().flat_map(u64::to_le_bytes));
        out.extend(fields(&[name.len() as u32, kind >> 12]));
        out.extend(name);
        out.resize(end, 0);
    }
    out
}

/// FUSE fixes the root's inode number at 1.
const _: () = assert!(ROOT == 1);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn message(verb: u32, entry: u64, body: &[u8]) -> Vec<u8> {
        let mut out = fields(&[(HEADER_BYTES + body.len()) as u32, verb]);
        out.extend([7, entry, 0, 0].into_iter().flat_map(u64::to_le_bytes));
        out.extend(body);
        out
    }

    /// The kernel rejects responses of any other size.
    #[test]
    fn responses_have_protocol_sizes() {
        let volume = &mut Volume::new(1 << 20);
        let mut say = |verb, entry, body: &[u8]| {
            let message = message(verb, entry, body);
            let request = DiskRequest::read(&message).unwrap();
            assert_eq!(request.number, 7);
            request.execute(volume, 5).map(|answer| answer.len())
        };
        let init = fields(&[7, 40, 1 << 17, 0]);
        assert_eq!(say(26, 0, &init), Ok(64));
        assert_eq!(say(35, ROOT, &[&[0; 16][..], b"log\0"].concat()), Ok(144));
        assert_eq!(say(1, ROOT, b"log\0"), Ok(128));
        assert_eq!(say(3, ROOT, &[0; 16]), Ok(104));
        assert_eq!(say(17, ROOT, b""), Ok(80));
        assert_eq!(say(1, ROOT, b"other\0"), Err(Errno::NOENT));
        assert_eq!(say(5, ROOT, b""), Err(Errno::NOSYS));
        let error = answer(7, Err(Errno::NOENT));
        assert_eq!(error[..8], [16, 0, 0, 0, 254, 255, 255, 255]);
    }

    proptest! {
        #[test]
        fn messages_never_panic(verb in 0_u32..50, entry in 0_u64..4, body in prop::collection::vec(any::<u8>(), 0..100)) {
            let volume = &mut Volume::new(1 << 20);
            let message = message(verb, entry, &body);
            let outcome = DiskRequest::read(&message).unwrap().execute(volume, 5);
            prop_assert!(answer(7, outcome).len() >= 16);
        }
    }
}
