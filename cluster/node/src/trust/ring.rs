//! The certificate authority keys that this node holds: the signing key and, during a rotation, a second one.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ClusterId};
use riftmesh_transport::ClusterAuthority;
use riftmesh_userio::path::if_present;

/// The file in the data directory that holds the current authority after a rotation. Before that, `--credential` does.
pub const PRESENT_FILE: &str = "authority.credential";
/// The file in the data directory that holds the next authority during a rotation.
pub const NEXT_FILE: &str = "authority.next";

/// The file in the data directory that records the fingerprint of the `--credential` file that a rotation made
/// obsolete.
const OUTDATED_FILE: &str = "authority.outdated";

/// A node's key ring of certificate authorities. Clones share it.
#[derive(Clone)]
pub struct AuthorityRing(Arc<Shared>);

struct Shared {
    folder: PathBuf,
    /// The fingerprint of the authority in `--credential`.
    given: BlobHash,
    /// The signing authority, and then the others.
    keys: Mutex<Vec<Arc<ClusterAuthority>>>,
}

impl AuthorityRing {
    /// Loads the authorities in `folder` and adds `given`. Signs with `used`, the last signing authority, if it is
    /// among them. But if `given` has changed since the last rotation, for example after a missed one, signs with
    /// `given`.
    pub fn open(
        given: ClusterAuthority,
        folder: &Path,
        used: Option<BlobHash>,
    ) -> anyhow::Result<Self> {
        let (cluster, fingerprint) = (given.cluster(), given.fingerprint());
        let mut all = vec![Arc::new(given)];
        for name in [PRESENT_FILE, NEXT_FILE] {
            let path = folder.join(name);
            if path.exists() {
                all.push(Arc::new(read(&path, cluster)?));
            }
        }
        // The file does not exist before the first rotation.
        let outdated = fs::read_to_string(folder.join(OUTDATED_FILE)).ok();
        let is_new = outdated.is_some_and(|outdated| outdated != fingerprint.to_string());
        let last = all.iter().position(|it| Some(it.fingerprint()) == used);
        let present = all.remove(last.filter(|_| !is_new).unwrap_or(0));
        all.retain(|other| other.fingerprint() != present.fingerprint());
        all.dedup_by_key(|other| other.fingerprint());
        all.insert(0, present);
        Ok(Self(Arc::new(Shared {
            folder: folder.to_owned(),
            given: fingerprint,
            keys: Mutex::new(all),
        })))
    }

    pub fn present(&self) -> Arc<ClusterAuthority> {
        Arc::clone(&self.0.keys.lock()[0])
    }

    pub fn get(&self, fingerprint: BlobHash) -> Option<Arc<ClusterAuthority>> {
        let keys = self.0.keys.lock();
        let mut all = keys.iter();
        all.find(|it| it.fingerprint() == fingerprint).cloned()
    }

    /// Returns the next authority, stored on disk. Reuses an earlier one that is not yet in `trusted`, or creates one.
    pub fn next(&self, trusted: &[BlobHash]) -> anyhow::Result<Arc<ClusterAuthority>> {
        let cluster = self.present().cluster();
        let path = self.0.folder.join(NEXT_FILE);
        if path.exists() {
            let next = read(&path, cluster)?;
            let known = next.fingerprint();
            if !trusted.contains(&known) && known != self.present().fingerprint() {
                return Ok(self.get(known).unwrap_or_else(|| self.add(next)));
            }
        }
        self.keep(ClusterAuthority::create(cluster, wall_clock())?)
    }

    /// Stores the next authority's key, received from another voter, if it matches `fingerprint`.
    pub fn take(&self, pem: &str, fingerprint: BlobHash) -> anyhow::Result<Arc<ClusterAuthority>> {
        let next = ClusterAuthority::from_pem(pem).context("the next authority")?;
        anyhow::ensure!(
            next.fingerprint() == fingerprint && next.cluster() == self.present().cluster(),
            "the received authority is not the requested one"
        );
        self.keep(next)
    }

    fn keep(&self, next: ClusterAuthority) -> anyhow::Result<Arc<ClusterAuthority>> {
        next.write(&self.0.folder.join(NEXT_FILE))?;
        Ok(self.add(next))
    }

    fn add(&self, next: ClusterAuthority) -> Arc<ClusterAuthority> {
        let next = Arc::new(next);
        self.0.keys.lock().push(Arc::clone(&next));
        next
    }

    /// Makes this authority the signing one. Returns false if the node does not hold its key.
    pub fn switch(&self, fingerprint: BlobHash) -> bool {
        let mut keys = self.0.keys.lock();
        let at = keys.iter().position(|it| it.fingerprint() == fingerprint);
        at.map(|at| keys.swap(0, at)).is_some()
    }

    /// Drops all but the signing authority, after a completed or aborted rotation. Returns false if there was nothing
    /// to drop.
    pub fn settle(&self) -> anyhow::Result<bool> {
        let keys = &mut *self.0.keys.lock();
        let [present, next, outdated] =
            [PRESENT_FILE, NEXT_FILE, OUTDATED_FILE].map(|name| self.0.folder.join(name));
        if keys.len() == 1 && !next.exists() {
            return Ok(false);
        }
        let failed = |path: &Path| format!("cannot change {}", path.display());
        fs::write(&outdated, self.0.given.to_string()).with_context(|| failed(&outdated))?;
        keys[0].write(&present)?;
        if_present(fs::remove_file(&next)).with_context(|| failed(&next))?;
        keys.truncate(1);
        Ok(true)
    }
}

fn read(path: &Path, cluster: ClusterId) -> anyhow::Result<ClusterAuthority> {
    let authority = ClusterAuthority::read(path)
        .with_context(|| format!("the authority in {}", path.display()))?;
    anyhow::ensure!(
        authority.cluster() == cluster,
        "{} is the authority of cluster {}, and --credential that of {cluster}",
        path.display(),
        authority.cluster()
    );
    Ok(authority)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority() -> ClusterAuthority {
        ClusterAuthority::create(ClusterId([7; 16]), wall_clock()).unwrap()
    }

    /// A restart at any point of a rotation restores the signing authority and the next key.
    #[test]
    fn a_rotation_survives_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let given = authority();
        let old = given.fingerprint();
        let pem = given.to_pem();
        let open = |used| {
            let given = ClusterAuthority::from_pem(&pem).unwrap();
            AuthorityRing::open(given, folder.path(), used).unwrap()
        };
        let ring = open(None);
        assert_eq!(ring.present().fingerprint(), old);
        let next = ring.next(&[]).unwrap().fingerprint();
        assert_ne!(next, old);
        // A retry after a lost command reuses the same key.
        let ring = open(Some(old));
        assert_eq!(ring.present().fingerprint(), old);
        assert_eq!(ring.next(&[]).unwrap().fingerprint(), next);
        assert!(ring.switch(next));
        let ring = open(Some(next));
        assert_eq!(ring.present().fingerprint(), next);
        assert!(ring.get(old).is_some(), "tokens made before are good still");
        assert!(ring.settle().unwrap());
        assert!(!ring.settle().unwrap(), "there is nothing left to settle");
        assert!(ring.get(old).is_none());
        // The `--credential` file is obsolete from here on.
        let ring = open(Some(next));
        assert_eq!(ring.present().fingerprint(), next);
        let third = ring.next(&[next]).unwrap().fingerprint();
        assert!(![old, next].contains(&third));
        // Abort the second rotation.
        let ring = open(Some(next));
        ring.settle().unwrap();
        let ring = open(Some(next));
        assert_eq!(ring.present().fingerprint(), next);
        assert!(ring.get(third).is_none());
    }

    /// A node that missed a rotation uses a new credential file. The old file does not restore the old authority.
    #[test]
    fn new_credential_file_overrides_the_stored_authority() {
        let folder = tempfile::tempdir().unwrap();
        let (first, third) = (authority(), authority());
        let open = |given: &ClusterAuthority, used| {
            let given = ClusterAuthority::from_pem(&given.to_pem()).unwrap();
            AuthorityRing::open(given, folder.path(), used).unwrap()
        };
        let ring = open(&first, None);
        let second = ring.next(&[]).unwrap().fingerprint();
        assert!(ring.switch(second) && ring.settle().unwrap());
        let certifies = |given, used| open(given, Some(used)).present().fingerprint();
        assert_eq!(certifies(&first, second), second);
        assert_eq!(certifies(&third, second), third.fingerprint());
        assert_eq!(certifies(&third, third.fingerprint()), third.fingerprint());
    }

    #[test]
    fn received_key_must_match_the_fingerprint() {
        let folder = tempfile::tempdir().unwrap();
        let ring = AuthorityRing::open(authority(), folder.path(), None).unwrap();
        let (wanted, other) = (authority(), authority());
        assert!(ring.take(&other.to_pem(), wanted.fingerprint()).is_err());
        assert!(ring.take("nonsense", wanted.fingerprint()).is_err());
        assert!(!ring.switch(wanted.fingerprint()));
        let taken = ring.take(&wanted.to_pem(), wanted.fingerprint()).unwrap();
        assert_eq!(taken.fingerprint(), wanted.fingerprint());
    }
}
