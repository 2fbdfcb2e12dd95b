//! Parses the commands and options of the text protocol.

use std::num::NonZeroU8;
use std::time::Duration;

use riftmesh_learning::matches::analysis::SearchEffort;
use riftmesh_rules::Configuration;
use riftmesh_search::SIMULATIONS_MAX;

use super::levels::{SIMULATIONS_DEFAULT, effort_of};

/// The options, as `hello` announces them.
pub const OPTIONS: [&str; 8] = [
    "level type spin min 1 max 10",
    "simulations type spin min 0 max 100000",
    "movetime type spin min 1 max 86400000",
    "mistakes type spin min 0 max 100",
    "seed type spin min 0 max 18446744073709551615",
    "swap type check",
    "last_standing_rounds type spin min 1 max 255",
    "skip_forced type check",
];

pub const HELP: &str = "\
Commands, one per line:
  hello                                   list the models and options
  isready                                 answered by `readyok`
  setoption name NAME value VALUE
  newgame CONFIGURATION
  position startpos|TEXT [moves MOVE...]
  show                                    draw the board and print the position
  legal                                   list the legal moves
  encode [SLIDE]                          print a network's inputs and actions
  go [simulations N] [movetime MS] [level 1-10], or go infinite
  stop, quit, help";

#[derive(Debug, PartialEq)]
pub enum EngineCommand {
    Hello,
    IsReady,
    SetOption {
        name: String,
        value: String,
    },
    NewGame(Configuration),
    /// The moves from a canonical text or, without one, from the start.
    Position {
        text: Option<String>,
        moves: Vec<String>,
    },
    Show,
    Legal,
    /// The decision in the position or, after a slide, the second decision of a recovery.
    Encode {
        slide: Option<String>,
    },
    Go(GoLimits),
    Stop,
    Quit,
    Help,
}

impl EngineCommand {
    pub fn parse(line: &str) -> Result<Self, String> {
        let words: Vec<_> = line.split_whitespace().collect();
        let position = |start: &str, moves: &[&str]| Self::Position {
            text: (start != "startpos").then(|| start.to_owned()),
            moves: moves.iter().map(ToString::to_string).collect(),
        };
        let expected = |form| Err(format!("expected {form}"));
        Ok(match words[..] {
            ["hello"] => Self::Hello,
            ["isready"] => Self::IsReady,
            ["setoption", "name", name, "value", value] => Self::SetOption {
                name: name.to_owned(),
                value: value.to_owned(),
            },
            ["setoption", ..] => return expected("`setoption name NAME value VALUE`"),
            ["newgame", name] => Self::NewGame(name.parse().map_err(|error| format!("{error}"))?),
            ["newgame", ..] => return expected("a configuration, as in `newgame hex8_2p`"),
            ["position", start] => position(start, &[]),
            ["position", start, "moves", ref moves @ ..] => position(start, moves),
            ["position", ..] => return expected("`position startpos|TEXT [moves MOVE...]`"),
            ["show"] => Self::Show,
            ["legal"] => Self::Legal,
            ["encode"] => Self::Encode { slide: None },
            ["encode", slide] => Self::Encode {
                slide: Some(slide.to_owned()),
            },
            ["go", ref limits @ ..] => Self::Go(GoLimits::parse(limits)?),
            ["stop"] => Self::Stop,
            ["quit"] => Self::Quit,
            ["help"] => Self::Help,
            _ => {
                return Err(format!(
                    "expected hello, isready, setoption, newgame, position, show, legal, encode, go, stop, quit or help, found `{line}`"
                ));
            }
        })
    }
}

/// The limits of a search. The first one that is reached ends it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct GoLimits {
    level: Option<SearchEffort>,
    simulations: Option<u32>,
    movetime: Option<Duration>,
    mistakes: Option<f64>,
    /// True if the move is held back until `stop`.
    pub infinite: bool,
}

impl GoLimits {
    fn parse(words: &[&str]) -> Result<Self, String> {
        let mut limits = Self::default();
        if words == ["infinite"] {
            limits.infinite = true;
            return Ok(limits);
        }
        for pair in words.chunks(2) {
            limits.set(pair[0], pair.get(1).unwrap_or(&""))?;
        }
        Ok(limits)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = |min, max| number(name, value, min, max);
        match name {
            "level" => self.level = Some(effort_of(number(1, 10)? as u8)?),
            "simulations" => self.simulations = Some(number(0, SIMULATIONS_MAX.into())? as u32),
            "movetime" => self.movetime = Some(Duration::from_millis(number(1, 86_400_000)?)),
            "mistakes" => self.mistakes = Some(number(0, 100)? as f64 / 100.0),
            _ => {
                return Err(format!(
                    "`{name}` is not a limit or an option here; `hello` lists them"
                ));
            }
        }
        Ok(())
    }

    /// Returns these limits, with those of `base` where there are none. A level brings its own budget.
    pub fn over(self, base: Self) -> Self {
        let budget = base.simulations.filter(|_| self.level.is_none());
        Self {
            level: self.level.or(base.level),
            simulations: self.simulations.or(budget),
            movetime: self.movetime.or(base.movetime),
            mistakes: self.mistakes.or(base.mistakes),
            infinite: self.infinite,
        }
    }

    /// Returns the effort. A search that only time or `stop` ends grows to `open_budget` simulations at most.
    pub fn effort(&self, open_budget: u32) -> SearchEffort {
        let of_level = self.level.map(|level| level.simulations);
        let budget = self.simulations.or(of_level).filter(|_| !self.infinite);
        let deepens = budget.is_none() && (self.infinite || self.movetime.is_some());
        let level = self.level.unwrap_or_default();
        let usual = if deepens {
            open_budget
        } else {
            SIMULATIONS_DEFAULT
        };
        SearchEffort {
            simulations: budget.unwrap_or(usual),
            time: self.movetime.filter(|_| !self.infinite),
            deepens,
            mistakes: self.mistakes.unwrap_or(level.mistakes),
            ..level
        }
    }
}

#[derive(Debug, Default)]
pub struct EngineOptions {
    /// The limits that a `go` does not name.
    pub limits: GoLimits,
    pub seed: u64,
    pub swap: bool,
    pub last_standing_rounds: Option<NonZeroU8>,
    /// True if a position is advanced to the next choice.
    pub skip_forced: bool,
}

impl EngineOptions {
    /// Sets an option. An invalid name or value changes nothing.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "seed" => self.seed = number(name, value, 0, u64::MAX)?,
            "swap" => self.swap = switch(name, value)?,
            "skip_forced" => self.skip_forced = switch(name, value)?,
            "last_standing_rounds" => {
                self.last_standing_rounds = NonZeroU8::new(number(name, value, 1, 255)? as u8)
            }
            _ => {
                let mut limit = GoLimits::default();
                limit.set(name, value)?;
                self.limits = limit.over(self.limits);
            }
        }
        Ok(())
    }
}

fn switch(name: &str, text: &str) -> Result<bool, String> {
    text.parse()
        .map_err(|_| format!("{name}: expected true or false, found `{text}`"))
}

fn number(name: &str, text: &str, min: u64, max: u64) -> Result<u64, String> {
    let number = text.parse().ok().filter(|it| (min..=max).contains(it));
    number.ok_or_else(|| format!("{name}: expected a number from {min} to {max}, found `{text}`"))
}
