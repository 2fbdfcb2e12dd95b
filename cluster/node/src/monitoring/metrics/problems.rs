//! The problems of `status` as a gauge, on which the alert rules are built.

use riftmesh_api::problem::{ProblemEntry, ProblemKind, Severity};

use riftmesh_httpd::metrics::exposition::Exposition;

/// The problems that every voter exports, because they may leave the cluster without a leader.
const WITHOUT_LEADER: [ProblemKind; 2] = [ProblemKind::NoQuorum, ProblemKind::ConsensusFailed];
/// The problems whose severity is not that of their code.
const OTHER_SEVERITIES: [(ProblemKind, Severity); 4] = [
    (ProblemKind::StoreFull, Severity::Note),
    (ProblemKind::WorkerGone, Severity::Warning),
    (ProblemKind::DataLost, Severity::Warning),
    (ProblemKind::DataLost, Severity::Note),
];

pub fn write(out: &mut Exposition, problems: &[ProblemEntry], leads: bool) {
    let mut family = out.gauge("riftmesh_problems", "Problems that are not silenced.");
    let codes: &[_] = if leads {
        &ProblemKind::ALL
    } else {
        &WITHOUT_LEADER
    };
    let usual = codes.iter().map(|code| (*code, code.severity()));
    for (code, severity) in usual.chain(OTHER_SEVERITIES.into_iter().filter(|_| leads)) {
        let counts = |problem: &&ProblemEntry| {
            (problem.code, problem.severity) == (code, severity) && problem.silenced.is_none()
        };
        let labels = [("code", code.name()), ("severity", severity.name())];
        family.sample(&labels, problems.iter().filter(counts).count() as f64);
    }
}
