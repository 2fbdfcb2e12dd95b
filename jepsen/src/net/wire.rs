//! The wire: a software switch that forwards all frames between nodes, under link rules that can change at any time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::end::WireEnd;
use super::frame::{self, Destination};
use super::masquerade::Masquerade;
use super::rule::{Fate, Rule};
use crate::phase::lock;

/// The largest frame that the TAP devices produce.
const FRAME_BYTES_MAX: usize = 2_048;
/// The maximum number of delayed frames in flight. Further frames are dropped.
const UNDER_WAY_MAX: usize = 16_384;
/// The interval at which a reader thread checks for shutdown.
const LOOK_EVERY: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 200_000_000,
};

/// Frame counts by outcome, in total or over an interval.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Frames delivered, with or without delay.
    pub passed: u64,
    /// Frames dropped by a partition or NAT.
    pub cut: u64,
    pub too_long: u64,
    /// Frames dropped at random or because a queue was full.
    pub lost: u64,
    pub delayed: u64,
    pub doubled: u64,
    pub reordered: u64,
    pub corrupted: u64,
}

impl Tally {
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            passed: self.passed - earlier.passed,
            cut: self.cut - earlier.cut,
            too_long: self.too_long - earlier.too_long,
            lost: self.lost - earlier.lost,
            delayed: self.delayed - earlier.delayed,
            doubled: self.doubled - earlier.doubled,
            reordered: self.reordered - earlier.reordered,
            corrupted: self.corrupted - earlier.corrupted,
        }
    }

    /// Returns the number of times that a rule affected a frame.
    pub fn touched(&self) -> u64 {
        self.effects().iter().map(|(count, _)| count).sum()
    }

    fn effects(&self) -> [(u64, &'static str); 7] {
        [
            (self.cut, "cut"),
            (self.too_long, "too long"),
            (self.lost, "lost"),
            (self.delayed, "delayed"),
            (self.doubled, "doubled"),
            (self.reordered, "reordered"),
            (self.corrupted, "corrupted"),
        ]
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} frames passed", self.passed)?;
        for (count, what) in self.effects() {
            if count > 0 {
                write!(f, ", {count} {what}")?;
            }
        }
        Ok(())
    }
}

/// A delayed frame: due time, sequence number (to break ties), receiver and bytes.
type UnderWay = Reverse<(Instant, u64, usize, Vec<u8>)>;

/// A callback that receives every frame sent.
type Watch = Box<dyn FnMut(&[u8]) + Send>;

#[derive(Default)]
struct Shared {
    ends: Vec<WireEnd>,
    /// Indexed by `sender * nodes + receiver`.
    rules: Mutex<Vec<Rule>>,
    /// The NAT routers, by the number of the node behind each.
    routers: Mutex<BTreeMap<usize, Masquerade>>,
    watch: Mutex<Option<Watch>>,
    tally: Mutex<Tally>,
    under_way: Mutex<BinaryHeap<UnderWay>>,
    changed: Condvar,
    number: AtomicU64,
    down: AtomicBool,
}

/// The simulated network. Dropping it stops the forwarding threads.
pub struct Wire {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Wire {
    /// Starts forwarding between `ends`, one per node. `seed` determines the random decisions of the rules.
    pub fn start(ends: Vec<WireEnd>, seed: u64) -> Self {
        let count = ends.len();
        let shared = Arc::new(Shared {
            ends,
            rules: Mutex::new(vec![Rule::default(); count * count]),
            ..Shared::default()
        });
        let mut threads = Vec::new();
        for end in 0..count {
            let (shared, rng) = (
                Arc::clone(&shared),
                StdRng::seed_from_u64(seed ^ end as u64),
            );
            threads.push(std::thread::spawn(move || shared.read(end, rng)));
        }
        let late = Arc::clone(&shared);
        threads.push(std::thread::spawn(move || late.deliver_late()));
        Self { shared, threads }
    }

    /// Atomically replaces all rules with `of(sender, receiver)`.
    pub fn set(&self, of: impl Fn(usize, usize) -> Rule) {
        let count = self.shared.ends.len();
        let rules = (0..count * count).map(|at| of(at / count, at % count));
        *lock(&self.shared.rules) = rules.collect();
    }

    /// Puts `node` behind a NAT router.
    pub fn masquerade(&self, node: usize, router: Masquerade) {
        lock(&self.shared.routers).insert(node, router);
    }

    /// Passes every later frame to `watch`, after the sender's address translation.
    pub fn watch(&self, watch: impl FnMut(&[u8]) + Send + 'static) {
        *lock(&self.shared.watch) = Some(Box::new(watch));
    }

    pub fn heal(&self) {
        self.set(|_, _| Rule::default());
    }

    pub fn tally(&self) -> Tally {
        *lock(&self.shared.tally)
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.shared.down.store(true, Ordering::Relaxed);
        self.shared.changed.notify_all();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the wire panicked");
            }
        }
    }
}

impl Shared {
    fn is_down(&self) -> bool {
        self.down.load(Ordering::Relaxed)
    }

    /// Forwards the frames read from end `number` until shutdown.
    fn read(&self, number: usize, mut rng: StdRng) {
        let mut buffer = [0; FRAME_BYTES_MAX];
        let count = self.ends.len();
        // The time at which each rate-limited link is free again, indexed like `rules`.
        let mut free_at = vec![Instant::now(); count * count];
        let end = &self.ends[number];
        while !self.is_down() {
            let mut ready = [PollFd::from_borrowed_fd(end.as_fd(), PollFlags::IN)];
            if !poll(&mut ready, Some(&LOOK_EVERY)).is_ok_and(|count| count > 0) {
                continue;
            }
            // The device may be unavailable briefly while its node is being killed.
            let Ok(length) = end.read(&mut buffer) else {
                continue;
            };
            let frame = &mut buffer[..length];
            let Some(from) = frame::sender(frame).filter(|from| *from < count) else {
                continue;
            };
            if let Some(router) = lock(&self.routers).get_mut(&from)
                && !router.leave(frame, Instant::now())
            {
                continue;
            }
            if let Some(watch) = lock(&self.watch).as_mut() {
                watch(frame);
            }
            let frame = &*frame;
            let links = free_at[from * count..][..count].iter_mut();
            for (to, free_at) in links.enumerate() {
                let is_for = match frame::destination(frame) {
                    Destination::Node(number) => to == number,
                    Destination::All => to != from,
                    Destination::Nobody => false,
                };
                if is_for {
                    self.forward(from, to, frame, free_at, &mut rng);
                }
            }
        }
    }

    fn forward(
        &self,
        from: usize,
        to: usize,
        frame: &[u8],
        free_at: &mut Instant,
        rng: &mut StdRng,
    ) {
        let rule = lock(&self.rules)[from * self.ends.len() + to];
        let now = Instant::now();
        let mut backlog = free_at.saturating_duration_since(now);
        let fate = rule.decide(frame.len(), &mut backlog, rng);
        *free_at = now + backlog;
        let (after, again, held_back, flip) = match fate {
            Fate::Cut => {
                lock(&self.tally).cut += 1;
                return;
            }
            Fate::TooLong => {
                lock(&self.tally).too_long += 1;
                return;
            }
            Fate::Lost => {
                lock(&self.tally).lost += 1;
                return;
            }
            Fate::Passes {
                after,
                again,
                held_back,
                flip,
            } => (after, again, held_back, flip),
        };
        let mut bytes = frame.to_vec();
        if let Some(router) = lock(&self.routers).get_mut(&to)
            && !router.enter(&mut bytes, now)
        {
            lock(&self.tally).cut += 1;
            return;
        }
        if flip.is_some_and(|bit| frame::corrupt(&mut bytes, bit)) {
            lock(&self.tally).corrupted += 1;
        }
        if held_back {
            lock(&self.tally).reordered += 1;
        } else if !after.is_zero() {
            lock(&self.tally).delayed += 1;
        }
        lock(&self.tally).passed += 1;
        if let Some(again) = again {
            lock(&self.tally).doubled += 1;
            self.send_later(now + again, to, bytes.clone());
        }
        if after.is_zero() {
            self.deliver(to, &mut bytes);
        } else {
            self.send_later(now + after, to, bytes);
        }
    }

    fn send_later(&self, due: Instant, to: usize, bytes: Vec<u8>) {
        let mut under_way = lock(&self.under_way);
        if under_way.len() >= UNDER_WAY_MAX {
            lock(&self.tally).lost += 1;
            return;
        }
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        under_way.push(Reverse((due, number, to, bytes)));
        self.changed.notify_one();
    }

    /// Delivers delayed frames when they are due, until shutdown.
    fn deliver_late(&self) {
        let mut under_way = lock(&self.under_way);
        while !self.is_down() {
            let now = Instant::now();
            let wait = match under_way.peek() {
                Some(Reverse((due, ..))) if *due <= now => {
                    if let Some(Reverse((_, _, to, mut bytes))) = under_way.pop() {
                        self.deliver(to, &mut bytes);
                    }
                    continue;
                }
                Some(Reverse((due, ..))) => *due - now,
                None => Duration::from_millis(200),
            };
            let outcome = self.changed.wait_timeout(under_way, wait);
            (under_way, _) = outcome.unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn deliver(&self, to: usize, bytes: &mut [u8]) {
        // A full or closed device drops the frame, like real hardware.
        if self.ends[to].write(bytes).is_err() {
            lock(&self.tally).lost += 1;
        }
    }
}
