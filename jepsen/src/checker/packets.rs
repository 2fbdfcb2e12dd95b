//! Checks behaviour when large packets are dropped.

use super::never;
use crate::history::History;
use crate::nemesis::{BLOCKED, Fault};
use crate::verdict::Finding;

/// Checks that nodes adapt to a reduced path MTU, so that large writes succeed during the fault.
pub fn long_writes_come_through(history: &History) -> Finding {
    let property = "long writes come through";
    never(history, &[Fault::Mtu], BLOCKED, property)
}
