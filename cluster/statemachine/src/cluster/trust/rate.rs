//! The rate limit of an API key.

use std::fmt::{self, Display, Formatter};
use std::num::NonZeroU32;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The units of a period, in seconds.
const UNITS: [(&str, u32); 4] = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400)];

/// A number of requests per period, written as `120/m`. They may all come at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequestRate {
    /// The number of requests.
    pub requests: NonZeroU32,
    /// The length of the period.
    pub seconds: NonZeroU32,
}

impl FromStr for RequestRate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text.split_once('/').and_then(|(requests, unit)| {
            let (_, seconds) = UNITS.into_iter().find(|(name, _)| *name == unit.trim())?;
            Some(Self {
                requests: requests.trim().parse().ok()?,
                seconds: NonZeroU32::new(seconds)?,
            })
        });
        parsed.ok_or("expected a positive number of requests per s, m, h or d, such as 120/m")
    }
}

impl Display for RequestRate {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let period = self.seconds.get();
        match UNITS.iter().find(|(_, seconds)| *seconds == period) {
            Some((unit, _)) => write!(f, "{}/{unit}", self.requests),
            None => write!(f, "{}/{}s", self.requests, self.seconds),
        }
    }
}
