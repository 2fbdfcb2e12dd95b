//! The file system operations that the stores need, as traits, so that tests can inject faults.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use riftmesh_base::Millis;
use riftmesh_base::time::wall_clock;

/// Nothing is durable before it is synced: content by [`DiskFile::sync`], names by [`FileSystem::sync_directory`].
pub trait FileSystem: Debug + Send + Sync + 'static {
    fn open(&self, path: &Path, read_only: bool) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates an empty file, truncating any existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates a directory. Its parent must exist.
    fn create_directory(&self, path: &Path) -> io::Result<()>;
    /// Renames a file or directory, replacing any file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// The names in a directory, in no particular order.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    fn is_directory(&self, path: &Path) -> bool;
    fn is_file(&self, path: &Path) -> bool;
    /// Makes the names in a directory durable.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;
    /// Returns the wall-clock time at which the file was last written or touched.
    fn modified(&self, path: &Path) -> io::Result<Millis>;
    /// Sets the file's modification time to now. The change may be lost in a crash.
    fn touch(&self, path: &Path) -> io::Result<()>;
}

/// An open file, usable from many threads. It stays readable when its name is removed.
pub trait DiskFile: Debug + Send + Sync {
    fn length(&self) -> io::Result<u64>;
    /// Reads at `offset` and returns the number of bytes read, or zero at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes at `offset` and returns the number of bytes written, which may be fewer than given.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize>;
    /// Truncates the file to `len` bytes, or extends it with zeros.
    fn set_length(&self, len: u64) -> io::Result<()>;
    /// Makes the content and length durable. Do not retry after an error: the content on disk is then unknown, even if
    /// a later call succeeds.
    fn sync(&self) -> io::Result<()>;
}

impl dyn DiskFile {
    /// After an error, some bytes may have been written.
    pub fn write_all_at(&self, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.write_at(bytes, offset) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => {
                    bytes = &bytes[written..];
                    offset += written as u64;
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    /// Reads at `offset` until `buffer` is full or the file ends. Returns the number of bytes read.
    pub fn fill_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(filled)
    }
}

/// The longest wait for a free file descriptor. Running out of descriptors is usually brief and is not a disk failure.
const DESCRIPTOR_WAIT_MAX: Duration = Duration::from_secs(10);
const TRY_EVERY: Duration = Duration::from_millis(20);
/// `EMFILE`: too many open files in this process; and `ENFILE`: on this machine.
const TOO_MANY_OPEN_FILES: [i32; 2] = [24, 23];

/// Repeats `attempt` for up to `wait_max` while it fails with an error that `is_busy` accepts.
pub(crate) fn retry<T, E>(
    wait_max: Duration,
    is_busy: impl Fn(&E) -> bool,
    attempt: impl Fn() -> Result<T, E>,
) -> Result<T, E> {
    let begin = Instant::now();
    loop {
        match attempt() {
            Err(e) if is_busy(&e) && begin.elapsed() < wait_max => thread::park_timeout(TRY_EVERY),
            outcome => return outcome,
        }
    }
}

/// Retries `open` until a file descriptor is free. This is safe because an `open` that fails for lack of one has no
/// effect.
fn retry_until_descriptor_free<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let is_busy = |e: &io::Error| TOO_MANY_OPEN_FILES.map(Some).contains(&e.raw_os_error());
    retry(DESCRIPTOR_WAIT_MAX, is_busy, open)
}

static IS_THROWAWAY: AtomicBool = AtomicBool::new(false);

/// Makes every later sync of [`HostDisk`] do nothing, for a process whose files nobody opens after it has ended.
pub fn skip_syncs() {
    IS_THROWAWAY.store(true, Ordering::Relaxed);
}

fn unless_throwaway(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    match IS_THROWAWAY.load(Ordering::Relaxed) {
        true => Ok(()),
        false => sync(),
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct HostDisk;

impl FileSystem for HostDisk {
    fn open(&self, path: &Path, read_only: bool) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(!read_only);
        let file = retry_until_descriptor_free(|| options.open(path))?;
        Ok(Arc::new(file))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        let file = retry_until_descriptor_free(|| options.open(path))?;
        Ok(Arc::new(file))
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        retry_until_descriptor_free(|| fs::read_dir(path))?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn is_directory(&self, path: &Path) -> bool {
        path.is_dir()
    }

    fn is_file(&self, path: &Path) -> bool {
        path.is_file()
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        unless_throwaway(|| retry_until_descriptor_free(|| File::open(path))?.sync_all())
    }

    fn modified(&self, path: &Path) -> io::Result<Millis> {
        let modified = fs::metadata(path)?.modified()?;
        // Times before 1970 are clamped to zero.
        let since_1970 = modified.duration_since(UNIX_EPOCH);
        Ok(since_1970.unwrap_or_default().into())
    }

    fn touch(&self, path: &Path) -> io::Result<()> {
        retry_until_descriptor_free(|| File::open(path))?
            .set_modified(UNIX_EPOCH + wall_clock().duration())
    }
}

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        std::os::unix::fs::FileExt::read_at(self, buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        std::os::unix::fs::FileExt::write_at(self, bytes, offset)
    }

    fn set_length(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        unless_throwaway(|| self.sync_data())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Running out of file descriptors must not look like a disk failure, which would stop a voter.
    #[test]
    fn open_retries_when_out_of_descriptors() {
        for code in TOO_MANY_OPEN_FILES {
            let tries = Cell::new(0);
            let opened = retry_until_descriptor_free(|| {
                tries.set(tries.get() + 1);
                match tries.get() {
                    1..=3 => Err(io::Error::from_raw_os_error(code)),
                    tries => Ok(tries),
                }
            });
            assert_eq!(opened.unwrap(), 4);
        }
        let full =
            retry_until_descriptor_free(|| Err::<(), _>(io::Error::from(ErrorKind::StorageFull)));
        assert_eq!(full.unwrap_err().kind(), ErrorKind::StorageFull);
    }
}
