//! The full consistency check of a position.

use crate::pieces::Pieces;
use crate::state::{NO_CELL, State};
use crate::{Cell, CellContent, Flags, PLAYERS_MAX, Phase, Seat, Tracker};

/// The error for a position that contradicts itself or the rules. After a legal move, it indicates a bug in this crate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("inconsistent position: {0}")]
pub struct Inconsistency(pub String);

macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err(Inconsistency(format!($($message)+)));
        }
    };
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    /// Checks everything, ring conservation included.
    pub(crate) fn validate(&self) -> Result<(), Inconsistency> {
        self.validate_conservation()?;
        self.validate_structure()
    }

    /// Checks that every ring is in a hand, on the board or eliminated, and that no colour exceeds its supply.
    fn validate_conservation(&self) -> Result<(), Inconsistency> {
        let rings = self.configuration.rings();
        let own = |seat| usize::from(self.score(seat).hand + self.pieces.rings_of(seat));
        let eliminated = |seat| usize::from(self.score(seat).eliminated);
        let counted: usize = self.seats().map(|seat| own(seat) + eliminated(seat)).sum();
        ensure!(
            counted == rings,
            "{counted} rings in hands, on the board and eliminated, not {rings}"
        );
        let most = self.configuration.board().rings_per_player();
        for seat in self.seats() {
            let own = own(seat);
            ensure!(own <= most, "player {seat} has {own} of {most} rings");
        }
        Ok(())
    }

    /// Checks everything except ring conservation, which hand-made positions may violate.
    pub(crate) fn validate_structure(&self) -> Result<(), Inconsistency> {
        self.pieces.validate(self.geometry.cells())?;
        for seat in self.seats() {
            let counted = self.score(seat).territory;
            let owned = self.pieces.collapsed_of(seat).len();
            ensure!(
                usize::from(counted) == owned,
                "player {seat} has {counted} territory counted but owns {owned}"
            );
        }
        for seat in (self.configuration.players() as u8..PLAYERS_MAX as u8).map(Seat) {
            ensure!(
                self.pieces.stacks_of(seat).is_empty() && self.pieces.rings_of(seat) == 0,
                "rings of player {seat}, who does not take part"
            );
        }
        self.validate_turn()
    }

    fn validate_turn(&self) -> Result<(), Inconsistency> {
        if self.phase == Phase::Over {
            let clean = self.flags == Flags::default() && self.tracker == Tracker::default();
            ensure!(
                clean && self.anchor == NO_CELL && !self.swap_open,
                "a finished game with leftover turn state"
            );
            ensure!(self.outcome.is_some(), "a finished game without an outcome");
            return Ok(());
        }
        ensure!(self.outcome.is_none(), "an outcome in an unfinished game");
        let (flags, phase) = (self.flags, self.phase.code());
        ensure!(
            !flags.line_due || self.phase == Phase::Lines,
            "a line price due outside the line phase"
        );
        ensure!(
            !flags.territory_due || self.phase == Phase::Territory,
            "a territory price due outside the territory phase"
        );
        ensure!(
            flags.acted || !(flags.line_due || flags.recovered || flags.territory_due),
            "a price or recovery flag without the acted flag"
        );
        let anchored = match self.phase {
            Phase::Movement => self.anchor == NO_CELL || self.own_stacks().contains(self.anchor),
            Phase::Capture | Phase::ChainCapture => {
                self.anchor != NO_CELL
                    && self.own_stacks().contains(self.anchor)
                    && self.can_capture(self.anchor)
            }
            _ => self.anchor == NO_CELL,
        };
        ensure!(anchored, "phase {phase} has an invalid anchor");
        let mut actions = Vec::new();
        self.legal(&mut actions);
        ensure!(!actions.is_empty(), "phase {phase} without a legal move");
        Ok(())
    }
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> Pieces<WORDS, CELLS, RINGS> {
    /// Rebuilds the incrementally maintained data from the cells and compares it.
    fn validate(&self, cells: usize) -> Result<(), Inconsistency> {
        let mut rebuilt = Self::new();
        for cell in 0..cells as Cell {
            match self.content(cell).describe() {
                CellContent::Empty => {}
                CellContent::Marker(owner) => rebuilt.put_marker(cell, owner),
                CellContent::Collapsed(owner) => rebuilt.collapse(cell, owner),
                CellContent::Stack(controller) => {
                    let top = self.rings(cell).next();
                    ensure!(
                        top == Some(controller),
                        "cell {cell}: controlled by {controller}, topped by {top:?}"
                    );
                    ensure!(
                        self.rings(cell).take(RINGS + 1).count() <= RINGS,
                        "cell {cell}: an endless stack"
                    );
                    rebuilt.put_stack(cell, self.rings(cell));
                    let (kept, counted) = (self.stack(cell), rebuilt.stack(cell));
                    ensure!(
                        (kept.height, kept.cap) == (counted.height, counted.cap),
                        "cell {cell}: height or cap is not that of its rings"
                    );
                }
            }
        }
        for seat in (0..PLAYERS_MAX as u8).map(Seat) {
            let same = self.stacks_of(seat) == rebuilt.stacks_of(seat)
                && self.markers_of(seat) == rebuilt.markers_of(seat)
                && self.collapsed_of(seat) == rebuilt.collapsed_of(seat)
                && self.rings_of(seat) == rebuilt.rings_of(seat);
            ensure!(same, "the sets of player {seat} differ from the cells");
        }
        ensure!(
            self.key() == rebuilt.key(),
            "the incremental key differs from the cells"
        );
        Ok(())
    }
}
