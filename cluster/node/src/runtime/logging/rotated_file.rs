//! A bounded sequence of text lines on disk.
//!
//! The lines are split over files, each named by the position of its first byte in the sequence, so a position stays
//! valid when the oldest file is deleted. Writes are not synced, because they would compete with the Raft log.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

use riftmesh_userio::path::if_present;

/// The place and limits of a sequence, which may have one writer and any number of readers.
#[derive(Debug, Clone)]
pub struct RotatedFile {
    pub dir: PathBuf,
    pub extension: &'static str,
    /// The size at which a file is full. It may be exceeded by one line.
    pub file_bytes: u64,
    pub files_max: usize,
}

impl RotatedFile {
    /// Appends lines that end in a newline, and deletes the oldest files.
    pub fn append(&self, mut lines: &[u8]) -> io::Result<()> {
        while !lines.is_empty() {
            let mut file = self.open_newest()?;
            let length = file.metadata()?.len();
            // A crash or a full disk may have cut the last line, which must not swallow the next one.
            let mut last = *b"\n";
            file.read_at(&mut last, length.saturating_sub(1))?;
            if last != *b"\n" {
                file.write_all(b"\n")?;
            }
            let room = self.file_bytes.saturating_sub(length) as usize;
            let end = (room.max(1)..lines.len()).find(|end| lines[end - 1] == b'\n');
            let (now, later) = lines.split_at(end.unwrap_or(lines.len()));
            file.write_all(now)?;
            lines = later;
        }
        Ok(())
    }

    /// Returns the positions that each file covers, oldest first.
    pub fn files(&self) -> io::Result<Vec<Range<u64>>> {
        let mut files = Vec::new();
        for entry in if_present(fs::read_dir(&self.dir))?.into_iter().flatten() {
            let path = entry?.path();
            if let Some(start) = path.file_stem().and_then(|it| it.to_str()?.parse().ok())
                && self.path(start) == path
                && let Some(metadata) = if_present(path.metadata())?
            {
                files.push(start..start.saturating_add(metadata.len()));
            }
        }
        files.sort_by_key(|file| file.start);
        Ok(files)
    }

    /// Reads at most `bytes_max` of a file, from the position `from`. A file that was just deleted is empty.
    pub fn read(&self, file: &Range<u64>, from: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
        let (mut bytes, from) = (Vec::new(), from.clamp(file.start, file.end));
        if let Some(mut open) = if_present(File::open(self.path(file.start)))? {
            open.seek(SeekFrom::Start(from - file.start))?;
            open.take(bytes_max.min(file.end - from))
                .read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    }

    /// Returns the lines that start within the last `bytes_max` bytes.
    pub fn last_lines(&self, bytes_max: u64) -> io::Result<Vec<String>> {
        let files = self.files()?;
        let end = files.last().map_or(0, |file| file.end);
        let from = end.saturating_sub(bytes_max);
        let mut lines = Vec::new();
        for file in files.iter().filter(|file| file.end > from) {
            let bytes = self.read(file, from, bytes_max)?;
            let text = String::from_utf8_lossy(&bytes);
            let partial = usize::from(from > file.start);
            lines.extend(text.lines().skip(partial).map(str::to_owned));
        }
        Ok(lines)
    }

    /// Shortens the newest file to `bytes`, or removes it if that is zero.
    pub fn truncate(&self, file: &Range<u64>, bytes: u64) -> io::Result<()> {
        let path = self.path(file.start);
        match bytes {
            0 => fs::remove_file(path),
            _ => File::options().write(true).open(path)?.set_len(bytes),
        }
    }

    fn open_newest(&self) -> io::Result<File> {
        // Do not create parents: a data directory that was deleted must stay so.
        if !self.dir.is_dir() {
            fs::create_dir(&self.dir)?;
        }
        let files = self.files()?;
        let Range { mut start, end } = files.last().cloned().unwrap_or(0..0);
        if end - start >= self.file_bytes {
            start = end;
            for old in files.iter().rev().skip(self.files_max - 1) {
                if_present(fs::remove_file(self.path(old.start)))?;
            }
        }
        let mut options = File::options();
        options.read(true).append(true).create(true).mode(0o600);
        options.open(self.path(start))
    }

    fn path(&self, start: u64) -> PathBuf {
        self.dir.join(format!("{start:016}.{}", self.extension))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small(folder: &tempfile::TempDir) -> RotatedFile {
        RotatedFile {
            dir: folder.path().join("lines"),
            extension: "log",
            file_bytes: 10,
            files_max: 2,
        }
    }

    #[test]
    fn one_large_write_stays_within_the_bound() {
        let folder = tempfile::tempdir().unwrap();
        let file = small(&folder);
        assert!(file.last_lines(100).unwrap().is_empty());
        let lines: Vec<_> = (100..200).map(|number| format!("{number}\n")).collect();
        file.append(lines.concat().as_bytes()).unwrap();
        fs::write(file.dir.join("7.txt"), "not ours\n").unwrap();
        assert_eq!(file.files().unwrap(), [384..396, 396..400]);
        assert_eq!(file.last_lines(100).unwrap(), ["196", "197", "198", "199"]);
        assert_eq!(file.last_lines(10).unwrap(), ["198", "199"]);
    }

    #[test]
    fn cut_line_does_not_swallow_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let file = small(&folder);
        file.append(b"cu").unwrap();
        file.append(b"whole\n").unwrap();
        assert_eq!(file.last_lines(100).unwrap(), ["cu", "whole"]);
    }
}
