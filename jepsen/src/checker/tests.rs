//! Each checker accepts a correct history, detects its violation, and returns *unknown* without evidence.

use clap::ValueEnum as _;

use super::builder::{HistoryBuilder, job};
use super::*;
use crate::edn::Edn;
use crate::history::{Actor, Event, FENCED, Kind};
use crate::nemesis::HEAL;
use crate::observed::ObservedJob;
use crate::verdict::Validity::{Invalid, Unknown, Valid};
use crate::verdict::{Validity, worst};

/// Returns job 3, a match that depends on job 1.
fn child(state: &str) -> ObservedJob {
    ObservedJob {
        kind: "evaluate".to_owned(),
        games: 0,
        ..job(3, state, 250)
    }
}

/// Returns job 4, a delayed match.
fn later(state: &str) -> ObservedJob {
    ObservedJob {
        key: Some("jepsen-later".to_owned()),
        kind: "evaluate".to_owned(),
        games: 0,
        token: (state == "done").then_some(260),
        ..job(4, state, 0)
    }
}

/// The job events of a correct run, one per entry.
const JOB_EVENTS: [&str; 8] = [
    "job-granted job=j1 token=t100 session=s1",
    "job-gave-way job=j1 token=t100",
    "job-granted job=j1 token=t200 session=s1",
    "job-done job=j1",
    "job-granted job=j3 token=t250 session=s1",
    "job-done job=j3",
    "job-granted job=j4 token=t260 session=s1",
    "job-done job=j4",
];

fn valid_history() -> HistoryBuilder {
    let delayed = |f: &str, builder: HistoryBuilder| {
        let value = Edn::map([
            ("key", Edn::from("jepsen-later")),
            ("not-before", Edn::Int(5)),
            ("jobs", Edn::Vector(vec![Edn::Int(4)])),
        ]);
        builder.ended(Kind::Ok, f, value)
    };
    let begun = [later("delayed"), child("waiting"), job(1, "leased", 100)];
    let ended = [later("done"), child("done"), job(1, "done", 200)];
    let builder = HistoryBuilder::default()
        .led()
        .probed("v1")
        .fault(Fault::KillLeader)
        .probed("v1")
        .submitted("a", 1)
        .chained(1, 3);
    delayed("again", delayed("delay", builder))
        .read("jobs", "v1", &begun)
        .watched(0, &JOB_EVENTS)
        .led()
        .fault(Fault::KillLeader)
        .read("final-jobs", "v1", &ended)
        .games(8)
        .read("final-jobs", "v2", &ended)
        .probed("v1")
        .settings("v1", "a")
        .settings("v2", "a")
        .looked("0a", true, 9)
        .examined("v1", 70, "abc")
        .examined("v2", 70, "abc")
}

fn validity_of(builder: HistoryBuilder, property: &str) -> Validity {
    under(Fault::KillLeader, builder, property)
}

fn under(fault: Fault, builder: HistoryBuilder, property: &str) -> Validity {
    let findings = judge(&builder.0, &[fault], WorkloadKind::value_variants());
    let finding = findings.iter().find(|finding| finding.property == property);
    finding.expect(property).validity
}

fn judge_queue(builder: HistoryBuilder, faults: &[Fault]) -> Vec<Finding> {
    judge(&builder.0, faults, &[WorkloadKind::Queue])
}

/// Returns the verdict on `property` if the correct run ends with one more list of `jobs`.
fn ending_with(jobs: &[ObservedJob], property: &str) -> Validity {
    validity_of(valid_history().read("final-jobs", "v1", jobs), property)
}

#[test]
fn correct_history_is_valid() {
    let findings = judge_queue(valid_history(), &[Fault::KillLeader]);
    assert_eq!(worst(&findings), Valid, "{findings:#?}");
}

#[test]
fn empty_history_is_unknown() {
    let all = WorkloadKind::value_variants();
    for finding in judge(&History::default(), &[Fault::Pause], all) {
        assert_eq!(finding.validity, Unknown, "{finding}");
    }
}

#[test]
fn missing_fault_makes_the_verdict_unknown() {
    let findings = judge_queue(valid_history(), &[Fault::KillLeader, Fault::Pause]);
    assert_eq!(worst(&findings), Unknown);
}

#[test]
fn a_lost_job_is_found() {
    let lost = [job(1, "done", 200)];
    let dead = [job(2, "dead", 300), job(1, "done", 200)];
    for jobs in [&lost[..], &dead] {
        let acknowledged = valid_history().submitted("b", 2);
        let last = acknowledged.read("final-jobs", "v1", jobs);
        assert_eq!(validity_of(last, "no acked job lost"), Invalid);
    }
    let shared = valid_history().submitted("b", 1);
    assert_eq!(validity_of(shared, "no acked job lost"), Invalid);
}

#[test]
fn a_child_before_its_parent_is_found() {
    for (above, below) in [("leased", "leased"), ("ready", "done"), ("dead", "ready")] {
        let early = valid_history().read("jobs", "v1", &[child(below), job(1, above, 200)]);
        let found = validity_of(early, "parents before children");
        assert_eq!(found, Invalid, "{above} {below}");
    }
    let waits = valid_history().read("jobs", "v1", &[child("waiting"), job(1, "leased", 200)]);
    let found = validity_of(waits, "parents before children");
    assert_eq!(found, Valid);
}

/// Each fault-specific checker recognises its failure marker in the detail of the heal event.
#[test]
fn violations_in_fault_outcomes_are_found() {
    let healed = |fault: Fault, about: &str, detail: &str| {
        let builder = valid_history().fault_that(fault, "installed", detail);
        under(fault, builder, about)
    };
    let synced = |detail| healed(Fault::SyncError, "failed syncs end the process", detail);
    assert_eq!(synced("3 of them; it ended"), Valid);
    assert_eq!(synced("3 of them; it went on"), Invalid);
    let written = |detail| healed(Fault::Mtu, "long writes come through", detail);
    assert_eq!(written("3 of 9"), Valid);
    assert_eq!(written("0 of 9; none came through"), Invalid);
    let cut = |detail| healed(Fault::PowerCutAll, "power cuts are survived", detail);
    assert_eq!(cut("2 of 4 unsynced sectors lost"), Valid);
    let refused = "2 of 4 unsynced sectors lost; v1 said: no; it did not start again";
    assert_eq!(cut(refused), Invalid);
    let hung = |detail| healed(Fault::HangJob, "hung jobs are ended", detail);
    assert_eq!(hung("stopped; its worker ended it"), Valid);
    assert_eq!(hung("stopped; it still hangs"), Invalid);
    let copied = |detail| healed(Fault::Copy, "copies end", detail);
    assert_eq!(copied("the copy said: it was copied"), Valid);
    assert_eq!(copied("the copy went on; it was not detected"), Invalid);
    let held = |detail| healed(Fault::HeldVotes, "votes last", detail);
    assert_eq!(held("4 of 4 unsynced sectors lost"), Valid);
    let elected = "v2 had no durable vote; it was elected all the same";
    assert_eq!(held(elected), Invalid);
}

/// Without pre-vote, a partitioned voter raises the term far more than one election would.
#[test]
fn missing_pre_vote_is_found() {
    let acked = |builder: HistoryBuilder, term: i64| {
        let leader = Edn::map([("confirmed", Edn::Bool(true)), ("term", Edn::Int(term))]);
        builder.ok("leader", leader)
    };
    let after = |term| {
        let builder = acked(acked(valid_history(), 3).fault(Fault::Halves), term);
        under(Fault::Halves, builder, "terms are not wasted")
    };
    assert_eq!(after(5), Valid);
    assert_eq!(after(25), Invalid);
}

#[test]
fn a_second_completion_is_found() {
    let twice = ObservedJob {
        output_count: 2,
        ..job(1, "done", 200)
    };
    assert_eq!(ending_with(&[twice], "jobs complete once"), Invalid);
    let back = job(1, "ready", 200);
    assert_eq!(ending_with(&[back], "jobs complete once"), Invalid);
    let other = ObservedJob {
        made: "something else".to_owned(),
        ..job(1, "done", 200)
    };
    assert_eq!(ending_with(&[other], "jobs complete once"), Invalid);
}

#[test]
fn a_falling_or_shared_token_is_found() {
    assert_eq!(ending_with(&[job(1, "done", 150)], "tokens rise"), Invalid);
    let shared = [job(1, "done", 200), job(2, "leased", 200)];
    assert_eq!(ending_with(&shared, "tokens rise"), Invalid);
}

#[test]
fn a_game_counted_twice_is_found() {
    let twice = valid_history()
        .games(16)
        .read("final-jobs", "v1", &[job(1, "done", 200)]);
    assert_eq!(validity_of(twice, "games counted once"), Invalid);
    let other = ObservedJob {
        configuration: "square8_2p".to_owned(),
        ..job(9, "done", 300)
    };
    let elsewhere = valid_history().read("final-jobs", "v1", &[other, job(1, "done", 200)]);
    let counted = elsewhere
        .games(8)
        .read("final-jobs", "v1", &[job(1, "done", 200)]);
    assert_eq!(validity_of(counted, "games counted once"), Valid);
}

#[test]
fn a_diverged_replica_is_found() {
    let other = ObservedJob {
        made: "something else".to_owned(),
        ..job(1, "done", 200)
    };
    let diverged = valid_history().read("final-jobs", "v3", &[other]);
    assert_eq!(validity_of(diverged, "replicas agree"), Invalid);
}

#[test]
fn an_indeterminate_fault_does_not_count() {
    let builder = valid_history()
        .fault_that(Fault::Pause, "indeterminate", "")
        .probed("v1");
    let findings = judge_queue(builder, &[Fault::KillLeader, Fault::Pause]);
    assert_eq!(findings[0].detail, "never: pause (1 times indeterminate)");
}

/// Writes may stop for long only without a majority, and must resume after the fault.
#[test]
fn a_long_outage_is_found() {
    let outage = |fault: Fault, before, after| {
        let builder = valid_history().nemesis(Kind::Info, fault);
        let healed = Edn::map([("fault", Edn::keyword(fault.to_string()))]);
        let builder = builder
            .seconds(before)
            .event(Actor::Nemesis, Kind::Info, HEAL, healed);
        validity_of(builder.seconds(after).probed("v1"), "writes go on")
    };
    assert_eq!(outage(Fault::KillLeader, 21, 1), Invalid);
    assert_eq!(outage(Fault::KillLeader, 10, 1), Valid);
    assert_eq!(outage(Fault::KillAll, 21, 1), Valid);
    assert_eq!(outage(Fault::KillAll, 1, 61), Invalid);
}

/// One voter accepts no writes although the others do and no fault is active.
#[test]
fn a_voter_that_does_not_come_back_is_found() {
    let after = |seconds| {
        let v2 = Edn::map([("node", Edn::from("v2"))]);
        let mut builder = valid_history().event(Actor::Client(5), Kind::Invoke, "probe", v2);
        for _ in 0..seconds {
            builder = builder.seconds(1).probed("v1");
        }
        validity_of(builder, "writes go on")
    };
    assert_eq!(after(45), Valid);
    assert_eq!(after(61), Invalid);
}

#[test]
fn diverged_settings_are_found() {
    let builder = valid_history().settings("v3", "b");
    assert_eq!(validity_of(builder, "replicas agree on settings"), Invalid);
}

fn locked(token: i64, requested: usize, acked: usize, released: Option<usize>) -> [Event; 3] {
    let value = Edn::map([
        ("lock", Edn::from("a")),
        ("ttl", Edn::Int(2_000)),
        ("token", Edn::Int(token)),
    ]);
    let event = |at: usize, kind, f: &str| Event {
        index: 0,
        time_ns: at as i64 * 1_000_000_000,
        actor: Actor::Client(token),
        kind,
        f: f.to_owned(),
        value: value.clone(),
        error: None,
    };
    let release = released.map(|at| event(at, Kind::Invoke, "release"));
    [
        event(requested, Kind::Invoke, "acquire"),
        event(acked, Kind::Ok, "acquire"),
        release.unwrap_or_else(|| event(acked, Kind::Info, "leader")),
    ]
}

/// A two-second lock requested at 1 s is held until 3 s unless it is released.
#[test]
fn a_lock_held_by_two_is_found() {
    let judged = |released, [first, second]: [(i64, usize, usize); 2]| {
        let first = locked(first.0, first.1, first.2, released);
        let mut events = [first, locked(second.0, second.1, second.2, None)].concat();
        events.sort_by_key(|event| event.time_ns);
        validity_of(HistoryBuilder(History { events }), "locks are held by one")
    };
    assert_eq!(judged(None, [(10, 1, 1), (20, 2, 4)]), Valid);
    assert_eq!(judged(None, [(10, 1, 1), (20, 2, 2)]), Invalid);
    assert_eq!(judged(Some(2), [(10, 1, 1), (20, 2, 2)]), Valid);
    assert_eq!(judged(None, [(20, 1, 1), (10, 4, 4)]), Invalid);
    assert_eq!(judged(None, [(10, 1, 1), (10, 4, 4)]), Invalid);
}

#[test]
fn failed_release_does_not_free_the_lock() {
    let mut first = locked(10, 1, 1, Some(1)).to_vec();
    let requested = first[2].clone();
    first.push(Event {
        kind: Kind::Fail,
        ..requested
    });
    let events = [first, locked(20, 2, 2, None).to_vec()].concat();
    let found = validity_of(HistoryBuilder(History { events }), "locks are held by one");
    assert_eq!(found, Invalid);
}

/// Cluster time follows the leader's clock, so a two-second lock may expire after 1.54 s under a fast clock.
#[test]
fn a_fast_clock_ends_a_lock_early() {
    let after = |ms: i64, fault: Fault| {
        let mut builder = HistoryBuilder::default().nemesis(Kind::Invoke, fault);
        for mut event in [locked(10, 1, 1, None), locked(20, 1, 2, None)].concat() {
            if event.kind == Kind::Ok && event.actor == Actor::Client(20) {
                event.time_ns = 1_000_000_000 + ms * 1_000_000;
            }
            builder.0.events.push(event);
        }
        validity_of(builder, "locks are held by one")
    };
    assert_eq!(after(1_550, Fault::ClockRate), Valid);
    assert_eq!(after(1_500, Fault::ClockRate), Invalid);
    assert_eq!(after(1_550, Fault::ClockBase), Invalid);
}

fn counted(token: i64, bare: i64, fenced: Option<i64>) -> Edn {
    Edn::map([
        ("lock", Edn::from("a")),
        ("token", Edn::Int(token)),
        ("bare", Edn::Int(bare)),
        ("fenced", fenced.into()),
    ])
}

#[test]
fn lost_update_on_fenced_counter_is_found() {
    let valid_history = || {
        HistoryBuilder::default()
            .ok("count", counted(20, 1, Some(1)))
            .ok("count", counted(10, 1, None))
    };
    assert_eq!(validity_of(valid_history(), "fenced counts hold"), Valid);
    let lost = valid_history().ok("count", counted(30, 2, Some(1)));
    assert_eq!(validity_of(lost, "fenced counts hold"), Invalid);
    let easy = HistoryBuilder::default().ok("count", counted(20, 1, Some(1)));
    assert_eq!(validity_of(easy, "fenced counts hold"), Unknown);
}

fn changed(changes: &[(i64, &str, &str)]) -> Edn {
    let change = |&(revision, key, value): &(i64, &str, &str)| {
        Edn::Vector(vec![revision.into(), key.into(), value.into()])
    };
    Edn::map([("changes", Edn::Vector(changes.iter().map(change).collect()))])
}

/// A former holder must not write. The violation spans two overlapping change lists.
#[test]
fn a_setting_written_by_a_former_holder_is_found() {
    let lists = |last, error: &str| {
        let first = changed(&[(5, "guarded-a", "10"), (6, "once-1", "77")]);
        let second = changed(&[(6, "once-1", "77"), (9, "guarded-a", last)]);
        let mut builder = HistoryBuilder::default()
            .ok("changes", first)
            .ok("changes", second)
            .event(Actor::Client(3), Kind::Fail, "guarded", Edn::Nil);
        builder.0.events.last_mut().unwrap().error = Some(error.to_owned());
        validity_of(builder, "guarded settings")
    };
    assert_eq!(lists("20", FENCED), Valid);
    assert_eq!(lists("9", FENCED), Invalid);
    assert_eq!(lists("20", "400 `fenced` is no key"), Unknown);
}

#[test]
fn a_repeat_with_two_effects_or_replies_is_found() {
    let replies = |second: &str| {
        let replies = vec![Edn::from("a"), Edn::from(second)];
        HistoryBuilder::default().ok("repeat", Edn::map([("replies", Edn::Vector(replies))]))
    };
    assert_eq!(validity_of(replies("a"), "same reply to a repeat"), Valid);
    assert_eq!(validity_of(replies("b"), "same reply to a repeat"), Invalid);
    let effects = |order| {
        let list = changed(&[(5, "once-1", "77"), (6, "once-1", order)]);
        HistoryBuilder::default().ok("changes", list)
    };
    assert_eq!(validity_of(effects("78"), "each effect once"), Valid);
    assert_eq!(validity_of(effects("77"), "each effect once"), Invalid);
}
