//! The prerequisites of each fault.

use std::time::Duration;

use super::Fault;
use crate::disk;
use crate::launch_mode::LaunchMode;
use crate::tamper;

/// Returns the reason why this machine cannot inject `fault`, or `None` if it can. `has_other` is true if a second
/// build is available.
pub fn missing(fault: Fault, has_other: bool) -> Option<String> {
    match fault.kind() {
        Fault::SlowSync | Fault::SyncError => {
            (!tamper::is_possible()).then(|| "strace is not installed".to_owned())
        }
        Fault::ClockBase => LaunchMode::Base(Duration::ZERO).missing(),
        Fault::ClockRate | Fault::ClockJump | Fault::ClockStrobe | Fault::Expire => {
            LaunchMode::Rate(1_000).missing()
        }
        Fault::MixVersions | Fault::Upgrade => {
            (!has_other).then(|| "no other build was given with --binary-other".to_owned())
        }
        _ if fault.cuts_power() => disk::missing(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_prerequisites_are_reported() {
        assert_eq!(missing(Fault::KillAll, false), None);
        assert_eq!(missing(Fault::MixVersions, true), None);
        let why = missing(Fault::MixVersions, false).unwrap();
        assert!(why.contains("--binary-other"));
    }
}
