//! Recovers the purposes of jobs from their unique keys.

use riftmesh_base::JobId;

use crate::queue::job::{Player, TaskSpec};
use crate::queue::purpose::JobPurpose;
use crate::state::State;

const KEY_PREFIXES: [&str; 5] = ["selfplay/", "train/", "match/", "floor/", "yardstick/"];

/// Returns the unfinished jobs whose keys have the form that the scheduler uses.
pub(crate) fn purposes(state: &State) -> impl Iterator<Item = (JobId, JobPurpose)> {
    let jobs = KEY_PREFIXES
        .iter()
        .flat_map(|prefix| state.jobs_keyed(prefix));
    jobs.filter_map(|job| Some((job.id, purpose(state, &job.spec)?)))
}

fn purpose(state: &State, spec: &TaskSpec) -> Option<JobPurpose> {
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
