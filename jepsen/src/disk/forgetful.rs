//! A disk that simulates power cuts, implemented as a FUSE file system served by this process.

use std::ffi::CString;
use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use rand::rngs::StdRng;
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::time::{ClockId, clock_gettime};

use super::fuse::{DiskRequest, MESSAGE_BYTES_MAX, Verb, answer};
use super::volume::{SectorLoss, Volume};

const DEVICE: &str = "/dev/fuse";

/// The disk's handling of fsync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Honest,
    /// Blocks until the power is cut, so that the latest writes are never reported as durable.
    Holds,
    /// Reports success without persisting anything.
    Lies,
    /// The power is off: everything fails.
    Off,
}

struct State {
    volume: Volume,
    mode: Mode,
    /// The request ids of blocked fsyncs.
    held: Vec<u64>,
    /// The number of fsyncs that reported success while data stayed unsynced.
    lies: usize,
}

struct Shared {
    connection: File,
    state: Mutex<State>,
    changed: Condvar,
    at: PathBuf,
}

/// A mounted disk that loses unsynced data in a simulated power cut. Dropping the last handle unmounts it.
#[derive(Clone)]
pub struct ForgetfulDisk(Arc<Mounted>);

struct Mounted(Arc<Shared>);

impl std::fmt::Debug for ForgetfulDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ForgetfulDisk({})", self.0.0.at.display())
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PowerCut {
    /// The number of sectors that were written but not synced.
    pub unsynced: usize,
    /// The number of unsynced sectors that reverted to their old contents.
    pub lost: usize,
    /// The number of fsyncs that falsely reported success.
    pub lies: usize,
}

/// Returns the reason why FUSE is unavailable, if it is.
pub fn missing() -> Option<String> {
    let opened = OpenOptions::new().read(true).write(true).open(DEVICE);
    opened.err().map(|error| format!("{DEVICE}: {error}"))
}

impl ForgetfulDisk {
    /// Mounts the disk on the existing folder `at`. Needs root and FUSE.
    pub fn mount(at: &Path, volume: Volume) -> anyhow::Result<Self> {
        let connection = OpenOptions::new().read(true).write(true).open(DEVICE);
        let connection = connection.context(DEVICE)?;
        let options = format!(
            "fd={},rootmode=40000,user_id=0,group_id=0,allow_other",
            connection.as_raw_fd()
        );
        let options = CString::new(options)?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        mount("riftmesh-jepsen", at, "fuse", flags, Some(&*options))
            .with_context(|| format!("cannot mount a disk at {}", at.display()))?;
        let shared = Arc::new(Shared {
            connection,
            state: Mutex::new(State {
                volume,
                mode: Mode::Honest,
                held: Vec::new(),
                lies: 0,
            }),
            changed: Condvar::new(),
            at: at.to_owned(),
        });
        let server = Arc::clone(&shared);
        // The thread exits on unmount and needs no join.
        std::thread::Builder::new()
            .name("disk".to_owned())
            .spawn(move || server.serve())?;
        Ok(Self(Arc::new(Mounted(shared))))
    }

    /// Returns a copy of the current contents, on which a power cut can be simulated while the disk stays in use.
    pub fn copy(&self) -> Volume {
        self.0.0.lock().volume.clone()
    }

    /// Blocks all fsyncs until the power is cut. Returns true once an fsync is blocked, or false after `time`.
    pub fn hold_syncs(&self, time: Duration) -> bool {
        let shared = &self.0.0;
        let mut state = shared.lock();
        state.mode = Mode::Holds;
        let is_idle = |state: &mut State| state.held.is_empty();
        let waiting = shared.changed.wait_timeout_while(state, time, is_idle);
        let (state, _) = waiting.unwrap_or_else(PoisonError::into_inner);
        !state.held.is_empty()
    }

    /// Makes later fsyncs report success without persisting anything.
    pub fn lie(&self) {
        let mut state = self.0.0.lock();
        state.mode = Mode::Lies;
        state.lies = 0;
    }

    /// Cuts the power; I/O fails until it is restored. Pause the disk's process before this call and kill it
    /// afterwards.
    pub fn cut_power(&self, loss: SectorLoss, rng: &mut StdRng) -> PowerCut {
        let shared = &self.0.0;
        let mut state = shared.lock();
        let unsynced = state.volume.unsynced();
        let lost = state.volume.lose_power(loss, rng);
        state.mode = Mode::Off;
        for number in std::mem::take(&mut state.held) {
            shared.respond(number, Err(Errno::IO));
        }
        PowerCut {
            unsynced,
            lost,
            lies: std::mem::take(&mut state.lies),
        }
    }

    pub fn restore_power(&self) {
        self.0.0.lock().mode = Mode::Honest;
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // Inside a sandbox, the kernel removes the mount on exit anyway.
        if let Err(error) = unmount(&self.0.at, UnmountFlags::DETACH) {
            tracing::warn!(%error, disk = %self.0.at.display(), "failed to unmount the disk");
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self) {
        let mut buffer = vec![0; MESSAGE_BYTES_MAX];
        loop {
            let length = match (&self.connection).read(&mut buffer) {
                Ok(length) => length,
                Err(error) => match Errno::from_io_error(&error) {
                    // The request was interrupted before it was read.
                    Some(Errno::NOENT | Errno::INTR | Errno::AGAIN) => continue,
                    _ => return,
                },
            };
            if let Ok(request) = DiskRequest::read(&buffer[..length]) {
                self.serve_one(&request);
            }
        }
    }

    fn serve_one(&self, request: &DiskRequest<'_>) {
        let time = u64::try_from(clock_gettime(ClockId::Realtime).tv_sec).unwrap_or(0);
        let mut state = self.lock();
        let outcome = match (request.verb, state.mode) {
            (Verb::SYNC, Mode::Holds) => {
                state.held.push(request.number);
                self.changed.notify_all();
                return;
            }
            (Verb::SYNC, Mode::Lies) => {
                state.lies += usize::from(state.volume.unsynced() > 0);
                Ok(Vec::new())
            }
            (Verb::WRITE | Verb::SYNC | Verb::CREATE | Verb::READ, Mode::Off)
            | (Verb::RENAME | Verb::UNLINK | Verb::SET_ATTRIBUTES | Verb::ALLOCATE, Mode::Off) => {
                Err(Errno::IO)
            }
            _ => request.execute(&mut state.volume, time),
        };
        drop(state);
        if !request.verb.is_silent() {
            self.respond(request.number, outcome);
        }
    }

    fn respond(&self, number: u64, outcome: Result<Vec<u8>, Errno>) {
        // The write fails if the requesting process has been killed.
        if let Err(error) = (&self.connection).write(&answer(number, outcome)) {
            tracing::debug!(%error, "failed to send a FUSE response");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;
    use std::os::unix::fs::FileExt as _;

    fn disk(at: &Path) -> ForgetfulDisk {
        ForgetfulDisk::mount(at, Volume::new(16 << 20)).unwrap()
    }

    #[test]
    #[ignore = "needs root and /dev/fuse"]
    fn a_power_cut_keeps_what_was_synced() {
        let folder = tempfile::tempdir().unwrap();
        let disk = disk(folder.path());
        let (rng, path) = (&mut StdRng::seed_from_u64(1), folder.path().join("log"));
        let file = File::create(&path).unwrap();
        file.write_all_at(&[1; 100_000], 0).unwrap();
        file.sync_data().unwrap();
        file.write_all_at(&[2; 100_000], 50_000).unwrap();
        assert_eq!(std::fs::read(&path).unwrap()[99_999], 2);
        let cut = disk.cut_power(SectorLoss::All, rng);
        assert_eq!((cut.lost, cut.lies), (cut.unsynced, 0));
        assert!(cut.lost >= 100_000 / 512);
        assert!(file.write_all_at(b"x", 0).is_err() && file.sync_data().is_err());
        drop(file);
        disk.restore_power();
        assert_eq!(std::fs::read(&path).unwrap(), [1; 100_000]);
    }

    /// A blocked fsync fails when the power is cut. Data whose fsync was faked is lost.
    #[test]
    #[ignore = "needs root and /dev/fuse"]
    fn syncs_can_be_blocked_or_faked() {
        let folder = tempfile::tempdir().unwrap();
        let disk = disk(folder.path());
        let (rng, path) = (&mut StdRng::seed_from_u64(1), folder.path().join("log"));
        let file = File::create(&path).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for count in 0_u64.. {
                    let written = file.write_all_at(&count.to_be_bytes(), 0);
                    if written.and_then(|()| file.sync_data()).is_err() {
                        break;
                    }
                }
            });
            assert!(disk.hold_syncs(Duration::from_secs(60)));
            assert_eq!(disk.cut_power(SectorLoss::All, rng).lost, 1);
        });
        disk.restore_power();
        disk.lie();
        file.write_all_at(b"lied", 0).unwrap();
        file.sync_data().unwrap();
        let cut = disk.cut_power(SectorLoss::All, rng);
        assert_eq!((cut.lost, cut.lies), (1, 1));
    }

    #[test]
    #[ignore = "needs root and /dev/fuse"]
    fn directory_operations_work() {
        let folder = tempfile::tempdir().unwrap();
        let _disk = disk(folder.path());
        let at = |name: &str| folder.path().join(name);
        std::fs::create_dir_all(at("a/b")).unwrap();
        for number in 0..500 {
            std::fs::write(at(&format!("a/b/{number}")), number.to_string()).unwrap();
        }
        std::fs::rename(at("a/b/7"), at("a/8")).unwrap();
        assert_eq!(std::fs::read_to_string(at("a/8")).unwrap(), "7");
        assert_eq!(std::fs::read_dir(at("a/b")).unwrap().count(), 499);
        std::fs::remove_dir_all(at("a")).unwrap();
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        let full = std::fs::write(at("full"), vec![0; 17 << 20]).unwrap_err();
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    }
}
