//! The bounded queue in front of the search threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use crate::routes::play::try_later;
use axum::http::StatusCode;
use riftmesh_httpd::error::ApiError;
use riftmesh_learning::Backend;
use riftmesh_learning::matches::analysis::{AnalysisResult, AnalysisSpec};
use riftmesh_play::models::LoadedModel;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::worker;

/// The time within which every request is answered. RingRift's game server waits for 30 s.
pub const ANSWER_DEADLINE: Duration = Duration::from_secs(25);
/// A request takes one place in the queue for this many positions.
const POSITIONS_PER_PLACE: usize = 16;

/// The work of all threads since the start.
#[derive(Debug, Default)]
pub struct PoolCounters {
    pub evaluations: AtomicU64,
    pub batches: AtomicU64,
    pub cache_hits: AtomicU64,
}

/// The threads that search. They end when the pool is dropped.
pub struct SearchPool {
    threads: Vec<ThreadHandle>,
    places: Arc<Semaphore>,
    capacity: u32,
    /// One permit per thread, for [`compute`](Self::compute).
    computations: Arc<Semaphore>,
    pub backend: Backend,
    pub counters: Arc<PoolCounters>,
}

struct ThreadHandle {
    /// Bounded by the places that the analyses hold.
    queue: Sender<(AnalysisSpec, CallContext)>,
    load: Arc<AtomicUsize>,
}

pub(super) struct CallContext {
    /// The model at the request's arrival. A new champion does not affect a running search.
    pub model: Arc<LoadedModel>,
    pub arrived: Instant,
    pub reply: oneshot::Sender<AnalysisResult>,
    pub reservation: Reservation,
}

/// An analysis's share of the queue and of its thread's load, released on drop.
pub(super) struct Reservation {
    load: Arc<AtomicUsize>,
    /// The size of its tree, in simulations times cells.
    pub cells: usize,
    _places: Arc<OwnedSemaphorePermit>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.load.fetch_sub(self.cells, Ordering::Relaxed);
    }
}

impl SearchPool {
    /// Starts `threads` threads, at least one, for `capacity` waiting and running requests.
    pub fn start(threads: usize, capacity: u32, backend: Backend) -> std::io::Result<Self> {
        let counters = Arc::<PoolCounters>::default();
        let start = |_| {
            let ((queue, inbox), counters) = (channel(), Arc::clone(&counters));
            std::thread::Builder::new()
                .name("search".to_owned())
                .spawn(move || worker::run(&inbox, backend, &counters))?;
            Ok(ThreadHandle {
                queue,
                load: Arc::default(),
            })
        };
        let computations = Arc::new(Semaphore::new(threads));
        let threads = (0..threads).map(start).collect::<std::io::Result<_>>()?;
        Ok(Self {
            threads,
            places: Arc::new(Semaphore::new(capacity as usize)),
            capacity,
            computations,
            backend,
            counters,
        })
    }

    /// Returns the results of one request's analyses, in order. Dropping the future abandons them. Fails with status
    /// 503 if the queue is full or the deadline passes, and 500 if an evaluation fails.
    pub async fn analyse(
        &self,
        specs: Vec<(Arc<LoadedModel>, AnalysisSpec)>,
        arrived: Instant,
    ) -> Result<Vec<AnalysisResult>, ApiError> {
        let needed = specs.len().div_ceil(POSITIONS_PER_PLACE) as u32;
        let places = Arc::new(self.take_places(needed.min(self.capacity))?);
        let mut replies = Vec::with_capacity(specs.len());
        for (model, spec) in specs {
            let load = |thread: &&ThreadHandle| thread.load.load(Ordering::Relaxed);
            let thread = self.threads.iter().min_by_key(load).ok_or_else(failed)?;
            let cells = (spec.effort.simulations as usize + 1) * spec.position.geometry().cells();
            thread.load.fetch_add(cells, Ordering::Relaxed);
            let reservation = Reservation {
                load: Arc::clone(&thread.load),
                cells,
                _places: Arc::clone(&places),
            };
            let (reply, result) = oneshot::channel();
            let context = CallContext {
                model,
                arrived,
                reply,
                reservation,
            };
            thread.queue.send((spec, context)).map_err(|_| failed())?;
            replies.push(result);
        }
        let results = in_time(arrived, futures::future::try_join_all(replies)).await?;
        results.map_err(|_| failed())
    }

    /// Runs `work` beside the searches, which it would hold up. It takes a place in their queue, and no more run at
    /// once than there are search threads. Fails as [`analyse`](Self::analyse) does.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        arrived: Instant,
    ) -> Result<T, ApiError> {
        let place = self.take_places(1)?;
        let turn = in_time(arrived, Arc::clone(&self.computations).acquire_owned()).await?;
        let running = tokio::task::spawn_blocking(move || {
            let _held = (place, turn);
            work()
        });
        in_time(arrived, running).await?.map_err(|_| failed())
    }

    fn take_places(&self, count: u32) -> Result<OwnedSemaphorePermit, ApiError> {
        let places = Arc::clone(&self.places).try_acquire_many_owned(count);
        places.map_err(|_| {
            let message = format!("the queue of {} requests is full; try again", self.capacity);
            try_later("busy", message)
        })
    }

    /// The number of places in the queue that are taken.
    pub fn queued(&self) -> usize {
        self.capacity as usize - self.places.available_permits()
    }
}

async fn in_time<T>(arrived: Instant, work: impl Future<Output = T>) -> Result<T, ApiError> {
    let done = tokio::time::timeout_at((arrived + ANSWER_DEADLINE).into(), work).await;
    let message = "the server is too busy to answer in time; try again";
    done.map_err(|_| try_later("busy", message))
}

fn failed() -> ApiError {
    let message = "the search failed; the server's log has the reason";
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "search-failed", message)
}
