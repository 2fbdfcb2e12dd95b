//! Formats and parses the canonical text of a position, as used in recorded games.

use std::fmt::{self, Write};

use crate::content::Content;
use crate::pieces::Pieces;
use crate::state::{NO_CELL, State};
use crate::{
    Board, Cell, Configuration, Flags, Inconsistency, Phase, Score, Seat, Tracker, ranges,
};

const TEXT_BYTES_MAX: usize = 1 << 14;

/// The error for text that is not the canonical form of a valid, unfinished position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not a position: field {field}: {problem}")]
pub struct TextError {
    /// The name of the invalid field, or `all`.
    pub field: &'static str,
    pub problem: String,
}

impl From<Inconsistency> for TextError {
    fn from(inconsistency: Inconsistency) -> Self {
        invalid("all", inconsistency)
    }
}

fn invalid(field: &'static str, problem: impl fmt::Display) -> TextError {
    let problem = problem.to_string();
    TextError { field, problem }
}

/// The fourteen unparsed fields, and the configuration parsed from them.
pub(crate) struct Fields<'a> {
    pub(crate) configuration: Configuration,
    fields: [&'a str; 14],
}

impl<'a> Fields<'a> {
    pub(crate) fn split(text: &'a str) -> Result<Self, TextError> {
        if text.len() > TEXT_BYTES_MAX {
            let problem = format!("{} bytes, more than any position has", text.len());
            return Err(invalid("all", problem));
        }
        let parts: Vec<_> = text.split(';').collect();
        let fields = <[&str; 14]>::try_from(parts)
            .map_err(|parts| invalid("all", format!("{} fields instead of 14", parts.len())))?;
        if fields[0] != "RR1" {
            let problem = format!("expected RR1, found `{}`", fields[0]);
            return Err(invalid("version", problem));
        }
        let board: Board = fields[1].parse().map_err(|e| invalid("board", e))?;
        let configuration = number("players", fields[2])
            .ok()
            .and_then(|players| Configuration::new(board, usize::from(players)))
            .ok_or_else(|| invalid("players", "expected 2, 3 or 4"))?;
        let problem = match fields[3] {
            "A" => {
                return Ok(Self {
                    configuration,
                    fields,
                });
            }
            "F" => "the game is over; only games in progress can be read",
            _ => "expected A or F",
        };
        Err(invalid("status", problem))
    }

    fn seat(&self, field: &'static str, text: &str) -> Result<Seat, TextError> {
        let players = self.configuration.players() as u16;
        match number(field, text)? {
            n if (1..=players).contains(&n) => Ok(Seat(n as u8 - 1)),
            n => Err(invalid(field, format_args!("seat {n} of {players}"))),
        }
    }

    /// Parses a seat number, where 0 means `None`.
    fn seat_or_none(&self, field: &'static str, text: &str) -> Result<Option<Seat>, TextError> {
        (text != "0").then(|| self.seat(field, text)).transpose()
    }

    fn cell(&self, field: &'static str, text: &str) -> Result<Cell, TextError> {
        let cells = self.configuration.board().cells();
        match number(field, text)? {
            cell if usize::from(cell) < cells => Ok(cell),
            cell => Err(invalid(field, format!("cell {cell} of a board of {cells}"))),
        }
    }

    fn flags(&self) -> Result<Flags, TextError> {
        let mut flags = Flags::default();
        if self.fields[7] == "-" {
            return Ok(flags);
        }
        if self.fields[7].is_empty() {
            return Err(invalid("flags", "empty; `-` says that none is set"));
        }
        let mut previous = ' ';
        for letter in self.fields[7].chars() {
            let flag = match letter {
                'a' => &mut flags.acted,
                'l' => &mut flags.line_due,
                'r' => &mut flags.recovered,
                't' => &mut flags.territory_due,
                _ => return Err(invalid("flags", format_args!("unknown flag `{letter}`"))),
            };
            *flag = true;
            if letter <= previous {
                return Err(invalid("flags", "not in alphabetical order"));
            }
            previous = letter;
        }
        Ok(flags)
    }

    fn tracker(&self) -> Result<Tracker, TextError> {
        const FIELD: &str = "tracker";
        let parts: Vec<_> = self.fields[8].split(':').collect();
        let [first, mask, exclusive, rounds] = parts[..] else {
            return Err(invalid(FIELD, "expected four parts"));
        };
        let mut tracker = Tracker {
            first: self.seat_or_none(FIELD, first)?,
            exclusive: self.seat_or_none(FIELD, exclusive)?,
            rounds: number(FIELD, rounds)?,
            ..Tracker::default()
        };
        for (i, pair) in mask.as_bytes().chunks(2).enumerate() {
            let pair = std::str::from_utf8(pair).map_err(|e| invalid(FIELD, e))?;
            let (seat, acted) = match (pair.strip_suffix('+'), pair.strip_suffix('-')) {
                (Some(seat), _) => (self.seat(FIELD, seat)?, true),
                (_, Some(seat)) => (self.seat(FIELD, seat)?, false),
                _ => return Err(invalid(FIELD, "a seat without + or -")),
            };
            let later = &tracker.had_action[seat.index()..];
            if later.iter().any(Option::is_some) || seat.index() < i {
                return Err(invalid(FIELD, "seats not in ascending order"));
            }
            tracker.had_action[seat.index()] = Some(acted);
        }
        Ok(tracker)
    }

    /// Splits a slash-separated field into one part per player.
    fn per_player(
        &self,
        field: &'static str,
        text: &'a str,
    ) -> Result<Vec<(Seat, &'a str)>, TextError> {
        let parts: Vec<_> = (0..).map(Seat).zip(text.split('/').take(8)).collect();
        if parts.len() != self.configuration.players() {
            return Err(invalid(field, "not one part per player"));
        }
        Ok(parts)
    }

    fn score(&self, text: &str) -> Result<Score, TextError> {
        const FIELD: &str = "counts";
        let [hand, eliminated, territory] = text.split(',').collect::<Vec<_>>()[..] else {
            return Err(invalid(FIELD, "expected hand, eliminated and territory"));
        };
        let score = Score {
            hand: number(FIELD, hand)?,
            eliminated: number(FIELD, eliminated)?,
            territory: number(FIELD, territory)?,
        };
        let board = self.configuration.board();
        if usize::from(score.hand) > board.rings_per_player()
            || usize::from(score.eliminated) > self.configuration.rings()
            || usize::from(score.territory) > board.cells()
        {
            let problem = format!("`{text}` exceeds the number of rings or cells");
            return Err(invalid(FIELD, problem));
        }
        Ok(score)
    }
}

/// Parses a decimal number without sign or leading zeros.
fn number(field: &'static str, text: &str) -> Result<u16, TextError> {
    ranges::number(text).ok_or_else(|| {
        let shown: String = text.chars().take(20).collect();
        invalid(field, format_args!("`{shown}` is not a number"))
    })
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    /// Reads the fields into a start position. [`State::validate`] checks their consistency.
    pub(crate) fn read_fields(&mut self, fields: &Fields<'_>) -> Result<(), TextError> {
        let [_, _, _, _, mover, phase, anchor, ..] = fields.fields;
        let [.., swapped, counts, stacks, markers, collapsed] = fields.fields;
        self.mover = fields.seat("player to move", mover)?;
        self.phase = Phase::from_code(phase)
            .filter(|&phase| phase != Phase::Over)
            .ok_or_else(|| invalid("phase", "unknown"))?;
        if anchor != "-" {
            self.anchor = fields.cell("anchor", anchor)?;
        }
        self.flags = fields.flags()?;
        self.tracker = fields.tracker()?;
        self.swapped = match swapped {
            "0" => false,
            "1" => true,
            _ => return Err(invalid("swap", "expected 0 or 1")),
        };
        for (seat, text) in fields.per_player("counts", counts)? {
            self.scores[seat.index()] = fields.score(text)?;
        }
        self.read_stacks(fields, stacks)?;
        self.read_sets(fields, "markers", markers, Pieces::put_marker)?;
        self.read_sets(fields, "collapsed cells", collapsed, Pieces::collapse)?;
        self.swap_open &= self.swap_still_open();
        Ok(())
    }

    /// Infers whether player 2 has yet to take its first turn, which the text does not record. See
    /// [`crate::Position::parse`].
    fn swap_still_open(&self) -> bool {
        let untouched =
            usize::from(self.scores[1].hand) == self.configuration.board().rings_per_player();
        let opened = self.scores[0].hand < self.scores[1].hand;
        let due = self.phase == Phase::Placement && !self.flags.acted && untouched && opened;
        !self.swapped && (self.mover == Seat(0) || due)
    }

    fn read_stacks(&mut self, fields: &Fields<'_>, text: &str) -> Result<(), TextError> {
        const FIELD: &str = "stacks";
        let mut rings_left = fields.configuration.rings();
        let mut previous = None;
        for part in text.split(',').filter(|_| !text.is_empty()) {
            let (cell, rings) = part
                .split_once(':')
                .ok_or_else(|| invalid(FIELD, "expected `cell:rings`"))?;
            let cell = self.empty_cell(FIELD, fields.cell(FIELD, cell)?)?;
            if previous.replace(cell) > Some(cell) {
                let problem = format!("cell {cell} is not above the one before it");
                return Err(invalid(FIELD, problem));
            }
            rings_left = rings_left
                .checked_sub(rings.len())
                .filter(|_| !rings.is_empty())
                .ok_or_else(|| invalid(FIELD, "an empty stack, or more rings than there are"))?;
            let colours: Result<Vec<_>, _> = rings
                .char_indices()
                .map(|(at, digit)| fields.seat(FIELD, &rings[at..at + digit.len_utf8()]))
                .collect();
            self.pieces.put_stack(cell, colours?.into_iter());
        }
        Ok(())
    }

    /// Reads a set of cells for each player, and fills them with `put`.
    fn read_sets<'a>(
        &mut self,
        fields: &Fields<'a>,
        field: &'static str,
        text: &'a str,
        put: fn(&mut Pieces<WORDS, CELLS, RINGS>, Cell, Seat),
    ) -> Result<(), TextError> {
        for (seat, set) in fields.per_player(field, text)? {
            for cell in ranges::parse(set, self.geometry.cells()).map_err(|e| invalid(field, e))? {
                let cell = self.empty_cell(field, cell)?;
                put(&mut self.pieces, cell, seat);
            }
        }
        Ok(())
    }

    fn empty_cell(&self, field: &'static str, cell: Cell) -> Result<Cell, TextError> {
        if self.pieces.content(cell) == Content::EMPTY {
            Ok(cell)
        } else {
            Err(invalid(field, format_args!("cell {cell} is named twice")))
        }
    }

    pub(crate) fn write_text(&self, out: &mut impl Write) -> fmt::Result {
        let board = self.configuration.board();
        let over = self.phase == Phase::Over;
        write!(out, "RR1;{board};{};", self.configuration.players())?;
        if over {
            out.write_str("F;0;")?;
        } else {
            write!(out, "A;{};", self.mover)?;
        }
        write!(out, "{};", self.phase.code())?;
        match self.anchor {
            NO_CELL => out.write_str("-;")?,
            cell => write!(out, "{cell};")?,
        }
        write!(out, "{}", self.flags)?;
        if over {
            out.write_str(";-;")?;
        } else {
            self.write_tracker(out)?;
        }
        write!(out, "{};", u8::from(self.swapped))?;
        for seat in self.seats() {
            let score = self.score(seat);
            let (hand, eliminated, territory) = (score.hand, score.eliminated, score.territory);
            write!(out, "{}{hand},{eliminated},{territory}", slash(seat))?;
        }
        out.write_char(';')?;
        self.write_stacks(out)?;
        for set in [Pieces::markers_of, Pieces::collapsed_of] {
            out.write_char(';')?;
            for seat in self.seats() {
                out.write_str(slash(seat))?;
                ranges::write(out, set(&self.pieces, seat).iter())?;
            }
        }
        Ok(())
    }

    fn write_tracker(&self, out: &mut impl Write) -> fmt::Result {
        let number = |seat: Option<Seat>| seat.map_or(0, Seat::number);
        let tracker = self.tracker;
        write!(out, ";{}:", number(tracker.first))?;
        for (seat, acted) in self.seats().zip(tracker.had_action) {
            if let Some(acted) = acted {
                write!(out, "{seat}{}", if acted { '+' } else { '-' })?;
            }
        }
        write!(out, ":{}:{};", number(tracker.exclusive), tracker.rounds)
    }

    fn write_stacks(&self, out: &mut impl Write) -> fmt::Result {
        for (i, cell) in self.pieces.all_stacks().iter().enumerate() {
            write!(out, "{}{cell}:", if i == 0 { "" } else { "," })?;
            for colour in self.pieces.rings(cell) {
                write!(out, "{colour}")?;
            }
        }
        Ok(())
    }
}

/// The separator in front of a player's part.
fn slash(seat: Seat) -> &'static str {
    if seat == Seat(0) { "" } else { "/" }
}
