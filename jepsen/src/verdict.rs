//! Three-valued verdicts. A run's verdict is the worst of its findings.

use std::fmt;
use std::process::ExitCode;

/// The verdict of a check, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Validity {
    /// The property held, and the run exercised it.
    Valid,
    /// Nothing was proven: the check ran out of budget, could not read its input, or saw nothing happen.
    Unknown,
    /// The property was violated.
    Invalid,
}

impl Validity {
    pub fn exit_code(self) -> ExitCode {
        match self {
            Self::Valid => ExitCode::SUCCESS,
            Self::Invalid => ExitCode::from(1),
            Self::Unknown => ExitCode::from(2),
        }
    }
}

impl fmt::Display for Validity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Valid => "valid",
            Self::Unknown => "unknown",
            Self::Invalid => "invalid",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub property: &'static str,
    pub validity: Validity,
    /// A summary of the evidence, the reason for an unknown verdict, or the violation and its position in the history.
    pub detail: String,
}

impl Finding {
    fn new(validity: Validity, property: &'static str, detail: String) -> Self {
        Self {
            property,
            validity,
            detail,
        }
    }

    pub fn valid(property: &'static str, detail: impl Into<String>) -> Self {
        Self::new(Validity::Valid, property, detail.into())
    }

    pub fn unknown(property: &'static str, detail: impl Into<String>) -> Self {
        Self::new(Validity::Unknown, property, detail.into())
    }

    pub fn invalid(property: &'static str, detail: impl Into<String>) -> Self {
        Self::new(Validity::Invalid, property, detail.into())
    }

    /// Reports a property that held. The verdict is unknown unless the run exercised it at least once.
    pub fn held(property: &'static str, exercised: usize, detail: String) -> Self {
        match exercised {
            0 => Self::unknown(property, detail),
            _ => Self::valid(property, detail),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:8} {:24} {}",
            self.validity, self.property, self.detail
        )
    }
}

/// Returns the worst verdict in `findings`, or unknown if there are none.
pub fn worst(findings: &[Finding]) -> Validity {
    findings
        .iter()
        .map(|finding| finding.validity)
        .max()
        .unwrap_or(Validity::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worst_verdict_wins() {
        let valid = Finding::valid("a", "");
        let unknown = Finding::unknown("b", "");
        let invalid = Finding::invalid("c", "");
        assert_eq!(worst(&[]), Validity::Unknown);
        assert_eq!(worst(std::slice::from_ref(&valid)), Validity::Valid);
        assert_eq!(worst(&[valid.clone(), unknown.clone()]), Validity::Unknown);
        assert_eq!(worst(&[unknown, invalid, valid]), Validity::Invalid);
    }
}
