//! The cluster's epoch, which each forced recovery raises to fence off the abandoned voters.
//!
//! The abandoned voters may still form a quorum among themselves. If they came back and elected a leader with a higher
//! term, the survivors would follow it and lose their newer entries. Every request therefore carries the epoch, and
//! only a node without data may adopt another epoch.
//!
//! Two survivors can both be recovered, and one backup can be restored twice. The resulting clusters must not mix, so
//! an epoch has the number of recoveries in its high bits and a random number in its low bits. A value without high
//! bits, such as the initial 0, is read as a plain count.

use std::path::Path;

use riftmesh_storage::StorageError;

use crate::durable_value::DurableValue;

/// The number of random bits. An epoch stays exact as a JSON number for the first 8,000 recoveries.
const RANDOM_BITS: u32 = 40;
/// The exclusive limit on the number of recoveries.
const COUNT_MAX: u64 = 1 << 16;

/// Returns the epoch after a recovery from `epoch`. `random` distinguishes it from other recoveries from that epoch.
pub fn next(epoch: u64, random: u64) -> u64 {
    ((count(epoch) + 1) << RANDOM_BITS) | (random >> (u64::BITS - RANDOM_BITS))
}

/// Returns the number of recoveries that led to `epoch`.
pub fn count(epoch: u64) -> u64 {
    match epoch >> RANDOM_BITS {
        0 => epoch,
        count => count,
    }
}

/// Formats `epoch` for display, such as `0` or `1.0a2b3c4d5e`.
pub fn name(epoch: u64) -> String {
    let drawn = epoch & ((1 << RANDOM_BITS) - 1);
    match epoch >> RANDOM_BITS {
        0 => epoch.to_string(),
        count => format!("{count}.{drawn:010x}"),
    }
}

/// Returns true if `epoch` has a plausible number of recoveries.
pub(crate) fn is_possible(epoch: u64) -> bool {
    count(epoch) < COUNT_MAX
}

/// A node's epoch, stored durably next to its log. Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct Epoch(DurableValue<u64>);

impl Epoch {
    /// The epoch kept in `directory`; zero when none was written.
    pub fn open(directory: &Path) -> Result<Self, StorageError> {
        DurableValue::open(directory.join("epoch"), *b"RMep").map(Self)
    }

    pub fn get(&self) -> u64 {
        self.0.read(|epoch| *epoch)
    }

    /// Durably raises the epoch to `to`. Does nothing unless `to` is higher. A failure leaves the epoch unchanged.
    pub fn raise(&self, to: u64) -> Result<(), StorageError> {
        self.0.change(|epoch| *epoch = to.max(*epoch))
    }
}

/// Checks that a node may leave its epoch for `theirs`, which is another one. A node with data serves only its own
/// epoch. An empty node adopts a later epoch when it is added to a cluster.
pub(crate) fn may_adopt(own: u64, theirs: u64, has_data: bool) -> Result<(), String> {
    let (here, there) = (name(own), name(theirs));
    if count(own) == count(theirs) {
        Err(format!(
            "epochs {there}, of the sender, and {here}, of this node, are two recoveries of one cluster that do not know of each other: keep one, and start the nodes of the other on empty directories"
        ))
    } else if theirs < own {
        Err(format!(
            "the sender belongs to epoch {there} of this cluster, which was abandoned; this is epoch {here}: start the sender on an empty directory and add it again"
        ))
    } else if has_data {
        Err(format!(
            "this node belongs to epoch {here} of the cluster, which was abandoned for epoch {there}; start it on an empty directory and add it again"
        ))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn an_epoch_only_rises_and_survives() {
        let dir = tempfile::tempdir().unwrap();
        let epoch = Epoch::open(dir.path()).unwrap();
        assert_eq!(epoch.get(), 0);
        epoch.raise(3).unwrap();
        epoch.raise(2).unwrap();
        assert_eq!(epoch.get(), 3);
        assert_eq!(Epoch::open(dir.path()).unwrap().get(), 3);
        let file = dir.path().join("epoch");
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[10] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        assert_matches!(Epoch::open(dir.path()), Err(StorageError::Damaged { .. }));
    }

    #[test]
    fn recoveries_get_higher_and_distinct_epochs() {
        for before in [0, 3, next(0, 7), next(next(3, u64::MAX), 0)] {
            let (one, other) = (next(before, 1 << 60), next(before, u64::MAX));
            assert!(before < one && one < other, "{before}: {one} {other}");
            assert_eq!((count(one), count(other)), (count(before) + 1, count(one)));
            assert!(is_possible(one) && !is_possible(u64::MAX));
        }
        assert_eq!(name(3), "3");
        assert_eq!(name(next(3, 0x0a2b << 48)), "4.0a2b000000");
    }

    /// This includes an empty node, which has its epoch because one of the two clusters added it.
    #[test]
    fn two_recoveries_refuse_each_other() {
        let (one, other) = (next(0, 0), next(0, u64::MAX));
        for (own, theirs) in [(one, other), (other, one), (1, one), (one, 1)] {
            for has_data in [false, true] {
                let refused = may_adopt(own, theirs, has_data);
                assert_matches!(&refused, Err(why) if why.contains("two recoveries"));
            }
        }
        assert_eq!(may_adopt(other, next(one, 0), false), Ok(()));
    }

    #[test]
    fn only_an_empty_node_adopts_another_epoch() {
        assert_eq!(may_adopt(0, 2, false), Ok(()));
        assert_matches!(may_adopt(1, 2, true), Err(_));
        assert_matches!(may_adopt(2, 1, true), Err(_));
        assert_matches!(may_adopt(2, 1, false), Err(_));
    }
}
