//! Reads text files as people save them: plain or gzipped, UTF-8 or UTF-16, with or without a byte order mark.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};
use std::path::Path;
#[cfg(unix)]
use std::{ffi::OsStr, os::unix::ffi::OsStrExt, path::PathBuf};

use flate2::read::MultiGzDecoder;
use riftmesh_base::text::utf16_byte_order;

#[cfg(unix)]
use crate::path::parse_path;

/// The name under which a path stands for standard input.
const STDIN: &str = "-";
/// The bytes of UTF-16 that are converted at a time.
const CHUNK_BYTES: u64 = 8 << 10;

/// Returns the path of a value that is written as `@FILE`, or `None` for any other value. `@-` is standard input. The
/// answer never depends on whether the file exists.
#[cfg(unix)]
pub fn named_file(value: impl AsRef<OsStr>) -> Result<Option<PathBuf>, String> {
    let name = value.as_ref().as_bytes().trim_ascii().strip_prefix(b"@");
    name.map(|name| parse_path(OsStr::from_bytes(name)))
        .transpose()
}

/// Reads a whole text file, or standard input for `-`, with at most `limit` bytes of text.
pub fn read_text(path: &Path, limit: u64) -> io::Result<String> {
    String::from_utf8(read_decoded(path, limit)?).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        invalid(path, format!("line {line} is not UTF-8; save it as UTF-8"))
    })
}

/// Reads a file of keys or certificates like [`read_text`], and keeps only its ASCII characters. The others are in
/// comments, or came along unseen when the text was pasted.
pub fn read_ascii(path: &Path, limit: u64) -> io::Result<String> {
    let bytes = read_decoded(path, limit)?.into_iter();
    let ascii = bytes.filter(|byte| (1..128).contains(byte));
    Ok(ascii.map(char::from).collect())
}

/// Reads a file like [`read_text`], without checking that the result is text.
pub fn read_decoded(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let text = match path == Path::new(STDIN) {
        true => decode_text(io::stdin()),
        false => File::open(path).and_then(decode_text),
    };
    let mut bytes = Vec::new();
    text.and_then(|text| text.take(limit + 1).read_to_end(&mut bytes))
        .map_err(|error| unreadable(path, &error))?;
    match bytes.len() as u64 <= limit {
        true => Ok(bytes),
        false => Err(invalid(path, format!("it is longer than {limit} bytes"))),
    }
}

fn invalid(path: &Path, reason: String) -> io::Error {
    unreadable(path, &io::Error::new(ErrorKind::InvalidData, reason))
}

fn unreadable(path: &Path, error: &io::Error) -> io::Error {
    let text = format!("cannot read {}: {error}", path.display());
    io::Error::new(error.kind(), text)
}

/// Returns the contents of `file` as UTF-8 without a byte order mark. The format is detected from the first bytes.
pub fn decode_text(file: impl Read + 'static) -> io::Result<Box<dyn BufRead>> {
    const GZIP: [u8; 2] = [0x1f, 0x8b];
    let (start, file) = peek(file)?;
    if start.starts_with(&GZIP) {
        decoded(MultiGzDecoder::new(file))
    } else {
        decoded(file)
    }
}

fn decoded(file: impl Read + 'static) -> io::Result<Box<dyn BufRead>> {
    let (start, file) = peek(file)?;
    match utf16_byte_order(&start) {
        None => without_mark(file),
        Some(unit) => without_mark(Utf16Reader {
            file,
            unit,
            open_pair: None,
            converted: Cursor::default(),
        }),
    }
}

fn without_mark(text: impl Read + 'static) -> io::Result<Box<dyn BufRead>> {
    let (start, mut text) = peek(text)?;
    if start.starts_with("\u{feff}".as_bytes()) {
        text.read_exact(&mut [0; 3])?;
    }
    Ok(Box::new(BufReader::new(text)))
}

/// Returns up to four leading bytes, and a reader for the whole file.
fn peek<R: Read>(mut file: R) -> io::Result<(Vec<u8>, impl Read + use<R>)> {
    let mut start = Vec::new();
    file.by_ref().take(4).read_to_end(&mut start)?;
    Ok((start.clone(), Cursor::new(start).chain(file)))
}

/// Converts UTF-16 as it is read, so that a caller's limit also bounds the memory.
struct Utf16Reader<R> {
    file: R,
    unit: fn([u8; 2]) -> u16,
    /// The first half of a surrogate pair at the end of the last chunk.
    open_pair: Option<u16>,
    converted: Cursor<String>,
}

impl<R: Read> Read for Utf16Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.converted.fill_buf()?.is_empty() {
            let mut bytes = Vec::new();
            let mut chunk = self.file.by_ref().take(CHUNK_BYTES);
            let is_last = (chunk.read_to_end(&mut bytes)? as u64) < CHUNK_BYTES;
            let (pairs, rest) = bytes.as_chunks::<2>();
            let mut units = Vec::from_iter(self.open_pair.take());
            units.extend(pairs.iter().copied().map(self.unit));
            self.open_pair = units.pop_if(|last| !is_last && (0xd800..0xdc00).contains(last));
            let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
            let wrong =
                || io::Error::new(ErrorKind::InvalidData, "invalid UTF-16: save it as UTF-8");
            self.converted = Cursor::new(text.ok_or_else(wrong)?);
        }
        self.converted.read(out)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn read(bytes: Vec<u8>) -> io::Result<String> {
        let mut text = String::new();
        decode_text(Cursor::new(bytes))?.read_to_string(&mut text)?;
        Ok(text)
    }

    fn packed(bytes: &[u8]) -> Vec<u8> {
        let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
        packer.write_all(bytes).unwrap();
        packer.finish().unwrap()
    }

    #[test]
    fn all_encodings_give_the_same_text() {
        let text = "{\"name\": \"grün 計算機 🙂\"}\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        let saved = [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ];
        for bytes in saved {
            assert_eq!(read(packed(&bytes)).unwrap(), text);
            assert_eq!(read(bytes).unwrap(), text);
        }
        for short in ["", "1", "[]"] {
            assert_eq!(read(short.into()).unwrap(), short);
        }
    }

    #[test]
    fn a_pair_of_surrogates_may_span_two_chunks() {
        let text = "x".repeat(CHUNK_BYTES as usize / 2 - 1) + "🙂 and more";
        let bytes = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(bytes).unwrap(), text);
    }

    #[test]
    fn an_endless_text_in_utf16_is_not_read_ahead() {
        let endless = Cursor::new([0xff, 0xfe]).chain(io::repeat(0x20));
        let start = io::read_to_string(decode_text(endless).unwrap().take(6));
        assert_eq!(start.unwrap(), "††");
    }

    #[test]
    fn errors_name_the_file_and_the_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.toml");
        let error = |limit| read_text(&path, limit).unwrap_err().to_string();
        assert!(error(100).contains("node.toml: No such file"));
        std::fs::write(&path, b"a = 1\r\n# gr\xfcn\r\n").unwrap();
        assert!(error(100).contains("node.toml: line 2 is not UTF-8"));
        assert!(error(4).contains("longer than 4 bytes"));
        assert_eq!(read_ascii(&path, 100).unwrap(), "a = 1\r\n# grn\r\n");
    }

    #[test]
    fn an_at_sign_names_a_file_even_if_there_is_none() {
        assert_eq!(named_file(" @no/file\n"), Ok(Some("no/file".into())));
        assert_eq!(named_file("ana@lab"), Ok(None));
        assert!(named_file("@").is_err());
    }

    #[test]
    fn a_damaged_text_in_utf16_is_refused() {
        let mut bytes: Vec<u8> = "{}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        bytes.push(b'x');
        assert!(read(bytes).unwrap_err().to_string().contains("UTF-16"));
    }
}
