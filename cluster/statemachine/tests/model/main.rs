//! Compares the state machine with a naive reference model on random commands.
//!
//! Replies, jobs and invariants are checked after every entry. The log is then replayed from a snapshot.

#![expect(
    clippy::unwrap_used,
    reason = "a test that finds nothing to compare has failed"
)]

mod accounts;
mod attempts;
mod claims;
mod data;
mod generate;
mod keys;
mod models;
mod preemption;
mod reference;
mod rotation;
mod services;
mod slicing;
mod trust;

use std::collections::BTreeMap;
use std::fmt::Debug;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use riftmesh_base::{ConfigurationName, FencingToken, JobId, LogIndex, Millis};
use riftmesh_statemachine::job::{Grant, JobPhase, JobState, StoredJob};
use riftmesh_statemachine::models::{ModelState, Verdict};
use riftmesh_statemachine::query::JobFilter;
use riftmesh_statemachine::submission::time_limit;
use riftmesh_statemachine::{Batch, Bounds, Command, Effect, Refusal, Reply, State};

use generate::{Step, body, configuration, configurations, origin, steps};
use reference::{Answer, PlainJob, Reference};
use services::{PlainLock, Services};

/// Small enough that random commands run into every bound, except that the reference keeps all models and matches.
fn bounds() -> Bounds {
    Bounds {
        clients_max: 3,
        jobs_live_max: 12,
        jobs_finished_kept: 6,
        losses_max: 3,
        segments_kept: 3,
        ..Bounds::default()
    }
}

fn answer(reply: Reply) -> Answer {
    match reply {
        Reply::Done => Answer::Done,
        Reply::Session { session, .. } => Answer::Session(session),
        Reply::Submitted { jobs } => Answer::Submitted(jobs),
        Reply::Granted { grants } => Answer::Granted(plain_grants(grants)),
        Reply::GrantedFrom {
            grants,
            checkpoints,
        } => {
            let blobs = checkpoints.into_iter().map(|(job, from)| (job, from.blob));
            Answer::GrantedFrom(plain_grants(grants), blobs.collect())
        }
        Reply::Accounts { accounts } => Answer::Accounts(accounts),
        Reply::GrantedWith {
            grants,
            checkpoints,
            options,
        } => {
            let blobs = checkpoints.into_iter().map(|(job, from)| (job, from.blob));
            let limits = options.into_iter().filter_map(|(job, options)| {
                let limit = time_limit(&options)?;
                Some((job, limit.0))
            });
            Answer::GrantedWith(plain_grants(grants), blobs.collect(), limits.collect())
        }
        Reply::Yield { job, until } => Answer::Yield(job, until.0),
        Reply::Judged { verdict, champion } => {
            let word = match verdict {
                Verdict::Promoted { .. } => "promoted",
                Verdict::Rejected { .. } => "rejected",
                Verdict::Undecided { .. } => "undecided",
            };
            Answer::Judged(word, champion)
        }
        Reply::Cancelled { .. } => Answer::Cancelled,
        Reply::Locked { token, until } => Answer::Locked(token, until.0),
        Reply::Revision { revision } => Answer::Revision(revision),
        Reply::Refused(refusal) => Answer::Refused(match refusal {
            Refusal::Fenced { .. } => "fenced",
            Refusal::SessionOver(_) => "session over",
            Refusal::Unknown(_) => "unknown",
            Refusal::Conflict(_) => "conflict",
            Refusal::Invalid(_) => "invalid",
            Refusal::Full { .. } => "full",
            Refusal::StaleSequence { .. } => "stale",
            Refusal::LockHeld { .. } => "held",
            Refusal::LockLost { .. } => "lock lost",
            Refusal::NotWelcome(fault) => fault.word(),
            Refusal::Forgotten { .. } => "forgotten",
        }),
    }
}

fn plain_grants(grants: Vec<Grant>) -> Vec<(JobId, FencingToken, u32, u32)> {
    let grants = grants.into_iter();
    let plain = grants.map(|g| (g.job, g.token, g.attempt, g.losses));
    plain.collect()
}

/// Returns a record reduced to what the reference knows.
fn plain(record: &StoredJob, reference: &PlainJob) -> PlainJob {
    let until = match record.state {
        JobState::Delayed { until } => until.0,
        // The reference keeps a stale `until` in other states.
        _ => reference.until,
    };
    PlainJob {
        id: record.id,
        spec: record.spec.released().unwrap(),
        phase: record.state.phase(),
        until,
        holder: record.state.lease().map(|lease| lease.session),
        token: record.last_token,
        failures: record.failures,
        losses: record.losses,
        submitted: record.submitted.0,
        outputs: record.outputs.clone(),
        terms: record.terms.clone(),
        is_planned: record.is_planned(),
        has_purpose: record.purpose.is_some(),
        ..reference.clone()
    }
}

fn compare(state: &State, reference: &Reference) {
    let name = configuration();
    let all = JobFilter {
        limit: usize::MAX,
        ..JobFilter::default()
    };
    let mut records: Vec<&StoredJob> = state.jobs(&all);
    records.reverse();
    assert_eq!(records.len(), reference.jobs.len());
    let mut jobs = reference.jobs.clone();
    jobs.sort_by_key(|job| job.id);
    for (record, job) in records.into_iter().zip(&jobs) {
        assert_eq!(&plain(record, job), job);
    }
    for session in &reference.sessions {
        let view = state.session(session.id).unwrap();
        let used: u16 = reference
            .held_by(session.id)
            .map(|j| j.spec.needs.slots)
            .sum();
        assert_eq!(view.slots_used, used);
    }
    assert_eq!(state.sessions().count(), reference.sessions.len());
    reference.data.compare(state);
    compare_models(state, reference, &name);
    compare_preemptions(state, reference);
    reference.compare_attempts(state);
    reference.compare_slicing(state);
    reference.compare_accounts(state);
    let delayed = jobs.iter().filter(|job| job.phase == JobPhase::Delayed);
    let locks = reference.services.locks.iter();
    let cancelling = jobs.iter().filter(|job| job.phase == JobPhase::Cancelling);

    assert_eq!(
        state.next_deadline().map(|at| at.0),
        delayed
            .map(|job| job.until)
            .chain(locks.map(|lock| lock.until))
            .chain(cancelling.map(|job| job.until))
            .chain(reference.preemption.map(|preemption| preemption.until))
            .chain(reference.reservation.map(|(_, until)| until))
            .chain(reference.nodes.values().filter_map(|node| node.drained_by))
            .chain(reference.attempt_deadlines())
            .min()
    );
    compare_services(state, &reference.services);
    reference.trust.compare(state);
    reference.keys.compare(state);
    for row in state.tenants() {
        let jobs = jobs.iter().filter(|job| !job.phase.is_final());
        let jobs = jobs.filter(|job| job.terms.tenant == row.tenant);
        assert_eq!(row.jobs, jobs.count() as u64, "{}", row.tenant);
        assert_eq!(row.share, reference.shares.get(&row.tenant).copied());
    }
}

fn compare_preemptions(state: &State, reference: &Reference) {
    for job in &reference.jobs {
        let checkpoint = state.checkpoint(job.id).map(|from| from.blob);
        assert_eq!(checkpoint, job.checkpoint, "{}", job.id);
        let record = state.job_record(job.id);
        let is_preemptible = record.is_some_and(|record| record.is_preemptible);
        assert_eq!(is_preemptible, job.yields, "{}", job.id);
    }
    let preemption = state
        .preemption_request()
        .map(|preemption| (preemption.job, preemption.urgent, preemption.until.0));
    let known = reference
        .preemption
        .map(|preemption| (preemption.job, preemption.urgent, preemption.until));
    assert_eq!(preemption, known);
}

fn compare_services(state: &State, services: &Services) {
    let locks = state.locks().map(|lock| PlainLock {
        name: lock.name.clone(),
        owner: lock.owner.clone(),
        token: lock.token,
        until: lock.until.0,
    });
    let mut known = services.locks.clone();
    known.sort_by(|a, b| a.name.cmp(&b.name));
    assert_eq!(locks.collect::<Vec<_>>(), known);
    // The reference derives the settings from the list of all writes.
    for wanted in services::KEYS.map(Some).into_iter().chain([None]) {
        let changes = state.setting_changes(wanted);
        let changes = changes.map(|change| (change.key.clone(), change.value.clone()));
        let writes = services
            .writes
            .iter()
            .rev()
            .filter(|(key, _)| match wanted {
                Some(wanted) => key == wanted,
                None => !services.is_kept_apart(key),
            });
        assert_eq!(
            changes.collect::<Vec<_>>(),
            writes.cloned().collect::<Vec<_>>()
        );
    }
    for key in services::KEYS {
        let exists = services.setting(key).is_some();
        let is_listed = state.settings().any(|setting| setting.key == key);
        assert_eq!(is_listed, exists && !services.is_kept_apart(key));
        assert_eq!(state.settings_and_records().any(|it| it.key == key), exists);
        let found = state.setting(key);
        let found = found.map(|setting| (setting.revision, setting.value.clone()));
        assert_eq!(found, services.setting(key));
    }
}

fn compare_models(state: &State, reference: &Reference, name: &ConfigurationName) {
    assert_eq!(state.champion(name), reference.champion());
    for model in &reference.models {
        let entry = state.model(name, model.hash).unwrap();
        let blobs = [model.hash, entry.record.manifest];
        let table = state.file_table();
        let are_listed = blobs.map(|blob| table.get(blob).is_some());
        assert!(!are_listed.contains(&false), "{}", model.hash);
        let word = match entry.state {
            ModelState::Candidate => "candidate",
            ModelState::Promoted => "promoted",
            ModelState::Rejected { .. } => "rejected",
            ModelState::Superseded => "superseded",
            ModelState::RolledBack { .. } => "rolled back",
        };
        assert_eq!(word, model.state, "{}", model.hash);
    }
}

/// The number of occurrences of each kind of effect and reply.
type Tally = BTreeMap<String, usize>;

/// Returns the first word of a value's debug form: the name of its variant.
fn variant(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    let end = text
        .find(|c: char| !c.is_alphanumeric())
        .unwrap_or(text.len());
    text[..end].to_owned()
}

/// Counts the states that time slicing, merges and samples lead to, because they have no effects of their own.
fn tally_states(state: &State, tally: &mut Tally) {
    let is_charged = state
        .time_accounts()
        .values()
        .any(|account| account.used > Millis(0));
    let has_guest = state
        .scheduled_jobs()
        .any(|(job, _)| job.spec.needs.slots == 0 && job.state.lease().is_some());
    for (name, is_reached) in [
        ("TimeCharged", is_charged),
        ("GuestLeased", has_guest),
        (
            "TwoConfigurationsCharged",
            configurations()
                .iter()
                .all(|name| state.time_used(name) > Millis(0)),
        ),
        ("FilesMerged", data::has_merged_file(state)),
        ("CurveExtended", !state.curve(&configuration()).is_empty()),
    ] {
        *tally.entry(name.to_owned()).or_default() += usize::from(is_reached);
    }
}

/// Runs the steps on the state and the reference, and returns the resulting log.
fn run(entries: &[(u64, Vec<Step>)], tally: &mut Tally) -> Vec<Batch> {
    let mut state = State::with_bounds(bounds());
    let mut reference = Reference::new(bounds());
    let mut log = Vec::new();
    let mut time = 0;
    for (index, (wait, steps)) in (1..).zip(entries) {
        time += wait;
        reference.begin(index, time);
        let mut commands = Vec::new();
        let mut expected = Vec::new();
        for step in steps {
            let command = Command {
                origin: origin(step, &reference),
                body: body(step, &reference),
            };
            expected.push(reference.apply(command.origin, &command.body));
            commands.push(command);
        }
        let batch = Batch::new(Millis(time), commands);
        reference.finish_entry();
        let (replies, effects) = state.apply(LogIndex(index), &batch);
        for effect in &effects {
            let name = match effect {
                Effect::Trust(event) => variant(event),
                other => variant(other),
            };
            *tally.entry(name).or_default() += 1;
        }
        let answers: Vec<Answer> = replies.into_iter().map(answer).collect();
        for answer in &answers {
            *tally.entry(format!("{answer:?}")).or_default() += 1;
        }
        assert_eq!(answers, expected, "entry {index}: {:?}", batch.commands);
        assert_eq!(
            state.validate(),
            Ok(()),
            "after entry {index}: {:?}",
            batch.commands
        );
        compare(&state, &reference);
        tally_states(&state, tally);
        log.push(batch);
    }
    log
}

fn replay(state: &mut State, log: &[Batch]) -> Vec<(Vec<Reply>, usize)> {
    let first = state.applied().0 + 1;
    let entries = (first..).map(LogIndex).zip(log);
    let outcomes = entries.map(|(index, batch)| {
        let (replies, effects) = state.apply(index, batch);
        (replies, effects.len())
    });
    outcomes.collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    /// The state matches the reference. A snapshot taken at any point replays the rest of the log identically.
    #[test]
    fn state_matches_the_reference_model(entries in steps(), cut: prop::sample::Index) {
        let log = run(&entries, &mut Tally::new());
        let cut = cut.index(log.len() + 1);
        let mut whole = State::with_bounds(bounds());
        replay(&mut whole, &log[..cut]);
        let mut restored = State::restore(&whole.snapshot()).unwrap();
        prop_assert_eq!(&restored, &whole);
        let rest = replay(&mut whole, &log[cut..]);
        prop_assert_eq!(replay(&mut restored, &log[cut..]), rest);
        prop_assert_eq!(restored.hash(), whole.hash());
        // Every batch round-trips through its encoding.
        for batch in &log {
            let read = Batch::from_bytes(&batch.to_bytes());
            prop_assert_eq!(read.as_ref(), Ok(batch));
        }
    }
}

/// The random commands of the test above reach every effect and every refusal; a model test that never grants a job
/// would prove nothing.
#[test]
fn random_commands_reach_everything() {
    let mut runner = TestRunner::deterministic();
    let mut tally = Tally::new();
    for _ in 0..900 {
        let entries = steps().new_tree(&mut runner).unwrap().current();
        run(&entries, &mut tally);
    }
    let effects = [
        "NodeAdmitted",
        "NodeDraining",
        "NodeForgotten",
        "SessionOpened",
        "SessionEnded",
        "JobReady",
        "JobGranted",
        "JobLost",
        "JobFailed",
        "JobDone",
        "JobCancelling",
        "JobCancelled",
        "JobDead",
        "SegmentAccepted",
        "SegmentRetired",
        "ModelRegistered",
        "ModelPromoted",
        "ModelRejected",
        "ModelRolledBack",
        "MatchCounted",
        "LockAcquired",
        "LockReleased",
        "LockExpired",
        "SettingChanged",
        "TenantChanged",
        "LevelRaised",
        "JobRecurs",
        "JobCheckpointed",
        "CheckpointRetired",
        "JobYielding",
        "JobGaveWay",
        "JobsOrdered",
        "JobReturned",
        "CooldownStarted",
        "CooldownEnded",
        "KeyCreated",
        "KeyRevoked",
        "KeyRotated",
    ];
    let refusals = [
        "fenced",
        "session over",
        "unknown",
        "conflict",
        "invalid",
        "full",
        "stale",
        "held",
        "lock lost",
        "forgotten",
    ];
    let refusals = refusals.map(|word| format!("Refused({word:?})"));
    let wanted = effects.map(str::to_owned).into_iter().chain(refusals);
    let others = [
        "Cancelled",
        "TimeCharged",
        "GuestLeased",
        "TwoConfigurationsCharged",
        "FilesMerged",
        "CurveExtended",
    ];
    let mut rare = Vec::new();
    for name in wanted.chain(others.map(str::to_owned)) {
        let seen = tally.get(&name).copied().unwrap_or(0);
        rare.extend((seen < 5).then_some((name, seen)));
    }
    assert_eq!(rare, [], "these were seen too seldom in 900 runs");
}
