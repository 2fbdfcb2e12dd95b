//! The text of actions, as recorded games use it (`docs/concepts/ringrift.md`, Moves as text).

use std::fmt;

use crate::ranges::{self, number};
use crate::{Action, Cell, Position, ProcessableRegion};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotationError {
    #[error("`{0}` is not the text of an action")]
    Malformed(String),
    /// Names a cell that the board does not have.
    #[error("`{text}` names cell {cell} of a board of {cells} cells")]
    OffBoard {
        /// The input, truncated to 80 characters.
        text: String,
        cell: Cell,
        cells: usize,
    },
    /// Names a line, window or region that the position does not have.
    #[error("`{0}` names cells that are not a line, window or region in this position")]
    NoSuchCells(String),
}

/// Returns the notation of `action`, which must be legal in `position`.
pub fn format(position: &Position, action: Action) -> String {
    let window = position.configuration().line_length();
    // A line lists its cells in ascending order, without ranges.
    let line = |axis, low, length| {
        let cells = position.cells_along(axis, low, length);
        Vec::from_iter(cells.map(|cell| cell.to_string())).join(",")
    };
    match action {
        Action::Place { to, count } => format!("P{to}x{count}"),
        Action::Move { from, to } => format!("M{from}-{to}"),
        Action::Capture { from, over, to } => format!("C{from}x{over}-{to}"),
        Action::ContinueCapture { from, over, to } => format!("K{from}x{over}-{to}"),
        Action::RecoverLineAll { from, to, pay } => format!("R{from}-{to}L@{pay}"),
        Action::RecoverFallback { from, to, pay } => format!("R{from}-{to}F@{pay}"),
        Action::RecoverStrike { from, to, pay } => format!("R{from}-{to}S@{pay}"),
        Action::RecoverLineWindow {
            from,
            to,
            axis,
            window: low,
        } => format!("R{from}-{to}L={}", line(axis, low, window)),
        Action::LineAll { axis, low } => match position.line_around(axis, low).length {
            length if length > window => format!("O{}=all", line(axis, low, length)),
            length => format!("L{}", line(axis, low, length)),
        },
        Action::LineWindow { axis, low } => {
            let whole = position.line_around(axis, low);
            let whole = line(axis, whole.low, whole.length);
            format!("O{whole}={}", line(axis, low, window))
        }
        Action::PayLine { from } => format!("EL{from}"),
        Action::Territory { wall, low } => {
            let cells = position.region_cells(wall, low);
            format!("T{}", fmt::from_fn(|out| ranges::write(out, cells.iter())))
        }
        Action::PayTerritory { from } => format!("ET{from}"),
        Action::PayExtraction { from } => format!("ER{from}"),
        Action::Eliminate { from } => format!("F{from}"),
        Action::SkipPlacement
        | Action::NoPlacement
        | Action::Swap
        | Action::SkipCapture
        | Action::SkipRecovery
        | Action::NoMovement
        | Action::NoLine
        | Action::SkipTerritory
        | Action::NoTerritory => {
            let found = WORDS.iter().find(|(_, word)| *word == action);
            found.map_or("", |(name, _)| name).to_owned()
        }
    }
}

/// Returns the notation of each of `actions`, which must be legal in `position`.
pub fn format_all(position: &Position, actions: &[Action]) -> Vec<String> {
    Vec::from_iter(actions.iter().map(|&action| format(position, action)))
}

/// Actions that name no cell.
const WORDS: [(&str, Action); 9] = [
    ("sp", Action::SkipPlacement),
    ("np", Action::NoPlacement),
    ("sw", Action::Swap),
    ("sc", Action::SkipCapture),
    ("sr", Action::SkipRecovery),
    ("nm", Action::NoMovement),
    ("nl", Action::NoLine),
    ("st", Action::SkipTerritory),
    ("nt", Action::NoTerritory),
];

/// Parses an action, looking up lines and regions in `position`. Legality is checked by [`Position::try_apply`], not
/// here.
pub fn parse(position: &Position, text: &str) -> Result<Action, NotationError> {
    let reader = Reader { position, text };
    if let Some((_, action)) = WORDS.iter().find(|(word, _)| *word == text) {
        return Ok(*action);
    }
    // Payments have a prefix of two letters.
    match text.split_at_checked(if text.starts_with('E') { 2 } else { 1 }) {
        Some(("EL", rest)) => reader.cell(rest).map(|from| Action::PayLine { from }),
        Some(("ET", rest)) => reader.cell(rest).map(|from| Action::PayTerritory { from }),
        Some(("ER", rest)) => reader.cell(rest).map(|from| Action::PayExtraction { from }),
        Some(("F", rest)) => reader.cell(rest).map(|from| Action::Eliminate { from }),
        Some(("P", rest)) => reader.placement(rest),
        Some(("M", rest)) => {
            let (from, to) = reader.step(rest)?;
            Ok(Action::Move { from, to })
        }
        Some(("C", rest)) => {
            let (from, over, to) = reader.jump(rest)?;
            Ok(Action::Capture { from, over, to })
        }
        Some(("K", rest)) => {
            let (from, over, to) = reader.jump(rest)?;
            Ok(Action::ContinueCapture { from, over, to })
        }
        Some(("R", rest)) => reader.recovery(rest),
        Some(("L", rest)) => reader.line(rest, false),
        Some(("O", rest)) => reader.option(rest),
        Some(("T", rest)) => reader.region(rest),
        _ => Err(reader.malformed()),
    }
}

type Parsed<T> = Result<T, NotationError>;

/// The parser's context. It keeps the whole input for error messages.
struct Reader<'a> {
    position: &'a Position,
    text: &'a str,
}

impl Reader<'_> {
    fn shown(&self) -> String {
        self.text.chars().take(80).collect()
    }

    fn malformed(&self) -> NotationError {
        NotationError::Malformed(self.shown())
    }

    fn no_such_cells(&self) -> NotationError {
        NotationError::NoSuchCells(self.shown())
    }

    fn cell(&self, text: &str) -> Parsed<Cell> {
        let cell = number(text).ok_or_else(|| self.malformed())?;
        let cells = self.position.geometry().cells();
        if usize::from(cell) >= cells {
            let text = self.shown();
            return Err(NotationError::OffBoard { text, cell, cells });
        }
        Ok(cell)
    }

    fn split<'t>(&self, text: &'t str, separator: char) -> Parsed<(&'t str, &'t str)> {
        text.split_once(separator).ok_or_else(|| self.malformed())
    }

    fn placement(&self, text: &str) -> Parsed<Action> {
        let (to, count) = self.split(text, 'x')?;
        let to = self.cell(to)?;
        let count = number(count).filter(|count| (1..=3).contains(count));
        let count = count.ok_or_else(|| self.malformed())? as u8;
        Ok(Action::Place { to, count })
    }

    fn step(&self, text: &str) -> Parsed<(Cell, Cell)> {
        let (from, to) = self.split(text, '-')?;
        Ok((self.cell(from)?, self.cell(to)?))
    }

    fn jump(&self, text: &str) -> Parsed<(Cell, Cell, Cell)> {
        let (from, rest) = self.split(text, 'x')?;
        let (over, to) = self.step(rest)?;
        Ok((self.cell(from)?, over, to))
    }

    fn recovery(&self, text: &str) -> Parsed<Action> {
        let at = text.find(['L', 'F', 'S']).ok_or_else(|| self.malformed())?;
        let (step, how) = text.split_at(at);
        let (from, to) = self.step(step)?;
        if let Some(cells) = how.strip_prefix("L=") {
            let (axis, window, _) = self.straight(cells, Some(self.window()))?;
            return Ok(Action::RecoverLineWindow {
                from,
                to,
                axis,
                window,
            });
        }
        let (class, pay) = self.split(how, '@')?;
        let pay = self.cell(pay)?;
        match class {
            "L" => Ok(Action::RecoverLineAll { from, to, pay }),
            "F" => Ok(Action::RecoverFallback { from, to, pay }),
            "S" => Ok(Action::RecoverStrike { from, to, pay }),
            _ => Err(self.malformed()),
        }
    }

    fn window(&self) -> usize {
        self.position.configuration().line_length()
    }

    /// Parses consecutive cells along an axis, exactly `length` if given. Returns the axis, the lowest cell and the
    /// count.
    fn straight(&self, text: &str, length: Option<usize>) -> Parsed<(u8, Cell, usize)> {
        let geometry = self.position.geometry();
        // Limit the work: no line on any board is longer than 25 cells.
        let cells = text.split(',').take(32).map(|part| self.cell(part));
        let cells = cells.collect::<Result<Vec<_>, _>>()?;
        let [first, _, ..] = cells[..] else {
            return Err(self.malformed());
        };
        let along = |axis: &u8| geometry.cells_along(*axis, first, cells.len());
        let axis = (0..geometry.axes() as u8).find(|axis| along(axis).eq(cells.iter().copied()));
        let axis = axis.filter(|_| length.is_none_or(|length| length == cells.len()));
        Ok((
            axis.ok_or_else(|| self.no_such_cells())?,
            first,
            cells.len(),
        ))
    }

    /// Parses a whole line of the player to move. It must be overlong if `longer`, and of exact length otherwise.
    fn line(&self, text: &str, longer: bool) -> Parsed<Action> {
        let (axis, low, length) = self.straight(text, None)?;
        let line = self.position.line_around(axis, low);
        if (line.low, line.length) == (low, length) && longer == (length > self.window()) {
            Ok(Action::LineAll { axis, low })
        } else {
            Err(self.no_such_cells())
        }
    }

    fn option(&self, text: &str) -> Parsed<Action> {
        let (whole, choice) = self.split(text, '=')?;
        let all = self.line(whole, true)?;
        if choice == "all" {
            return Ok(all);
        }
        let (whole_axis, first, length) = self.straight(whole, None)?;
        let (axis, low, _) = self.straight(choice, Some(self.window()))?;
        let windows = length + 1 - self.window();
        let mut starts = self.position.cells_along(whole_axis, first, windows);
        if axis == whole_axis && starts.any(|cell| cell == low) {
            Ok(Action::LineWindow { axis, low })
        } else {
            Err(self.no_such_cells())
        }
    }

    fn region(&self, text: &str) -> Parsed<Action> {
        let bound = self.position.geometry().cells();
        let cells = ranges::parse(text, bound).map_err(|_| self.malformed())?;
        let mut regions = self.position.processable_regions().into_iter();
        let region = regions.find(|region| region.cells.iter().eq(cells.iter().copied()));
        let ProcessableRegion { wall, low, .. } = region.ok_or_else(|| self.no_such_cells())?;
        Ok(Action::Territory { wall, low })
    }
}
