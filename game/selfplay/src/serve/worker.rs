//! A search thread. Its analyses take turns, and those of one model share a batch. It never waits for a batch to fill.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Weak};

use riftmesh_learning::device::choice::panic_text;
use riftmesh_learning::matches::analysis::{Analysis, AnalysisSpec};
use riftmesh_learning::players::evaluator::CountingEvaluator;
use riftmesh_learning::{Backend, CpuPrecision};
use riftmesh_play::models::LoadedModel;
use riftmesh_search::Step;

use super::pool::{CallContext, PoolCounters};
use crate::engine::TREE_CELLS_MAX;

const RUNNING_MAX: usize = 256;
/// The size of a full batch on a CPU, in positions times cells. Larger ones are no faster and delay time limits.
const CPU_BATCH_CELLS: usize = 32 * 64;
const GPU_BATCH_CELLS: usize = 1_024 * 64;

struct Running {
    analysis: Box<Analysis>,
    context: CallContext,
}

struct SearchThread<'a> {
    backend: Backend,
    counters: &'a PoolCounters,
    /// The analysis that has waited longest comes first.
    running: VecDeque<Running>,
    evaluators: Vec<(Weak<LoadedModel>, CpuPrecision, Box<dyn CountingEvaluator>)>,
}

/// Runs analyses until the channel closes.
pub(super) fn run(
    inbox: &Receiver<(AnalysisSpec, CallContext)>,
    backend: Backend,
    counters: &PoolCounters,
) {
    let mut thread = SearchThread {
        backend,
        counters,
        running: VecDeque::new(),
        evaluators: Vec::new(),
    };
    // A network whose outputs are not finite makes the search panic. That fails its batch, and the others go on.
    while let Err(panic) = catch_unwind(AssertUnwindSafe(|| thread.serve(inbox))) {
        tracing::error!("a search failed: {}", panic_text(panic.as_ref()));
        thread.evaluators.clear();
    }
}

impl SearchThread<'_> {
    fn serve(&mut self, inbox: &Receiver<(AnalysisSpec, CallContext)>) {
        loop {
            if self.running.is_empty() {
                let Ok(next) = inbox.recv() else { return };
                self.start(next);
            }
            while self.has_room()
                && let Ok(next) = inbox.try_recv()
            {
                self.start(next);
            }
            let mut batch = self.next_batch();
            self.evaluate(&mut batch);
            self.running.extend(batch);
            self.advance();
        }
    }

    fn has_room(&self) -> bool {
        let cells = self.running.iter().map(|one| one.context.reservation.cells);
        self.running.len() < RUNNING_MAX && cells.sum::<usize>() < TREE_CELLS_MAX
    }

    fn start(&mut self, (spec, context): (AnalysisSpec, CallContext)) {
        let analysis = Box::new(Analysis::new(spec));
        self.running.push_back(Running { analysis, context });
    }

    /// Takes the analysis whose turn it is, and others of the same model and precision until the batch is full.
    fn next_batch(&mut self) -> Vec<Running> {
        let mut room = match self.backend {
            Backend::Cpu => CPU_BATCH_CELLS,
            Backend::Gpu(_) => GPU_BATCH_CELLS,
        };
        let mut batch: Vec<Running> = Vec::new();
        while room > 0 {
            let fits = |one: &Running| {
                batch.first().is_none_or(|first| {
                    Arc::ptr_eq(&first.context.model, &one.context.model)
                        && first.analysis.precision() == one.analysis.precision()
                })
            };
            let index = self.running.iter().position(fits);
            let Some(next) = index.and_then(|index| self.running.remove(index)) else {
                break;
            };
            let cells = next.context.model.label.configuration.board().cells();
            room = room.saturating_sub(cells * next.analysis.leaves().count());
            batch.push(next);
        }
        batch
    }

    fn evaluate(&mut self, batch: &mut [Running]) {
        let Some(first) = batch.first() else { return };
        let evaluator = self.evaluator(&first.context.model, first.analysis.precision());
        let leaves: Vec<_> = batch.iter().flat_map(|one| one.analysis.leaves()).collect();
        let before = evaluator.counts();
        let mut evaluations = evaluator.evaluate(&leaves).into_iter();
        let (after, totals) = (evaluator.counts(), self.counters);
        let add = |total: &AtomicU64, more| total.fetch_add(more, Ordering::Relaxed);
        add(&totals.evaluations, after.evaluations - before.evaluations);
        add(&totals.batches, after.batches - before.batches);
        add(&totals.cache_hits, after.cache_hits - before.cache_hits);
        for Running { analysis, .. } in batch {
            let count = analysis.leaves().count();
            analysis.resume(evaluations.by_ref().take(count).collect());
        }
    }

    /// Returns the evaluator of `model`, and frees those of models that have been replaced.
    fn evaluator(
        &mut self,
        model: &Arc<LoadedModel>,
        precision: CpuPrecision,
    ) -> &mut dyn CountingEvaluator {
        let all = &mut self.evaluators;
        all.retain(|(model, ..)| model.strong_count() > 0);
        let known = all
            .iter()
            .position(|(known, its, _)| known.as_ptr() == Arc::as_ptr(model) && *its == precision);
        let index = known.unwrap_or_else(|| {
            let evaluator = model.evaluator(self.backend, precision);
            all.push((Arc::downgrade(model), precision, evaluator));
            all.len() - 1
        });
        all[index].2.as_mut()
    }

    /// Answers the analyses that are done, and drops those whose client has left.
    fn advance(&mut self) {
        self.running.retain(|one| !one.context.reply.is_closed());
        for _ in 0..self.running.len() {
            let Some(mut one) = self.running.pop_front() else {
                return;
            };
            match one.analysis.step(one.context.arrived.elapsed()) {
                Step::Evaluate => self.running.push_back(one),
                Step::Done => {
                    // Free the place first, so that the client's next request finds it.
                    drop(one.context.reservation);
                    one.context.reply.send(one.analysis.result()).ok();
                }
            }
        }
    }
}
