//! The requests that wait for one GPU, and the rule that cuts them into batches. It has no threads and no clock.

use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Instant;

use super::networks::BatchedNetwork;
use crate::device::load::DeviceLoad;
use crate::net::batch::{NetEvaluations, PositionBatch};
use crate::net::infer::PositionInput;

/// A network that cannot fill a batch lets this many full batches of other networks go first.
const PATIENCE: u32 = 3;

/// The unanswered requests, oldest first. A thread waits for its answer, so there is at most one for each thread.
#[derive(Default)]
pub(super) struct BatchQueue {
    requests: Vec<PendingRequest>,
    next_id: u64,
    /// The batches that were taken and are not answered yet.
    running: usize,
}

struct PendingRequest {
    id: u64,
    network: Arc<BatchedNetwork>,
    positions: Arc<PositionBatch>,
    made: Instant,
    /// The number of positions that are in batches, or were.
    taken: usize,
    /// The number of full batches since the request was made or its network had a batch.
    passed_over: u32,
    parts: AnswerParts,
    answer: SyncSender<AnswerParts>,
}

/// The evaluations of one request. Each part has the index of its first position, a batch, and its range in that batch.
#[derive(Default)]
pub(super) struct AnswerParts(Vec<(usize, Arc<NetEvaluations>, Range<usize>)>);

impl AnswerParts {
    /// The requesting thread copies the parts, so that the lanes are free for the device.
    pub(super) fn join(mut self) -> NetEvaluations {
        // Batches can overtake each other.
        self.0.sort_unstable_by_key(|(start, ..)| *start);
        let mut all = NetEvaluations::default();
        for (_, batch, own) in self.0 {
            all.extend_from(&batch, own);
        }
        all
    }
}

impl PendingRequest {
    fn waiting(&self) -> usize {
        self.positions.len() - self.taken
    }
}

pub(super) struct TakenBatch {
    pub(super) network: Arc<BatchedNetwork>,
    /// The number of positions after padding.
    pub(super) size: usize,
    /// The batch's share of the device's counters, without the busy time.
    pub(super) load: DeviceLoad,
    parts: Vec<(u64, Arc<PositionBatch>, Range<usize>)>,
}

impl TakenBatch {
    pub(super) fn inputs(&self) -> Vec<PositionInput<'_>> {
        let mut inputs = Vec::with_capacity(self.size);
        for (_, positions, range) in &self.parts {
            inputs.extend(positions.inputs(range.clone()));
        }
        inputs
    }
}

impl BatchQueue {
    /// Adds a request, which must not be empty. `answer` must have room for one message.
    pub(super) fn push(
        &mut self,
        network: Arc<BatchedNetwork>,
        positions: Arc<PositionBatch>,
        made: Instant,
        answer: SyncSender<AnswerParts>,
    ) {
        self.next_id += 1;
        self.requests.push(PendingRequest {
            id: self.next_id,
            network,
            positions,
            made,
            taken: 0,
            passed_over: 0,
            parts: AnswerParts::default(),
            answer,
        });
    }

    /// Returns the network whose batch should start now: one that has waited too long, or else one with a full batch,
    /// or else any if the device is idle. Among equals the oldest request wins.
    pub(super) fn due(&self) -> Option<&Arc<BatchedNetwork>> {
        let waiting = || self.requests.iter().filter(|request| request.waiting() > 0);
        let is_full = |network: &Arc<BatchedNetwork>| {
            let own = waiting().filter(|request| Arc::ptr_eq(&request.network, network));
            own.map(PendingRequest::waiting).sum::<usize>() >= network.sizes.full
        };
        waiting()
            .find(|request| request.passed_over >= PATIENCE)
            .or_else(|| waiting().find(|request| is_full(&request.network)))
            .or_else(|| waiting().next().filter(|_| self.running == 0))
            .map(|request| &request.network)
    }

    /// Takes the batch that is [due](Self::due). Its last request may continue in the next batch.
    pub(super) fn take(&mut self, now: Instant) -> Option<TakenBatch> {
        let network = Arc::clone(self.due()?);
        let is_own = |request: &PendingRequest| Arc::ptr_eq(&request.network, &network);
        let (mut room, mut parts) = (network.sizes.full, Vec::new());
        let mut load = DeviceLoad::default();
        for request in self.requests.iter_mut().filter(|request| is_own(request)) {
            request.passed_over = 0;
            let count = room.min(request.waiting());
            if count == 0 {
                continue;
            }
            let range = request.taken..request.taken + count;
            parts.push((request.id, Arc::clone(&request.positions), range));
            (request.taken, room) = (request.taken + count, room - count);
            if request.waiting() == 0 {
                load.requests += 1;
                load.waited += now.saturating_duration_since(request.made);
            }
        }
        // Only full batches count. Otherwise a few small requests would make each other overdue all the time.
        for request in self.requests.iter_mut().filter(|request| !is_own(request)) {
            request.passed_over += u32::from(room == 0);
        }
        let count = network.sizes.full - room;
        let size = network.sizes.padded(count);
        (load.batches, load.positions, load.padded_positions) = (1, count as u64, size as u64);
        self.running += 1;
        Some(TakenBatch {
            network,
            size,
            load,
            parts,
        })
    }

    /// Hands out the `evaluations` of `batch`, and answers the requests that they complete.
    pub(super) fn answer(&mut self, batch: TakenBatch, evaluations: NetEvaluations) {
        self.running -= 1;
        let (evaluations, mut end) = (Arc::new(evaluations), 0);
        for (id, positions, range) in batch.parts {
            // A thread can reuse the memory of its positions if nobody else holds them when it wakes.
            drop(positions);
            let own = end..end + range.len();
            end = own.end;
            let Some(index) = self.requests.iter().position(|request| request.id == id) else {
                continue;
            };
            let request = &mut self.requests[index];
            let parts = &mut request.parts.0;
            parts.push((range.start, Arc::clone(&evaluations), own));
            if parts.iter().map(|(.., own)| own.len()).sum::<usize>() == request.positions.len() {
                let PendingRequest { parts, answer, .. } = self.requests.remove(index);
                drop(answer.try_send(parts));
            }
        }
    }

    /// Drops all requests, also those in running batches. Their threads wake without an answer.
    pub(super) fn abandon(&mut self) {
        self.requests.clear();
    }
}
