//! Plays a match in which a player is another program. Such a player has one game at a time, so games are not batched.

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::Seed;
use riftmesh_learning::decision::Decision;
use riftmesh_learning::matches::arena::{MatchSettings, seatings};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_rules::{Configuration, Position, RuleOptions};
use riftmesh_selfplay::runner::judge::seating;
use riftmesh_statemachine::job::Player;

use super::matches::GamesArgs;
use super::runner::LocalRunner;
use crate::cli::common::player::{PlayerArg, PlayerIdentity};
use crate::cli::play::players::Opponent;
use crate::output::counting_bar;

/// The number of games after which `untrained` gets a new network.
const GAMES_PER_UNTRAINED: u32 = 10;

/// Plays the match. Returns the win rate of equal players, the first player's score, and the fault of a player that
/// ended the match. If it ends early, only the openings count that were played in all seatings.
pub fn play(
    runner: &LocalRunner,
    args: &GamesArgs,
    players: [&PlayerArg; 2],
    seed: Seed,
) -> anyhow::Result<(f64, MatchScore, Option<anyhow::Error>)> {
    let configuration = Configuration::try_from(&runner.configuration)?;
    let seating = seating(&seated_as(players[0])?, &seated_as(players[1])?);
    let seatings = seatings(configuration.players(), seating);
    let size = seatings.len() as u32;
    let total = args.games.next_multiple_of(size);
    let start = |it, seed| Opponent::new(it, configuration, args.shape, args.local.device, seed);
    let mut sides = [start(players[0], seed)?, start(players[1], seed)?];
    // This returns true if the first player won, whose `seats` are marked, or `None` after Ctrl-C.
    let mut play_game = |game: u32, seats: &[bool]| {
        let game_seed = seed.derive("game", game.into());
        for (index, side) in sides.iter_mut().enumerate() {
            let seed = game_seed.derive("side", index as u64);
            if let Opponent::External(engine) = side {
                engine.new_game(configuration, seed)?;
            } else if *players[index].identity()? == PlayerIdentity::Untrained
                && game.is_multiple_of(GAMES_PER_UNTRAINED)
            {
                *side = start(players[index], seed)?;
            }
        }
        let mut position = opening(configuration, seed.derive("opening", (game / size).into()));
        let mut rng = StdRng::seed_from_u64(game_seed.0);
        while let Some(seat) = position.to_move()
            && !runner.stopped()
        {
            position = sides[usize::from(!seats[seat.index()])].turn(&position, &mut rng)?;
        }
        anyhow::Ok(position.outcome().map(|end| seats[end.winner.index()]))
    };
    let bar = counting_bar(total.into(), "{pos}/{len} games, {per_sec}")?;
    let (mut score, mut counted) = (MatchScore::default(), MatchScore::default());
    let mut failure = None;
    for (game, seats) in (0..total).zip(seatings.iter().cycle()) {
        let outcome =
            play_game(game, seats).with_context(|| format!("game {} of {total}", game + 1));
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
        failure => Ok((seating.chance(configuration.players()), counted, failure)),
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
