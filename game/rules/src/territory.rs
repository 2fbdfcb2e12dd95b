//! Finds and processes territory regions (`docs/concepts/ringrift.md`, Territory).

use crate::state::State;
use crate::{Action, BitSet, Cell, CellSet, Seat};

/// A region the player to move may process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessableRegion {
    /// The one-based seat whose markers enclose the region, or 0 if no marker borders it.
    pub wall: u8,
    pub low: Cell,
    pub cells: CellSet,
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    /// Stacks that can pay for a region: the mover's, or in a recovered turn those with a buried ring of the mover.
    fn payers(&self) -> BitSet<WORDS> {
        if self.flags.recovered {
            self.pieces.buried_of(self.mover)
        } else {
            *self.own_stacks()
        }
    }

    /// True if the mover may process a region that `is_wanted`. Each is shown once, by its wall and lowest cell.
    fn any_region(&self, mut is_wanted: impl FnMut(u8, Cell) -> bool) -> bool {
        let payers = self.payers();
        if payers.is_empty() {
            return false;
        }
        let payer_count = payers.len() as u16;
        let has_rings = |seat: &Seat| self.pieces.rings_of(*seat) > 0;
        let colours = self.seats().filter(has_rings).count();
        let mut unwalled = BitSet::<WORDS>::EMPTY;
        let marked = |seat: &Seat| !self.pieces.markers_of(*seat).is_empty();
        let walls = self.seats().filter(marked).map(Some);
        for wall in walls.chain([None]) {
            let Some(components) = self.components(wall, &payers) else {
                continue;
            };
            for component in components.iter() {
                let represented = component.controllers.count_ones() as usize;
                let is_region = match wall {
                    Some(_) => represented < colours,
                    None => represented == 1 && colours > 1,
                };
                if !is_region || component.payers == payer_count {
                    continue;
                }
                let low = component.low;
                let wall = wall.filter(|_| component.walled).map_or(0, Seat::number);
                if wall == 0 && unwalled.contains(low) {
                    // Several passes can find the same region without a wall, so deduplicate by lowest cell.
                    continue;
                }
                if wall == 0 {
                    unwalled.insert(low);
                }
                if is_wanted(wall, low) {
                    return true;
                }
            }
        }
        false
    }

    pub(crate) fn has_processable(&self) -> bool {
        self.any_region(|_, _| true)
    }

    pub(crate) fn region_cells(&self, wall: u8, low: Cell) -> BitSet<WORDS> {
        let wall = wall.checked_sub(1).map(Seat);
        let is_open = |cell: Cell| {
            let content = self.pieces.content(cell);
            !(content.is_collapsed() || content.is_marker() && Some(content.owner()) == wall)
        };
        let neighbours = |cell| self.geometry.territory_adjacent(cell);
        self.spread(BitSet::from_iter([low]), neighbours, is_open)
    }

    /// Flood-fills from `cells` through `open` neighbours.
    fn spread(
        &self,
        mut cells: BitSet<WORDS>,
        neighbours: impl Fn(Cell) -> &'static [Cell],
        open: impl Fn(Cell) -> bool,
    ) -> BitSet<WORDS> {
        let mut frontier = cells;
        while let Some(cell) = frontier.first() {
            frontier.remove(cell);
            for &next in neighbours(cell) {
                if !cells.contains(next) && open(next) {
                    cells.insert(next);
                    frontier.insert(next);
                }
            }
        }
        cells
    }

    /// Markers that collapse with the region `cells`: its border.
    fn border(&self, cells: &BitSet<WORDS>) -> BitSet<WORDS> {
        let markers = self.pieces.all_markers() - *cells;
        let around = |cell| self.geometry.territory_adjacent(cell).iter().copied();
        let touching = BitSet::from_iter(cells.iter().flat_map(around)) & markers;
        let neighbours = |cell| self.geometry.closure_adjacent(cell);
        self.spread(touching, neighbours, |cell| markers.contains(cell))
    }

    pub(crate) fn processable_regions(&self) -> Vec<ProcessableRegion> {
        let mut regions = Vec::new();
        self.any_region(|wall, low| {
            let cells = self.region_cells(wall, low).widen();
            regions.push(ProcessableRegion { wall, low, cells });
            false
        });
        regions
    }

    pub(crate) fn legal_territory(&self, actions: &mut Vec<Action>) {
        if self.flags.territory_due {
            let recovered = self.flags.recovered;
            actions.extend(self.payers().iter().map(|from| {
                if recovered {
                    Action::PayExtraction { from }
                } else {
                    Action::PayTerritory { from }
                }
            }));
            return;
        }
        self.any_region(|wall, low| {
            actions.push(Action::Territory { wall, low });
            false
        });
        let skip = if actions.is_empty() {
            Action::NoTerritory
        } else {
            Action::SkipTerritory
        };
        actions.push(skip);
    }

    /// Eliminates the rings inside `cells` and collapses them with their border. The price is due then.
    pub(crate) fn process_cells(&mut self, cells: BitSet<WORDS>) {
        for cell in (cells | self.border(&cells)).iter() {
            if let Some(stack) = self.pieces.stack_on(cell) {
                self.eliminate(cell, stack.height);
            } else if self.pieces.content(cell).is_marker() {
                self.pieces.take_marker(cell);
            }
            self.collapse_empty(cell);
        }
        self.flags.acted = true;
        self.flags.territory_due = true;
    }
}
