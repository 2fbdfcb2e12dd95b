//! The text that a cluster at level 7 stores in its state. It is a data format: never reword it.
//!
//! The first release kept notes, verdicts and refusals as sentences, and the purposes of jobs in their unique keys.
//! Its logs must replay to the same bytes, because voters compare state hashes and archive batches are named by hash.

use riftmesh_base::JobId;

use crate::queue::job::{Player, WorkSpec};
use crate::queue::purpose::JobPurpose;
use crate::state::State;

mod elo;
mod notes;
mod refusals;

pub(crate) use notes::{cancelled_at, job_event, model_reason, reject_reason, taken_back};
pub(crate) use refusals::refusal;

const KEY_PREFIXES: [&str; 5] = ["selfplay/", "train/", "match/", "floor/", "yardstick/"];

/// Returns the unfinished jobs whose keys have the form that the scheduler uses.
pub(crate) fn purposes(state: &State) -> impl Iterator<Item = (JobId, JobPurpose)> {
    let jobs = KEY_PREFIXES
        .iter()
        .flat_map(|prefix| state.jobs_keyed(prefix));
    jobs.filter_map(|job| Some((job.id, purpose(state, &job.spec)?)))
}

fn purpose(state: &State, spec: &WorkSpec) -> Option<JobPurpose> {
    let configuration = spec.configuration()?;
    let find = |short: &str| {
        let registry = &state.configurations.get(configuration)?.registry;
        let mut hashes = registry.models().map(|model| model.record.hash);
        hashes.rfind(|hash| hash.short() == short)
    };
    let parts: Vec<_> = spec.unique_key.as_ref()?.split('/').collect();
    Some(match parts[..] {
        ["selfplay", name, _] if name == configuration.as_str() => JobPurpose::Selfplay,
        ["train", name, _] if name == configuration.as_str() => JobPurpose::Training,
        ["match", candidate, champion, _] => JobPurpose::Promotion {
            candidate: find(candidate)?,
            champion: find(champion),
        },
        ["floor", opponent, model, _] => JobPurpose::Baseline {
            model: find(model)?,
            opponent: match opponent {
                "random" => Player::Random,
                "heuristic" => Player::Heuristic,
                _ => return None,
            },
        },
        ["yardstick", "bare", model] => JobPurpose::PolicyRating {
            model: find(model)?,
        },
        _ => return None,
    })
}
