//! The kinds of jobs and the GPUs that a worker offers.
//!
//! They travel as reserved labels of its session. So a voter of the first release accepts the session, and a job can
//! require an ability like any other label.

use riftmesh_base::NodeId;

use crate::cluster::roster::SessionRecord;
use crate::queue::job::JobKind;

/// The label of workers that read segment lists and merged files.
pub const LISTS_LABEL: &str = "riftmesh.lists";
/// A label that every session without a CUDA device implies from level 8 on.
pub const CPU_LABEL: &str = "riftmesh.cpu";
const RESERVED: &str = "riftmesh.";
const KINDS: &str = "riftmesh.kinds=";
const GPUS: &str = "riftmesh.gpus=";

/// Returns a label that only the sessions of `node` imply, from level 8 on.
pub fn node_label(node: NodeId) -> String {
    format!("{RESERVED}node={node}")
}

/// Returns the reserved labels of a worker of this build, the most important first.
pub fn ability_labels(kinds: &[JobKind], gpus: usize) -> Vec<String> {
    let taken = JobKind::ALL.iter().filter(|kind| kinds.contains(kind));
    let taken: Vec<_> = taken.map(ToString::to_string).collect();
    let labels = [
        (taken.len() < JobKind::ALL.len()).then(|| format!("{KINDS}{}", taken.join("+"))),
        (gpus > 1).then(|| format!("{GPUS}{gpus}")),
        Some(LISTS_LABEL.to_owned()),
    ];
    labels.into_iter().flatten().collect()
}

impl SessionRecord {
    /// Returns true if the worker claims jobs of this kind.
    pub fn takes(&self, kind: JobKind) -> bool {
        self.label_value(KINDS)
            .is_none_or(|kinds| kinds.split('+').any(|name| name.parse() == Ok(kind)))
    }

    /// Returns the number of CUDA devices. Below level 8, only one job that needs a device is granted at a time.
    pub fn gpus(&self) -> u16 {
        let count = self.label_value(GPUS).and_then(|count| count.parse().ok());
        if self.cuda {
            count.unwrap_or(1).max(1)
        } else {
            0
        }
    }

    /// Returns the labels that were given with `--label`.
    pub fn operator_labels(&self) -> Vec<String> {
        let labels = self.labels.iter();
        labels
            .filter(|label| !label.starts_with(RESERVED))
            .cloned()
            .collect()
    }

    fn label_value(&self, prefix: &str) -> Option<&str> {
        self.labels
            .iter()
            .find_map(|label| label.strip_prefix(prefix))
    }
}

/// The abilities that decide grants. The default is level 7's behaviour, which ignores the labels.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Abilities {
    pub refused_kinds: Vec<JobKind>,
    /// The number of CUDA devices beyond the first.
    pub further_gpus: u32,
    pub implied_labels: Vec<String>,
}

impl Abilities {
    pub fn of(record: &SessionRecord) -> Self {
        let kinds = JobKind::ALL.into_iter();
        let cpu = (!record.cuda).then(|| CPU_LABEL.to_owned());
        Self {
            implied_labels: cpu.into_iter().chain([node_label(record.node)]).collect(),
            refused_kinds: kinds.filter(|kind| !record.takes(*kind)).collect(),
            further_gpus: record.gpus().saturating_sub(1).into(),
        }
    }
}
