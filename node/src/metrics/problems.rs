//! The problems of `status` as a gauge, on which the alert rules are built.

use riftmesh_api::problem::{Problem, ProblemCode, Severity};

use riftmesh_httpd::metrics::exposition::Exposition;

/// The problems that every voter exports, because they may leave the cluster without a leader.
const WITHOUT_LEADER: [ProblemCode; 2] = [ProblemCode::NoQuorum, ProblemCode::ConsensusFailed];
/// The only problem that is more urgent than its code.
const MOST_SLOTS_GONE: (ProblemCode, Severity) = (ProblemCode::WorkerGone, Severity::Warning);

/// Adds the number of problems with each code to a scrape.
pub fn write(out: &mut Exposition, problems: &[Problem], leads: bool) {
    let mut family = out.gauge("riftmesh_problems", "Problems that are not silenced.");
    let codes: &[_] = if leads {
        &ProblemCode::ALL
    } else {
        &WITHOUT_LEADER
    };
    let usual = codes.iter().map(|code| (*code, code.severity()));
    for (code, severity) in usual.chain(leads.then_some(MOST_SLOTS_GONE)) {
        let counts = |problem: &&Problem| {
            (problem.code, problem.severity) == (code, severity) && problem.silenced.is_none()
        };
        let labels = [("code", code.name()), ("severity", severity.name())];
        family.sample(&labels, problems.iter().filter(counts).count() as f64);
    }
}
