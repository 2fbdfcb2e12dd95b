//! Reads user-supplied text files: plain or gzipped, UTF-8 or UTF-16, with or without a byte order mark.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use flate2::read::MultiGzDecoder;
use riftmesh_base::text::{from_utf16, utf16_byte_order};

/// The maximum size of a UTF-16 file, which is decoded in memory. Larger files come from programs, which write UTF-8.
const UTF16_BYTES_MAX: u64 = 512 << 20;

/// Returns the contents of `file` as UTF-8 without a byte order mark. The format is detected from the first bytes.
///
/// # Errors
/// Fails if the file cannot be read, or is UTF-16 and invalid or too long.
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
    let (start, mut file) = peek(file)?;
    if start.starts_with(&[0xef, 0xbb, 0xbf]) {
        file.read_exact(&mut [0; 3])?;
    }
    if utf16_byte_order(&start).is_none() {
        return Ok(Box::new(BufReader::new(file)));
    }
    let mut bytes = Vec::new();
    file.take(UTF16_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(Box::new(Cursor::new(decode_utf16(&bytes)?)))
}

/// Returns up to four leading bytes, and a reader for the whole file.
fn peek<R: Read>(mut file: R) -> io::Result<(Vec<u8>, impl Read + use<R>)> {
    let mut start = Vec::new();
    file.by_ref().take(4).read_to_end(&mut start)?;
    Ok((start.clone(), Cursor::new(start).chain(file)))
}

fn decode_utf16(bytes: &[u8]) -> io::Result<String> {
    let wrong = |problem: &str| io::Error::new(ErrorKind::InvalidData, problem);
    if bytes.len() as u64 > UTF16_BYTES_MAX {
        return Err(wrong("the UTF-16 text is too long: save it as UTF-8"));
    }
    from_utf16(bytes).ok_or_else(|| wrong("invalid UTF-16 text: save it as UTF-8"))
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
    fn a_damaged_text_in_utf16_is_refused() {
        let mut bytes: Vec<u8> = "{}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        bytes.push(b'x');
        assert!(read(bytes).unwrap_err().to_string().contains("UTF-16"));
    }
}
