//! The kinds of fault, with their names and groups.

use std::fmt;

use anyhow::ensure;
use clap::ValueEnum;

/// A kind of fault. `riftmesh-jepsen list` prints the comments. A killed node is restarted a few seconds later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub enum Fault {
    /// kill -9 of the leader
    KillLeader,
    /// kill -9 of another voter
    KillFollower,
    /// kill -9 of a worker
    KillWorker,
    /// kill -9 of a majority of the voters
    KillQuorum,
    /// kill -9 of every node
    KillAll,
    /// SIGSTOP of any node for 1 to 30 s
    Pause,
    /// SIGSTOP of the leader for 1 to 30 s
    PauseLeader,
    /// SIGSTOP of a worker past its lease
    PauseWorker,
    /// A node gets a tenth of the processor
    Starve,
    /// The voters are partitioned into two halves
    Halves,
    /// The leader is cut off
    IsolateLeader,
    /// Two halves, and one voter connected to both
    Bridge,
    /// A majority hears the leader through one voter only; 5 voters or more
    SingleLink,
    /// The leader's outgoing or incoming frames are dropped
    OneWay,
    /// Every voter reaches a different majority; 5 voters or more
    Ring,
    /// A voter's link goes down and up
    Flapping,
    /// 5 to 30 % of the frames are lost
    Loss,
    /// Frames are delayed by 20 to 150 ms, with jitter
    Delay,
    /// 10 to 40 % of the frames are duplicated
    Duplicate,
    /// 10 to 40 % of the frames are reordered
    Reorder,
    /// 1 to 10 % of the frames have a flipped bit
    Corrupt,
    /// Links pass 32 to 256 KiB/s
    Rate,
    /// Packets longer than 1,240 to 1,400 bytes are dropped during large writes
    Mtu,
    /// A voter's disk is full
    DiskFull,
    /// A voter loses power and some unsynced data; needs /dev/fuse
    PowerCut,
    /// The same for all voters at once
    PowerCutAll,
    /// The leader dies while the others' syncs block, then they lose power
    HeldVotes,
    /// A voter's disk loses data that it reported as synced; needs /dev/fuse
    LyingSync,
    /// Bits flip on a stopped voter's disk, which is then replaced; needs /dev/fuse
    BitFlip,
    /// A voter's syncs take 50 to 600 ms; needs strace
    SlowSync,
    /// A voter's syncs fail; needs strace
    SyncError,
    /// A voter restarts with its monotonic clock days ahead
    ClockBase,
    /// A voter's clocks run 5 to 30 % fast or slow; needs libfaketime
    ClockRate,
    /// A voter's wall clock jumps by up to two days; needs libfaketime
    ClockJump,
    /// A voter's wall clock jumps back and forth; needs libfaketime
    ClockStrobe,
    /// A voter's certificate has expired; needs libfaketime
    Expire,
    /// A worker's certificate is revoked, and a new node replaces it
    Revoke,
    /// A voter runs another build for a while; needs --binary-other
    MixVersions,
    /// The cluster starts on an older build and is upgraded, once and first; needs --binary-old
    Upgrade,
    /// `riftmesh rollout` restarts every node
    Rollout,
    /// A worker is drained for a while
    Drain,
    /// SIGSTOP of a job's process, which its worker has to end
    HangJob,
    /// A worker can open no file and start no process
    NoFiles,
    /// A voter restarts with an empty disk
    Wipe,
    /// A worker is killed, and a new one starts on an empty disk
    WipeWorker,
    /// A voter's directory is copied, both run, and a partition separates them
    Copy,
    /// The leader gets a tenth of the processor
    StarveLeader,
    /// The leader's syncs take 50 to 600 ms; needs strace
    SlowSyncLeader,
    /// The leader's syncs fail; needs strace
    SyncErrorLeader,
    /// clock-base of the leader
    ClockBaseLeader,
    /// clock-rate of the leader; needs libfaketime
    ClockRateLeader,
    /// clock-jump of the leader; needs libfaketime
    ClockJumpLeader,
    /// clock-strobe of the leader; needs libfaketime
    ClockStrobeLeader,
    /// The leader's disk is full
    DiskFullLeader,
    /// power-cut of the leader; needs /dev/fuse
    PowerCutLeader,
    /// The leader restarts with an empty disk
    WipeLeader,
}

impl Fault {
    /// Parses comma-separated fault and group names. `all` selects every fault.
    pub fn parse_list(text: &str) -> anyhow::Result<Vec<Self>> {
        let mut faults = Vec::new();
        for name in text.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let is_meant =
                |fault: &Self| [&fault.to_string(), fault.group(), "all"].contains(&name);
            let before = faults.len();
            faults.extend(Self::all().filter(is_meant));
            ensure!(
                faults.len() > before,
                "`{name}` is not a fault or group; `riftmesh-jepsen list` shows both"
            );
        }
        faults.sort_unstable();
        faults.dedup();
        Ok(faults)
    }

    pub fn all() -> impl Iterator<Item = Self> {
        Self::value_variants().iter().copied()
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::from_str(name, false).ok()
    }

    pub fn group(self) -> &'static str {
        match self {
            Self::KillLeader
            | Self::KillFollower
            | Self::KillWorker
            | Self::KillQuorum
            | Self::KillAll
            | Self::Pause
            | Self::PauseLeader
            | Self::Starve => "process",
            Self::PauseWorker => "long",
            Self::Halves
            | Self::IsolateLeader
            | Self::Bridge
            | Self::SingleLink
            | Self::OneWay
            | Self::Ring
            | Self::Flapping => "network",
            Self::Loss
            | Self::Delay
            | Self::Duplicate
            | Self::Reorder
            | Self::Corrupt
            | Self::Rate
            | Self::Mtu => "frames",
            Self::DiskFull => "disk",
            Self::PowerCut | Self::PowerCutAll | Self::HeldVotes => "power",
            Self::LyingSync | Self::BitFlip => "decay",
            Self::SlowSync | Self::SyncError => "sync",
            Self::ClockBase | Self::ClockRate | Self::ClockJump | Self::ClockStrobe => "clock",
            Self::Expire | Self::Revoke => "trust",
            Self::MixVersions => "version",
            Self::Upgrade => "release",
            Self::Rollout => "updates",
            Self::Drain => "roster",
            Self::HangJob | Self::NoFiles => "jobs",
            Self::Wipe => "replace",
            Self::WipeWorker => "rentals",
            Self::Copy => "copies",
            Self::StarveLeader
            | Self::SlowSyncLeader
            | Self::SyncErrorLeader
            | Self::ClockBaseLeader
            | Self::ClockRateLeader
            | Self::ClockJumpLeader
            | Self::ClockStrobeLeader => "leader",
            Self::DiskFullLeader | Self::PowerCutLeader | Self::WipeLeader => "leader-disk",
        }
    }

    /// Maps a leader variant to the fault that targets any voter. Returns other faults unchanged.
    pub fn kind(self) -> Self {
        match self {
            Self::StarveLeader => Self::Starve,
            Self::DiskFullLeader => Self::DiskFull,
            Self::PowerCutLeader => Self::PowerCut,
            Self::SlowSyncLeader => Self::SlowSync,
            Self::SyncErrorLeader => Self::SyncError,
            Self::ClockBaseLeader => Self::ClockBase,
            Self::ClockRateLeader => Self::ClockRate,
            Self::ClockJumpLeader => Self::ClockJump,
            Self::ClockStrobeLeader => Self::ClockStrobe,
            Self::WipeLeader => Self::Wipe,
            other => other,
        }
    }

    /// True for the leader variant of a fault that can target any voter.
    pub fn hits_leader(self) -> bool {
        self.kind() != self
    }

    /// True if a majority of the voters stays alive and connected, so that writes must continue.
    pub fn leaves_majority(self) -> bool {
        !matches!(
            self,
            Self::KillQuorum
                | Self::KillAll
                | Self::PowerCutAll
                | Self::HeldVotes
                | Self::Ring
                | Self::Loss
                | Self::Delay
                | Self::Duplicate
                | Self::Reorder
                | Self::Corrupt
                | Self::Rate
                | Self::Mtu
        )
    }

    /// True if the fault may destroy a voter's disk, so that the voter must be replaced.
    pub fn replaces(self) -> bool {
        matches!(self.kind(), Self::Wipe | Self::LyingSync | Self::BitFlip)
    }

    /// True if the fault needs disks that support power cuts.
    pub fn cuts_power(self) -> bool {
        matches!(
            self.kind(),
            Self::PowerCut | Self::PowerCutAll | Self::HeldVotes | Self::LyingSync | Self::BitFlip
        )
    }

    /// True if the fault splits the voters into groups, so that removing one voter may leave no group with a majority.
    pub fn splits(self) -> bool {
        matches!(self, Self::Halves | Self::Bridge)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        f.pad(value.get_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for fault in Fault::all() {
            assert_eq!(Fault::parse_list(&fault.to_string()).unwrap(), [fault]);
        }
        assert!(Fault::all().eq(Fault::parse_list("all").unwrap()));
        assert_eq!(Fault::parse_list("loss, frames").unwrap().len(), 7);
        let error = Fault::parse_list("kill-leader,quake").unwrap_err();
        assert!(error.to_string().starts_with("`quake` is not a fault"));
    }
}
