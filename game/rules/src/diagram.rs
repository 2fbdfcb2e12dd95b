//! Draws positions for terminals: squares in a grid, hexagons in shifted rows. Diagrams are fully readable without
//! colour.

use std::fmt;

use crate::words::describe_phase;
use crate::{Cell, CellContent, Position, RuleOptions, Seat, TextError};

/// Columns per cell: a gap that holds the anchor's mark, and three characters. A stack of ten rings or more has four
/// and fills the gap. Even, so that rows of hexagons can be shifted by half a cell.
const CELL_WIDTH: usize = 4;
const RESET: &str = "\x1b[0m";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColourMode {
    Plain,
    /// ANSI colours: one per player, empty cells dim.
    Ansi,
}

#[derive(Debug, Clone)]
pub struct Diagram {
    position: Position,
    /// True if the game is over. Needed because a finished game parsed from text has no outcome.
    finished: bool,
}

impl Diagram {
    pub fn of(position: &Position) -> Self {
        Self {
            position: position.clone(),
            finished: position.outcome().is_some(),
        }
    }

    /// The diagram of a canonical text. Rings need not add up, and the game may be over.
    pub fn read(text: &str) -> Result<Self, TextError> {
        let mut fields: Vec<&str> = text.split(';').collect();
        let finished = fields.get(3..9) == Some(&["F", "0", "GO", "-", "-", "-"]);
        if finished {
            // The board of a finished game is read as if player 1 were to move.
            fields[3..9].copy_from_slice(&["A", "1", "RP", "-", "-", "0::0:0"]);
        }
        let position = Position::parse_partial(&fields.join(";"), RuleOptions::default())?;
        Ok(Self { position, finished })
    }

    /// Returns the drawn position. For a finished game parsed from text, only the board and scores are valid.
    pub fn position(&self) -> &Position {
        &self.position
    }

    pub fn finished(&self) -> bool {
        self.finished
    }

    /// Draws the player to move, the phase, the board, the scores and a list of mixed-colour stacks.
    pub fn draw(&self, mode: ColourMode) -> String {
        fmt::from_fn(|out| self.write(out, mode)).to_string()
    }

    fn write(&self, out: &mut fmt::Formatter<'_>, mode: ColourMode) -> fmt::Result {
        writeln!(out, "{}\n", self.headline())?;
        self.write_board(out, mode)?;
        writeln!(out)?;
        self.write_players(out, mode)?;
        self.write_mixed_stacks(out)?;
        writeln!(
            out,
            "numbers: empty cells  (1) marker  [1] territory  1:3 stack of 3 rings  1*3 with a lower cap, see the list"
        )
    }

    fn headline(&self) -> String {
        let position = &self.position;
        let configuration = position.configuration();
        if let Some(outcome) = position.outcome() {
            let (winner, rule) = (outcome.winner, outcome.rule);
            return format!("{configuration}: player {winner} has won by {rule}");
        }
        let Some(seat) = position.to_move().filter(|_| !self.finished) else {
            return format!("{configuration}: the game is over");
        };
        let (code, phase) = (position.phase().code(), describe_phase(position.phase()));
        let mut line = format!("{configuration}: player {seat} to move, phase {code} ({phase})");
        if let Some(anchor) = position.anchor() {
            line += &format!(", with the stack on {anchor}");
        }
        let flags = position.flags();
        if flags.line_due || flags.territory_due {
            line += ", a price is due";
        }
        line
    }

    fn write_board(&self, out: &mut fmt::Formatter<'_>, mode: ColourMode) -> fmt::Result {
        let geometry = self.position.geometry();
        let shift = usize::from(geometry.board().is_hex()) * CELL_WIDTH / 2;
        for row in geometry.rows() {
            // A row of hexagons starts half a cell further in for every cell that it lacks.
            let mut line = " ".repeat((geometry.size() - row.length) * shift);
            let cells = row.start..row.start + row.length;
            line.extend(cells.map(|cell| self.cell(cell as Cell, mode)));
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }

    /// One cell, [`CELL_WIDTH`] columns wide.
    fn cell(&self, cell: Cell, mode: ColourMode) -> String {
        let (text, colour) = match self.position.content(cell) {
            CellContent::Empty => (cell.to_string(), "2"),
            CellContent::Marker(seat) => (format!("({seat})"), colour_of(seat)),
            CellContent::Collapsed(seat) => (format!("[{seat}]"), colour_of(seat)),
            CellContent::Stack(seat) => (self.stack(seat, cell), colour_of(seat)),
        };
        let anchored = !self.finished && self.position.anchor() == Some(cell);
        let gap = match text.len() {
            CELL_WIDTH => "",
            _ if anchored => ">",
            _ => " ",
        };
        // The padding stays outside the colour, so that the end of a line can be trimmed.
        let padding = CELL_WIDTH - gap.len() - text.len();
        let (left, right) = (padding / 2, padding - padding / 2);
        let bold = matches!(self.position.content(cell), CellContent::Stack(_));
        let weight = if bold { "1;" } else { "" };
        let text = painted(mode, &format!("{weight}{colour}"), &text);
        format!("{gap}{:left$}{text}{:right$}", "", "")
    }

    fn stack(&self, seat: Seat, cell: Cell) -> String {
        let (height, cap) = (self.position.height(cell), self.position.cap(cell));
        let sign = if cap < height { '*' } else { ':' };
        match height {
            ..100 => format!("{seat}{sign}{height}"),
            // The list below the board shows the exact height.
            100.. => format!("{seat}{sign}++"),
        }
    }

    fn write_players(&self, out: &mut fmt::Formatter<'_>, mode: ColourMode) -> fmt::Result {
        let position = &self.position;
        let configuration = position.configuration();
        let rings = configuration.elimination_threshold();
        let cells = configuration.territory_threshold();
        writeln!(
            out,
            "{:<10}{:>8}{:>10}{:>21}{:>21}{:>9}",
            "",
            "in hand",
            "on board",
            format!("eliminated (of {rings})"),
            format!("territory (of {cells})"),
            "markers"
        )?;
        for seat in configuration.seats() {
            let score = position.score(seat);
            let name = format!("{:<10}", format!("player {seat}"));
            writeln!(
                out,
                "{}{:>8}{:>10}{:>21}{:>21}{:>9}{}",
                painted(mode, colour_of(seat), &name),
                score.hand,
                position.rings_on_board(seat),
                score.eliminated,
                score.territory,
                position.markers_of(seat).len(),
                self.alone(seat)
            )?;
        }
        Ok(())
    }

    /// Describes the progress of `seat` towards a last-player-standing win, if any.
    fn alone(&self, seat: Seat) -> String {
        let tracker = self.position.tracker();
        if tracker.exclusive != Some(seat) || tracker.rounds == 0 {
            return String::new();
        }
        let (rounds, needed) = (tracker.rounds, self.position.last_standing_rounds());
        format!("   alone able to act for {rounds} of {needed} rounds")
    }

    /// Lists the rings of every stack that has several colours or whose height does not fit in a cell.
    fn write_mixed_stacks(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let position = &self.position;
        for cell in 0..position.geometry().cells() as Cell {
            let (height, cap) = (position.height(cell), position.cap(cell));
            if cap < height || height > 99 {
                let rings: String = position.rings(cell).map(|ring| ring.to_string()).collect();
                writeln!(
                    out,
                    "stack on {cell}: {rings} from the top, height {height}, cap {cap}"
                )?;
            }
        }
        Ok(())
    }
}

/// The cells on which two positions of one board differ, rings included; none for different boards.
pub fn differing_cells(one: &Position, other: &Position) -> Vec<Cell> {
    if one.configuration().board() != other.configuration().board() {
        return Vec::new();
    }
    let differs = |&cell: &Cell| {
        one.content(cell) != other.content(cell) || !one.rings(cell).eq(other.rings(cell))
    };
    let cells = 0..one.geometry().cells() as Cell;
    cells.filter(differs).collect()
}

fn painted(mode: ColourMode, colour: &str, text: &str) -> String {
    match mode {
        ColourMode::Plain => text.to_owned(),
        ColourMode::Ansi => format!("\x1b[{colour}m{text}{RESET}"),
    }
}

/// Returns blue, red, green or yellow, which are distinct on dark and light backgrounds. Colour is never the only cue.
const fn colour_of(seat: Seat) -> &'static str {
    ["34", "31", "32", "33"][seat.0 as usize]
}
