//! The room that arrays take in the state.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::ArrayRun;
use crate::bounds::UNPAGED_BYTES_MIN;

/// The sums of the arrays' estimated sizes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArrayBytes {
    pub total: u64,
    /// The part that is sure to move to files. Small results stay, so waiting for them would not help.
    pub pageable: u64,
    tenants: OrdMap<String, u64>,
}

impl ArrayBytes {
    pub fn of(&self, tenant: &str) -> u64 {
        self.tenants.get(tenant).copied().unwrap_or(0)
    }

    pub fn add(&mut self, tenant: &str, run: &ArrayRun) {
        self.change(tenant, run, u64::saturating_add);
    }

    pub fn remove(&mut self, tenant: &str, run: &ArrayRun) {
        self.change(tenant, run, u64::saturating_sub);
    }

    fn change(&mut self, tenant: &str, run: &ArrayRun, by: fn(u64, u64) -> u64) {
        self.total = by(self.total, run.bytes());
        self.pageable = by(
            self.pageable,
            run.unpaged_bytes.saturating_sub(UNPAGED_BYTES_MIN),
        );
        match by(self.of(tenant), run.bytes()) {
            0 => self.tenants.remove(tenant),
            bytes => self.tenants.insert(tenant.to_owned(), bytes),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_results_count_for_their_tenant_but_hold_no_array_back() {
        let (mut bytes, mut run) = (ArrayBytes::default(), ArrayRun::default());
        run.unpaged_bytes = UNPAGED_BYTES_MIN;
        bytes.add("a", &run);
        let before = bytes.clone();
        run.unpaged_bytes += 5;
        bytes.add("b", &run);
        assert_eq!((bytes.of("a"), bytes.pageable), (UNPAGED_BYTES_MIN, 5));
        bytes.remove("b", &run);
        assert_eq!(bytes, before);
    }
}
