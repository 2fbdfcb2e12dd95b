//! Tables that copies of the state share until one of them writes.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// A value that is copied at its first write after a clone. A table that most entries write also keeps its large maps
/// in `imbl`'s, so that this copy is small.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Shared<T>(Arc<T>);

impl<T> From<T> for Shared<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

/// Changes every value of a map, which has no `values_mut`.
pub(crate) fn change_values<K: Ord + Clone, V: Clone>(
    map: &mut OrdMap<K, V>,
    change: impl Fn(&mut V),
) {
    let pairs = std::mem::take(map).into_iter().map(|(key, mut value)| {
        change(&mut value);
        (key, value)
    });
    *map = pairs.collect();
}
