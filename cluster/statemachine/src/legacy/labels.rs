//! The reserved labels in which levels 7 and 8 kept a worker's abilities.

use crate::cluster::roster::abilities::{Abilities, LISTS_LABEL, NETWORKS_2_LABEL};
use crate::queue::job::JobKind;

const KINDS: &str = "riftmesh.kinds=";
const GPUS: &str = "riftmesh.gpus=";
const WARM_GPU_LABEL: &str = "riftmesh.warm-gpu";

impl Abilities {
    /// Returns the labels that stand for these abilities, the most important first.
    pub(crate) fn labels(&self) -> Vec<String> {
        let taken = JobKind::ALL
            .iter()
            .filter(|kind| !self.refused_kinds.contains(kind));
        let taken: Vec<_> = taken.map(ToString::to_string).collect();
        let labels = [
            (!self.refused_kinds.is_empty()).then(|| format!("{KINDS}{}", taken.join("+"))),
            (self.further_gpus > 0)
                .then(|| format!("{GPUS}{}", self.further_gpus.saturating_add(1))),
            self.reads_lists.then(|| LISTS_LABEL.to_owned()),
            self.warm_gpu.then(|| WARM_GPU_LABEL.to_owned()),
            self.reads_networks_2.then(|| NETWORKS_2_LABEL.to_owned()),
        ];
        labels.into_iter().flatten().collect()
    }

    pub(crate) fn in_labels(labels: &[String]) -> Self {
        let value = |prefix| labels.iter().find_map(|label| label.strip_prefix(prefix));
        let is_refused = |kind: &JobKind| {
            value(KINDS)
                .is_some_and(|kinds| !kinds.split('+').any(|name| name.parse() == Ok(*kind)))
        };
        let gpus = value(GPUS).and_then(|count| count.parse::<u16>().ok());
        Self {
            refused_kinds: JobKind::ALL.into_iter().filter(is_refused).collect(),
            further_gpus: gpus.map_or(0, |gpus| gpus.saturating_sub(1)),
            warm_gpu: labels.iter().any(|label| label == WARM_GPU_LABEL),
            reads_lists: labels.iter().any(|label| label == LISTS_LABEL),
            reads_networks_2: labels.iter().any(|label| label == NETWORKS_2_LABEL),
            ..Self::default()
        }
    }

    /// Moves the abilities out of `labels`, unless the worker has stated them as fields.
    pub(crate) fn take_from(&mut self, labels: &mut Vec<String>) {
        if *self == Self::default() {
            *self = Self::in_labels(labels);
            let names = [KINDS, GPUS].into_iter();
            labels.retain(|label| {
                let has_value = names.clone().any(|name| label.starts_with(name));
                !has_value && ![LISTS_LABEL, WARM_GPU_LABEL, NETWORKS_2_LABEL].contains(&&**label)
            });
        }
    }
}
