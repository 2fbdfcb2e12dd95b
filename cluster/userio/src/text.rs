//! Reads text files as people save them: UTF-8, or UTF-16 with a byte order mark, and gzipped if they are named `.gz`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::Path;
#[cfg(unix)]
use std::{ffi::OsStr, os::unix::ffi::OsStrExt, path::PathBuf};

use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::read::MultiGzDecoder;

#[cfg(unix)]
use crate::path::parse_path;

/// The name under which a path stands for standard input.
const STDIN: &str = "-";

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
    let mut bytes = Vec::new();
    open_text(path)
        .and_then(|text| text.take(limit + 1).read_to_end(&mut bytes))
        .map_err(|error| unreadable(path, &error))?;
    if bytes.len() as u64 > limit {
        return Err(invalid(path, format!("it is longer than {limit} bytes")));
    }
    Ok(bytes)
}

fn invalid(path: &Path, reason: String) -> io::Error {
    unreadable(path, &io::Error::new(ErrorKind::InvalidData, reason))
}

fn unreadable(path: &Path, error: &io::Error) -> io::Error {
    let text = format!("cannot read {}: {error}", path.display());
    io::Error::new(error.kind(), text)
}

/// Opens a text file, or standard input for `-`.
pub fn open_text(path: &Path) -> io::Result<Box<dyn BufRead>> {
    if path == Path::new(STDIN) {
        return Ok(decode_text(io::stdin()));
    }
    Ok(decode_file(path, File::open(path)?))
}

/// Like [`decode_text`], but first unpacks a file that is named `.gz`.
pub fn decode_file(name: &Path, file: impl Read + 'static) -> Box<dyn BufRead> {
    let ending = name.extension().unwrap_or_default();
    if ending.eq_ignore_ascii_case("gz") {
        decode_text(MultiGzDecoder::new(file))
    } else {
        decode_text(file)
    }
}

/// Converts UTF-16 to UTF-8 as it is read, and drops a byte order mark. All other bytes pass unchanged.
/// Damaged UTF-16 is an error.
pub fn decode_text(text: impl Read + 'static) -> Box<dyn BufRead> {
    let decoded = DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(Utf16Check {
            text,
            mark: None,
            odd_byte: None,
            is_pair_open: false,
        });
    Box::new(BufReader::new(decoded))
}

/// Passes bytes on, and fails where they are damaged UTF-16. The decoder would silently put U+FFFD there.
struct Utf16Check<R> {
    text: R,
    /// The first two bytes.
    mark: Option<[u8; 2]>,
    odd_byte: Option<u8>,
    is_pair_open: bool,
}

impl<R: Read> Read for Utf16Check<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let damaged = || io::Error::new(ErrorKind::InvalidData, "invalid UTF-16; save it as UTF-8");
        let length = self.text.read(out)?;
        for &byte in &out[..length] {
            let Some(first) = self.odd_byte.take() else {
                self.odd_byte = Some(byte);
                continue;
            };
            let high = match self.mark.get_or_insert([first, byte]) {
                [0xff, 0xfe] => byte,
                [0xfe, 0xff] => first,
                _ => return Ok(length),
            };
            if (0xdc..0xe0).contains(&high) != self.is_pair_open {
                return Err(damaged());
            }
            self.is_pair_open = (0xd8..0xdc).contains(&high);
        }
        let is_utf16 = matches!(self.mark, Some([0xff, 0xfe] | [0xfe, 0xff]));
        let is_at_end = length == 0 && !out.is_empty();
        if is_utf16 && is_at_end && (self.odd_byte.is_some() || self.is_pair_open) {
            return Err(damaged());
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write};

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn read(name: &str, bytes: Vec<u8>) -> io::Result<String> {
        io::read_to_string(decode_file(Path::new(name), Cursor::new(bytes)))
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
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ];
        for bytes in saved {
            assert_eq!(read("a.GZ", packed(&bytes)).unwrap(), text);
            assert_eq!(read("a", bytes).unwrap(), text);
        }
        for short in ["", "1", "[]"] {
            assert_eq!(read("a", short.into()).unwrap(), short);
        }
    }

    #[test]
    fn a_damaged_text_in_utf16_is_refused() {
        let damaged: [&[u8]; 4] = [
            b"\xff\xfea\0x",
            b"\xff\xfea\0\0\xd8",
            b"\xff\xfe\0\xd8a\0",
            b"\xfe\xff\0a\xdc\0",
        ];
        for bytes in damaged {
            let error = read("a", bytes.to_vec()).unwrap_err();
            assert!(error.to_string().contains("UTF-16"), "{bytes:?}");
        }
        assert_eq!(read("a", b"\xff\xfe\xfd\xff".to_vec()).unwrap(), "\u{fffd}");
    }

    #[test]
    fn an_endless_text_in_utf16_is_not_read_ahead() {
        let endless = Cursor::new([0xff, 0xfe]).chain(io::repeat(0x20));
        let start = io::read_to_string(decode_text(endless).take(6));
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
}
