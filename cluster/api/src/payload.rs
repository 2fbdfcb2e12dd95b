//! The parameters of each kind of job, carried as JSON in `JobSpec::payload`.

use riftmesh_base::game::{SIMULATIONS_MAX, TemperatureSchedule};
use riftmesh_base::{BlobHash, EngineMix, JobId, NetShape, Recipe, Seed};
use riftmesh_statemachine::form::added::is_default;
use riftmesh_statemachine::job::{JobKind, Player};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::data::SegmentList;

/// The maximum number of games per job, the same as for `riftmesh selfplay` and `riftmesh match`.
const GAMES_MAX: u64 = 1_000_000;
/// The maximum number of optimiser steps per job, the same as for `riftmesh train`.
const STEPS_MAX: u64 = 10_000_000;
/// The maximum batch size in rows, the same as for `riftmesh train`.
const BATCH_MAX: u64 = 65_536;

/// The parameters of a job.
///
/// Unknown fields are rejected, so that a worker never runs a newer leader's job with parameters ignored. Newer fields
/// are omitted at their default value, so that older workers can still read the payload.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", tag = "do", deny_unknown_fields)]
pub enum Payload {
    /// Self-play with the newest network that descends from a champion when the job starts.
    Selfplay {
        /// The player to use while there is no champion.
        #[serde(default)]
        beginner: InitialPlayer,
        /// The run's seed; the job's is derived from it and the job's id.
        seed: Seed,
        /// Games to play.
        #[schemars(range(min = 1, max = GAMES_MAX))]
        games: u32,
        /// Simulations per fully searched decision.
        #[schemars(range(max = SIMULATIONS_MAX))]
        simulations: u32,
        /// Share of decisions that are fully searched and become rows, in percent.
        #[serde(default = "default_full_percent")]
        #[schemars(range(min = 1, max = 100))]
        full_percent: u32,
        /// Shape of the network while there is no champion.
        shape: NetShape,
        /// The engines that choose moves. Only searched decisions become rows.
        #[serde(default, skip_serializing_if = "is_default")]
        engine: EngineMix,
        /// The temperature for sampling moves. Without one, the first decisions are sampled.
        #[serde(default, skip_serializing_if = "is_default")]
        temperature: Option<TemperatureSchedule>,
        /// The training progress from 0 to 100, for temperature schedules that depend on it.
        #[serde(default, skip_serializing_if = "is_default")]
        #[schemars(range(max = 100))]
        progress_percent: u32,
        /// True if the second of two players may swap seats after the first turn.
        #[serde(default, skip_serializing_if = "is_default")]
        pie_rule: bool,
        /// The rules of openings and searches. Without them, they follow from the board and the network.
        #[serde(default, skip_serializing_if = "is_default")]
        recipe: Option<Recipe>,
    },
    /// Training on a window of self-play games.
    Train(TrainParameters),
    /// Paired games between two players.
    Evaluate {
        /// The run's seed.
        seed: Seed,
        /// Shape of the untrained network, if one plays.
        shape: NetShape,
        /// The player being judged.
        candidate: Player,
        /// The player it is judged against.
        opponent: Player,
        /// The total number of games. It is even, because each opening is played twice with the seats swapped.
        #[schemars(range(min = 1, max = GAMES_MAX))]
        games: u32,
    },
}

/// The default of `full_percent`, for payloads from leaders that lack the field.
fn default_full_percent() -> u32 {
    100
}

/// The player of a run's first games, before there is a champion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "kebab-case")]
pub enum InitialPlayer {
    /// The untrained network.
    #[default]
    Untrained,
    /// Search over the heuristic's features.
    Heuristic,
}

/// The parameters of a training job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrainParameters {
    /// The run's seed.
    pub seed: Seed,
    /// Shape of the network.
    pub shape: NetShape,
    /// The weights to start from. `None` starts from an untrained network.
    pub parent: Option<BlobHash>,
    /// Segments to sample from, oldest first.
    pub segments: Vec<BlobHash>,
    /// Further segments, which the worker looks up in the ledger.
    #[serde(default, skip_serializing_if = "is_default")]
    pub list: Option<SegmentList>,
    /// The peak learning rate. `None` uses the default for the shape.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rate: Option<f32>,
    /// The number of optimiser steps.
    #[schemars(range(min = 1, max = STEPS_MAX))]
    pub steps: u64,
    /// The batch size, in rows.
    #[schemars(range(min = 1, max = BATCH_MAX))]
    pub batch: u32,
    /// The total number of accepted rows when the job was planned.
    pub rows: u64,
    /// The rules of training, which the manifest records. Without them, the usual ones apply.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recipe: Option<Recipe>,
}

impl Payload {
    /// The JSON text that goes into `JobSpec::payload`.
    pub fn to_json(&self) -> String {
        #[expect(
            clippy::expect_used,
            reason = "derived serialisation into a string of types with string keys"
        )]
        serde_json::to_string(self).expect("a payload is always valid JSON")
    }

    /// Parses `JobSpec::payload`.
    ///
    /// # Errors
    /// Fails if the text is not a valid payload for this build. This is the submitter's error, not the worker's.
    pub fn from_json(text: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(text)
    }

    /// Checks that the job has work to do and is small enough for a worker's memory.
    ///
    /// # Errors
    /// Names the invalid field, its value and the allowed range.
    pub fn check(&self) -> Result<(), String> {
        let within = |field: &str, found: u64, least: u64, most: u64| {
            let is_within = (least..=most).contains(&found);
            is_within.ok_or_else(|| format!("`{field}` is {found}: {least} to {most} are possible"))
        };
        match self {
            Self::Selfplay {
                games,
                simulations,
                full_percent,
                engine,
                progress_percent,
                recipe,
                ..
            } => {
                recipe.iter().try_for_each(Recipe::check)?;
                // Only searched decisions become rows, so a search without simulations yields no training data.
                let searches = engine.shares().any(|(engine, _)| engine.searches());
                within("games", (*games).into(), 1, GAMES_MAX)?;
                let (least, most) = (searches.into(), SIMULATIONS_MAX.into());
                within("simulations", (*simulations).into(), least, most)?;
                within("full_percent", (*full_percent).into(), 1, 100)?;
                within("progress_percent", (*progress_percent).into(), 0, 100)
            }
            Self::Train(order) => {
                order.recipe.iter().try_for_each(Recipe::check)?;
                if let Some(rate) = order.rate.filter(|rate| !(*rate > 0.0 && *rate <= 1.0)) {
                    return Err(format!(
                        "`rate` is {rate}: above 0 and up to 1 are possible"
                    ));
                }
                if order.segments.is_empty() && order.list.is_none() {
                    return Err("`segments` is empty: training needs at least one segment".into());
                }
                within("steps", order.steps, 1, STEPS_MAX)?;
                within("batch", order.batch.into(), 1, BATCH_MAX)
            }
            Self::Evaluate {
                games,
                candidate,
                opponent,
                ..
            } => {
                within("games", (*games).into(), 1, GAMES_MAX)?;
                if candidate == opponent {
                    return Err("`candidate` and `opponent` are the same: a player cannot play against itself".to_owned());
                }
                for (field, player) in [("candidate", candidate), ("opponent", opponent)] {
                    // With zero simulations, a player uses its network's policy without search.
                    let (field, most) = (format!("{field}.simulations"), SIMULATIONS_MAX.into());
                    within(&field, player.simulations().into(), 0, most)?;
                }
                Ok(())
            }
        }
    }

    /// Returns the kind of job that this payload describes.
    pub fn kind(&self) -> JobKind {
        match self {
            Self::Selfplay { .. } => JobKind::Selfplay,
            Self::Train(_) => JobKind::Train,
            Self::Evaluate { .. } => JobKind::Evaluate,
        }
    }

    /// The seed of this job: the same for every attempt, different from every other job's.
    pub fn job_seed(&self, job: JobId) -> Seed {
        let (Self::Selfplay { seed, .. }
        | Self::Train(TrainParameters { seed, .. })
        | Self::Evaluate { seed, .. }) = self;
        seed.derive("job", job.0)
    }

    /// Blobs that must be on the worker's disk before the job starts, besides the champion.
    pub fn inputs(&self) -> Vec<BlobHash> {
        match self {
            Self::Selfplay { .. } => Vec::new(),
            Self::Train(order) => [order.parent.as_slice(), &order.segments].concat(),
            Self::Evaluate {
                candidate,
                opponent,
                ..
            } => Vec::from_iter(candidate.model().into_iter().chain(opponent.model())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Workers of other builds read the JSON form, so it must not change by accident.
    #[test]
    fn the_json_form_is_pinned() {
        let payload = Payload::Selfplay {
            beginner: InitialPlayer::Heuristic,
            seed: Seed(7),
            games: 16,
            simulations: 16,
            full_percent: 25,
            shape: NetShape::Tiny,
            engine: EngineMix::default(),
            temperature: None,
            progress_percent: 0,
            pie_rule: false,
            recipe: None,
        };
        let json = r#"{"do":"selfplay","beginner":"heuristic","seed":7,"games":16,"simulations":16,"full_percent":25,"shape":"tiny"}"#;
        assert_eq!(payload.to_json(), json);
        assert_eq!(Payload::from_json(json).unwrap(), payload);
        assert_ne!(payload.job_seed(JobId(1)), payload.job_seed(JobId(2)));
        assert!(Payload::from_json(&json.replace("\"games\"", "\"gmaes\"")).is_err());
        let more =
            r#","engine":"random=1,mcts=9","temperature":"cosine:1:30","progress_percent":50}"#;
        let json = json.replace('}', more);
        assert_eq!(Payload::from_json(&json).unwrap().to_json(), json);
    }

    const SELFPLAY: &str =
        r#"{"do":"selfplay","seed":7,"games":16,"simulations":8,"shape":"tiny","engine":"gumbel"}"#;
    const TRAIN: &str = r#"{"do":"train","seed":7,"shape":"tiny","parent":null,"segments":[],"steps":1,"batch":1,"rows":0}"#;
    const MATCH: &str = r#"{"do":"evaluate","seed":7,"shape":"tiny","candidate":"random","opponent":WHO,"games":2}"#;

    fn check(json: &str, from: &str, to: &str) -> Result<(), String> {
        assert!(json.contains(from), "{from}");
        let payload = Payload::from_json(&json.replace(from, to));
        payload.map_err(|error| error.to_string())?.check()
    }

    /// An invalid job is rejected on submission, with the field and its allowed values.
    #[test]
    fn impossible_numbers_and_names_are_refused() {
        let (recipe, unsearched) = (r#"7,"recipe":{"root_visits":0}"#, r#"7,"full_percent":0"#);
        let costly = r#"{"untrained":{"simulations":4000000}}"#;
        for (json, from, to, named) in [
            (
                SELFPLAY,
                "tiny",
                "tinyy",
                "unknown variant `tinyy`, expected one of `tiny`",
            ),
            (SELFPLAY, "7", recipe, "`root_visits` is 0: 1 to"),
            (SELFPLAY, "gumbel", "gumbal", "`gumbal` names no engine"),
            (SELFPLAY, "16", "0", "`games` is 0: 1 to"),
            (SELFPLAY, "8", "0", "`simulations` is 0: 1 to"),
            (SELFPLAY, "7", unsearched, "`full_percent` is 0"),
            (TRAIN, "", "", "`segments` is empty"),
            (MATCH, "WHO", costly, "`opponent.simulations` is 4000000"),
            (MATCH, "WHO", r#""random""#, "against itself"),
        ] {
            let message = check(json, from, to).unwrap_err();
            assert!(message.contains(named), "{to}: {message}");
        }
        // Random play and the bare policy need no simulations.
        check(&SELFPLAY.replace("gumbel", "random"), "8", "0").unwrap();
        check(MATCH, "WHO", &costly.replace("4000000", "0")).unwrap();
    }
}
