//! Spreads games over threads that feed a GPU, for self-play and for matches.

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::sync_channel;

use riftmesh_rules::Board;

/// With fewer threads, the GPU idles while the results of a batch are processed. Threads mostly wait for the device, so
/// having more than there are cores is harmless.
const THREADS_MIN: usize = 3;
/// A further thread is started only for this many games.
const GAMES_PER_THREAD_MIN: usize = 8;
const EVENTS_MAX: usize = 64;

/// Returns the number of threads, and the games on each, with which `games` are played at once. Each thread gets fewer
/// games if their trees would take too much memory. Zero `cores` means all of this machine's.
pub(crate) fn spread(games: usize, cores: usize, board: Board, simulations: u32) -> (usize, usize) {
    /// A tree on the largest board takes about 40 kB per simulation, so 16 threads stay below 6 GB.
    const TREE_CELLS_PER_THREAD: usize = 8_192 * 469;
    let cores = match cores {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        given => given,
    };
    let threads = games
        .div_ceil(GAMES_PER_THREAD_MIN)
        .clamp(THREADS_MIN, cores.max(THREADS_MIN))
        .min(games.max(1));
    let tree = board.cells() * simulations.max(1) as usize;
    let most = (TREE_CELLS_PER_THREAD / tree).max(GAMES_PER_THREAD_MIN);
    (threads, games.div_ceil(threads).clamp(1, most))
}

/// Runs `work` on `threads` threads, and passes their events with the thread's index to `handle` on this one. When
/// `handle` returns `Break` or a thread unwinds, the others get `Break` for their next event. The unwinding then
/// continues here with its payload, which may be a [`DeviceFault`](crate::device::DeviceFault).
///
/// A single thread is this one.
pub(crate) fn run<E: Send>(
    threads: usize,
    work: impl Fn(&mut dyn FnMut(E) -> ControlFlow<()>) + Sync,
    mut handle: impl FnMut(usize, E) -> ControlFlow<()>,
) {
    if threads == 1 {
        return work(&mut |event| handle(0, event));
    }
    let (sender, receiver) = sync_channel(EVENTS_MAX);
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let (sender, work) = (sender.clone(), &work);
            scope.spawn(move || {
                let mut emit = |event| match sender.send(Ok((thread, event))) {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(()),
                };
                if let Err(panic) = catch_unwind(AssertUnwindSafe(|| work(&mut emit))) {
                    // If the receiver is gone, the work has failed already.
                    drop(sender.send(Err(panic)));
                }
            });
        }
        drop(sender);
        for message in receiver {
            let (thread, event) = message.unwrap_or_else(|panic| resume_unwind(panic));
            if handle(thread, event).is_break() {
                break;
            }
        }
    });
}
