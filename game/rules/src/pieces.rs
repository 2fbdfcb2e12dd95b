//! The pieces on the board: stacks of rings, markers and collapsed cells.
//!
//! Each cell's content is one byte, and each player's pieces are also kept in bit sets. The rings of all stacks share
//! one pool of linked-list nodes, so a position has a fixed size regardless of stack heights.

use crate::content::{CellContent, Content};
use crate::hash::mix;
use crate::{BitSet, Cell, PLAYERS_MAX, Seat};

const NIL: u16 = u16::MAX;

/// A stack of rings. Height 0 means no stack.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stack {
    top: u16,
    pub(crate) height: u16,
    /// The number of consecutive rings of one colour at the top.
    pub(crate) cap: u16,
}

impl Stack {
    const NONE: Self = Self {
        top: NIL,
        height: 0,
        cap: 0,
    };
}

/// A [`Stack`] that is not empty, with ten bits for each field. These are the largest part of a position, which search
/// copies for every node.
#[derive(Debug, Clone, Copy)]
struct PackedStack(u32);

impl PackedStack {
    const BITS: u32 = 10;

    #[inline]
    fn new(Stack { top, height, cap }: Stack) -> Self {
        let append = |packed: u32, field: u16| packed << Self::BITS | u32::from(field);
        Self([top, height, cap].into_iter().fold(0, append))
    }

    #[inline]
    fn unpack(self) -> Stack {
        let field = |place: u32| (self.0 >> (place * Self::BITS)) as u16 % (1 << Self::BITS);
        Stack {
            top: field(2),
            height: field(1),
            cap: field(0),
        }
    }
}

/// The nodes of all rings. Free nodes are linked through `below` too.
#[derive(Debug, Clone, Copy)]
struct Pool<const RINGS: usize> {
    colour: [u8; RINGS],
    below: [u16; RINGS],
    free: u16,
}

impl<const RINGS: usize> Pool<RINGS> {
    fn new() -> Self {
        let next = |i: usize| if i + 1 < RINGS { (i + 1) as u16 } else { NIL };
        Self {
            colour: [0; RINGS],
            below: std::array::from_fn(next),
            free: 0,
        }
    }

    /// Allocates a list node. Ring conservation ensures that the pool is never exhausted.
    fn take(&mut self, colour: Seat, below: u16) -> u16 {
        let node = self.free;
        let i = usize::from(node);
        self.free = self.below[i];
        self.colour[i] = colour.0;
        self.below[i] = below;
        node
    }

    fn release(&mut self, node: u16) {
        self.below[usize::from(node)] = self.free;
        self.free = node;
    }
}

/// The colours of a stack's rings, top first.
#[derive(Debug, Clone)]
pub struct Rings<'a> {
    colour: &'a [u8],
    below: &'a [u16],
    node: u16,
}

impl Iterator for Rings<'_> {
    type Item = Seat;

    #[inline]
    fn next(&mut self) -> Option<Seat> {
        if self.node == NIL {
            return None;
        }
        let node = usize::from(self.node);
        self.node = self.below[node];
        Some(Seat(self.colour[node]))
    }
}

/// The board's content. `WORDS` is the size of a cell set in words; `CELLS` and `RINGS` are capacities.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pieces<const WORDS: usize, const CELLS: usize, const RINGS: usize> {
    content: [Content; CELLS],
    stacks: [PackedStack; CELLS],
    pool: Pool<RINGS>,
    stacks_of: [BitSet<WORDS>; PLAYERS_MAX],
    markers_of: [BitSet<WORDS>; PLAYERS_MAX],
    collapsed_of: [BitSet<WORDS>; PLAYERS_MAX],
    rings_of: [u16; PLAYERS_MAX],
    key: u64,
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> Pieces<WORDS, CELLS, RINGS> {
    pub(crate) fn new() -> Self {
        const { assert!(RINGS < 1 << PackedStack::BITS) };
        Self {
            content: [Content::EMPTY; CELLS],
            stacks: [PackedStack(0); CELLS],
            pool: Pool::new(),
            stacks_of: [BitSet::EMPTY; PLAYERS_MAX],
            markers_of: [BitSet::EMPTY; PLAYERS_MAX],
            collapsed_of: [BitSet::EMPTY; PLAYERS_MAX],
            rings_of: [0; PLAYERS_MAX],
            key: 0,
        }
    }

    #[inline]
    pub(crate) fn content(&self, cell: Cell) -> Content {
        self.content[usize::from(cell)]
    }

    /// The stack on `cell`; meaningful only where [`Content::is_stack`].
    #[inline]
    pub(crate) fn stack(&self, cell: Cell) -> Stack {
        self.stacks[usize::from(cell)].unpack()
    }

    /// Cells with stacks that `seat` controls.
    #[inline]
    pub(crate) fn stacks_of(&self, seat: Seat) -> &BitSet<WORDS> {
        &self.stacks_of[seat.index()]
    }

    #[inline]
    pub(crate) fn markers_of(&self, seat: Seat) -> &BitSet<WORDS> {
        &self.markers_of[seat.index()]
    }

    #[inline]
    pub(crate) fn collapsed_of(&self, seat: Seat) -> &BitSet<WORDS> {
        &self.collapsed_of[seat.index()]
    }

    pub(crate) fn all_stacks(&self) -> BitSet<WORDS> {
        union(&self.stacks_of)
    }

    pub(crate) fn all_markers(&self) -> BitSet<WORDS> {
        union(&self.markers_of)
    }

    pub(crate) fn all_collapsed(&self) -> BitSet<WORDS> {
        union(&self.collapsed_of)
    }

    /// Rings of this colour on the board, buried ones included.
    #[inline]
    pub(crate) fn rings_of(&self, seat: Seat) -> u16 {
        self.rings_of[seat.index()]
    }

    #[inline]
    pub(crate) fn key(&self) -> u64 {
        self.key
    }

    #[inline]
    pub(crate) fn stack_on(&self, cell: Cell) -> Option<Stack> {
        self.content(cell).is_stack().then(|| self.stack(cell))
    }

    /// The rings on `cell`, top first.
    #[inline]
    pub(crate) fn rings(&self, cell: Cell) -> Rings<'_> {
        self.rings_from(self.stack_on(cell).map_or(NIL, |stack| stack.top))
    }

    #[inline]
    fn rings_from(&self, node: u16) -> Rings<'_> {
        Rings {
            colour: &self.pool.colour,
            below: &self.pool.below,
            node,
        }
    }

    /// Cells whose stacks hold a buried ring of `seat`.
    pub(crate) fn buried_of(&self, seat: Seat) -> BitSet<WORDS> {
        if self.rings_of(seat) == 0 {
            return BitSet::EMPTY;
        }
        let has_buried = |&cell: &Cell| self.rings(cell).skip(1).any(|colour| colour == seat);
        self.all_stacks().iter().filter(has_buried).collect()
    }

    fn simple_key(cell: Cell, content: Content) -> u64 {
        mix(u64::from(cell) << 8 | u64::from(content.code()))
    }

    fn stack_key(&self, cell: Cell) -> u64 {
        self.rings(cell)
            .fold(mix(u64::from(cell) << 8 | 1), |hash, colour| {
                (hash.rotate_left(7) ^ u64::from(colour.0 + 1)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
            })
    }

    /// Puts a marker on an empty cell.
    pub(crate) fn put_marker(&mut self, cell: Cell, owner: Seat) {
        let content = Content::marker(owner);
        self.content[usize::from(cell)] = content;
        self.markers_of[owner.index()].insert(cell);
        self.key ^= Self::simple_key(cell, content);
    }

    pub(crate) fn take_marker(&mut self, cell: Cell) {
        let content = self.content(cell);
        self.content[usize::from(cell)] = Content::EMPTY;
        self.markers_of[content.owner().index()].remove(cell);
        self.key ^= Self::simple_key(cell, content);
    }

    /// Collapses an empty cell.
    pub(crate) fn collapse(&mut self, cell: Cell, owner: Seat) {
        let content = Content::collapsed(owner);
        self.content[usize::from(cell)] = content;
        self.collapsed_of[owner.index()].insert(cell);
        self.key ^= Self::simple_key(cell, content);
    }

    /// Removes and returns the stack on `cell`. Returns a stack of height 0 if there is none.
    pub(crate) fn lift(&mut self, cell: Cell) -> Stack {
        let content = self.content(cell);
        if !content.is_stack() {
            return Stack::NONE;
        }
        self.key ^= self.stack_key(cell);
        self.content[usize::from(cell)] = Content::EMPTY;
        self.stacks_of[content.owner().index()].remove(cell);
        self.stack(cell)
    }

    /// Puts `stack` on an empty cell. Does nothing if its height is 0.
    pub(crate) fn set_down(&mut self, cell: Cell, stack: Stack) {
        if stack.height == 0 {
            return;
        }
        let controller = self.top_of(&stack);
        self.stacks[usize::from(cell)] = PackedStack::new(stack);
        self.content[usize::from(cell)] = Content::stack(controller);
        self.stacks_of[controller.index()].insert(cell);
        self.key ^= self.stack_key(cell);
    }

    #[inline]
    fn top_of(&self, stack: &Stack) -> Seat {
        Seat(self.pool.colour[usize::from(stack.top)])
    }

    /// Adds a ring on top of a lifted stack.
    pub(crate) fn push_top(&mut self, stack: &mut Stack, colour: Seat) {
        let same = stack.height > 0 && self.top_of(stack) == colour;
        stack.top = self.pool.take(colour, stack.top);
        stack.height += 1;
        stack.cap = if same { stack.cap + 1 } else { 1 };
        self.rings_of[colour.index()] += 1;
    }

    /// Adds a ring under a lifted stack.
    pub(crate) fn push_bottom(&mut self, stack: &mut Stack, colour: Seat) {
        if stack.height == 0 {
            return self.push_top(stack, colour);
        }
        if stack.cap == stack.height && self.top_of(stack) == colour {
            stack.cap += 1;
        }
        let bottom =
            (1..stack.height).fold(stack.top, |node, _| self.pool.below[usize::from(node)]);
        self.pool.below[usize::from(bottom)] = self.pool.take(colour, NIL);
        stack.height += 1;
        self.rings_of[colour.index()] += 1;
    }

    /// Removes the top ring of a non-empty lifted stack and returns its colour.
    pub(crate) fn pop_top(&mut self, stack: &mut Stack) -> Seat {
        let node = stack.top;
        let colour = self.top_of(stack);
        stack.top = self.pool.below[usize::from(node)];
        stack.height -= 1;
        stack.cap -= 1;
        if stack.height == 0 {
            *stack = Stack::NONE;
        } else if stack.cap == 0 {
            stack.cap = self.cap_from(stack.top);
        }
        self.pool.release(node);
        self.rings_of[colour.index()] -= 1;
        colour
    }

    /// Removes the lowest ring of `colour` from a lifted stack. Returns false if there is none.
    pub(crate) fn extract(&mut self, stack: &mut Stack, colour: Seat) -> bool {
        let (mut found, mut above_found) = (NIL, NIL);
        let (mut node, mut above) = (stack.top, NIL);
        while node != NIL {
            if self.pool.colour[usize::from(node)] == colour.0 {
                (found, above_found) = (node, above);
            }
            above = node;
            node = self.pool.below[usize::from(node)];
        }
        if found == NIL {
            return false;
        }
        if above_found == NIL {
            self.pop_top(stack);
            return true;
        }
        self.pool.below[usize::from(above_found)] = self.pool.below[usize::from(found)];
        stack.height -= 1;
        stack.cap = self.cap_from(stack.top);
        self.pool.release(found);
        self.rings_of[colour.index()] -= 1;
        true
    }

    fn cap_from(&self, top: u16) -> u16 {
        let colour = Seat(self.pool.colour[usize::from(top)]);
        self.rings_from(top).take_while(|it| *it == colour).count() as u16
    }

    /// Returns the board with the content of each cell moved to `map[cell]`.
    pub(crate) fn mapped(&self, map: &[Cell]) -> Self {
        let mut mapped = Self::new();
        for (cell, &to) in (0..).zip(map) {
            match self.content(cell).describe() {
                CellContent::Empty => {}
                CellContent::Marker(owner) => mapped.put_marker(to, owner),
                CellContent::Collapsed(owner) => mapped.collapse(to, owner),
                CellContent::Stack(_) => mapped.put_stack(to, self.rings(cell)),
            }
        }
        mapped
    }

    /// Builds a stack on an empty cell from its rings, top first.
    pub(crate) fn put_stack(&mut self, cell: Cell, rings: impl Iterator<Item = Seat>) {
        let mut stack = Stack::NONE;
        rings.for_each(|colour| self.push_bottom(&mut stack, colour));
        self.set_down(cell, stack);
    }
}

fn union<const WORDS: usize>(sets: &[BitSet<WORDS>; PLAYERS_MAX]) -> BitSet<WORDS> {
    sets[0] | sets[1] | sets[2] | sets[3]
}
