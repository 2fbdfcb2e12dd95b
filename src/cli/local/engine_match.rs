//! Plays a match in which a player is another program. Such a player has one game at a time, so games are not batched.

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::Seed;
use riftmesh_learning::decision::Decision;
use riftmesh_learning::matches::arena::{MatchSettings, Seating, seatings};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_learning::{DeviceChoice, NetShape};
use riftmesh_rules::{Configuration, Position, RuleOptions};
use riftmesh_selfplay::runner::judge::seating;
use riftmesh_selfplay::runner::run::ProgressReport;
use riftmesh_statemachine::job::Player;

use super::bar::Bar;
use super::runner::LocalRunner;
use crate::cli::common::player::{PlayerArg, PlayerIdentity};
use crate::cli::play::players::Opponent;

/// The number of games after which `untrained` gets a new network.
const GAMES_PER_UNTRAINED: u32 = 10;

pub struct EngineMatch<'a> {
    pub runner: &'a LocalRunner<'a>,
    /// The player whose wins are counted, and its opponent.
    pub players: [&'a PlayerArg; 2],
    /// The least number of games; every opening is played in all seatings.
    pub games: u32,
    pub shape: NetShape,
    pub device: DeviceChoice,
    pub seed: Seed,
}

/// The games of an [`EngineMatch`] that count.
pub struct EngineScore {
    pub seating: Seating,
    pub score: MatchScore,
    /// The fault of a player that ended the match early.
    pub failure: Option<anyhow::Error>,
}

impl EngineMatch<'_> {
    /// Plays the match. If it ends early, it counts only the openings that were played in all seatings.
    pub fn play(&self) -> anyhow::Result<EngineScore> {
        let configuration = Configuration::try_from(self.runner.configuration())?;
        let seating = seating(&seated_as(self.players[0])?, &seated_as(self.players[1])?);
        let seatings = seatings(configuration.players(), seating);
        let size = seatings.len() as u32;
        let total = self.games.next_multiple_of(size);
        let mut sides = [
            self.start(0, configuration, self.seed)?,
            self.start(1, configuration, self.seed)?,
        ];
        let bar = Bar::new("games", total.into(), 1)?;
        let (mut score, mut counted) = (MatchScore::default(), MatchScore::default());
        let mut failure = None;
        for (game, seats) in (0..total).zip(seatings.iter().cycle()) {
            let position = opening(
                configuration,
                self.seed.derive("opening", (game / size).into()),
            );
            let outcome = self
                .prepare(&mut sides, configuration, game)
                .and_then(|()| self.play_game(position, &mut sides, seats, game))
                .with_context(|| format!("game {} of {total}", game + 1));
            let Ok(Some(won)) = outcome else {
                failure = outcome.err();
                break;
            };
            score += &MatchScore::new(won.into(), (!won).into(), &[]);
            if score.games().is_multiple_of(size) {
                counted += &MatchScore::of_opening(score.wins - counted.wins, size);
            }
            let figures = vec![("wins", score.wins.into()), ("losses", score.losses.into())];
            bar.advance(
                0,
                ProgressReport {
                    done: score.games().into(),
                    total: total.into(),
                    figures,
                },
            );
        }
        bar.clear();
        match failure {
            Some(error) if counted.games() == 0 => Err(error),
            failure => Ok(EngineScore {
                seating,
                score: counted,
                failure,
            }),
        }
    }

    fn start(
        &self,
        side: usize,
        configuration: Configuration,
        seed: Seed,
    ) -> anyhow::Result<Opponent> {
        Opponent::new(
            self.players[side],
            configuration,
            self.shape,
            self.device,
            seed,
        )
    }

    fn prepare(
        &self,
        sides: &mut [Opponent; 2],
        configuration: Configuration,
        game: u32,
    ) -> anyhow::Result<()> {
        for (index, side) in sides.iter_mut().enumerate() {
            let seed = self
                .seed
                .derive("game", game.into())
                .derive("side", index as u64);
            if let Opponent::External(engine) = side {
                engine.new_game(configuration, seed)?;
            } else if *self.players[index].identity()? == PlayerIdentity::Untrained
                && game.is_multiple_of(GAMES_PER_UNTRAINED)
            {
                *side = self.start(index, configuration, seed)?;
            }
        }
        Ok(())
    }

    /// Returns true if the first player won, whose `seats` are marked, or `None` after Ctrl-C.
    fn play_game(
        &self,
        mut position: Position,
        sides: &mut [Opponent; 2],
        seats: &[bool],
        game: u32,
    ) -> anyhow::Result<Option<bool>> {
        let mut rng = StdRng::seed_from_u64(self.seed.derive("game", game.into()).0);
        while let Some(seat) = position.to_move()
            && !self.runner.stopped()
        {
            position = sides[usize::from(!seats[seat.index()])].turn(&position, &mut rng)?;
        }
        Ok(position
            .outcome()
            .map(|outcome| seats[outcome.winner.index()]))
    }
}

/// Returns a job's player that gets the same seats as `player`. Programs are seated like networks.
fn seated_as(player: &PlayerArg) -> anyhow::Result<Player> {
    Ok(match player.identity()? {
        PlayerIdentity::Fixed(engine) => Player::from(*engine),
        _ => Player::new(None, Default::default(), 0),
    })
}

/// Plays as many random decisions as any other match does.
pub(super) fn opening(configuration: Configuration, seed: Seed) -> Position {
    let (mut rng, settings) = (
        StdRng::seed_from_u64(seed.0),
        MatchSettings::of(configuration),
    );
    let mut decision = Decision::start(configuration, RuleOptions::default());
    for _ in 0..rng.random_range(settings.opening_min..=settings.opening_max) {
        let choices = decision.choices();
        decision.choose(choices[rng.random_range(0..choices.len())], &mut |_| {});
    }
    decision.position().clone()
}
