//! History checkers. Each checks one property and needs only the history.

mod chains;
mod clocks;
mod copies;
pub mod coverage;
mod delays;
mod games;
mod leaders;
mod leases;
mod locks;
mod members;
mod models;
mod monotonic_reads;
mod outages;
mod reactions;
mod repeats;
mod replicas;
mod submissions;
mod tasks;
mod tokens;
mod watched_log;
mod watches;

use crate::history::{History, Operation};
use crate::linear::Budget;
use crate::nemesis::Fault;
use crate::objects::{Keys, registers_are_linearizable};
use crate::observed::ObservedQueue;
use crate::verdict::Finding;
use crate::workload::WorkloadKind;

pub use outages::{Outage, outages};

/// Runs all checkers that apply to the given faults and workloads.
pub fn judge(history: &History, faults: &[Fault], workloads: &[WorkloadKind]) -> Vec<Finding> {
    let mut findings = vec![
        coverage::faults_fired(history, faults),
        coverage::work_was_done(history, workloads),
        outages::writes_go_on(history),
        leaders::leaderless_gaps(history),
        replicas::agree_on_settings(history),
        replicas::have_the_same_state(history),
        monotonic_reads::never_go_back(history),
    ];
    if faults.contains(&Fault::Halves) {
        findings.push(leaders::terms_are_not_wasted(history));
    }
    findings.extend(reactions::are_right(history, faults));
    for workload in workloads {
        match workload {
            WorkloadKind::Queue => findings.extend([
                submissions::acknowledged_jobs_exist(history),
                submissions::no_job_is_invented(history),
                submissions::jobs_finish_once(history),
                tokens::tokens_rise(history),
                leases::are_exclusive(history),
                leases::attempts_add_up(history),
                games::counted_once(history),
                chains::parents_come_first(history),
                delays::nothing_begins_early(history),
                replicas::agree_on_finished_jobs(history),
            ]),
            WorkloadKind::Register => findings.push(registers_are_linearizable(
                history,
                Keys::InValue,
                Budget::default(),
            )),
            WorkloadKind::Lock => findings.extend([
                locks::are_exclusive(history),
                locks::fenced_counts_hold(history),
                locks::guarded_settings_follow_tokens(history),
            ]),
            WorkloadKind::Repeat => findings.extend([
                repeats::get_the_same_reply(history),
                repeats::take_effect_once(history),
            ]),
            WorkloadKind::Members => findings.push(members::follow_orders(history)),
            WorkloadKind::Watch => findings.push(watches::deliver_each_event_once(history)),
            WorkloadKind::Files => findings.push(copies::two_copies_survive(history)),
            WorkloadKind::Tasks => findings.extend([
                tasks::results_are_right(history),
                tasks::backup_has_everything(history),
                tasks::accepted_tasks_finish(history),
                tasks::ids_never_repeat(history),
            ]),
            WorkloadKind::Model => findings.extend([
                models::champions_follow_each_other(history),
                models::promotions_have_evidence(history),
            ]),
        }
    }
    findings
}

/// Returns the successful reads of the queue, in invocation order.
fn reads<'a>(history: &'a History, f: &str) -> Vec<(Operation<'a>, ObservedQueue)> {
    let parsed = |read: Operation<'a>| Some((read, ObservedQueue::from_edn(read.ok_value()?)?));
    history.named(f).filter_map(parsed).collect()
}

/// Returns the successful reads of the queue during the run, and then those at its end.
fn all_reads(history: &History) -> Vec<(Operation<'_>, ObservedQueue)> {
    let names = ["jobs", "final-jobs"].into_iter();
    names.flat_map(|f| reads(history, f)).collect()
}

#[cfg(test)]
mod builder;
#[cfg(test)]
mod tests;
