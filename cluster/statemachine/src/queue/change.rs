//! An index describes a record once, for both entering it and taking it out, so that the two cannot disagree.

use imbl::{OrdMap, OrdSet};

/// The direction in which an index is updated. No update leaves an empty entry, so equal tables have equal indexes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Change {
    Add,
    Remove,
}

impl Change {
    pub fn sum(self, sum: &mut u64, amount: u64) {
        debug_assert!(matches!(self, Self::Add) || *sum >= amount);
        *sum = match self {
            Self::Add => sum.saturating_add(amount),
            Self::Remove => sum.saturating_sub(amount),
        };
    }

    pub fn member<V: Ord + Clone>(self, set: &mut OrdSet<V>, member: V) {
        match self {
            Self::Add => set.insert(member),
            Self::Remove => set.remove(&member),
        };
    }

    pub fn entry<K: Ord + Clone, V: Clone>(self, map: &mut OrdMap<K, V>, key: K, value: V) {
        match self {
            Self::Add => map.insert(key, value),
            Self::Remove => map.remove(&key),
        };
    }

    pub fn sum_at<K: Ord + Clone>(self, sums: &mut OrdMap<K, u64>, key: &K, amount: u64) {
        edit(sums, key, |sum| {
            self.sum(sum, amount);
            *sum > 0
        });
    }

    pub fn member_at<K: Ord + Clone, V: Ord + Clone>(
        self,
        sets: &mut OrdMap<K, OrdSet<V>>,
        key: &K,
        member: V,
    ) {
        edit(sets, key, |set| {
            self.member(set, member);
            !set.is_empty()
        });
    }
}

/// Changes the value of `key`, which starts as the default, and keeps it if `change` returns true.
pub(crate) fn edit<K: Ord + Clone, V: Clone + Default>(
    map: &mut OrdMap<K, V>,
    key: &K,
    change: impl FnOnce(&mut V) -> bool,
) {
    // `OrdMap::entry` would search twice for a known key.
    let stays = match map.get_mut(key) {
        Some(value) => change(value),
        None => change(map.entry(key.clone()).or_default()),
    };
    if !stays {
        map.remove(key);
    }
}
