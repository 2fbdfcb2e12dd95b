//! Shares one network on one device between self-play threads. The threads fill the next batch while the device
//! computes.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Instant;

use crate::encode::PackedSquare;
use crate::infer::{Inference, NetEvaluation, PositionInput};
use crate::load::LoadMeter;

/// A batch takes no further requests once it has this many positions.
const POSITIONS_MAX: usize = 2_048;
/// The capacity of the request channel. Each thread has at most one request pending; any further threads block on send.
const REQUESTS_MAX: usize = 256;

/// A handle to the shared network. It returns the same results as the network itself.
#[derive(Clone)]
pub struct SharedNet {
    requests: SyncSender<Request>,
}

/// The positions of a request, concatenated in each vector.
#[derive(Default)]
struct Positions {
    squares: Vec<PackedSquare>,
    globals: Vec<f32>,
    actions: Vec<u32>,
    /// For each position: the lengths of its squares, globals and actions, and the number of players.
    shapes: Vec<[usize; 4]>,
}

struct Request {
    positions: Positions,
    made: Instant,
    answer: SyncSender<Vec<NetEvaluation>>,
}

/// Returns the maximum number of requests per batch for `threads` threads. It keeps at least 2.5 batches in flight,
/// because with all requests in one batch the threads and the device would take turns waiting.
pub fn requests_per_batch(threads: usize) -> usize {
    (threads * 2 / 5).max(1)
}

/// Runs `work` while a background thread serves the network created by `load`. `threads` is the number of threads that
/// `work` sends requests from. Returns only after every [`SharedNet`] is dropped, so `work` must not keep any.
pub fn share<T>(
    threads: usize,
    meter: &LoadMeter,
    load: impl FnOnce() -> Box<dyn Inference> + Send,
    work: impl FnOnce(SharedNet) -> T,
) -> T {
    let (requests, waiting) = sync_channel(REQUESTS_MAX);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            serve(
                load().as_mut(),
                &waiting,
                requests_per_batch(threads),
                meter,
            )
        });
        work(SharedNet { requests })
    })
}

fn serve(
    net: &mut dyn Inference,
    waiting: &Receiver<Request>,
    requests_max: usize,
    meter: &LoadMeter,
) {
    while let Ok(first) = waiting.recv() {
        let mut size = first.positions.shapes.len();
        let mut together = vec![first];
        while size < POSITIONS_MAX
            && together.len() < requests_max
            && let Ok(next) = waiting.try_recv()
        {
            size += next.positions.shapes.len();
            together.push(next);
        }
        let inputs: Vec<_> = together.iter().flat_map(|r| r.positions.inputs()).collect();
        let made = together.iter().map(|request| request.made);
        let mut results = meter.infer(net, &inputs, made).into_iter();
        for request in together {
            let count = request.positions.shapes.len();
            // The requesting thread may have stopped.
            drop(request.answer.send(results.by_ref().take(count).collect()));
        }
    }
}

impl Inference for SharedNet {
    /// # Panics
    /// Panics if the device thread has panicked, because a caller cannot recover from a broken device.
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> Vec<NetEvaluation> {
        let (answer, answered) = sync_channel(1);
        let request = Request {
            positions: Positions::copy(batch),
            made: Instant::now(),
            answer,
        };
        let sent = self.requests.send(request).is_ok();
        match answered.recv() {
            Ok(results) if sent => results,
            _ => panic!("the network's thread has ended"),
        }
    }
}

impl Positions {
    fn copy(batch: &[PositionInput<'_>]) -> Self {
        let mut all = Self::default();
        for position in batch {
            all.squares.extend_from_slice(position.squares);
            all.globals.extend_from_slice(position.globals);
            all.actions.extend_from_slice(position.actions);
            all.shapes.push([
                position.squares.len(),
                position.globals.len(),
                position.actions.len(),
                position.players,
            ]);
        }
        all
    }

    fn inputs(&self) -> impl Iterator<Item = PositionInput<'_>> {
        let (mut squares, mut globals, mut actions) =
            (&self.squares[..], &self.globals[..], &self.actions[..]);
        self.shapes.iter().map(move |shape| {
            let position;
            (position, squares) = squares.split_at(shape[0]);
            let numbers;
            (numbers, globals) = globals.split_at(shape[1]);
            let legal;
            (legal, actions) = actions.split_at(shape[2]);
            PositionInput {
                squares: position,
                globals: numbers,
                actions: legal,
                players: shape[3],
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Echoes its input, so that tests detect misrouted responses.
    struct Echo;

    impl Inference for Echo {
        fn infer(&mut self, batch: &[PositionInput<'_>]) -> Vec<NetEvaluation> {
            let answer = |position: &PositionInput<'_>| NetEvaluation {
                logits: position.actions.iter().map(|a| *a as f32).collect(),
                values: [
                    position.squares[0].0[0] as f32,
                    position.globals[0],
                    0.0,
                    position.players as f32,
                ],
            };
            batch.iter().map(answer).collect()
        }
    }

    /// With concurrent requests, each thread gets its own responses.
    #[test]
    fn responses_reach_the_requesting_thread() {
        let meter = LoadMeter::default();
        share(
            8,
            &meter,
            || Box::new(Echo),
            |net| {
                std::thread::scope(|scope| {
                    for thread in 0..8u32 {
                        let mut net = net.clone();
                        scope.spawn(move || {
                            for round in 0..50 {
                                ask(&mut net, thread, round);
                            }
                        });
                    }
                });
            },
        );
        let load = meter.load();
        assert_eq!(
            load.positions,
            8 * (0..50).map(|round| 1 + round % 3).sum::<u64>()
        );
        assert!(load.batches <= load.requests);
        assert_eq!(load.requests, 8 * 50);
    }

    /// The device never takes the requests of all threads at once, so the next batch fills while it computes.
    #[test]
    fn requests_are_split_across_batches() {
        for threads in 3..100 {
            assert!(5 * requests_per_batch(threads) <= 2 * threads, "{threads}");
        }
        let (requests, waiting) = sync_channel(REQUESTS_MAX);
        let answers: Vec<_> = (0..10)
            .map(|_| {
                let (answer, answered) = sync_channel(1);
                let request = Request {
                    positions: Positions::copy(&[input(&[], 2)]),
                    made: Instant::now(),
                    answer,
                };
                requests.send(request).unwrap();
                answered
            })
            .collect();
        drop(requests);
        let meter = LoadMeter::default();
        serve(&mut Echo, &waiting, requests_per_batch(10), &meter);
        assert!(
            answers
                .iter()
                .all(|answer| answer.recv().unwrap().len() == 1)
        );
        let load = meter.load();
        assert_eq!((load.requests, load.batches), (10, 3));
    }

    fn input(actions: &[u32], players: usize) -> PositionInput<'_> {
        PositionInput {
            squares: &[PackedSquare([1; 3])],
            globals: &[1.0],
            actions,
            players,
        }
    }

    fn ask(net: &mut SharedNet, thread: u32, round: u64) {
        let squares = [PackedSquare([thread; 3])];
        let globals = [round as f32];
        let actions: Vec<u32> = (0..thread).map(|action| 1_000 * thread + action).collect();
        let position = PositionInput {
            squares: &squares,
            globals: &globals,
            actions: &actions,
            players: 2,
        };
        let batch = vec![position; 1 + round as usize % 3];
        let expected = Echo.infer(&batch);
        assert_eq!(net.infer(&batch), expected);
    }
}
