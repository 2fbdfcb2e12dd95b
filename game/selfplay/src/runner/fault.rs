//! Finds the machine's faults in the errors of the learning crate, which keep their causes to themselves.

use riftmesh_learning::CheckpointError;
use riftmesh_learning::games::segment::SegmentError;
use riftmesh_learning::train::TrainError;

use riftmesh_node::runtime::fault::MachineFault;

/// Returns the fault behind an error, if it is the machine's and not the job's.
pub fn machine_fault(error: &anyhow::Error) -> Option<MachineFault> {
    let io = error.chain().find_map(|cause| {
        let segment = match cause.downcast_ref() {
            Some(TrainError::Segment(error)) => Some(error),
            _ => cause.downcast_ref(),
        };
        match (segment, cause.downcast_ref()) {
            (Some(SegmentError::Io { reason, .. }), _)
            | (_, Some(CheckpointError::Io { reason, .. })) => Some(reason),
            _ => None,
        }
    });
    io.map_or_else(|| MachineFault::of(error), MachineFault::of_io)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use rustix::io::Errno;

    use super::*;

    #[test]
    fn disk_errors_and_limits_in_files_of_games_are_machine_faults() {
        let os = |errno: Errno| std::io::Error::from_raw_os_error(errno.raw_os_error());
        let games = SegmentError::Io {
            act: "write",
            path: PathBuf::from("games"),
            reason: os(Errno::NOSPC),
        };
        let games = anyhow::Error::from(games).context("self-play");
        assert_eq!(machine_fault(&games), Some(MachineFault::NoSpace));
        let unread = TrainError::Segment(SegmentError::Io {
            act: "read",
            path: PathBuf::from("games"),
            reason: os(Errno::MFILE),
        });
        let unread = anyhow::Error::from(unread).context("training");
        assert_eq!(machine_fault(&unread), Some(MachineFault::CannotStart));
    }
}
