//! Changes to a configuration's games and curves that no job makes. They need level 8.

use std::fmt;

use riftmesh_base::{BlobHash, ConfigurationName, JobId, NodeId};
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, Quantity};
use crate::learning::curves::CurveSample;
use crate::queue::job::SegmentRecord;
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The job of ledger entries that were imported or merged. Real jobs count from 1.
pub const NO_JOB: JobId = JobId(0);

/// A change to a configuration's data. New variants go to the end and need a new level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataVerb {
    /// Lists a segment that its holder has checked. A listed one only gains the holder, and one that was merged at
    /// level 10 changes nothing. Refused if the segment is empty or the holder is not in the roster.
    Import(SegmentRecord),
    /// Replaces files by one that contains them, from level 9 on once that has its copies.
    /// The totals of games and rows stay the same.
    Merge(SegmentMerge),
    /// Appends a point to the curve.
    Record(Box<CurveSample>),
    /// Retires the segments and models of at most `FILES_NAMED_MAX` lost files. It skips those that a store holds, the
    /// champion, its predecessor, the latest model and candidates. Needs level 10.
    WriteOff(Vec<BlobHash>),
}

/// Files of one node that it has merged. Refused unless each part is listed, named once and came from that node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentMerge {
    /// The replaced files, oldest first.
    pub parts: Vec<BlobHash>,
    pub hash: BlobHash,
    pub bytes: u64,
    /// The node that played or imported the parts, and has the merged file.
    pub holder: NodeId,
}

impl DataVerb {
    /// Returns the node that claims to have a file, or `None` if the change names no file.
    pub fn holder(&self) -> Option<NodeId> {
        match self {
            Self::Import(record) => Some(record.holder),
            Self::Merge(merge) => Some(merge.holder),
            Self::Record(_) | Self::WriteOff(_) => None,
        }
    }
}

impl fmt::Display for DataVerb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Import(record) => write!(f, "import segment {}", record.hash.short()),
            Self::Merge(SegmentMerge { parts, hash, .. }) => {
                write!(f, "merge {} segments into {}", parts.len(), hash.short())
            }
            Self::Record(_) => f.write_str("extend the curves"),
            Self::WriteOff(files) => write!(f, "write off {} files", files.len()),
        }
    }
}

impl State {
    pub(crate) fn change_data(&mut self, name: &ConfigurationName, verb: &DataVerb) -> Replied {
        if let Some(node) = verb.holder() {
            self.check_in_roster(node)?;
        }
        match verb {
            DataVerb::Import(record) if record.games == 0 => return Err(Cause::EmptySegment),
            DataVerb::Import(record) if self.is_merged(name, record.hash) => {}
            DataVerb::Import(record) => {
                self.configuration_mut(name)?;
                self.accept(name, NO_JOB, record);
            }
            DataVerb::Merge(merge) => self.begin_merge(name, merge)?,
            DataVerb::Record(_) | DataVerb::WriteOff(_)
                if self.configurations.get(name).is_none() =>
            {
                let configuration = name.clone();
                return Err(Cause::UnknownConfiguration { configuration });
            }
            DataVerb::Record(sample) => self.record_sample(name, sample),
            DataVerb::WriteOff(files) => {
                Quantity::Files.check(files.len())?;
                for file in files {
                    self.write_off(name, *file);
                }
            }
        }
        Ok(Reply::Done)
    }

    fn write_off(&mut self, name: &ConfigurationName, file: BlobHash) {
        if self.holders(file).iter().any(|it| self.is_store(*it)) {
            return;
        }
        self.retire_segment(name, file);
        let known = self.configurations.get(name);
        if let Some(model) = known.and_then(|known| known.registry.judged_with(file)) {
            self.retire_model(name, model);
        }
    }
}
