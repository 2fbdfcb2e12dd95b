//! The problems of `status` as a gauge, on which the alert rules are built.

use riftmesh_api::problem::{Problem, ProblemCode};

use super::Exposition;

/// The problems that every voter exports, because they may leave the cluster without a leader.
const WITHOUT_LEADER: [ProblemCode; 2] = [ProblemCode::NoQuorum, ProblemCode::ConsensusFailed];

/// Adds the number of problems with each code to a scrape.
pub fn write(out: &mut Exposition, problems: &[Problem], leads: bool) {
    let mut family = out.gauge("riftmesh_problems", "Problems that are not silenced.");
    let codes: &[_] = if leads {
        &ProblemCode::ALL
    } else {
        &WITHOUT_LEADER
    };
    for &code in codes {
        let counts = |problem: &&Problem| problem.code == code && problem.silenced.is_none();
        let labels = [("code", code.name()), ("severity", code.severity().name())];
        family.sample(&labels, problems.iter().filter(counts).count() as f64);
    }
}
