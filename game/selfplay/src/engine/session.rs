//! The engine's end of the text protocol.

use std::io::Read;
use std::time::{Duration, Instant};

use riftmesh_api::play::MoveRequest;
use riftmesh_learning::matches::analysis::{Analysis, AnalysisResult, AnalysisSpec};
use riftmesh_learning::players::evaluator::CountingEvaluator;
use riftmesh_learning::{Backend, CpuPrecision};
use riftmesh_rules::diagram::{ColourMode, Diagram};
use riftmesh_rules::{Configuration, Position, notation};
use riftmesh_search::Step;

use super::command::{EngineCommand, EngineOptions, GoLimits, HELP, OPTIONS};
use super::encoding::EncodedDecision;
use super::game::{legal_line, play_forced, position_of, shorten};
use super::inbox::Inbox;
use super::lines::{InputLine, read_lines};
use super::models::ModelSet;
use super::{PROTOCOL, TREE_CELLS_MAX};

/// The least time between two `info` lines.
const INFO_INTERVAL: Duration = Duration::from_millis(100);
const NO_POSITION: &str = "there is no position; send `newgame` or `position`";

pub struct EngineSession<'a> {
    models: ModelSet,
    backend: Backend,
    options: EngineOptions,
    game: Option<(Configuration, Box<dyn CountingEvaluator>)>,
    position: Option<Position>,
    /// The moves that `skip_forced` played to reach the position.
    skipped: Vec<String>,
    say: &'a dyn Fn(&str),
}

impl<'a> EngineSession<'a> {
    pub fn new(models: ModelSet, backend: Backend, say: &'a dyn Fn(&str)) -> Self {
        Self {
            models,
            backend,
            options: EngineOptions::default(),
            game: None,
            position: None,
            skipped: Vec::new(),
            say,
        }
    }

    pub fn set_option(&mut self, name: &str, value: &str) -> Result<(), String> {
        self.options.set(name, value)
    }

    /// Executes commands until `quit` or the end of `input`.
    pub fn run(mut self, input: impl Read + Send + 'static) -> std::io::Result<()> {
        let mut inbox = Inbox::new(read_lines(input)?);
        while let Some(line) = inbox.next_line() {
            let command = line.clone().and_then(|line| EngineCommand::parse(&line));
            if command == Ok(EngineCommand::Quit) {
                break;
            }
            if let Err(error) = command.and_then(|command| self.execute(command, &mut inbox)) {
                self.forget_replaced(&line);
                (self.say)(&format!("error {}", shorten(&error)));
            }
        }
        Ok(())
    }

    /// Forgets what the `failed` line was to replace, so that `go` does not answer for an earlier position.
    fn forget_replaced(&mut self, failed: &InputLine) {
        match failed.as_ref().map(|line| line.split_whitespace().next()) {
            Ok(Some("newgame")) => (self.game, self.position) = (None, None),
            // Of all commands, only a position can be too long to be read.
            Ok(Some("position")) | Err(_) => self.position = None,
            Ok(_) => {}
        }
    }

    fn execute(&mut self, command: EngineCommand, inbox: &mut Inbox) -> Result<(), String> {
        match command {
            EngineCommand::Hello => self.greet(),
            EngineCommand::IsReady => (self.say)("readyok"),
            EngineCommand::SetOption { name, value } => self.set_option(&name, &value)?,
            EngineCommand::NewGame(configuration) => {
                self.select(configuration)?;
                self.set_position(None, Vec::new())?;
            }
            EngineCommand::Position { text, moves } => self.set_position(text, moves)?,
            EngineCommand::Show => {
                let position = self.position()?;
                let diagram = Diagram::of(position).draw(ColourMode::Plain);
                diagram.lines().for_each(self.say);
                (self.say)(&format!("position {position}"));
            }
            EngineCommand::Legal => (self.say)(&legal_line(self.position()?)),
            EngineCommand::Encode { slide } => {
                let encoded = EncodedDecision::new(self.position()?, slide.as_deref())?;
                let json = serde_json::to_string(&encoded).map_err(|error| error.to_string())?;
                (self.say)(&format!("encoding {json}"));
            }
            EngineCommand::Help => HELP.lines().for_each(self.say),
            EngineCommand::Go(limits) => self.go(limits.over(self.options.limits), inbox)?,
            // A `stop` may cross the move on its way.
            EngineCommand::Stop | EngineCommand::Quit => {}
        }
        Ok(())
    }

    fn position(&self) -> Result<&Position, &'static str> {
        self.position.as_ref().ok_or(NO_POSITION)
    }

    fn greet(&self) {
        (self.say)(concat!("id name riftmesh ", env!("CARGO_PKG_VERSION")));
        for model in self.models.labels() {
            let hash = model.hash.map_or("-".to_owned(), |hash| hash.to_string());
            let (configuration, name) = (model.configuration, &model.name);
            (self.say)(&format!("id model {configuration} {hash} {name}"));
        }
        for option in OPTIONS {
            (self.say)(&format!("option name {option}"));
        }
        (self.say)(&format!("hellook {PROTOCOL}"));
    }

    fn select(&mut self, configuration: Configuration) -> Result<(), String> {
        self.game.take_if(|(current, _)| *current != configuration);
        if self.game.is_none() {
            let model = self.models.get(configuration)?;
            let evaluator = model.evaluator(self.backend, CpuPrecision::Int8);
            self.game = Some((configuration, evaluator));
        }
        Ok(())
    }

    fn set_position(&mut self, text: Option<String>, moves: Vec<String>) -> Result<(), String> {
        let configuration = match (&text, &self.game) {
            (Some(_), _) => None,
            (None, Some((configuration, _))) => Some(*configuration),
            (None, None) => return Err("there is no game; send `newgame` first".to_owned()),
        };
        let mut position = position_of(&MoveRequest {
            configuration,
            position: text,
            moves,
            swap: self.options.swap,
            last_standing_rounds: self.options.last_standing_rounds,
            ..MoveRequest::default()
        })?;
        self.skipped = match self.options.skip_forced {
            true => play_forced(&mut position)?,
            false => Vec::new(),
        };
        self.select(position.configuration())?;
        self.position = Some(position);
        Ok(())
    }

    fn go(&mut self, limits: GoLimits, inbox: &mut Inbox) -> Result<(), String> {
        let position = self.position.as_ref().ok_or(NO_POSITION)?;
        let (_, evaluator) = self.game.as_mut().ok_or(NO_POSITION)?;
        // The skipped moves may have passed over a whole turn, so the caller cannot know who moves.
        if let Some(seat) = position.to_move().filter(|_| !self.skipped.is_empty()) {
            let skipped = self.skipped.join(" ");
            (self.say)(&format!("info seat {seat} forced {skipped}"));
        }
        let effort = limits.effort((TREE_CELLS_MAX / position.geometry().cells()) as u32);
        let spec = AnalysisSpec::new(position.clone(), effort, self.options.seed);
        let mut analysis = Analysis::new(spec);
        let (start, mut next_info, mut reported) = (Instant::now(), INFO_INTERVAL, 0);
        while analysis.step(start.elapsed()) == Step::Evaluate {
            let evaluations = evaluator.evaluate(&analysis.leaves().collect::<Vec<_>>());
            analysis.resume(evaluations);
            if start.elapsed() >= next_info {
                next_info = start.elapsed() + INFO_INTERVAL;
                let result = analysis.result();
                if result.simulations > reported {
                    reported = result.simulations;
                    (self.say)(&info(position, &result, start.elapsed()));
                }
            }
            if inbox.stops(limits.infinite, self.say) {
                analysis.stop();
            }
        }
        let result = analysis.result();
        (self.say)(&info(position, &result, start.elapsed()));
        if limits.infinite {
            inbox.wait_for_stop(self.say);
        }
        let best = notation::format(position, result.line[0]);
        (self.say)(&format!("bestmove {best}"));
        Ok(())
    }
}

fn info(position: &Position, result: &AnalysisResult, elapsed: Duration) -> String {
    let values = Vec::from_iter(result.values.iter().map(|value| format!("{value:.3}")));
    format!(
        "info simulations {} time {} values {} pv {}",
        result.simulations,
        elapsed.as_millis(),
        values.join(" "),
        result.line_text(position).join(" ")
    )
}
