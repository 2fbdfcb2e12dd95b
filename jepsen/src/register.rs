//! The sequential model of a compare-and-set register, used to check linearizability.

use crate::linear::Sequential;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegisterOp {
    /// A read that returned this value, or `None` if the register was never written.
    Read(Option<i64>),
    Write(i64),
    /// A compare-and-set that succeeded.
    CompareAndSet {
        expected: i64,
        new: i64,
    },
    /// A compare-and-set that failed because the register did not hold this value.
    Mismatch(i64),
}

/// A register that is initially empty.
#[derive(Debug, Clone, Copy, Default)]
pub struct Register;

impl Sequential for Register {
    type State = Option<i64>;
    type Op = RegisterOp;

    fn initial(&self) -> Self::State {
        None
    }

    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State> {
        match *op {
            RegisterOp::Read(value) => (*state == value).then_some(*state),
            RegisterOp::Write(value) => Some(Some(value)),
            RegisterOp::CompareAndSet { expected, new } => {
                (*state == Some(expected)).then_some(Some(new))
            }
            RegisterOp::Mismatch(expected) => (*state != Some(expected)).then_some(*state),
        }
    }

    fn is_read_only(&self, op: &RegisterOp) -> bool {
        matches!(op, RegisterOp::Read(_) | RegisterOp::Mismatch(_))
    }
}

#[cfg(test)]
mod tests;
