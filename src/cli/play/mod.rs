//! `play`: an interactive game against the computer. This file does the terminal and file I/O and runs the computer's
//! players; [`session`] interprets the input and produces the replies.

mod input;
pub mod players;
mod session;
#[cfg(test)]
mod session_tests;

use std::ffi::OsString;
use std::io::BufRead;
use std::path::{Path, PathBuf};

use anyhow::Context;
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
use self::session::{PlayEffect, PlaySession};
use crate::cli::Exit;
use crate::cli::common::player::PlayerArg;
use crate::cli::common::records::read_game;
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
    #[arg(long, default_value = "auto")]
    device: DeviceChoice,
    /// Random seed for the computer's moves, to make a game repeatable
    #[arg(long)]
    seed: Option<u64>,
    /// Resume a saved game
    #[arg(long, value_name = "FILE")]
    load: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Against {
    /// The user plays every seat.
    Nobody,
    Player(PlayerArg),
}

impl Against {
    fn parse(text: OsString) -> Result<Self, String> {
        match text == "nobody" {
            true => Ok(Self::Nobody),
            false => PlayerArg::parse(&text).map(Self::Player),
        }
    }
}

pub fn run(args: &PlayArgs) -> anyhow::Result<Exit> {
    let players = args.configuration.players();
    anyhow::ensure!(
        (1..=players).contains(&usize::from(args.seat)),
        "--seat {} does not exist: {} has the seats 1 to {players}",
        args.seat,
        args.configuration
    );
    anyhow::ensure!(
        !args.swap || players == 2,
        "--swap is for two players: there is no pie rule in {}",
        args.configuration
    );
    let seed = args.seed.unwrap_or_else(rand::random);
    let options = RuleOptions { swap: args.swap };
    let start = Position::start(args.configuration, options);
    let is_human = |seat| args.against == Against::Nobody || seat == usize::from(args.seat);
    let mut game = InteractiveGame {
        opponent: match &args.against {
            // A placeholder: the computer has no seat.
            Against::Nobody => Opponent::Fixed(Engine::Random),
            Against::Player(player) => Opponent::new(
                player,
                args.configuration,
                NetShape::Tiny,
                args.device,
                Seed(seed),
            )?,
        },
        session: PlaySession::new(start, options, (1..=players).map(is_human).collect(), ink()),
        rng: StdRng::seed_from_u64(seed),
    };
    if let Some(path) = &args.load {
        let text = game.load(path)?;
        print_line(&text);
    }
    print_line(&game.session.greeting());
    game.play()
}

struct InteractiveGame {
    session: PlaySession,
    opponent: Opponent,
    rng: StdRng,
}

impl InteractiveGame {
    /// Runs the game until the user quits or the input ends.
    fn play(&mut self) -> anyhow::Result<Exit> {
        let mut lines = std::io::stdin().lock().lines();
        self.computer_moves()?;
        loop {
            write(&self.session.prompt());
            let Some(line) = lines.next() else {
                eprint_line("\nthe input has ended; the game was not saved");
                return Ok(Exit::Ok);
            };
            // Treat invalid UTF-8 as an unknown command rather than ending the game.
            let line = line.unwrap_or_else(|_| "\u{fffd}".to_owned());
            let reply = self.session.input(&line);
            if !reply.text.is_empty() {
                print_line(&reply.text);
            }
            match reply.effect {
                PlayEffect::Nothing => {}
                PlayEffect::Quit => return Ok(Exit::Ok),
                PlayEffect::Continue => self.computer_moves()?,
                PlayEffect::Hint => {
                    let action = Opponent::Fixed(Engine::Heuristic)
                        .action(self.session.position(), &mut self.rng)?;
                    print_line(&self.session.hint(action));
                }
                PlayEffect::Save { path, replace } => match parse_path(path) {
                    Ok(path) => print_line(&self.save(&path, replace)),
                    Err(error) => print_line(&format!("not saved: {error}")),
                },
                PlayEffect::Load { path } => match self.load(&path) {
                    Ok(text) => {
                        print_line(&text);
                        self.computer_moves()?;
                    }
                    Err(error) => print_line(&format!("not loaded: {error:#}")),
                },
            }
        }
    }

    /// Plays for the computer until a person has a choice or the game is over, and shows the board.
    fn computer_moves(&mut self) -> anyhow::Result<()> {
        while self.session.computer_to_move() {
            let action = self
                .opponent
                .action(self.session.position(), &mut self.rng)?;
            print_line(&self.session.computer_plays(action));
        }
        print_line(&self.session.board());
        Ok(())
    }

    fn save(&mut self, path: &Path, replace: bool) -> String {
        if path.exists() && !replace && !self.session.owns(path) {
            return format!(
                "{} already exists: choose another name, or `save! {}` to replace it",
                path.display(),
                path.display()
            );
        }
        let saved = self
            .session
            .record()
            .and_then(|line| Ok(write_file(path, line.as_bytes(), Replace::AnyFile)?));
        match saved {
            Ok(()) => self.session.saved(path),
            Err(error) => format!("not saved: {error:#}"),
        }
    }

    fn load(&mut self, path: &Path) -> anyhow::Result<String> {
        let path = &parse_path(path).map_err(anyhow::Error::msg)?;
        let game = read_game(path, "1")?;
        let replayed = game
            .replay()
            .with_context(|| format!("{}, game {}", path.display(), game.id))?;
        self.session.resume(replayed, path)
    }
}
