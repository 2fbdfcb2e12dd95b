//! `play`: an interactive game against the computer. This file does the terminal and file I/O and runs the computer's
//! players; [`session`] interprets the input and produces the replies.

mod input;
pub mod players;
mod session;
#[cfg(test)]
mod session_tests;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use rand::SeedableRng;
use rand::rngs::StdRng;
use riftmesh_base::{Engine, Seed};
use riftmesh_learning::NetShape;
use riftmesh_learning::device::choice::DeviceChoice;
use riftmesh_rules::{Configuration, Position, RuleOptions};
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::parse_path;

use self::players::Opponent;
use self::session::{PlayReply, PlaySession};
use crate::cli::Exit;
use crate::cli::common::player::PlayerArg;
use crate::cli::common::records::replay_game;
use crate::output::{eprint_line, ink, print_line, write};

/// Options of `play`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh play hex8_2p
  riftmesh play square8_3p --seat 2 --against random
  riftmesh play hex8_2p --against runs/net@128

At the prompt, `help` lists what can be typed.")]
pub struct PlayArgs {
    /// Board and players, such as `hex8_2p`
    configuration: Configuration,
    /// Opponent in the other seats: builtin, two-turn, a model such as `runs/net@64`, another player (see
    /// `riftmesh match --help`), or `nobody` to play every seat yourself
    #[arg(long, value_name = "PLAYER", default_value = "builtin")]
    #[arg(value_parser = OsStringValueParser::new().try_map(Against::parse))]
    against: Against,
    /// Your seat, starting at 1
    #[arg(long, default_value_t = 1)]
    seat: u8,
    /// Play with the pie rule (two players)
    #[arg(long)]
    swap: bool,
    /// Device for the network: auto, cpu, cuda:<number> or wgpu:<number>
    #[arg(long, default_value = "cpu")]
    device: DeviceChoice,
    /// Random seed for the computer's moves, to make a game repeatable
    #[arg(long)]
    seed: Option<u64>,
    /// Resume a saved game
    #[arg(long, value_name = "FILE")]
    load: Option<PathBuf>,
}

/// The computer's player, or `None` if the user plays every seat.
#[derive(Debug, Clone)]
struct Against(Option<PlayerArg>);

impl Against {
    fn parse(text: OsString) -> Result<Self, String> {
        let player = (text != "nobody").then(|| PlayerArg::parse(&text));
        player.transpose().map(Self)
    }
}

pub fn run(args: &PlayArgs) -> anyhow::Result<Exit> {
    let (configuration, seat, against) = (args.configuration, args.seat, &args.against.0);
    let players = configuration.players();
    anyhow::ensure!(
        (1..=players).contains(&seat.into()),
        "--seat {seat} does not exist: {configuration} has the seats 1 to {players}"
    );
    anyhow::ensure!(
        !args.swap || players == 2,
        "--swap is for two players: there is no pie rule in {configuration}"
    );
    let seed = Seed(args.seed.unwrap_or_else(rand::random));
    let mut opponent = match against {
        // This is a placeholder, because the computer has no seat.
        None => Opponent::Fixed(Engine::Random),
        Some(player) => Opponent::new(player, configuration, NetShape::Tiny, args.device, seed)?,
    };
    let options = RuleOptions { swap: args.swap };
    let start = Position::start(configuration, options);
    let humans = (1..=players).map(|it| against.is_none() || it == usize::from(seat));
    let mut session = PlaySession::new(start, options, humans.collect(), ink());
    if let Some(path) = &args.load {
        print_line(&load(&mut session, path)?);
    }
    print_line(&session.greeting());
    let mut rng = StdRng::seed_from_u64(seed.0);
    loop {
        while session.computer_to_move() {
            let action = opponent.action(session.position(), &mut rng)?;
            print_line(&session.computer_plays(action));
        }
        print_line(&session.board());
        match ask_user(&mut session, &mut rng)? {
            Some(change) => print_line(&change),
            None => return Ok(Exit::Ok),
        }
    }
}

/// Answers the user's lines until one changes the game, and describes that change. Returns `None` if the user quits or
/// the input ends.
fn ask_user(session: &mut PlaySession, rng: &mut StdRng) -> anyhow::Result<Option<String>> {
    loop {
        write(&session.prompt());
        let Some(line) = std::io::stdin().lines().next() else {
            eprint_line("\nthe input has ended; the game was not saved");
            return Ok(None);
        };
        // Treat invalid UTF-8 as an unknown command rather than ending the game.
        let text =
            match session.input(line.as_deref().unwrap_or("\u{fffd}")) {
                PlayReply::Say(text) => text,
                PlayReply::Continue(text) => return Ok(Some(text)),
                PlayReply::Quit => return Ok(None),
                PlayReply::Hint => session
                    .hint(Opponent::Fixed(Engine::Heuristic).action(session.position(), rng)?),
                PlayReply::Save { path, replace } => save(session, &path, replace)
                    .unwrap_or_else(|why| format!("not saved: {why:#}")),
                PlayReply::Load(path) => match load(session, &path) {
                    Ok(text) => return Ok(Some(text)),
                    Err(error) => format!("not loaded: {error:#}"),
                },
            };
        print_line(&text);
    }
}

fn save(session: &mut PlaySession, path: &Path, replace: bool) -> anyhow::Result<String> {
    let path = &parse_path(path).map_err(anyhow::Error::msg)?;
    if path.exists() && !replace && !session.owns(path) {
        let file = path.display();
        return Ok(format!(
            "{file} already exists: choose another name, or `save! {file}` to replace it"
        ));
    }
    write_file(path, session.record()?.as_bytes(), Replace::AnyFile)?;
    Ok(session.saved(path))
}

fn load(session: &mut PlaySession, path: &Path) -> anyhow::Result<String> {
    let path = &parse_path(path).map_err(anyhow::Error::msg)?;
    session.resume(replay_game(path, "1")?.1, path)
}
