//! The owner's key: a node makes one at each start, and leaves it where only its own user's programs can read it.
//!
//! A key is written once its listener has the port, and is worthless when that listener ends. So an account that takes
//! the port of a stopped node learns nothing that works later. The node keeps its files locked, by which clients tell
//! them from those that a crash has left. `python/riftmesh/_owner.py` reads the same files.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use riftmesh_userio::path::if_present;
use rustix::process::geteuid;

use crate::keys::ApiKey;

/// The folder that systemd makes for the service. The group `riftmesh` may read it.
pub const SERVICE_KEYS: &str = "/run/riftmesh";
/// The variables that locate the user's own folder of keys.
pub const HOME_VARIABLES: [&str; 2] = ["XDG_STATE_HOME", "HOME"];
/// The folder in the home of the service's account, through which root gets in whatever the unit says.
const SERVICE_HOME_KEYS: &str = "/var/lib/riftmesh/.local/state/riftmesh/keys";

/// A key that was found, and the one address that it may be sent to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerKey {
    /// The address of the listener.
    pub address: SocketAddr,
    /// The key, which works until that listener ends.
    pub key: ApiKey,
}

impl OwnerKey {
    /// Returns the key of the node that listens at `host:port` on this machine, if this user may read it.
    pub fn find(address: &str) -> Option<Self> {
        let own = Some(temporary_folder()).filter(|folder| is_own(folder));
        let folders = own.into_iter().chain(home_folder());
        let services = [SERVICE_KEYS, SERVICE_HOME_KEYS].map(PathBuf::from);
        Self::find_in(&Vec::from_iter(folders.chain(services)), address)
    }

    /// Returns the link that opens the node's dashboard. A browser sends the fragment to no server.
    pub fn dashboard_link(&self) -> String {
        format!("http://{}/#key={}", self.address, self.key.to_text())
    }

    fn find_in(folders: &[PathBuf], address: &str) -> Option<Self> {
        // Another account can listen on the loopback address that the node does not use, so a name is never dialled.
        let addresses = match address.strip_prefix("localhost:") {
            Some(port) => {
                let port = port.parse().ok()?;
                vec![
                    (Ipv4Addr::LOCALHOST, port).into(),
                    (Ipv6Addr::LOCALHOST, port).into(),
                ]
            }
            None => vec![local_address(address.parse().ok()?)],
        };
        addresses.into_iter().find_map(|address| {
            let name = file_name(address);
            let key = folders.iter().find_map(|it| read_live(&it.join(&name)))?;
            Some(Self { address, key })
        })
    }
}

/// A file with a listener's key. Dropping it deletes the file.
#[derive(Debug)]
pub struct OwnerKeyFile {
    path: PathBuf,
    locked: File,
}

impl OwnerKeyFile {
    /// Writes `key` into each folder of this user, for a listener that is bound to `address`.
    ///
    /// # Errors
    /// Says what is wrong with each folder, if none could be written.
    pub fn publish(key: &ApiKey, address: SocketAddr) -> Result<Vec<Self>, String> {
        let (mut files, mut failures) = (Vec::new(), Vec::new());
        for folder in key_folders() {
            match Self::write(&folder, key, address) {
                Ok(file) => files.push(file),
                Err(error) => failures.push(format!("{}: {error}", folder.display())),
            }
        }
        if files.is_empty() {
            return Err(failures.join("; "));
        }
        Ok(files)
    }

    fn write(folder: &Path, key: &ApiKey, address: SocketAddr) -> io::Result<Self> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)?;
        if !is_own(folder) {
            return Err(io::Error::other("it is not a folder of this user"));
        }
        let path = folder.join(file_name(local_address(address)));
        if_present(fs::remove_file(&path))?;
        let mut options = File::options();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        if folder == Path::new(SERVICE_KEYS) {
            file.set_permissions(Permissions::from_mode(0o640))?;
        }
        writeln!(file, "{}", key.to_text())?;
        // Readers take the file for live on a file system without locks.
        file.lock().ok();
        Ok(Self { path, locked: file })
    }
}

impl Drop for OwnerKeyFile {
    fn drop(&mut self) {
        // A file that stays is unlocked, so nobody uses it.
        fs::remove_file(&self.path).ok();
        // A child that is between fork and exec would keep the lock.
        self.locked.unlock().ok();
    }
}

/// Returns the folders into which this user's nodes write their keys. There are several, because a home may be missing
/// or read-only, and `/var/tmp` may be cleaned or private to a service.
pub fn key_folders() -> Vec<PathBuf> {
    // Under `sudo`, HOME may be that of another user, who could not use folders that root has made there.
    let home = home_folder().filter(|folder| {
        let nearest = folder.ancestors().find_map(|it| fs::metadata(it).ok());
        nearest.is_some_and(|it| it.uid() == geteuid().as_raw() || it.mode() & 0o022 != 0)
    });
    let service = Some(PathBuf::from(SERVICE_KEYS)).filter(|folder| is_own(folder));
    let folders = [Some(temporary_folder()), home, service];
    folders.into_iter().flatten().collect()
}

/// Returns the address at which programs of this machine reach a listener that is bound to `address`.
pub fn local_address(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

fn temporary_folder() -> PathBuf {
    // TMPDIR differs between a user's shells and jobs. A task that may write to `/tmp` could make no files there if a
    // closed folder lay in it.
    format!("/var/tmp/riftmesh-keys-{}", geteuid().as_raw()).into()
}

fn home_folder() -> Option<PathBuf> {
    let values = HOME_VARIABLES.map(|name| std::env::var_os(name).map(PathBuf::from));
    let [state, home] = values.map(|path| path.filter(|it| it.is_absolute()));
    let state = state.or_else(|| Some(home?.join(".local/state")))?;
    Some(state.join("riftmesh/keys"))
}

fn is_own(folder: &Path) -> bool {
    fs::symlink_metadata(folder).is_ok_and(|it| it.is_dir() && it.uid() == geteuid().as_raw())
}

/// Machines and containers can share a home, and each has a loopback of its own. So the name also has the kernel's boot
/// and the network namespace.
fn file_name(address: SocketAddr) -> String {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let network = fs::metadata("/proc/thread-self/ns/net").map_or(0, |it| it.ino());
    let (ip, port) = (address.ip(), address.port());
    format!("{ip}-{port}-{network}-{}", boot.trim())
}

fn read_live(path: &Path) -> Option<ApiKey> {
    let mut file = File::open(path).ok()?;
    if file.try_lock_shared().is_ok() {
        return None;
    }
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "127.0.0.1:7700";

    fn written(folder: &Path, address: &str) -> (ApiKey, OwnerKeyFile) {
        let key = ApiKey::generate_for_owner();
        let file = OwnerKeyFile::write(folder, &key, address.parse().unwrap()).unwrap();
        (key, file)
    }

    #[test]
    fn a_key_goes_only_to_the_address_that_its_listener_holds() {
        let scratch = tempfile::tempdir().unwrap();
        let folders = [scratch.path().join("keys")];
        let (key, _file) = written(&folders[0], "0.0.0.0:7700");
        let address = ADDRESS.parse().unwrap();
        for typed in [ADDRESS, "localhost:7700", "0.0.0.0:7700"] {
            let key = key.clone();
            assert_eq!(
                OwnerKey::find_in(&folders, typed),
                Some(OwnerKey { address, key })
            );
        }
        for other in ["[::1]:7700", "127.0.0.1:7701", "127.0.0.2:7700", "a:7700"] {
            assert_eq!(OwnerKey::find_in(&folders, other), None, "{other}");
        }
    }

    #[test]
    fn a_file_that_a_crash_left_hides_no_live_one() {
        let scratch = tempfile::tempdir().unwrap();
        let folders = ["left", "live"].map(|name| scratch.path().join(name));
        let (_, crashed) = written(&folders[0], ADDRESS);
        crashed.locked.unlock().unwrap();
        assert_eq!(OwnerKey::find_in(&folders, ADDRESS), None);
        let (key, _file) = written(&folders[1], ADDRESS);
        assert_eq!(OwnerKey::find_in(&folders, ADDRESS).unwrap().key, key);
    }

    #[test]
    fn the_file_is_private_and_ends_with_its_listener() {
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path().join("keys");
        let (_, file) = written(&folder, ADDRESS);
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
        assert_eq!((mode(&folder), mode(&file.path)), (0o700, 0o600));
        drop(file);
        assert_eq!(fs::read_dir(folder).unwrap().count(), 0);
    }

    #[test]
    fn a_link_in_place_of_the_folder_gets_no_key() {
        let scratch = tempfile::tempdir().unwrap();
        let link = scratch.path().join("keys");
        std::os::unix::fs::symlink(scratch.path(), &link).unwrap();
        let key = ApiKey::generate_for_owner();
        assert!(OwnerKeyFile::write(&link, &key, ADDRESS.parse().unwrap()).is_err());
    }
}
