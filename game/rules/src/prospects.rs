//! Bounds what the rest of a turn can gain, so that the search for a win can leave most turns out.
//!
//! The bounds rest on *the core*: the largest connected part of the cells that have neither a marker nor territory. No
//! wall divides it, so a region holds all of it or none. A region with the core must be paid for from *a pocket*: a
//! cell that neither belongs to the core nor touches it. Every other region lies within the pockets.

use crate::rows::Rows;
use crate::state::State;
use crate::{Cell, Geometry, Phase};

/// The cells that may wall a region in. They include the markers of every colour, because a move can turn them.
#[derive(Clone, Copy)]
pub(crate) struct Walls<const WORDS: usize> {
    /// The cells that are not territory.
    open: Rows<WORDS>,
    /// Those of them that have no marker either.
    free: Rows<WORDS>,
    core: Rows<WORDS>,
    /// The cells of the core on which a marker might divide it, or make a pocket of a marker beside it.
    pub(crate) gaps: Rows<WORDS>,
}

impl<const WORDS: usize> Walls<WORDS> {
    fn new(open: Rows<WORDS>, free: Rows<WORDS>, core: Rows<WORDS>, geometry: &Geometry) -> Self {
        let exposed = open.minus(&free).minus(&core.beside::<2>(geometry));
        let plain = core
            .minus(&core.narrows(geometry))
            .minus(&exposed.beside::<1>(geometry));
        Self {
            open,
            free,
            core,
            gaps: core.minus(&plain),
        }
    }

    /// Adds the marker that a stack leaves on `cell`.
    #[inline]
    pub(crate) fn with_marker(&self, cell: Cell, geometry: &Geometry) -> Self {
        let (mut free, mut core) = (self.free, self.core);
        free.remove(cell, geometry);
        core.remove(cell, geometry);
        if self.gaps.contains(cell, geometry) {
            core = free.largest_part(geometry);
        }
        Self::new(self.open, free, core, geometry)
    }

    /// Returns the cells on which a marker seems to bring a pocket nearer: the gaps, and the neighbours of those
    /// `landings` that have at most half of their sides open to the core. It is no bound, and only orders a search.
    pub(crate) fn sites(&self, landings: &Rows<WORDS>, geometry: &Geometry) -> Rows<WORDS> {
        let exposed = match geometry.board().is_hex() {
            true => self.core.beside::<4>(geometry),
            false => self.core.beside::<3>(geometry),
        };
        let nooks = self.open.and(landings).minus(&exposed);
        nooks.beside::<1>(geometry).or(&self.gaps)
    }
}

/// The landings of a turn's last move or capture after which the turn might still win.
#[derive(Clone, Copy)]
pub(crate) enum Prospect<const WORDS: usize> {
    Nowhere,
    Pockets(Rows<WORDS>),
    Anywhere,
}

impl<const WORDS: usize> Prospect<WORDS> {
    #[inline]
    pub(crate) fn includes(&self, cell: Cell, geometry: &Geometry) -> bool {
        match self {
            Self::Nowhere => false,
            Self::Pockets(pockets) => pockets.contains(cell, geometry),
            Self::Anywhere => true,
        }
    }
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    pub(crate) fn walls(&self) -> Walls<WORDS> {
        let (collapsed, geometry) = (self.pieces.all_collapsed(), self.geometry);
        let free = Rows::without(&(collapsed | self.pieces.all_markers()), geometry);
        let open = Rows::without(&collapsed, geometry);
        Walls::new(open, free, free.largest_part(geometry), geometry)
    }

    /// Returns where the mover's stack must land for a win, if the turn has this many more `segments`, which are moves
    /// and captures, and all its markers are among the `walls`.
    pub(crate) fn prospect(&self, walls: &Walls<WORDS>, segments: usize) -> Prospect<WORDS> {
        let geometry = self.geometry;
        let pockets = (walls.open.minus(&walls.core)).minus(&walls.core.beside::<1>(geometry));
        if pockets.is_empty() {
            let markers = || walls.open.minus(&walls.free);
            let has_line = || markers().has_run(geometry, self.configuration.eligible_length());
            // A segment eliminates at most one ring, and collapses only the markers that it passes.
            let passed =
                (self.pieces.all_markers().len() + segments).min(segments * (geometry.size() - 2));
            let could_win = self.could_win(segments, passed)
                || self.could_be_last(segments, 0, 0)
                || self.could_win_by_lines(segments) && has_line();
            return if could_win {
                Prospect::Anywhere
            } else {
                Prospect::Nowhere
            };
        }
        let mut enclosed_rings = 0;
        let stacks = self.pieces.all_stacks().iter();
        for cell in stacks.filter(|cell| pockets.contains(*cell, geometry)) {
            // A capture can uncover a buried ring, and its owner then pays with it.
            if self.pieces.rings(cell).any(|seat| seat == self.mover) {
                return Prospect::Anywhere;
            }
            enclosed_rings += usize::from(self.pieces.stack(cell).height);
        }
        // Outside of regions, a player eliminates only rings of its own, and gains only cells that have a marker.
        let cells = pockets.len() + self.pieces.all_markers().len() + segments;
        if self.could_win(self.own_rings() + enclosed_rings, cells)
            || self.could_be_last(segments, enclosed_rings, pockets.len())
        {
            Prospect::Anywhere
        } else {
            Prospect::Pockets(pockets)
        }
    }

    /// True if lines alone might gain enough, wherever they lie.
    pub(crate) fn could_win_by_lines(&self, segments: usize) -> bool {
        // A segment leaves a marker, and turns those that it passes.
        let own = self.pieces.markers_of(self.mover).len() + segments * (self.geometry.size() - 1);
        let markers = self.pieces.all_markers().len() + segments;
        self.could_win(self.own_rings(), markers.min(own))
    }

    /// True if the mover wins with this many more eliminated `rings`, or `cells` of territory.
    fn could_win(&self, rings: usize, cells: usize) -> bool {
        let (configuration, score) = (self.configuration, self.score(self.mover));
        let own = usize::from(score.territory) + cells;
        let others = || self.pieces.all_collapsed().len() - usize::from(score.territory);
        usize::from(score.eliminated) + rings >= configuration.elimination_threshold()
            || own >= configuration.territory_threshold() && own > others()
    }

    /// The other rules of victory need all other players out of rings, or a board without room for a move.
    fn could_be_last(&self, segments: usize, enclosed_rings: usize, pocket_cells: usize) -> bool {
        let others = || self.seats().filter(|seat| *seat != self.mover);
        let rings = |seat| usize::from(self.pieces.rings_of(seat));
        let their_rings = || others().map(rings).sum::<usize>();
        let closed = self.pieces.all_collapsed() | self.pieces.all_markers();
        others().all(|seat| self.score(seat).hand == 0) && their_rings() <= enclosed_rings
            || closed.len() + pocket_cells + segments + 1 >= self.geometry.cells()
    }

    /// The mover's rings on the board, with those that it may still place.
    fn own_rings(&self) -> usize {
        let hand = self.score(self.mover).hand;
        let may_place = self.phase == Phase::Placement;
        let placed = if may_place { hand.min(3) } else { 0 };
        usize::from(self.pieces.rings_of(self.mover) + placed)
    }
}
