//! The sharing between tenants below level 9: stride scheduling, which counts granted slots and not their time.
//!
//! Each tenant has a pass that increases with every granted slot, in inverse proportion to its weight. The tenant with
//! the lowest pass is served next. An idle tenant resumes at the current minimum pass or at its own, whichever is
//! higher: it gains no credit for the pause and keeps any debt.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::bounds::TENANTS_MAX;
use crate::state::State;

/// The increase of a pass for one slot at weight 1. It is divisible by most common weights.
const STRIDE: u64 = 720_720;

/// The passes of the tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stride {
    /// The passes of tenants that have had a grant and still have unfinished jobs or a pass above `min_pass`.
    pub passes: BTreeMap<String, u64>,
    /// The minimum effective pass: the pass of the tenant that was last served in turn.
    min_pass: u64,
}

impl Stride {
    /// Returns the effective pass of `tenant`. The lowest pass is served next.
    pub fn pass(&self, tenant: &str) -> u64 {
        let own = self.passes.get(tenant).copied().unwrap_or(0);
        own.max(self.min_pass)
    }
}

impl State {
    /// Charges `tenant` for a grant of `slots`. A grant out of turn does not raise the minimum pass, so other tenants
    /// keep their lead. A guest, which holds no slot, is always out of turn.
    ///
    /// No passes are stored while only the default tenant is active.
    pub(crate) fn advance_pass(&mut self, tenant: &str, slots: u16, in_turn: bool) {
        let weight = self.tenants.share(tenant).map_or(1, |share| share.weight);
        let has_shares = !self.tenants.shares.is_empty();
        let (stride, queue) = (&mut self.tenants.stride, &self.queue);
        let owes = |(tenant, pass): (&String, &u64)| !tenant.is_empty() && *pass > stride.min_pass;
        if !has_shares && !queue.has_tenants() && !stride.passes.iter().any(owes) {
            *stride = Stride::default();
            return;
        }
        let pass = stride.pass(tenant);
        if in_turn && slots > 0 {
            stride.min_pass = pass;
        }
        let step = u64::from(slots) * STRIDE / u64::from(weight.max(1));
        let Stride { passes, min_pass } = stride;
        passes.insert(tenant.to_owned(), pass.saturating_add(step));
        let is_idle = |tenant: &str| queue.tenant_use(tenant).jobs == 0;
        passes.retain(|tenant, pass| !is_idle(tenant) || *pass > *min_pass);
        while passes.len() > TENANTS_MAX + 1 {
            let idle = passes.iter().filter(|(tenant, _)| is_idle(tenant));
            let nearest = idle.min_by_key(|(_, pass)| **pass);
            let Some((nearest, _)) = nearest else { return };
            let nearest = nearest.clone();
            passes.remove(&nearest);
        }
    }
}
