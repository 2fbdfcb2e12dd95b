//! Writes numpy archives: a zip of plain `.npy` arrays that loads with `allow_pickle=False`, plus a manifest.
//!
//! The last member, `manifest.json`, holds the caller's description and each array's dtype, shape and CRC-32
//! (`zlib.crc32(array.tobytes())` in Python).

use std::io::{self, BufWriter, Write};

use flate2::CrcWriter;
use riftmesh_userio::output::OutputFile;
use serde::Serialize;
use zip::ZipWriter;
use zip::write::{SimpleFileOptions, StreamWriter};

pub const MANIFEST_NAME: &str = "manifest.json";

/// Returns true if a file that begins with `start` is an archive whose first array is `name`.
pub fn starts_with_array(start: &[u8], name: &str) -> bool {
    /// The offset of the name in a zip member's header.
    const NAME_AT: usize = 30;
    let first = start.get(NAME_AT..).unwrap_or_default();
    start.starts_with(b"PK\x03\x04") && first.starts_with(format!("{name}.npy").as_bytes())
}

/// A numeric type with a numpy dtype.
pub trait Element: Copy {
    const DTYPE: &'static str;

    /// Appends the value's little-endian bytes.
    fn put(self, bytes: &mut Vec<u8>);
}

macro_rules! elements {
    ($($type:ty = $name:literal),*) => {
        $(impl Element for $type {
            const DTYPE: &'static str = $name;

            fn put(self, bytes: &mut Vec<u8>) {
                bytes.extend_from_slice(&self.to_le_bytes());
            }
        })*
    };
}
elements!(f32 = "<f4", u8 = "|u1", u32 = "<u4", u64 = "<u8");

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ArraySummary {
    pub name: String,
    pub dtype: String,
    pub shape: Vec<usize>,
    /// The CRC-32 of the array's data.
    pub crc32: u32,
}

#[derive(Serialize)]
struct ArchiveManifest<'a, T> {
    #[serde(flatten)]
    description: &'a T,
    arrays: &'a [ArraySummary],
}

/// Writes an archive array by array. The file appears when it is finished; dropping the writer leaves nothing behind.
pub struct NpzWriter {
    archive: ZipWriter<StreamWriter<BufWriter<OutputFile>>>,
    arrays: Vec<ArraySummary>,
}

impl NpzWriter {
    pub fn new(file: OutputFile) -> Self {
        Self {
            archive: ZipWriter::new_stream(BufWriter::new(file)),
            arrays: Vec::new(),
        }
    }

    /// Writes the array `name`. `fill` passes the elements to its callback in row-major chunks, and their number must
    /// match `shape`.
    pub fn array<T: Element>(
        &mut self,
        name: &str,
        shape: &[usize],
        fill: impl FnOnce(&mut dyn FnMut(&[T]) -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.bytes(name, T::DTYPE, size_of::<T>(), shape, |out| {
            fill(&mut |numbers| {
                bytes.clear();
                numbers.iter().for_each(|number| number.put(&mut bytes));
                out.write_all(&bytes)
            })
        })
    }

    /// Writes the array `name` from the raw bytes that `fill` writes, whose length must match `shape`. `dtype` is a
    /// numpy type such as `<f4` or `|S12`, and `width` is the size of one element in bytes.
    pub fn bytes(
        &mut self,
        name: &str,
        dtype: &str,
        width: usize,
        shape: &[usize],
        fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let (header, size) = (
            header(dtype, shape),
            width * shape.iter().product::<usize>(),
        );
        self.start(&format!("{name}.npy"), size)?;
        self.archive.write_all(&header)?;
        let mut summed = CrcWriter::new(&mut self.archive);
        fill(&mut summed)?;
        let (crc32, length) = (summed.crc().sum(), summed.crc().amount());
        // The count of the checksum wraps at 4 GiB.
        if length != size as u32 {
            let text = format!("array {name} has {length} bytes, not the {shape:?} announced");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        self.arrays.push(ArraySummary {
            name: name.to_owned(),
            dtype: dtype.to_owned(),
            shape: shape.to_vec(),
            crc32,
        });
        Ok(())
    }

    /// Writes the manifest and completes the file. Returns the array summaries and the file size.
    pub fn finish<T: Serialize>(mut self, description: &T) -> io::Result<(Vec<ArraySummary>, u64)> {
        let arrays = &self.arrays;
        let list = serde_json::to_vec_pretty(&ArchiveManifest {
            description,
            arrays,
        })?;
        self.start(MANIFEST_NAME, list.len())?;
        self.archive.write_all(&list)?;
        let file = self.archive.finish()?.into_inner();
        let file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok((self.arrays, file.finish()?))
    }

    /// Begins a compressed member of about `size` bytes.
    fn start(&mut self, name: &str, size: usize) -> io::Result<()> {
        let options =
            SimpleFileOptions::DEFAULT.compression_method(zip::CompressionMethod::Deflated);
        let options = options
            .compression_level(Some(1))
            .large_file(size >= 1 << 31);
        Ok(self.archive.start_file(name, options)?)
    }
}

/// The header of a `.npy` array, version 1.0: magic, version, length, and a Python literal padded to a multiple of 64.
fn header(dtype: &str, shape: &[usize]) -> Vec<u8> {
    const ALIGN: usize = 64;
    const PREFIX: usize = 10;
    let sizes: Vec<String> = shape.iter().map(|size| format!("{size},")).collect();
    let literal = format!(
        "{{'descr': '{dtype}', 'fortran_order': False, 'shape': ({}), }}",
        sizes.concat()
    );
    let length = (PREFIX + literal.len() + 1).next_multiple_of(ALIGN) - PREFIX;
    let mut bytes = b"\x93NUMPY\x01\x00".to_vec();
    // A dtype and a few dimensions stay far below the 64 KiB limit of the length field.
    bytes.extend_from_slice(&(length as u16).to_le_bytes());
    bytes.extend_from_slice(literal.as_bytes());
    bytes.resize(PREFIX + length - 1, b' ');
    bytes.push(b'\n');
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The header matches `numpy.lib.format`, except for a harmless trailing comma in the shape.
    #[test]
    fn header_matches_numpy_format() {
        let bytes = header("<f4", &[3, 36, 9, 9]);
        assert_eq!(bytes.len() % 64, 0);
        assert_eq!(&bytes[..10], b"\x93NUMPY\x01\x00\x76\x00");
        let text = String::from_utf8(bytes[10..].to_vec()).unwrap();
        assert!(
            text.starts_with("{'descr': '<f4', 'fortran_order': False, 'shape': (3,36,9,9,), }")
        );
        assert!(text.ends_with('\n'));
    }
}
