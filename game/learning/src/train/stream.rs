//! Draws training rows on several threads, ahead of their use, in an order that depends only on a seed.
//!
//! Each pass visits every game once, in shuffled order and under a random symmetry. Its rows are cut into blocks of
//! about equal length, and each block is shuffled. No block spans two passes, so no row repeats before all were shown.
//! Passes and blocks have seeds of their own, so a stream can start at any row without drawing the earlier ones.

use std::mem::take;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use rand::{Rng, RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use rayon::prelude::*;
use rayon::{ThreadPool, ThreadPoolBuilder};
use riftmesh_base::Seed;
use riftmesh_rules::Symmetry;

use super::window::WindowGame;
use super::{TrainError, ValueTarget};
use crate::step::rows::{TrainingRow, write_rows};

/// The most rows that are shuffled together. A longer block puts fewer rows of one game into a batch. A stream holds
/// two blocks and a batch, and a row takes up to 3 kB on the small boards and 20 kB on the largest.
const BLOCK_ROWS_MAX: usize = 10_000;

/// More threads would draw faster than the one thread that takes the steps can upload.
const THREADS_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RowStreamSettings {
    /// The seed of the order and of the symmetries.
    pub seed: Seed,
    pub value_target: ValueTarget,
    /// The number of rows to skip. The cost does not depend on it.
    pub start: u64,
    /// The number of drawing threads. The rows do not depend on it.
    pub threads: usize,
}

impl RowStreamSettings {
    /// Starts at the first row, with the winner as the value target and a thread for each core, up to a limit.
    pub fn new(seed: Seed) -> Self {
        Self {
            seed,
            value_target: ValueTarget::WINNER,
            start: 0,
            threads: rayon::current_num_threads().min(THREADS_MAX),
        }
    }
}

/// An endless stream of the training rows of a set of games. Its threads build the next block while the caller uses the
/// current one. Dropping the stream stops them, after at most one more game each.
#[derive(Debug)]
pub struct RowStream {
    passes: Passes,
    settings: RowStreamSettings,
    /// The threads are not those of rayon's global pool, where a step on the CPU would wait behind a whole block.
    pool: ThreadPool,
    /// The length of a block. The last one of a pass may be a few rows shorter.
    block_rows: usize,
    /// The number of the next block to give to the threads.
    next_block: u64,
    /// The rows of the first block that lie before the start.
    skipped: usize,
    current: std::vec::IntoIter<TrainingRow>,
    /// The rows of the last draw.
    drawn: Vec<TrainingRow>,
    /// Rows whose memory the threads use again. Freeing rows in shuffled order would cost almost as much as building
    /// them, and would make the caller contend with the threads for the allocator's locks.
    spent: Vec<TrainingRow>,
    /// The block that the threads build, or their panic. `None` if the games have no rows.
    ahead: Option<Receiver<thread::Result<Vec<TrainingRow>>>>,
    is_dropped: Arc<AtomicBool>,
}

impl RowStream {
    pub fn new(games: Arc<[WindowGame]>, settings: RowStreamSettings) -> Result<Self, TrainError> {
        let pool = ThreadPoolBuilder::new()
            .num_threads(settings.threads)
            .thread_name(|number| format!("rows-{number}"))
            .build()?;
        let pass_rows: usize = games.iter().map(WindowGame::rows).sum();
        let mut stream = Self {
            passes: Passes {
                games,
                seed: settings.seed,
                next: 0,
                left: Vec::new(),
            },
            settings,
            pool,
            block_rows: pass_rows.div_ceil(pass_rows.div_ceil(BLOCK_ROWS_MAX).max(1)),
            next_block: 0,
            skipped: 0,
            current: Vec::new().into_iter(),
            drawn: Vec::new(),
            spent: Vec::new(),
            ahead: None,
            is_dropped: Arc::default(),
        };
        if pass_rows > 0 {
            stream.seek(settings.start, pass_rows as u64);
            stream.start_block();
        }
        Ok(stream)
    }

    /// Returns the next `count` rows, or none if the games have no rows. Waits if the threads are behind.
    pub fn draw(&mut self, count: usize) -> &[TrainingRow] {
        self.spent.append(&mut self.drawn);
        loop {
            let missing = count - self.drawn.len();
            self.drawn.extend(self.current.by_ref().take(missing));
            if self.drawn.len() == count {
                return &self.drawn;
            }
            let Some(mut block) = self.wait_for_block() else {
                return &[];
            };
            self.spent.extend(block.drain(..take(&mut self.skipped)));
            self.current = block.into_iter();
            self.start_block();
        }
    }

    fn seek(&mut self, row: u64, pass_rows: u64) {
        let block_rows = self.block_rows as u64;
        let (pass, row) = (row / pass_rows, row % pass_rows);
        self.next_block = pass * pass_rows.div_ceil(block_rows) + row / block_rows;
        self.skipped = (row % block_rows) as usize;
        self.passes.next = pass;
        self.passes.take(row as usize - self.skipped);
    }

    fn start_block(&mut self) {
        let visits = self.passes.take(self.block_rows);
        let mut rng = rng_of(self.settings.seed.derive("block", self.next_block));
        self.next_block = self.next_block.wrapping_add(1);
        let (games, value_target) = (self.passes.games.clone(), self.settings.value_target);
        let is_dropped = self.is_dropped.clone();
        let length = visits.iter().map(|visit| visit.wanted.len()).sum();
        let mut block = self
            .spent
            .split_off(self.spent.len().saturating_sub(length));
        block.resize_with(length, TrainingRow::default);
        let build = move || {
            let mut rest = &mut block[..];
            let part = |visit: Visit| Some((rest.split_off_mut(..visit.wanted.len())?, visit));
            let parts: Vec<_> = visits.into_iter().filter_map(part).collect();
            let parts = parts.into_par_iter().with_max_len(1);
            parts
                .filter(|_| !is_dropped.load(Ordering::Relaxed))
                .for_each(|(rows, visit)| visit.write(&games[visit.game], value_target, rows));
            shuffle(&mut block, &mut rng);
            block
        };
        let (sender, receiver) = sync_channel(1);
        // A panic that left this closure would abort the process. Nobody receives the block if the caller has panicked.
        self.pool
            .spawn(move || drop(sender.send(catch_unwind(AssertUnwindSafe(build)))));
        self.ahead = Some(receiver);
    }

    fn wait_for_block(&mut self) -> Option<Vec<TrainingRow>> {
        let block = self.ahead.take()?.recv().ok()?;
        Some(block.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl Drop for RowStream {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
        if let Some(ahead) = self.ahead.take() {
            drop(ahead.recv());
        }
    }
}

/// Some consecutive rows of one game, under one symmetry.
#[derive(Debug, Clone)]
struct Visit {
    game: usize,
    symmetry: &'static Symmetry,
    wanted: Range<usize>,
}

impl Visit {
    fn write(&self, game: &WindowGame, target: ValueTarget, rows: &mut [TrainingRow]) {
        let (symmetry, first) = (self.symmetry, self.wanted.start);
        let (record, options, outline) = (&game.record, game.options, &game.outline);
        write_rows(record, options, outline, symmetry, target, first, rows);
    }
}

/// The endless sequence of visits to games, of which at least one must have rows.
#[derive(Debug)]
struct Passes {
    games: Arc<[WindowGame]>,
    seed: Seed,
    next: u64,
    /// The rest of the current pass, from its end.
    left: Vec<Visit>,
}

impl Passes {
    /// Returns the visits with the next `count` rows, or fewer at the end of a pass. The last game may be cut.
    fn take(&mut self, mut count: usize) -> Vec<Visit> {
        if self.left.is_empty() {
            self.start_pass();
        }
        let mut taken = Vec::new();
        while count > 0
            && let Some(mut visit) = self.left.pop()
        {
            if visit.wanted.len() > count {
                let mut rest = visit.clone();
                rest.wanted.start += count;
                visit.wanted.end = rest.wanted.start;
                self.left.push(rest);
            }
            count -= visit.wanted.len();
            taken.push(visit);
        }
        taken
    }

    fn start_pass(&mut self) {
        let mut rng = rng_of(self.seed.derive("pass", self.next));
        self.next = self.next.wrapping_add(1);
        let visit = |(number, game): (usize, &WindowGame)| {
            let symmetries = Symmetry::of(game.outline.end.configuration().board());
            Visit {
                game: number,
                symmetry: &symmetries[rng.random_range(0..symmetries.len())],
                wanted: 0..game.rows(),
            }
        };
        self.left = self.games.iter().enumerate().map(visit).collect();
        // A game without rows could otherwise be left over, and make an empty block.
        self.left.retain(|visit| !visit.wanted.is_empty());
        shuffle(&mut self.left, &mut rng);
    }
}

fn rng_of(seed: Seed) -> Xoshiro256PlusPlus {
    Xoshiro256PlusPlus::seed_from_u64(seed.0)
}

fn shuffle<T>(items: &mut [T], rng: &mut impl Rng) {
    for last in (1..items.len()).rev() {
        items.swap(last, rng.random_range(0..=last));
    }
}
