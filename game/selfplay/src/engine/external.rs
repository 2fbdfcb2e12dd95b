//! Runs another program that speaks the text protocol, and asks it for moves.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use riftmesh_base::Seed;
use riftmesh_rules::{Action, Configuration, Position};
use riftmesh_userio::path::parse_path;
use rustix::process::{Pid, Signal, kill_process_group};

use super::PROTOCOL;
use super::game::{legal_line, parse_legal, shorten};
use super::lines::{InputLine, read_lines};

const READY_DEADLINE: Duration = Duration::from_secs(20);
const MOVE_DEADLINE: Duration = Duration::from_secs(120);
const QUIT_DEADLINE: Duration = Duration::from_secs(1);

/// A running engine. Dropping it ends the program and its children.
pub struct ExternalEngine {
    command: String,
    process: Child,
    lines: Receiver<InputLine>,
    simulations: Option<u32>,
    takes_seed: bool,
    /// True if the engine asked for the legal moves of each position. Other engines may refuse that line.
    wants_legal: bool,
    /// The value of the engine's option `swap`.
    swap: bool,
}

impl ExternalEngine {
    /// Starts `command`, a program with its arguments. Without `simulations` it sets its own limits.
    pub fn start(command: &str, simulations: Option<u32>) -> anyhow::Result<Self> {
        let words = words_of(command)?;
        let (program, arguments) = words
            .split_first()
            .context("expected a program after `engine:`")?;
        // In a group of its own, it survives the Ctrl-C that stops a match after the current move.
        let mut process = Command::new(parse_path(program).map_err(anyhow::Error::msg)?)
            .args(arguments)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot start the engine `{program}`"))?;
        let lines = read_lines(process.stdout.take().context("the engine has no output")?)?;
        let mut engine = Self {
            command: command.to_owned(),
            process,
            lines,
            simulations,
            takes_seed: false,
            wants_legal: false,
            swap: false,
        };
        let version = engine.ask("hello", "hellook", READY_DEADLINE)?;
        ensure!(
            version == PROTOCOL.to_string(),
            "the engine `{command}` speaks protocol `{version}` instead of {PROTOCOL}"
        );
        Ok(engine)
    }

    pub fn new_game(&mut self, configuration: Configuration, seed: Seed) -> anyhow::Result<()> {
        let mut request = format!("newgame {configuration}\nisready");
        if self.takes_seed {
            request = format!("setoption name seed value {}\n{request}", seed.0);
        }
        self.ask(&request, "readyok", READY_DEADLINE).map(drop)
    }

    /// Waits for the engine's move. A missed deadline or an illegal move is an error.
    pub fn action(&mut self, position: &Position) -> anyhow::Result<Action> {
        let limit = (self.simulations).map_or_default(|count| format!(" simulations {count}"));
        let legal = match self.wants_legal {
            true => legal_line(position) + "\n",
            false => String::new(),
        };
        let mut request = format!("position {position}\n{legal}go{limit}");
        if self.swap != position.swap_open() {
            self.swap = position.swap_open();
            request = format!("setoption name swap value {}\n{request}", self.swap);
        }
        let text = self.ask(&request, "bestmove", MOVE_DEADLINE)?;
        let command = &self.command;
        parse_legal(position, &position.legal_actions(), &text).map_err(|error| {
            anyhow!("the engine `{command}` gave a bad move: {error}\nposition: {position}")
        })
    }

    /// Sends `request`, and returns the word after `keyword` in the next line that starts with it.
    fn ask(&mut self, request: &str, keyword: &str, deadline: Duration) -> anyhow::Result<String> {
        let sent = self.send(request);
        let answer = sent.and_then(|()| self.receive(keyword, deadline));
        answer.with_context(|| format!("the engine `{}` sent no `{keyword}`", self.command))
    }

    fn send(&mut self, request: &str) -> anyhow::Result<()> {
        let stdin = self.process.stdin.as_mut().context("its input is closed")?;
        stdin
            .write_all(format!("{request}\n").as_bytes())
            .context("it exited")
    }

    fn receive(&mut self, keyword: &str, deadline: Duration) -> anyhow::Result<String> {
        let start = Instant::now();
        while let Some(left) = deadline.checked_sub(start.elapsed()) {
            let line = match self.lines.recv_timeout(left) {
                Ok(line) => line.map_err(anyhow::Error::msg)?,
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => bail!("it exited"),
            };
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["error", ..] => bail!("it said `{}`", shorten(&line)),
                ["option", "name", "seed", ..] => self.takes_seed = true,
                ["wants", "legal"] => self.wants_legal = true,
                [first, ref rest @ ..] if first == keyword => {
                    return Ok(rest.first().unwrap_or(&"").to_string());
                }
                _ => {}
            }
        }
        let seconds = deadline.as_secs();
        bail!("its {seconds} s are over; does it flush its output after each line?")
    }
}

/// Splits a command as a shell does, if it quotes a word or escapes a space. Otherwise it is split at spaces only, so
/// that an apostrophe in a name or the quotes of a JSON argument need no escape.
pub(super) fn words_of(command: &str) -> anyhow::Result<Vec<String>> {
    if Path::new(command).is_file() {
        return Ok(vec![command.to_owned()]);
    }
    let plain: Vec<_> = command.split_whitespace().map(str::to_owned).collect();
    let is_quoted = plain.iter().any(|word| word.starts_with(['"', '\'']));
    let has_space = |word: &String| word.contains(char::is_whitespace);
    match shlex::split(command) {
        Some(words) if is_quoted || words.iter().any(has_space) => Ok(words),
        None if is_quoted => bail!("a quote is not closed in `engine:{command}`"),
        _ => Ok(plain),
    }
}

impl Drop for ExternalEngine {
    fn drop(&mut self) {
        // Each step fails if the engine has already exited, which is the goal.
        self.send("quit").ok();
        drop(self.process.stdin.take());
        self.lines.recv_timeout(QUIT_DEADLINE).ok();
        kill_process_group(Pid::from_child(&self.process), Signal::KILL).ok();
        self.process.wait().ok();
    }
}
