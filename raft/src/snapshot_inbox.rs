//! Reassembles an incoming snapshot from its parts. It holds one snapshot at a time, of bounded size, and installs it
//! only when complete.
//!
//! A part may arrive twice if its ack was lost. Duplicates are ignored, and a duplicate of the last part waits for the
//! same installation. Received parts survive a broken connection, so the next attempt resumes, even from another leader
//! with the same snapshot.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::Shared;
use openraft::raft::SnapshotResponse;
use riftmesh_base::limits::SNAPSHOT_BYTES_MAX;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{BlobHash, LogIndex};
use riftmesh_transport::BoxFuture;

use crate::types::{SnapshotBytes, TypeConfig, Vote, index_of};
use crate::wire::SnapshotPart;

/// The result of an installation, shared by all requests that wait for it.
pub(crate) type Installed = Shared<Installation>;
type Installation = BoxFuture<'static, Result<SnapshotResponse<TypeConfig>, String>>;

/// The snapshot transfer in progress. There is only one leader, so a new transfer replaces the old one.
#[derive(Default)]
pub(crate) struct SnapshotInbox(Mutex<Option<Transfer>>);

struct Transfer {
    hash: BlobHash,
    total: u64,
    /// The last entry that the snapshot covers.
    last: LogIndex,
    phase: Phase,
}

enum Phase {
    Arriving(Arrived),
    /// The snapshot is being installed under the sender's vote.
    Installing(Vote, Installed),
}

/// The received prefix of a snapshot. It is hashed incrementally, because hashing a whole snapshot takes about 100 ms
/// and appends wait for the inbox lock.
#[derive(Default)]
struct Arrived {
    bytes: Vec<u8>,
    hasher: Box<blake3::Hasher>,
}

impl Arrived {
    fn hash(&self) -> BlobHash {
        BlobHash(*self.hasher.finalize().as_bytes())
    }

    /// Appends the next part and ignores duplicates. A part at offset 0 with new content restarts the transfer.
    fn join(&mut self, part: &SnapshotPart) -> Result<(), String> {
        let (here, start, end, total) =
            (self.bytes.len() as u64, part.offset, part.end(), part.total);
        if total > SNAPSHOT_BYTES_MAX as u64 {
            return Err(format!(
                "a snapshot of {total} bytes exceeds the size limit"
            ));
        }
        if end > total {
            return Err(format!("{end} bytes received for a snapshot of {total}"));
        }
        if end <= here && here < total && self.bytes[start as usize..end as usize] == *part.bytes.0
        {
            return Ok(());
        }
        if start == 0 {
            *self = Self::default();
        } else if start != here {
            return Err(format!("part at {start} does not continue {here}"));
        }
        self.bytes.extend_from_slice(&part.bytes.0);
        self.hasher.update(&part.bytes.0);
        Ok(())
    }
}

impl SnapshotInbox {
    /// Receives a part. Calls `install` once the snapshot is complete, and returns the installation for its last part.
    /// Fails if the part is out of sequence or exceeds the size limit, or if the complete snapshot has the wrong hash.
    /// The sender must then start over.
    pub fn take(
        &self,
        part: &SnapshotPart,
        install: impl FnOnce(SnapshotBytes) -> Installation,
    ) -> Result<Option<Installed>, String> {
        let mut inbox = self.0.lock();
        let transfer = inbox.take().filter(|known| known.hash == part.hash);
        let mut arrived = match transfer.map(|transfer| transfer.phase) {
            // A duplicate of a part of a snapshot whose installation is running or has succeeded.
            Some(Phase::Installing(vote, installed))
                if part.vote == vote && part.end() <= part.total && !has_failed(&installed) =>
            {
                let again = (part.end() == part.total).then(|| installed.clone());
                *inbox = Some(Transfer::of(part, Phase::Installing(vote, installed)));
                return Ok(again);
            }
            Some(Phase::Arriving(arrived)) => arrived,
            Some(Phase::Installing(..)) | None => Arrived::default(),
        };
        arrived.join(part)?;
        if (arrived.bytes.len() as u64) < part.total {
            *inbox = Some(Transfer::of(part, Phase::Arriving(arrived)));
            return Ok(None);
        }
        if arrived.hash() != part.hash {
            return Err("snapshot hash mismatch".to_owned());
        }
        let installed = install(SnapshotBytes(Arc::new(arrived.bytes))).shared();
        let phase = Phase::Installing(part.vote, installed.clone());
        *inbox = Some(Transfer::of(part, phase));
        Ok(Some(installed))
    }

    /// Returns the length and hash of the received prefix of the snapshot with hash `image`. While it is being
    /// installed for the leader of `vote`, returns the full length, so that this leader only polls for the result.
    pub fn held(&self, vote: &Vote, image: &BlobHash) -> (u64, BlobHash) {
        match &*self.0.lock() {
            Some(known) if known.hash == *image => match &known.phase {
                Phase::Arriving(arrived) => (arrived.bytes.len() as u64, arrived.hash()),
                Phase::Installing(by, installed) if by == vote && !has_failed(installed) => {
                    (known.total, known.hash)
                }
                Phase::Installing(..) => (0, BlobHash::of(&[])),
            },
            _ => (0, BlobHash::of(&[])),
        }
    }

    /// Drops a partial snapshot once the applied index has reached it through the log, because the rest will never
    /// arrive.
    pub fn drop_older(&self, applied: impl FnOnce() -> LogIndex) {
        let is_partial = |known: &Transfer| matches!(known.phase, Phase::Arriving(_));
        let mut inbox = self.0.lock();
        inbox.take_if(|known| is_partial(known) && known.last <= applied());
    }
}

impl Transfer {
    fn of(part: &SnapshotPart, phase: Phase) -> Self {
        Self {
            hash: part.hash,
            total: part.total,
            last: index_of(part.last_log_id),
            phase,
        }
    }
}

fn has_failed(installed: &Installed) -> bool {
    matches!(installed.peek(), Some(Err(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Membership, Payload};
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn part(image: &[u8], offset: usize, len: usize) -> SnapshotPart {
        SnapshotPart {
            vote: Vote::new(1, 1),
            last_log_id: None,
            membership: Membership::default(),
            total: image.len() as u64,
            hash: BlobHash::of(image),
            offset: offset as u64,
            bytes: Payload(image[offset..offset + len].into()),
        }
    }

    /// An inbox with a count of the installations it started.
    #[derive(Default)]
    struct Fixture {
        inbox: SnapshotInbox,
        begun: AtomicUsize,
    }

    impl Fixture {
        /// Receives a part. Returns the snapshot if this part started its installation, and true if it awaits an
        /// installation.
        fn take(&self, part: &SnapshotPart) -> Result<(Option<Vec<u8>>, bool), String> {
            self.take_with(part, Ok(SnapshotResponse::new(part.vote)))
        }

        fn take_with(
            &self,
            part: &SnapshotPart,
            outcome: Result<SnapshotResponse<TypeConfig>, String>,
        ) -> Result<(Option<Vec<u8>>, bool), String> {
            let mut whole = None;
            let taken = self.inbox.take(part, |image| {
                self.begun.fetch_add(1, Ordering::Relaxed);
                whole = Some(image.0.to_vec());
                std::future::ready(outcome).boxed()
            })?;
            Ok((whole, taken.map(Shared::now_or_never).is_some()))
        }
    }

    /// Consecutive parts form the snapshot, and a transfer of another snapshot replaces the previous one.
    #[test]
    fn parts_are_reassembled() {
        let (fixture, image) = (Fixture::default(), b"abcdefgh");
        assert_eq!(fixture.take(&part(b"another", 0, 3)), Ok((None, false)));
        assert_eq!(fixture.take(&part(image, 0, 3)), Ok((None, false)));
        assert_eq!(fixture.take(&part(image, 0, 5)), Ok((None, false)));
        let whole = fixture.take(&part(image, 5, 3)).unwrap();
        assert_eq!(whole, (Some(image.to_vec()), true));
        let empty = fixture.take(&part(b"", 0, 0)).unwrap();
        assert_eq!(empty, (Some(Vec::new()), true));
    }

    /// Duplicate parts are ignored however late they arrive, and a duplicate last part shares the installation.
    #[test]
    fn duplicate_parts_are_ignored() {
        let (fixture, image) = (Fixture::default(), b"abcdefgh");
        for part in [part(image, 0, 3), part(image, 3, 3)] {
            for _ in 0..3 {
                assert_eq!(fixture.take(&part), Ok((None, false)));
            }
        }
        assert_eq!(fixture.take(&part(image, 0, 3)), Ok((None, false)));
        let last = part(image, 6, 2);
        assert_eq!(fixture.take(&last), Ok((Some(image.to_vec()), true)));
        assert_eq!(fixture.take(&last), Ok((None, true)));
        assert_eq!(fixture.take(&part(image, 3, 3)), Ok((None, false)));
        assert_eq!(fixture.take(&last), Ok((None, true)));
        assert_eq!(fixture.begun.load(Ordering::Relaxed), 1);
    }

    /// A failed installation is not reused, and neither is one under another vote.
    #[test]
    fn failed_installation_is_retried() {
        let (fixture, whole) = (Fixture::default(), part(b"abcdefgh", 0, 8));
        let failed = fixture.take_with(&whole, Err("no disk".to_owned()));
        assert!(failed.unwrap().0.is_some());
        assert!(fixture.take(&whole).unwrap().0.is_some());
        let mut later = part(b"abcdefgh", 0, 8);
        later.vote = Vote::new(2, 1);
        assert!(fixture.take(&later).unwrap().0.is_some());
        assert!(fixture.take(&later).unwrap().0.is_none());
    }

    /// The inbox reports its received prefix, also during installation, but only for the same snapshot.
    #[test]
    fn received_prefix_is_reported() {
        let (fixture, image) = (Fixture::default(), b"abcdefgh");
        let held = |vote, image: &[u8]| fixture.inbox.held(&vote, &BlobHash::of(image));
        let (vote, nothing) = (Vote::new(1, 1), (0, BlobHash::of(b"")));
        assert_eq!(held(vote, image), nothing);
        fixture.take(&part(image, 0, 3)).unwrap();
        assert_eq!(held(vote, image), (3, BlobHash::of(b"abc")));
        assert_eq!(held(Vote::new(2, 2), image), (3, BlobHash::of(b"abc")));
        assert_eq!(held(vote, b"another"), nothing);
        fixture.take(&part(image, 3, 5)).unwrap();
        assert_eq!(held(vote, image), (8, BlobHash::of(image)));
        assert_eq!(held(Vote::new(2, 2), image), nothing);
    }

    #[test]
    fn obsolete_partial_snapshot_is_dropped() {
        let (fixture, image) = (Fixture::default(), b"abcdefgh");
        let mut part = part(image, 0, 3);
        part.last_log_id = Some(crate::tests::malformed_requests::id(9));
        fixture.take(&part).unwrap();
        for (applied, left) in [(8, 3), (9, 0)] {
            fixture.inbox.drop_older(|| LogIndex(applied));
            assert_eq!(fixture.inbox.held(&part.vote, &part.hash).0, left);
        }
    }

    #[test]
    fn wrong_parts_are_refused() {
        let (fixture, image) = (Fixture::default(), b"abcdefgh");
        fixture.take(&part(image, 0, 3)).unwrap();
        assert!(fixture.take(&part(image, 4, 2)).is_err());
        assert!(
            fixture.take(&part(image, 3, 2)).is_err(),
            "the transfer was dropped"
        );
        let mut long = part(image, 0, 8);
        long.total = 4;
        assert!(fixture.take(&long).is_err());
        let mut forged = part(image, 0, 8);
        forged.hash = BlobHash::of(b"other");
        assert!(fixture.take(&forged).is_err());
        let mut huge = part(image, 0, 1);
        huge.total = u64::MAX;
        assert!(fixture.take(&huge).is_err());
        let mut far = part(image, 1, 2);
        far.offset = u64::MAX;
        assert!(fixture.take(&far).is_err());
    }
}
