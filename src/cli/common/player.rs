//! Players on the command line: `random`, `heuristic`, `untrained@32`, `runs/a@64`, `engine:./other`.

use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser, ValueParserFactory};
use riftmesh_base::{BlobHash, Engine, EngineMix};
use riftmesh_learning::players::engine::Play;
use riftmesh_search::parse_budget;
use riftmesh_statemachine::job::Player;
use riftmesh_userio::path::parse_path;

use crate::builtin;

const SIMULATIONS_DEFAULT: u32 = 32;

const NAMES: &str = "random, heuristic, two-turn, racer, wall-builder, untrained, builtin";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlayerArg {
    identity: PlayerIdentity,
    simulations: u32,
    engines: EngineMix,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlayerIdentity {
    /// An engine that needs no network.
    Fixed(Engine),
    Untrained,
    /// The network at this folder or manifest path, or `builtin`.
    Model(PathBuf),
    /// A program that speaks the engine protocol.
    External {
        command: String,
        /// The budget to ask for, if the program should not set its own limits.
        simulations: Option<u32>,
    },
}

impl ValueParserFactory for PlayerArg {
    type Parser = ValueParser;

    fn value_parser() -> ValueParser {
        OsStringValueParser::new()
            .try_map(|text| Self::parse(&text))
            .into()
    }
}

/// Parses a simulation budget, optionally followed by a comma and engines.
fn parse_search(text: &str) -> Result<(u32, EngineMix), String> {
    let (budget, engines) = text.split_once(',').unwrap_or((text, "gumbel"));
    let engines: EngineMix = engines.parse().map_err(|error| format!("{error}"))?;
    Ok((parse_budget(budget)?, engines))
}

impl fmt::Display for PlayerArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match &self.identity {
            PlayerIdentity::Fixed(engine) => return f.pad(engine.as_str()),
            PlayerIdentity::Untrained => "untrained".to_owned(),
            PlayerIdentity::Model(path) => path.display().to_string(),
            PlayerIdentity::External {
                command,
                simulations: None,
            } => return f.pad(&format!("engine:{command}")),
            PlayerIdentity::External { command, .. } => format!("engine:{command}"),
        };
        let simulations = self.simulations;
        if self.engines == EngineMix::default() {
            return f.pad(&format!("{name}@{simulations}"));
        }
        f.pad(&format!("{name}@{simulations},{}", self.engines))
    }
}

impl PlayerArg {
    /// Parses a player. The text after the last `@` is the search setting, unless that reading fails and the whole text
    /// is an existing path.
    pub fn parse(typed: &OsStr) -> Result<Self, String> {
        let text = typed.to_string_lossy();
        if let Some(command) = text.strip_prefix("engine:") {
            return Self::external(command);
        }
        let exists = |name: &OsStr| parse_path(name).is_ok_and(|path| path.exists());
        let mut parts = typed
            .as_bytes()
            .rsplitn(2, |byte| *byte == b'@')
            .map(OsStr::from_bytes);
        let (name, search) = match parts.next().zip(parts.next()) {
            Some((search, name)) => match parse_search(&search.to_string_lossy()) {
                Ok(search) if exists(name) || !exists(typed) => (name, Some(search)),
                Err(error) if !exists(typed) => return Err(error),
                Ok(_) | Err(_) => (typed, None),
            },
            None => (typed, None),
        };
        let identity = match &*name.to_string_lossy() {
            "" => return Err(format!("expected a player: {NAMES}, or a model's folder")),
            "untrained" => PlayerIdentity::Untrained,
            word => match Engine::fixed(word) {
                Some(engine) => PlayerIdentity::Fixed(engine),
                None => PlayerIdentity::Model(parse_path(name)?),
            },
        };
        if matches!(identity, PlayerIdentity::Fixed(_)) && search.is_some() {
            return Err(format!("`{text}`: {} takes no budget", name.display()));
        }
        let (simulations, engines) = search.unwrap_or((SIMULATIONS_DEFAULT, EngineMix::default()));
        Ok(Self {
            identity,
            simulations,
            engines,
        })
    }

    /// Parses the text after `engine:`, a command with an optional budget.
    fn external(text: &str) -> Result<Self, String> {
        let budget = text
            .rsplit_once('@')
            .and_then(|(command, budget)| Some((command, Some(parse_budget(budget).ok()?))));
        let (command, simulations) = budget.unwrap_or((text, None));
        if command.trim().is_empty() {
            return Err("expected a program, as in `engine:./other`".to_owned());
        }
        Ok(Self {
            identity: PlayerIdentity::External {
                command: command.to_owned(),
                simulations,
            },
            simulations: simulations.unwrap_or(SIMULATIONS_DEFAULT),
            engines: EngineMix::default(),
        })
    }

    pub fn is_external(&self) -> bool {
        matches!(self.identity, PlayerIdentity::External { .. })
    }

    /// Fails if the name is neither a built-in player nor an existing path.
    pub fn identity(&self) -> anyhow::Result<&PlayerIdentity> {
        if let PlayerIdentity::Model(path) = &self.identity {
            anyhow::ensure!(
                path.exists() || builtin::is_named(path),
                "no player is called `{}`: expected {NAMES}, or a folder that `riftmesh train` wrote",
                path.display()
            );
        }
        Ok(&self.identity)
    }

    /// Returns the search settings, which apply if the player has a network.
    pub fn play(&self) -> Play {
        Play::Mix {
            engines: self.engines,
            simulations: self.simulations,
        }
    }

    /// Like [`Self::resolve`], but `find` also gets names that are not paths, such as `champion`.
    pub fn resolve_name(
        &self,
        find: impl FnOnce(&Path) -> anyhow::Result<BlobHash>,
    ) -> anyhow::Result<Player> {
        let model = match &self.identity {
            PlayerIdentity::Fixed(engine) => return Ok(Player::from(*engine)),
            PlayerIdentity::Untrained => None,
            PlayerIdentity::Model(name) => Some(find(name)?),
            PlayerIdentity::External { .. } => anyhow::bail!("a job cannot run `{self}`"),
        };
        Ok(Player::new(model, self.engines, self.simulations))
    }

    /// Converts to the [`Player`] used in jobs. `add_model` registers a model's files and returns its hash.
    pub fn resolve(
        &self,
        add_model: impl FnOnce(&Path) -> anyhow::Result<BlobHash>,
    ) -> anyhow::Result<Player> {
        self.identity()?;
        self.resolve_name(add_model)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<PlayerArg, String> {
        PlayerArg::parse(text.as_ref())
    }

    /// If both readings are valid, the suffix is taken as the budget.
    #[test]
    fn a_folder_with_an_at_sign_is_a_model() {
        let temp = tempfile::tempdir().unwrap();
        let at = |name: &str| temp.path().join(name).display().to_string();
        let read = |name: &str| parse(&at(name)).unwrap();
        std::fs::create_dir(at("net@v2")).unwrap();
        std::fs::create_dir(at("cup@64")).unwrap();
        assert_eq!(read("net@v2").to_string(), at("net@v2@32"));
        assert_eq!(read("net@v2@8").to_string(), at("net@v2@8"));
        assert_eq!(read("cup@64").to_string(), at("cup@64@32"));
        std::fs::create_dir(at("cup")).unwrap();
        std::fs::create_dir(at("net")).unwrap();
        assert_eq!(read("net@v2").to_string(), at("net@v2@32"));
        assert_eq!(read("cup@64").to_string(), at("cup@64"));
        assert!(parse(&at("cup@v2")).is_err());
    }

    #[test]
    fn players_round_trip_through_text() {
        for text in [
            "random",
            "heuristic",
            "two-turn",
            "untrained@0",
            "runs/a@64",
            "user@host/model@8",
            "untrained@64,nn-descent",
            "runs/a@64,random=1,gumbel=9",
        ] {
            assert_eq!(parse(text).unwrap().to_string(), text);
        }
        assert_eq!(parse("runs/a").unwrap().to_string(), "runs/a@32");
        assert_eq!(parse("runs/a@quality").unwrap().to_string(), "runs/a@800");
        for wrong in [
            "",
            "@8",
            "random@8",
            "runs/a@many",
            "untrained@1000000",
            "runs/a@64,alphabeta",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
