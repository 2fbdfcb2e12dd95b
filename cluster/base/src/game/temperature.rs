//! How freely self-play samples its moves over a game.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TemperatureContext {
    /// Decisions already made in this game, by all seats.
    pub decision: u32,
    /// Entropy of the improved policy divided by that of the uniform one over the same moves, 0 to 1.
    pub entropy: f64,
    /// Progress of the training run, 0 to 1.
    pub progress: f64,
}

/// Temperature over a game. 1 samples from the improved policy as it is, above 1 flatter, below 1 sharper, and 0
/// plays the search's choice. Decisions count from 0.
///
/// Written as the kind and its numbers in the order of the fields, such as `step:1:15`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum TemperatureSchedule {
    Constant {
        value: f64,
    },
    /// From `start` down to 0 at decision `until`.
    Linear {
        start: f64,
        until: u32,
    },
    /// Halves every `half_life` decisions; 0 below 0.05.
    Exponential {
        start: f64,
        /// Decisions per halving, at least 1.
        half_life: u32,
    },
    /// `value` before decision `until`, then 0.
    Step {
        value: f64,
        until: u32,
    },
    /// Half a cosine wave from `start` down to 0 at decision `until`.
    Cosine {
        start: f64,
        until: u32,
    },
    /// `max` times the policy's relative entropy before decision `until`, then 0. Explores more where the policy is
    /// uncertain.
    Adaptive {
        max: f64,
        until: u32,
    },
    /// Interpolates from `start` to `end` by training progress before decision `until`, then 0.
    Curriculum {
        start: f64,
        end: f64,
        until: u32,
    },
}

/// Below this an exponential schedule counts as 0, so that it ends.
const EXPONENTIAL_MIN: f64 = 0.05;

impl TemperatureSchedule {
    /// The temperature of the next decision, not negative.
    pub fn at(&self, context: TemperatureContext) -> f64 {
        let decision = context.decision;
        let before = |until: u32, value: f64| if decision < until { value } else { 0.0 };
        let share = |until: u32| f64::from(decision) / f64::from(until.max(1));
        match *self {
            Self::Constant { value } => value,
            Self::Linear { start, until } => before(until, start * (1.0 - share(until))),
            Self::Exponential { start, half_life } => {
                let value = start * (-share(half_life)).exp2();
                if value < EXPONENTIAL_MIN { 0.0 } else { value }
            }
            Self::Step { value, until } => before(until, value),
            Self::Cosine { start, until } => before(
                until,
                start * 0.5 * (1.0 + (std::f64::consts::PI * share(until)).cos()),
            ),
            Self::Adaptive { max, until } => before(until, max * context.entropy),
            Self::Curriculum { start, end, until } => {
                before(until, start + (end - start) * context.progress)
            }
        }
    }
}

/// The highest accepted temperature. It makes all moves almost equally likely.
const TEMPERATURE_MAX: f64 = 100.0;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a temperature schedule: expected constant:VALUE, linear:START:UNTIL, exponential:START:HALF_LIFE, \
     step:VALUE:UNTIL, cosine:START:UNTIL, adaptive:MAX:UNTIL or curriculum:START:END:UNTIL, with temperatures \
     from 0 to {TEMPERATURE_MAX} and numbers of decisions from 1"
)]
pub struct UnknownSchedule(String);

impl FromStr for TemperatureSchedule {
    type Err = UnknownSchedule;

    fn from_str(text: &str) -> Result<Self, UnknownSchedule> {
        let unknown = || UnknownSchedule(text.chars().take(80).collect());
        let temperature = |text: &str| match text.parse() {
            Ok(value @ 0.0..=TEMPERATURE_MAX) => Ok(value),
            _ => Err(unknown()),
        };
        let decisions = |text: &str| {
            let count = text.parse::<u32>().ok();
            count.filter(|count| *count > 0).ok_or_else(unknown)
        };
        let words: Vec<&str> = text.split(':').collect();
        Ok(match words[..] {
            ["constant", value] => Self::Constant {
                value: temperature(value)?,
            },
            ["linear", start, until] => Self::Linear {
                start: temperature(start)?,
                until: decisions(until)?,
            },
            ["exponential", start, half_life] => Self::Exponential {
                start: temperature(start)?,
                half_life: decisions(half_life)?,
            },
            ["step", value, until] => Self::Step {
                value: temperature(value)?,
                until: decisions(until)?,
            },
            ["cosine", start, until] => Self::Cosine {
                start: temperature(start)?,
                until: decisions(until)?,
            },
            ["adaptive", max, until] => Self::Adaptive {
                max: temperature(max)?,
                until: decisions(until)?,
            },
            ["curriculum", start, end, until] => Self::Curriculum {
                start: temperature(start)?,
                end: temperature(end)?,
                until: decisions(until)?,
            },
            _ => return Err(unknown()),
        })
    }
}

impl fmt::Display for TemperatureSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Constant { value } => write!(f, "constant:{value}"),
            Self::Linear { start, until } => write!(f, "linear:{start}:{until}"),
            Self::Exponential { start, half_life } => write!(f, "exponential:{start}:{half_life}"),
            Self::Step { value, until } => write!(f, "step:{value}:{until}"),
            Self::Cosine { start, until } => write!(f, "cosine:{start}:{until}"),
            Self::Adaptive { max, until } => write!(f, "adaptive:{max}:{until}"),
            Self::Curriculum { start, end, until } => write!(f, "curriculum:{start}:{end}:{until}"),
        }
    }
}

crate::text_schema!(TemperatureSchedule, "examples": ["cosine:1:30"]);

impl Serialize for TemperatureSchedule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for TemperatureSchedule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(schedule: TemperatureSchedule, decision: u32) -> f64 {
        schedule.at(TemperatureContext {
            decision,
            entropy: 0.5,
            progress: 0.25,
        })
    }

    #[test]
    fn schedules_have_expected_temperatures() {
        for (text, expected) in [
            ("constant:0.7", [0.7; 3]),
            ("linear:1:10", [1.0, 0.5, 0.0]),
            ("exponential:1:5", [1.0, 0.5, 0.25]),
            ("step:0.8:6", [0.8, 0.8, 0.0]),
            ("cosine:1:10", [1.0, 0.5, 0.0]),
            ("adaptive:1:10", [0.5, 0.5, 0.0]),
            ("curriculum:1:0.2:10", [0.8, 0.8, 0.0]),
        ] {
            for (decision, expected) in [0, 5, 10].into_iter().zip(expected) {
                let found = at(text.parse().unwrap(), decision);
                assert!((found - expected).abs() < 1e-12, "{text}: {found}");
            }
        }
        assert_eq!(at("exponential:1:5".parse().unwrap(), 30), 0.0);
    }

    #[test]
    fn schedules_round_trip_through_text() {
        for text in [
            "constant:0.7",
            "linear:1:30",
            "exponential:1.5:10",
            "step:1:15",
            "cosine:1:30",
            "adaptive:2:30",
            "curriculum:1:0.25:30",
        ] {
            let schedule: TemperatureSchedule = text.parse().unwrap();
            assert_eq!(schedule.to_string(), text);
        }
        for wrong in [
            "",
            "step",
            "step:1",
            "step:-1:15",
            "step:nan:15",
            "linear:1:0",
            "cosine:101:5",
            "warm:1",
        ] {
            assert!(wrong.parse::<TemperatureSchedule>().is_err(), "{wrong}");
        }
    }
}
