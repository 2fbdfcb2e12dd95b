//! The computer's players.

use anyhow::Context;
use rand::Rng;
use riftmesh_base::build::name_and_version;
use riftmesh_base::{Engine, Seed};
use riftmesh_learning::NetShape;
use riftmesh_learning::decision::Decision;
use riftmesh_learning::device::choice::DeviceChoice;
use riftmesh_learning::players::engine::{Play, Turn, without_noise};
use riftmesh_learning::players::evaluator::NetEvaluator;
use riftmesh_learning::train::untrained;
use riftmesh_rules::{Action, Configuration, Position};
use riftmesh_search::turns::is_between_turns;
use riftmesh_search::{Search, fixed_action, run};

use crate::cli::common::model_files::read_model;
use crate::cli::common::player::{PlayerArg, PlayerIdentity};
use riftmesh_selfplay::engine::external::ExternalEngine;

pub enum Opponent {
    /// An engine that needs no network.
    Fixed(Engine),
    External(ExternalEngine),
    /// A network, searched without noise.
    Network {
        evaluator: Box<NetEvaluator>,
        play: Play,
    },
}

impl Opponent {
    /// Creates the player and loads its network. An untrained network has `shape` and is initialized from `seed`.
    pub fn new(
        player: &PlayerArg,
        configuration: Configuration,
        shape: NetShape,
        device: DeviceChoice,
        seed: Seed,
    ) -> anyhow::Result<Self> {
        let checkpoint = match player.identity()? {
            PlayerIdentity::Fixed(engine) => return Ok(Self::Fixed(*engine)),
            PlayerIdentity::External {
                command,
                simulations,
            } => {
                let mut engine = ExternalEngine::start(command, *simulations)?;
                engine.new_game(configuration, seed)?;
                return Ok(Self::External(engine));
            }
            PlayerIdentity::Untrained => untrained(configuration, shape, seed, &name_and_version()),
            PlayerIdentity::Model(path) => read_model(path, configuration)?,
        };
        let backend = crate::cli::common::devices::tested(device)?;
        let evaluator = NetEvaluator::from_checkpoint(&checkpoint, configuration, backend)
            .with_context(|| player.to_string())?;
        Ok(Self::Network {
            evaluator: Box::new(evaluator),
            play: player.play(),
        })
    }

    /// Chooses an action in `position`, which must not be a finished game.
    pub fn action(&mut self, position: &Position, rng: &mut impl Rng) -> anyhow::Result<Action> {
        let action = match self {
            Self::Fixed(engine) => fixed_action(*engine, position, &position.legal_actions(), rng),
            Self::External(engine) => Some(engine.action(position)?),
            Self::Network { evaluator, play } => decided(position, evaluator, play, rng),
        };
        action.context("the game is over")
    }

    /// Plays the rest of a turn without the pie rule, and returns its end.
    pub fn turn(&mut self, position: &Position, rng: &mut impl Rng) -> anyhow::Result<Position> {
        let mut end = position.clone();
        loop {
            end.apply(match end.legal_actions()[..] {
                [forced] => forced,
                _ => self.action(&end, rng)?,
            });
            if is_between_turns(&end) {
                return Ok(end);
            }
        }
    }
}

/// The action that the network's search prefers. A recovery slide takes two decisions.
fn decided(
    position: &Position,
    evaluator: &mut NetEvaluator,
    play: &Play,
    rng: &mut impl Rng,
) -> Option<Action> {
    let mut played = Vec::new();
    let mut decision = Decision::after(position.clone(), &mut |action| played.push(action));
    while played.is_empty() && !decision.choices().is_empty() {
        let choice = match play.turn(&decision, rng) {
            Turn::Made(choice) => choice,
            Turn::Search(settings) => {
                let mut search = Search::new(decision.clone(), without_noise(settings), rng);
                run(&mut search, evaluator).action()
            }
        };
        decision.choose(choice, &mut |action| played.push(action));
    }
    played.first().copied()
}
