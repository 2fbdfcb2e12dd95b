//! Plays a match in which a player is another program. Such a player has one game at a time, so games are not batched.

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::Seed;
use riftmesh_learning::decision::Decision;
use riftmesh_learning::matches::arena::{MatchSettings, Seating, seatings};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_rules::{Configuration, Position, RuleOptions};
use riftmesh_selfplay::runner::judge::seating;
use riftmesh_statemachine::job::Player;

use super::match_context::GamesArgs;
use super::runner::LocalRunner;
use crate::cli::common::player::{PlayerArg, PlayerIdentity};
use crate::cli::common::remote::counting_bar;
use crate::cli::play::players::Opponent;

/// The number of games after which `untrained` gets a new network.
const GAMES_PER_UNTRAINED: u32 = 10;

pub struct EngineMatch<'a> {
    pub runner: &'a LocalRunner<'a>,
    /// The player whose wins are counted, and its opponent.
    pub players: [&'a PlayerArg; 2],
    pub args: &'a GamesArgs,
    pub configuration: Configuration,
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
        let configuration = self.configuration;
        let seating = seating(&seated_as(self.players[0])?, &seated_as(self.players[1])?);
        let seatings = seatings(configuration.players(), seating);
        let size = seatings.len() as u32;
        let total = self.args.games.next_multiple_of(size);
        let mut sides = [self.start(0, self.seed)?, self.start(1, self.seed)?];
        let bar = counting_bar(total.into(), "{pos}/{len} games, {per_sec}")?;
        let (mut score, mut counted) = (MatchScore::default(), MatchScore::default());
        let mut failure = None;
        for (game, seats) in (0..total).zip(seatings.iter().cycle()) {
            let opening_seed = self.seed.derive("opening", (game / size).into());
            let position = opening(configuration, opening_seed);
            let outcome = self
                .prepare(&mut sides, game)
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
            bar.inc(1);
            bar.set_message(format!("wins {}  losses {}", score.wins, score.losses));
        }
        match failure {
            Some(error) if counted.games() == 0 => Err(error),
            failure => Ok(EngineScore {
                seating,
                score: counted,
                failure,
            }),
        }
    }

    fn start(&self, side: usize, seed: Seed) -> anyhow::Result<Opponent> {
        let (shape, device) = (self.args.shape, self.args.local.device);
        Opponent::new(self.players[side], self.configuration, shape, device, seed)
    }

    fn prepare(&self, sides: &mut [Opponent; 2], game: u32) -> anyhow::Result<()> {
        for (index, side) in sides.iter_mut().enumerate() {
            let seed = self.seed.derive("game", game.into());
            let seed = seed.derive("side", index as u64);
            if let Opponent::External(engine) = side {
                engine.new_game(self.configuration, seed)?;
            } else if *self.players[index].identity()? == PlayerIdentity::Untrained
                && game.is_multiple_of(GAMES_PER_UNTRAINED)
            {
                *side = self.start(index, seed)?;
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
    let mut rng = StdRng::seed_from_u64(seed.0);
    let settings = MatchSettings::of(configuration);
    let mut decision = Decision::start(configuration, RuleOptions::default());
    for _ in 0..rng.random_range(settings.opening_min..=settings.opening_max) {
        let choices = decision.choices();
        decision.choose(choices[rng.random_range(0..choices.len())], &mut |_| {});
    }
    decision.position().clone()
}
