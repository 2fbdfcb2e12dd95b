//! Operators' overrides of the learning preset, from flags and from cluster settings.

use clap::Args;
use riftmesh_learning::NetShape;
use riftmesh_search::parse_budget;
use riftmesh_statemachine::State;
use serde::{Deserialize, Serialize};

use super::settings::LoopSettings;

/// The key prefix of learning settings.
const PREFIX: &str = "learning.";
const SHAPE: &str = "learning.shape";
const BUDGET: &str = "learning.budget";
const BATCH: &str = "learning.batch";
const KEYS: [&str; 3] = [SHAPE, BUDGET, BATCH];

/// A search needs two simulations to compare any actions.
const SIMULATIONS_MIN: u32 = 2;
/// Smaller batches are too noisy, and larger ones do not fit in device memory with the larger networks.
const BATCH_MIN: u32 = 16;
const BATCH_MAX: u32 = 8_192;

/// Overrides of the preset. `None` keeps the preset's value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tuning {
    /// Network to train: tiny, small, parity, medium or large [default: the preset's]
    #[arg(long)]
    pub shape: Option<NetShape>,
    /// Simulations per decision, in self-play and in the matches that judge: a number, or throughput (64), standard
    /// (150), quality (800), ultimate (1600) [default: the preset's]
    #[arg(long, value_parser = simulations)]
    pub budget: Option<u32>,
    /// Rows in a step of training, 16 to 8192 [default: the preset's]
    #[arg(long, value_parser = rows)]
    pub batch: Option<u32>,
}

fn simulations(text: &str) -> Result<u32, String> {
    match parse_budget(text)? {
        few if few < SIMULATIONS_MIN => Err(format!(
            "a network learns from searches of {SIMULATIONS_MIN} simulations at least, not {few}"
        )),
        enough => Ok(enough),
    }
}

fn rows(text: &str) -> Result<u32, String> {
    let rows = text.parse().ok();
    let rows = rows.filter(|rows| (BATCH_MIN..=BATCH_MAX).contains(rows));
    rows.ok_or_else(|| {
        format!("`{text}` is not a batch size: expected {BATCH_MIN} to {BATCH_MAX} rows")
    })
}

impl Tuning {
    /// Reads the overrides from the cluster settings.
    ///
    /// # Errors
    /// Fails if a setting is invalid, which can happen if it was written through a node that did not validate it.
    pub fn of(state: &State) -> Result<Self, String> {
        let mut settings = KEYS.into_iter().filter_map(|key| state.setting(key));
        settings.try_fold(Self::default(), |all, setting| {
            all.with(&setting.key, &setting.value)
        })
    }

    /// Validates a setting before it is written. Keys outside `learning.` always pass.
    ///
    /// # Errors
    /// Fails if the key is unknown or the value is invalid.
    pub fn check(key: &str, value: &str) -> Result<(), String> {
        match key.starts_with(PREFIX) {
            true => Self::default().with(key, value).map(drop),
            false => Ok(()),
        }
    }

    fn with(mut self, key: &str, value: &str) -> Result<Self, String> {
        let wrong = |reason| format!("setting {key}: {reason}");
        match key {
            SHAPE => {
                let shape = value.parse::<NetShape>();
                self.shape = Some(shape.map_err(|error| wrong(error.to_string()))?);
            }
            BUDGET => self.budget = Some(simulations(value).map_err(wrong)?),
            BATCH => self.batch = Some(rows(value).map_err(wrong)?),
            _ => {
                let keys = KEYS.join(", ");
                return Err(format!("there is no setting {key}; there are {keys}"));
            }
        }
        Ok(self)
    }

    /// Fills unset overrides from `others`.
    #[must_use]
    pub fn or(self, others: Self) -> Self {
        Self {
            shape: self.shape.or(others.shape),
            budget: self.budget.or(others.budget),
            batch: self.batch.or(others.batch),
        }
    }

    /// Returns the overrides as command-line option names and values.
    pub fn options(&self) -> Vec<(&'static str, String)> {
        let options = [
            ("shape", self.shape.map(|shape| shape.to_string())),
            ("budget", self.budget.map(|budget| budget.to_string())),
            ("batch", self.batch.map(|batch| batch.to_string())),
        ];
        let chosen = options.into_iter();
        chosen
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }

    /// Returns `settings` with these overrides applied.
    #[must_use]
    pub fn apply(&self, settings: &LoopSettings) -> LoopSettings {
        let own = settings.clone();
        LoopSettings {
            shape: self.shape.unwrap_or(own.shape),
            selfplay_simulations: self.budget.unwrap_or(own.selfplay_simulations),
            match_simulations: self.budget.unwrap_or(own.match_simulations),
            batch: self.batch.unwrap_or(own.batch),
            ..own
        }
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Seed;
    use riftmesh_statemachine::script::Script;

    use super::*;
    use crate::leader::settings::Preset;

    fn with(settings: &[(&str, &str)]) -> Result<Tuning, String> {
        let mut script = Script::new();
        for (key, value) in settings {
            script.line(&format!("set {key} to {value}")).unwrap();
        }
        Tuning::of(script.state())
    }

    /// Cluster settings override flags, which override the preset.
    #[test]
    fn cluster_settings_override_flags() {
        let preset = LoopSettings::preset(Preset::Tiny, "hex8_2p".parse().unwrap(), Seed(1));
        let started = Tuning {
            shape: Some(NetShape::Small),
            batch: Some(256),
            ..Tuning::default()
        };
        let written = with(&[(SHAPE, "parity"), (BUDGET, "standard"), ("mine", "x")]).unwrap();
        let learned = written.apply(&started.apply(&preset));
        assert_eq!((learned.shape, learned.batch), (NetShape::Parity, 256));
        assert_eq!(learned.selfplay_simulations, 150);
        assert_eq!(learned.match_simulations, 150);
        assert_eq!(with(&[]).unwrap().apply(&preset), preset);
    }

    /// Errors name the key. Settings outside `learning.` are not checked here.
    #[test]
    fn invalid_learning_settings_are_rejected() {
        for (key, value, reason) in [
            (SHAPE, "huge", "expected tiny, small"),
            (BUDGET, "plenty", "throughput (64)"),
            (BUDGET, "1", "2 simulations at least"),
            (BATCH, "9000", "16 to 8192"),
            ("learning.shapes", "tiny", "there are learning.shape"),
        ] {
            let error = Tuning::check(key, value).unwrap_err();
            assert!(error.contains(key) && error.contains(reason), "{error}");
        }
        assert_eq!(Tuning::check("autopilot.voters", "9000"), Ok(()));
        assert!(with(&[(BATCH, "none")]).unwrap_err().contains(BATCH));
    }
}
