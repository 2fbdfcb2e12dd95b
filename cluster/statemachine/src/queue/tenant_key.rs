//! A tenant's name as the key of a map.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

/// A name that sorts like a `String`, but is compared without `memcmp`. Comparing the default tenant's empty name with
/// glibc's AVX-512 version stands out in the profile of a busy queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct TenantKey(String);

impl TenantKey {
    pub fn new(name: &str) -> Self {
        Self(name.to_owned())
    }
}

impl Ord for TenantKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.bytes().cmp(other.bytes())
    }
}

impl PartialOrd for TenantKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Deref for TenantKey {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for TenantKey {
    fn borrow(&self) -> &str {
        self
    }
}
