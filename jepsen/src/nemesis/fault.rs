//! The kinds of fault, with their names and groups.

use std::fmt;

use anyhow::bail;

/// A kind of fault. [`FAULTS`] describes each one. A killed node is restarted a few seconds later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    KillLeader,
    KillFollower,
    KillWorker,
    KillQuorum,
    KillAll,
    Pause,
    PauseLeader,
    PauseWorker,
    Starve,
    Halves,
    IsolateLeader,
    Bridge,
    /// The leader reaches only one voter, which belongs to a majority without the leader. Another voter is isolated.
    SingleLink,
    OneWay,
    Ring,
    Flapping,
    Loss,
    Delay,
    Duplicate,
    Reorder,
    Corrupt,
    Rate,
    Mtu,
    DiskFull,
    /// A voter loses power during an fsync.
    PowerCut,
    PowerCutAll,
    HeldVotes,
    LyingSync,
    BitFlip,
    SlowSync,
    SyncError,
    /// A voter is restarted with offset monotonic and boot clocks, and later with normal clocks.
    ClockBase,
    /// A voter is restarted with clocks that run fast or slow.
    ClockRate,
    ClockJump,
    ClockStrobe,
    /// A voter is restarted with a clock so far behind that its certificate has expired for all other nodes.
    Expire,
    Revoke,
    MixVersions,
    Upgrade,
    Rollout,
    /// A worker is drained with a deadline of up to two seconds, and later undrained.
    Drain,
    HangJob,
    NoFiles,
    Wipe,
    WipeWorker,
    Copy,
    StarveLeader,
    SlowSyncLeader,
    SyncErrorLeader,
    ClockBaseLeader,
    ClockRateLeader,
    ClockJumpLeader,
    ClockStrobeLeader,
    DiskFullLeader,
    PowerCutLeader,
    WipeLeader,
}

/// Every fault with its name, group and description.
pub const FAULTS: &[(Fault, &str, &str, &str)] = &[
    (
        Fault::KillLeader,
        "kill-leader",
        "process",
        "kill -9 of the leader",
    ),
    (
        Fault::KillFollower,
        "kill-follower",
        "process",
        "kill -9 of another voter",
    ),
    (
        Fault::KillWorker,
        "kill-worker",
        "process",
        "kill -9 of a worker",
    ),
    (
        Fault::KillQuorum,
        "kill-quorum",
        "process",
        "kill -9 of a majority of the voters",
    ),
    (
        Fault::KillAll,
        "kill-all",
        "process",
        "kill -9 of every node",
    ),
    (
        Fault::Pause,
        "pause",
        "process",
        "SIGSTOP of any node for 1 to 30 s",
    ),
    (
        Fault::PauseLeader,
        "pause-leader",
        "process",
        "SIGSTOP of the leader for 1 to 30 s",
    ),
    (
        Fault::PauseWorker,
        "pause-worker",
        "long",
        "SIGSTOP of a worker past its lease",
    ),
    (
        Fault::Starve,
        "starve",
        "process",
        "a node gets a tenth of the processor",
    ),
    (
        Fault::Halves,
        "halves",
        "network",
        "the voters are partitioned into two halves",
    ),
    (
        Fault::IsolateLeader,
        "isolate-leader",
        "network",
        "the leader is cut off",
    ),
    (
        Fault::Bridge,
        "bridge",
        "network",
        "two halves, and one voter connected to both",
    ),
    (
        Fault::SingleLink,
        "single-link",
        "network",
        "a majority hears the leader through one voter only; 5 voters or more",
    ),
    (
        Fault::OneWay,
        "one-way",
        "network",
        "the leader's outgoing or incoming frames are dropped",
    ),
    (
        Fault::Ring,
        "ring",
        "network",
        "every voter reaches a different majority; 5 voters or more",
    ),
    (
        Fault::Flapping,
        "flapping",
        "network",
        "a voter's link goes down and up",
    ),
    (
        Fault::Loss,
        "loss",
        "frames",
        "5 to 30 % of the frames are lost",
    ),
    (
        Fault::Delay,
        "delay",
        "frames",
        "frames are delayed by 20 to 150 ms, with jitter",
    ),
    (
        Fault::Duplicate,
        "duplicate",
        "frames",
        "10 to 40 % of the frames are duplicated",
    ),
    (
        Fault::Reorder,
        "reorder",
        "frames",
        "10 to 40 % of the frames are reordered",
    ),
    (
        Fault::Corrupt,
        "corrupt",
        "frames",
        "1 to 10 % of the frames have a flipped bit",
    ),
    (Fault::Rate, "rate", "frames", "links pass 32 to 256 KiB/s"),
    (
        Fault::Mtu,
        "mtu",
        "frames",
        "packets longer than 1,240 to 1,400 bytes are dropped during large writes",
    ),
    (
        Fault::DiskFull,
        "disk-full",
        "disk",
        "a voter's disk is full",
    ),
    (
        Fault::PowerCut,
        "power-cut",
        "power",
        "a voter loses power and some unsynced data; needs /dev/fuse",
    ),
    (
        Fault::PowerCutAll,
        "power-cut-all",
        "power",
        "the same for all voters at once",
    ),
    (
        Fault::HeldVotes,
        "held-votes",
        "power",
        "the leader dies while the others' syncs block, then they lose power",
    ),
    (
        Fault::LyingSync,
        "lying-sync",
        "decay",
        "a voter's disk loses data that it reported as synced; needs /dev/fuse",
    ),
    (
        Fault::BitFlip,
        "bit-flip",
        "decay",
        "bits flip on a stopped voter's disk, which is then replaced; needs /dev/fuse",
    ),
    (
        Fault::SlowSync,
        "slow-sync",
        "sync",
        "a voter's syncs take 50 to 600 ms; needs strace",
    ),
    (
        Fault::SyncError,
        "sync-error",
        "sync",
        "a voter's syncs fail; needs strace",
    ),
    (
        Fault::ClockBase,
        "clock-base",
        "clock",
        "a voter restarts with its monotonic clock days ahead",
    ),
    (
        Fault::ClockRate,
        "clock-rate",
        "clock",
        "a voter's clocks run 5 to 30 % fast or slow; needs libfaketime",
    ),
    (
        Fault::ClockJump,
        "clock-jump",
        "clock",
        "a voter's wall clock jumps by up to two days; needs libfaketime",
    ),
    (
        Fault::ClockStrobe,
        "clock-strobe",
        "clock",
        "a voter's wall clock jumps back and forth; needs libfaketime",
    ),
    (
        Fault::Expire,
        "expire",
        "trust",
        "a voter's certificate has expired; needs libfaketime",
    ),
    (
        Fault::Revoke,
        "revoke",
        "trust",
        "a worker's certificate is revoked, and a new node replaces it",
    ),
    (
        Fault::MixVersions,
        "mix-versions",
        "version",
        "a voter runs another build for a while; needs --binary-other",
    ),
    (
        Fault::Upgrade,
        "upgrade",
        "release",
        "the cluster starts on an older build and is upgraded, once and first; needs --binary-old",
    ),
    (
        Fault::Rollout,
        "rollout",
        "updates",
        "`riftmesh rollout` restarts every node",
    ),
    (
        Fault::Drain,
        "drain",
        "roster",
        "a worker is drained for a while",
    ),
    (
        Fault::HangJob,
        "hang-job",
        "jobs",
        "SIGSTOP of a job's process, which its worker has to end",
    ),
    (
        Fault::NoFiles,
        "no-files",
        "jobs",
        "a worker can open no file and start no process",
    ),
    (
        Fault::Wipe,
        "wipe",
        "replace",
        "a voter restarts with an empty disk",
    ),
    (
        Fault::WipeWorker,
        "wipe-worker",
        "rentals",
        "a worker is killed, and a new one starts on an empty disk",
    ),
    (
        Fault::Copy,
        "copy",
        "copies",
        "a voter's directory is copied, both run, and a partition separates them",
    ),
    (
        Fault::StarveLeader,
        "starve-leader",
        "leader",
        "the leader gets a tenth of the processor",
    ),
    (
        Fault::SlowSyncLeader,
        "slow-sync-leader",
        "leader",
        "the leader's syncs take 50 to 600 ms; needs strace",
    ),
    (
        Fault::SyncErrorLeader,
        "sync-error-leader",
        "leader",
        "the leader's syncs fail; needs strace",
    ),
    (
        Fault::ClockBaseLeader,
        "clock-base-leader",
        "leader",
        "clock-base of the leader",
    ),
    (
        Fault::ClockRateLeader,
        "clock-rate-leader",
        "leader",
        "clock-rate of the leader; needs libfaketime",
    ),
    (
        Fault::ClockJumpLeader,
        "clock-jump-leader",
        "leader",
        "clock-jump of the leader; needs libfaketime",
    ),
    (
        Fault::ClockStrobeLeader,
        "clock-strobe-leader",
        "leader",
        "clock-strobe of the leader; needs libfaketime",
    ),
    (
        Fault::DiskFullLeader,
        "disk-full-leader",
        "leader-disk",
        "the leader's disk is full",
    ),
    (
        Fault::PowerCutLeader,
        "power-cut-leader",
        "leader-disk",
        "power-cut of the leader; needs /dev/fuse",
    ),
    (
        Fault::WipeLeader,
        "wipe-leader",
        "leader-disk",
        "the leader restarts with an empty disk",
    ),
];

impl Fault {
    /// Parses comma-separated fault and group names. `all` selects every fault.
    pub fn parse_list(text: &str) -> anyhow::Result<Vec<Self>> {
        let mut faults = Vec::new();
        for name in text
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
        {
            let of = |(_, own, group, _): &&(Self, &str, &str, &str)| {
                [*own, *group, "all"].contains(&name)
            };
            let before = faults.len();
            faults.extend(FAULTS.iter().filter(of).map(|(fault, ..)| *fault));
            if faults.len() == before {
                bail!("`{name}` is not a fault or group; `riftmesh-jepsen list` shows both");
            }
        }
        faults.sort_unstable();
        faults.dedup();
        Ok(faults)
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
        let entry = FAULTS.iter().find(|(fault, ..)| fault == self);
        f.pad(entry.map_or("unnamed", |(_, name, ..)| name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for (fault, name, ..) in FAULTS {
            assert_eq!(Fault::parse_list(name).unwrap(), [*fault]);
            assert_eq!(fault.to_string(), *name);
        }
        assert_eq!(Fault::parse_list("all").unwrap().len(), FAULTS.len());
        assert_eq!(Fault::parse_list("loss, frames").unwrap().len(), 7);
        let error = Fault::parse_list("kill-leader,quake").unwrap_err();
        assert!(error.to_string().starts_with("`quake` is not a fault"));
    }
}
