//! Writes the canonical text of pieces that another program has listed.

use std::collections::BTreeMap;

use crate::{Cell, ranges};

/// The pieces of a position. Seats count from 1.
#[derive(Debug, Clone, Default)]
pub struct PieceSetup {
    /// For each player, the rings in hand and the eliminated rings credited to it.
    pub rings: Vec<(u16, u16)>,
    /// The owners of each stack's rings, top first.
    pub stacks: BTreeMap<Cell, Vec<u8>>,
    /// The owner of each marker.
    pub markers: BTreeMap<Cell, u8>,
    /// The owner of each collapsed cell.
    pub collapsed: BTreeMap<Cell, u8>,
}

impl PieceSetup {
    /// Returns the last four fields of the canonical text: counts, stacks, markers and collapsed cells.
    pub fn text(&self) -> Result<String, String> {
        let flat = self.markers.values().chain(self.collapsed.values());
        let mut owners = self.stacks.values().flatten().chain(flat);
        let players = self.rings.len();
        if let Some(owner) = owners.find(|owner| !(1..=players).contains(&usize::from(**owner))) {
            return Err(format!("a piece belongs to player {owner} of {players}"));
        }
        let counts = (1..).zip(&self.rings).map(|(seat, (hand, eliminated))| {
            let territory = owned(&self.collapsed, seat).count();
            format!("{hand},{eliminated},{territory}")
        });
        let stacks = self.stacks.iter().map(|(cell, rings)| {
            let rings: String = rings.iter().map(u8::to_string).collect();
            format!("{cell}:{rings}")
        });
        let fields = [
            counts.collect::<Vec<_>>().join("/"),
            stacks.collect::<Vec<_>>().join(","),
            self.per_player(&self.markers)?,
            self.per_player(&self.collapsed)?,
        ];
        Ok(fields.join(";"))
    }

    fn per_player(&self, owners: &BTreeMap<Cell, u8>) -> Result<String, String> {
        let mut lists = vec![String::new(); self.rings.len()];
        for (list, seat) in lists.iter_mut().zip(1..) {
            ranges::write(list, owned(owners, seat)).map_err(|error| error.to_string())?;
        }
        Ok(lists.join("/"))
    }
}

fn owned(owners: &BTreeMap<Cell, u8>, seat: usize) -> impl Iterator<Item = Cell> {
    let owners = owners.iter();
    owners.filter_map(move |(cell, owner)| (usize::from(*owner) == seat).then_some(*cell))
}
