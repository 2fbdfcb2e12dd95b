//! The prerequisites of each fault.

use std::time::Duration;

use super::Fault;
use crate::cluster::Binaries;
use crate::disk;
use crate::launch_mode::LaunchMode;
use crate::tamper;

/// Returns the reason why this machine cannot inject `fault`, or `None` if it can.
pub fn missing(fault: Fault, binaries: &Binaries) -> Option<String> {
    match fault.kind() {
        Fault::SlowSync | Fault::SyncError => {
            (!tamper::is_possible()).then(|| "strace is not installed".to_owned())
        }
        Fault::ClockBase => LaunchMode::Base(Duration::ZERO).missing(),
        Fault::ClockRate | Fault::ClockJump | Fault::ClockStrobe | Fault::Expire => {
            LaunchMode::Rate(1_000).missing()
        }
        Fault::MixVersions if binaries.other.is_none() => {
            Some("no other build was given with --binary-other".to_owned())
        }
        Fault::Upgrade if binaries.old.is_none() => {
            Some("no old build was given with --binary-old".to_owned())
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
        let mut binaries = Binaries::only("tested".into());
        binaries.other = Some("second".into());
        assert_eq!(missing(Fault::KillAll, &binaries), None);
        assert_eq!(missing(Fault::MixVersions, &binaries), None);
        let why = missing(Fault::Upgrade, &binaries).unwrap();
        assert!(why.contains("--binary-old"));
        binaries.old = binaries.other.take();
        assert_eq!(missing(Fault::Upgrade, &binaries), None);
        let why = missing(Fault::MixVersions, &binaries).unwrap();
        assert!(why.contains("--binary-other"));
    }
}
