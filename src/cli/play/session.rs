//! The logic of an interactive game, without I/O. It takes input lines and returns text and effects for the caller to
//! perform.

use std::path::{Path, PathBuf};

use riftmesh_rules::diagram::{ColourMode, Diagram};
use riftmesh_rules::record::{RecordedMoves, record_game};
use riftmesh_rules::{Action, Position, RuleOptions, Seat, notation, words};

use super::input::{self, HELP};
use crate::output::{count, joined, shown_or};

/// Up to this many moves are listed with descriptions. Longer lists show only the notation.
const LINES_MAX: usize = 24;

const LIST_COLUMNS: usize = 6;

/// What the caller must do about a line of input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlayReply {
    /// Print the text. The game has not changed.
    Say(String),
    /// Print the text, let the computer play if it is to move, and show the board.
    Continue(String),
    /// Compute a suggested move and pass it to [`PlaySession::hint`].
    Hint,
    Save {
        path: PathBuf,
        replace: bool,
    },
    /// Load a record and hand it to [`PlaySession::resume`].
    Load(PathBuf),
    Quit,
}

fn say(text: impl Into<String>) -> PlayReply {
    PlayReply::Say(text.into())
}

#[derive(Debug, Clone)]
pub struct PlaySession {
    options: RuleOptions,
    /// The start and the positions after each move.
    positions: Vec<Position>,
    actions: Vec<Action>,
    /// True for each seat that the user plays, before any pie-rule swap.
    humans: Vec<bool>,
    ink: ColourMode,
    /// True if the user has listed the moves of the current position.
    listed: bool,
    /// The file last saved or loaded.
    file: Option<PathBuf>,
}

impl PlaySession {
    pub fn new(start: Position, options: RuleOptions, humans: Vec<bool>, ink: ColourMode) -> Self {
        Self {
            options,
            positions: vec![start],
            actions: Vec::new(),
            humans,
            ink,
            listed: false,
            file: None,
        }
    }

    pub fn position(&self) -> &Position {
        // `positions` includes the start, so it is one longer than `actions`.
        &self.positions[self.actions.len()]
    }

    pub fn computer_to_move(&self) -> bool {
        let position = self.position();
        position.to_move().is_some() && !self.is_humans_turn(position)
    }

    fn is_humans_turn(&self, position: &Position) -> bool {
        let seat = position.to_move();
        seat.is_some_and(|seat| self.is_human(position, seat))
    }

    /// True if the user plays `seat`. The pie rule swaps the first two seats.
    fn is_human(&self, position: &Position, seat: Seat) -> bool {
        let person = match seat.index() {
            seat @ 0..2 if position.swapped() => 1 - seat,
            seat => seat,
        };
        self.humans[person]
    }

    fn legal(&self) -> Vec<Action> {
        self.position().legal_actions()
    }

    pub fn greeting(&self) -> String {
        let configuration = self.position().configuration();
        let is_yours = |seat: &Seat| self.is_human(self.position(), *seat);
        let seats = joined(configuration.seats().filter(is_yours), " and ");
        format!("You play seat {seats} of {configuration}. Type a move, or `help`.\n")
    }

    pub fn prompt(&self) -> String {
        let phase = words::describe_phase(self.position().phase());
        match self.position().to_move() {
            Some(seat) => format!("player {seat}, {phase}> "),
            None => "game over (undo, save FILE, quit)> ".to_owned(),
        }
    }

    /// Draws the board, followed by the legal moves.
    pub fn board(&self) -> String {
        let mut text = Diagram::of(self.position()).draw(self.ink);
        let legal = self.legal();
        match legal.len() {
            0 => {}
            1..=LINES_MAX => text += &format!("\n{}", self.list(&legal, "")),
            count => {
                let kinds = input::kinds(&input::texts(self.position(), &legal));
                text += &format!("\n{count} moves: {kinds}; `moves` lists them");
            }
        }
        text.trim_end().to_owned()
    }

    pub fn input(&mut self, line: &str) -> PlayReply {
        let line = line.trim();
        let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let (word, rest) = (word.to_lowercase(), rest.trim());
        let path = (!rest.is_empty()).then(|| PathBuf::from(rest));
        match word.as_str() {
            "" => say("type a move, `moves` or `help`"),
            "board" | "b" => say(self.board()),
            "moves" | "m" | "list" | "l" | "ls" => {
                self.listed = true;
                say(self.list(&self.legal(), rest))
            }
            "undo" | "u" => self.undo(),
            "save" | "save!" => match (path.or_else(|| self.file.clone()), word == "save!") {
                (Some(path), replace) => PlayReply::Save { path, replace },
                (None, _) => say("save where? For example `save game.jsonl`"),
            },
            "load" if rest.is_empty() => say("load what? For example `load game.jsonl`"),
            "load" => PlayReply::Load(rest.into()),
            "hint" if self.legal().is_empty() => say("the game is over"),
            "hint" => PlayReply::Hint,
            "text" => say(self.position().canonical_text()),
            "help" | "h" | "?" => say(HELP),
            "quit" | "q" | "exit" => PlayReply::Quit,
            _ => self.typed_move(line),
        }
    }

    fn typed_move(&mut self, text: &str) -> PlayReply {
        let legal = self.legal();
        if legal.is_empty() {
            return say("the game is over: `undo`, `save FILE` or `quit`");
        }
        // The user may mean a cell, so a number selects a move only once the list has been shown.
        if input::is_number(text) && !self.listed && legal.len() > LINES_MAX {
            return say(format!(
                "a number picks from the list: type `moves` first to see it, or a move, such as {}",
                input::texts(self.position(), &legal[..1]).concat()
            ));
        }
        match input::choose(self.position(), &legal, text) {
            Ok(action) => PlayReply::Continue(self.play_on("you play", action)),
            Err(problem) => say(problem),
        }
    }

    /// Plays the computer's action and returns its description.
    pub fn computer_plays(&mut self, action: Action) -> String {
        let seat = shown_or(self.position().to_move(), "");
        self.play_on(&format!("player {seat} plays"), action)
    }

    pub fn hint(&self, action: Action) -> String {
        format!("the heuristic player would play {}", self.shown(action))
    }

    /// Formats an action's notation and meaning.
    fn shown(&self, action: Action) -> String {
        let text = notation::format(self.position(), action);
        format!("{text} ({})", words::describe(self.position(), action))
    }

    /// Plays a legal action and returns its description.
    fn play(&mut self, action: Action) -> String {
        let shown = self.shown(action);
        let mut next = self.position().clone();
        next.apply(action);
        self.actions.push(action);
        self.positions.push(next);
        self.listed = false;
        shown
    }

    /// Plays an action and the forced moves after it, and describes them, except for forced moves that do nothing.
    fn play_on(&mut self, who: &str, action: Action) -> String {
        let mut text = format!("{who} {}", self.play(action));
        while let [only] = self.legal()[..] {
            let seat = self.position().to_move().map_or(0, Seat::number);
            let shown = self.play(only);
            let nothing = matches!(
                only,
                Action::NoPlacement | Action::NoMovement | Action::NoLine | Action::NoTerritory
            );
            if !nothing {
                text += &format!("\nplayer {seat} can only play {shown}");
            }
        }
        text
    }

    /// Goes back to the last position in which the user had a choice.
    fn undo(&mut self) -> PlayReply {
        let had_choice = |it: &Position| self.is_humans_turn(it) && it.legal_actions().len() > 1;
        let earlier = &self.positions[..self.actions.len()];
        let Some(back) = earlier.iter().rposition(had_choice) else {
            return say("there is nothing of yours to take back");
        };
        let taken = self.actions.len() - back;
        self.actions.truncate(back);
        self.positions.truncate(back + 1);
        self.listed = false;
        PlayReply::Continue(count(taken, "move") + " taken back")
    }

    /// Lists the moves whose notation contains `filter`, with their numbers.
    fn list(&self, legal: &[Action], filter: &str) -> String {
        let upper = filter.to_uppercase();
        let texts = input::texts(self.position(), legal);
        let wanted: Vec<usize> = (0..legal.len())
            .filter(|&at| texts[at].to_uppercase().contains(&upper))
            .collect();
        if wanted.is_empty() {
            let kinds = input::kinds(&texts);
            return match filter {
                "" => "there is no move: the game is over".to_owned(),
                _ => format!("no move contains `{filter}`; legal now: {kinds}"),
            };
        }
        if wanted.len() <= LINES_MAX {
            let line = |&at: &usize| {
                let meaning = words::describe(self.position(), legal[at]);
                format!("{:>4}  {:<14} {meaning}", at + 1, texts[at])
            };
            return wanted.iter().map(line).collect::<Vec<_>>().join("\n");
        }
        let entry = |&at: &usize| format!("{:>4} {:<12}", at + 1, texts[at]);
        let rows = wanted.chunks(LIST_COLUMNS).map(|row| {
            let row: String = row.iter().map(entry).collect();
            row.trim_end().to_owned()
        });
        rows.collect::<Vec<_>>().join("\n")
    }

    /// Serializes the game as one line of a record file.
    pub fn record(&self) -> anyhow::Result<String> {
        let id = format!("play-{:016x}", self.position().text_hash());
        let start = &self.positions[0];
        let game = record_game(&id, "play", start, self.options, &self.actions)?;
        Ok(game.to_line() + "\n")
    }

    /// True if this session last saved to or loaded from `path`.
    pub fn owns(&self, path: &Path) -> bool {
        self.file.as_deref() == Some(path)
    }

    /// Records that the game was saved, and returns the confirmation message.
    pub fn saved(&mut self, path: &Path) -> String {
        self.file = Some(path.to_owned());
        format!("saved {} moves to {}", self.actions.len(), path.display())
    }

    /// Replaces the current game with a loaded game. Fails without changing anything if the board or the number of
    /// players differs.
    pub fn resume(&mut self, game: RecordedMoves, path: &Path) -> anyhow::Result<String> {
        let (here, there) = (self.position().configuration(), game.start.configuration());
        let (file, moves) = (path.display(), game.actions.len());
        anyhow::ensure!(
            here == there,
            "{file} is a game of {there}, this is {here}: start `riftmesh play {there} --load {file}`"
        );
        *self = Self::new(game.start, game.options, self.humans.clone(), self.ink);
        for action in game.actions {
            self.play(action);
        }
        self.file = Some(path.to_owned());
        Ok(format!("loaded {moves} moves from {file}"))
    }
}
