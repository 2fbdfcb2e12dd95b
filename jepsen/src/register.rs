//! The sequential model of a compare-and-set register, used to check linearizability.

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

impl RegisterOp {
    /// Returns the register's value afterwards, or `None` if the observed result is impossible with the value `state`.
    pub fn step(self, state: Option<i64>) -> Option<Option<i64>> {
        match self {
            Self::Read(value) => (state == value).then_some(state),
            Self::Write(value) => Some(Some(value)),
            Self::CompareAndSet { expected, new } => (state == Some(expected)).then_some(Some(new)),
            Self::Mismatch(expected) => (state != Some(expected)).then_some(state),
        }
    }

    pub fn is_read_only(self) -> bool {
        matches!(self, Self::Read(_) | Self::Mismatch(_))
    }
}

#[cfg(test)]
mod tests;
