//! Generates random commands. Most ids and tokens come from the reference model; some are deliberately invalid.

#![expect(
    clippy::unwrap_used,
    reason = "a test that cannot be set up has failed"
)]

use proptest::prelude::*;
use riftmesh_base::{
    BlobHash, ConfigurationName, FencingToken, JobId, LogIndex, Millis, NodeId, SessionId,
};
use riftmesh_statemachine::command::{Body, Loss, Origin, Sequence};
use riftmesh_statemachine::job::{
    DeviceNeed, JobKind, JobPhase, JobSpec, MatchRecord, ModelRecord, Output, Player, RetryPolicy,
    SegmentRecord,
};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::note::{ModelReason, Note};
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::submission::{JobOption, NewJob, Submission};
use riftmesh_statemachine::terms::{AfterPolicy, JobRequest, KeyScope, Offer, TenantShare, Terms};
use riftmesh_statemachine::trust::TrustVerb;

use crate::attempts::DIFFERENCE;
use crate::data::{DataAction, data_action, data_body};
use crate::keys::key_verb;
use crate::reference::Reference;
use crate::services::{ServiceAction, service_action, service_body};
use crate::slicing::{SlicingAction, slicing_action, slicing_body};
use crate::trust::trust_verb;

mod outputs;
mod prologue;

use self::outputs::{model, output, result};

use prologue::prologue;

/// A command template and the client that sends it.
#[derive(Debug, Clone)]
pub struct Step {
    /// The client's id and its choice of sequence number.
    client: Option<(u64, SequenceChoice)>,
    /// True if an order about jobs records the node at which it was given.
    signed: bool,
    pub action: Action,
}

#[derive(Debug, Clone, Copy)]
enum SequenceChoice {
    Next,
    /// The next command of a client whose last seen log index is old.
    Late,
    Repeat,
    Stale,
}

/// A command template. Its plain numbers are resolved to ids against the reference model when it is applied.
#[derive(Debug, Clone)]
pub enum Action {
    /// A command that needs nothing from the reference model.
    Plain(Box<Body>),
    Expire(u64),
    Submit {
        spec: Box<JobSpec>,
        terms: Box<Terms>,
        after: Vec<u64>,
        delay: Option<u64>,
        copies: usize,
        yields: bool,
        limit: Option<u64>,
    },
    Claim {
        session: u64,
        kinds: Vec<JobKind>,
        jobs_max: u16,
    },
    Held {
        job: u64,
        invalid: bool,
        verb: Verb,
    },
    Cancel(u64),
    Requeue(u64),
    TakeBack(u64),
    Match {
        name: u8,
        model: u8,
        opponent: u8,
        wins: u32,
        losses: u32,
    },
    Promote {
        model: u8,
        invalid: bool,
    },
    /// `seen` makes the rollback conditional. `Some(true)` expects the wrong champion.
    Rollback {
        model: u8,
        seen: Option<bool>,
    },
    Upgrade {
        ahead: u32,
        known: bool,
    },
    Service(ServiceAction),
    Slicing(SlicingAction),
    Data(DataAction),
}

/// A worker's report on a leased job.
#[derive(Debug, Clone)]
pub enum Verb {
    Progress,
    Complete { hash: u8, odd: bool },
    Fail { retry: bool },
    TimeOut,
    Differ,
    Release(Loss),
    Checkpoint { blob: u8 },
}

const BUDGET: u32 = 16;

pub fn configuration() -> ConfigurationName {
    "hex8_2p".parse().unwrap()
}

/// Only the learning loop's jobs at level 9 have the second configuration, and they never complete.
pub fn configurations() -> [ConfigurationName; 2] {
    [configuration(), "hex8_3p".parse().unwrap()]
}

fn kind() -> impl Strategy<Value = JobKind> {
    prop_oneof![3 => Just(JobKind::Selfplay), 1 => Just(JobKind::Train), 1 => Just(JobKind::Evaluate)]
}

fn spec() -> impl Strategy<Value = JobSpec> {
    let needs = (
        prop_oneof![1 => Just(0u16), 6 => 1u16..4],
        prop::bool::weighted(0.2),
    );
    let retry = (1u32..4, prop_oneof![Just(0u64), Just(500), Just(30_000)]);
    let key = prop::option::weighted(0.2, 0u8..3);
    (kind(), 0u8..4, key, needs, retry).prop_map(
        |(kind, priority, key, (slots, cuda), (attempts_max, backoff))| {
            let mut spec = JobSpec::plain(kind, configuration(), "{}");
            (spec.priority, spec.needs.slots) = (100 + priority, slots);
            spec.unique_key = key.map(|key| format!("key-{key}"));
            if cuda {
                spec.needs.device = DeviceNeed::Cuda;
            }
            spec.retry = RetryPolicy {
                attempts_max,
                backoff: Millis(backoff),
                backoff_max: Millis(40_000),
            };
            spec
        },
    )
}

const TENANTS: [&str; 3] = ["", "blue", "red"];

/// Returns the default terms for half of the jobs.
fn terms() -> impl Strategy<Value = Terms> {
    let after = prop_oneof![
        2 => Just(AfterPolicy::AllDone),
        1 => Just(AfterPolicy::AnyDone),
        1 => Just(AfterPolicy::AllOver),
    ];
    let scope = prop_oneof![
        Just(KeyScope::Cluster),
        Just(KeyScope::Configuration),
        Just(KeyScope::Tenant),
    ];
    let memory = prop_oneof![4 => Just(0u32), 1 => 1u32..30];
    let every = prop::option::weighted(0.1, 1_000u64..60_000);
    let label = prop::bool::weighted(0.2);
    let own = (0usize..3, label, memory, after, scope, every).prop_map(
        |(tenant, label, gpu_memory_mib, after, scope, every)| Terms {
            tenant: TENANTS[tenant].to_owned(),
            labels: label.then(|| "big".to_owned()).into_iter().collect(),
            gpu_memory_mib,
            after,
            scope,
            every: every.map(Millis),
        },
    );
    prop_oneof![1 => Just(Terms::default()), 1 => own]
}

fn share() -> impl Strategy<Value = TenantShare> {
    let limit = || prop::option::weighted(0.3, 1u32..6);
    (1u16..5, limit(), limit()).prop_map(|(weight, jobs_live_max, slots_max)| TenantShare {
        weight,
        jobs_live_max,
        slots_max,
    })
}

fn verb() -> impl Strategy<Value = Verb> {
    prop_oneof![
        1 => Just(Verb::Progress),
        6 => (0u8..24, prop::bool::weighted(0.05)).prop_map(|(hash, odd)| Verb::Complete { hash, odd }),
        2 => prop::bool::weighted(0.8).prop_map(|retry| Verb::Fail { retry }),
        2 => released().prop_map(Verb::Release),
        1 => prop_oneof![Just(Verb::TimeOut), Just(Verb::Differ)],
        2 => (0u8..6).prop_map(|blob| Verb::Checkpoint { blob }),
    ]
}

fn released() -> impl Strategy<Value = Loss> {
    prop_oneof![
        3 => Just(Loss::Process),
        2 => Just(Loss::CannotStart),
        1 => Just(Loss::MissingInput),
        1 => Just(Loss::NoSpace),
        1 => Just(Loss::Left),
    ]
}

fn plain(body: Body) -> Action {
    Action::Plain(Box::new(body))
}

fn admit(node: u64) -> Action {
    plain(Body::AdmitNode(NodeRecord {
        id: NodeId(node),
        name: format!("n{node}"),
        role: if node == 1 { Role::Voter } else { Role::Worker },
        address: String::new(),
    }))
}

fn drain(node: u64, drains: bool, grace: Option<Millis>) -> Action {
    let node = NodeId(node);
    plain(if drains {
        Body::DrainNode { node, grace }
    } else {
        Body::UndrainNode { node }
    })
}

/// A session that offers GPU `memory` also offers labels.
fn open(node: u64, generation: u64, slots: u16, cuda: bool, memory: Option<u32>) -> Action {
    let mut offer = Offer::plain(slots, cuda);
    if let Some(memory) = memory {
        offer.gpu_memory_mib = memory;
        offer.labels = vec!["big".to_owned(), "quiet".to_owned()];
    }
    plain(Body::OpenSession {
        node: NodeId(node),
        generation,
        offer,
    })
}

fn reject(model: u8) -> Action {
    plain(Body::RejectModel {
        configuration: configuration(),
        model: BlobHash([model; 32]),
        reason: match model % 2 {
            0 => Note::Value(ModelReason::PassedOver),
            _ => Note::Text("diverged".to_owned()),
        },
    })
}

fn action() -> impl Strategy<Value = Action> {
    let nodes = 1u64..4;
    let submit = (
        (spec(), terms()),
        prop::collection::vec(0u64..64, 0..3),
        prop::option::weighted(0.2, 1u64..60_000),
        (
            1usize..4,
            prop::bool::weighted(0.3),
            prop::option::weighted(0.1, 1_000u64..9_000),
        ),
    );
    let kinds =
        prop_oneof![3 => Just(JobKind::ALL.to_vec()), 1 => kind().prop_map(|kind| vec![kind])];
    let reported = (0u8..60, 0u8..6, 0u8..10, 0u32..80, 0u32..50);
    prop_oneof![
        2 => nodes.clone().prop_map(admit),
        1 => nodes.clone().prop_map(|node| plain(Body::ForgetNode { node: NodeId(node) })),
        1 => (nodes.clone(), prop::bool::weighted(0.4)).prop_map(|(node, drains)| drain(node, drains, None)),
        1 => (nodes.clone(), 0u64..40_000).prop_map(|(node, grace)| drain(node, true, Some(Millis(grace)))),
        3 => (nodes, 0u64..3, 0u16..6, any::<bool>(), prop::option::of(0u32..40))
            .prop_map(|(node, generation, slots, cuda, memory)| open(node, generation, slots, cuda, memory)),
        2 => (1u8..3, prop::option::weighted(0.6, share()))
            .prop_map(|(tenant, share)| plain(Body::SetTenant { tenant: TENANTS[usize::from(tenant)].to_owned(), share })),
        1 => (0u64..64).prop_map(Action::Expire),
        8 => submit.prop_map(|((spec, terms), after, delay, (copies, yields, limit))| Action::Submit { spec: Box::new(spec), terms: Box::new(terms), after, delay, copies, yields, limit }),
        8 => (0u64..64, kinds, 1u16..5).prop_map(|(session, kinds, jobs_max)| Action::Claim { session, kinds, jobs_max }),
        16 => (0u64..64, prop::bool::weighted(0.1), verb()).prop_map(|(job, invalid, verb)| Action::Held { job, invalid, verb }),
        2 => (0u64..64).prop_map(Action::Cancel),
        2 => (0u64..64).prop_map(Action::Requeue),
        1 => (0u64..64).prop_map(Action::TakeBack),
        5 => (0u8..6).prop_map(|number| plain(Body::RegisterModel { configuration: configuration(), model: model(number) })),
        1 => (0u8..18).prop_map(reject),
        24 => reported.prop_map(|(name, model, opponent, wins, losses)| Action::Match { name, model, opponent, wins, losses }),
        20 => (0u8..6, prop::bool::weighted(0.1)).prop_map(|(model, invalid)| Action::Promote { model, invalid }),
        16 => (0u8..6, prop::option::of(prop::bool::weighted(0.1))).prop_map(|(model, seen)| Action::Rollback { model, seen }),
        1 => Just(plain(Body::Tick)),
        2 => (0u32..3, prop::bool::weighted(0.8)).prop_map(|(ahead, known)| Action::Upgrade { ahead, known }),
        12 => service_action().prop_map(Action::Service),
        6 => slicing_action().prop_map(Action::Slicing),
        4 => trust_verb().prop_map(|verb| plain(Body::Trust(verb))),
        6 => key_verb().prop_map(|verb| plain(Body::Trust(TrustVerb::Key(verb)))),
        8 => data_action().prop_map(Action::Data),
    ]
}

/// Generates entries as a delay and a list of commands. Most have a single command, so that the invariants are checked
/// after it.
pub fn steps() -> impl Strategy<Value = Vec<(u64, Vec<Step>)>> {
    let choice = prop_oneof![6 => Just(SequenceChoice::Next), 1 => Just(SequenceChoice::Late), 2 => Just(SequenceChoice::Repeat), 1 => Just(SequenceChoice::Stale)];
    let client = prop::option::weighted(0.3, (0u64..6, choice));
    let step = (client, prop::bool::weighted(0.3), action())
        .prop_map(|(client, signed, action)| Step {
            client,
            signed,
            action,
        })
        .boxed();
    let wait =
        prop_oneof![30 => Just(0u64), 30 => 0u64..2_000, 10 => 0u64..50_000, 1 => Just(700_000u64)];
    let commands = prop_oneof![5 => prop::collection::vec(step.clone(), 1), 1 => prop::collection::vec(step, 2..6)];
    let entries = prop::collection::vec((wait, commands), 1..200);
    // Prefer the newest level, which has the most features. Only level 8 has time slicing.
    let newest = LEVEL as usize - 1;
    let upgrades =
        prop_oneof![2 => 0usize..2, 2 => Just(7), 1 => Just(newest - 1), 3 => Just(newest)];
    let crowded = prop::bool::weighted(0.2);
    let (unlucky, broken) = (prop::bool::weighted(0.2), prop::bool::weighted(0.2));
    let kind = (upgrades, crowded, unlucky, broken);
    (kind, entries).prop_map(|((upgrades, crowded, unlucky, broken), mut entries)| {
        if unlucky {
            let steps = entries.iter_mut().flat_map(|(_, steps)| steps);
            steps.for_each(|step| fail_more(&mut step.action));
        }
        let first = std::iter::once((0, prologue(upgrades, crowded, broken)));
        first.chain(entries).collect()
    })
}

/// Turns most completions into failures.
fn fail_more(action: &mut Action) {
    if let Action::Held { job, verb, .. } = action
        && *job % 8 > 0
        && matches!(verb, Verb::Complete { .. })
    {
        *verb = Verb::Fail { retry: true };
    }
}

/// Returns the client's lowest possible sequence number.
fn first_number(client: u64) -> u64 {
    if client < 2 {
        return 1;
    }
    Sequence::new(client, LogIndex(0)).advance().seq
}

pub fn origin(step: &Step, reference: &Reference) -> Option<Origin> {
    let (client, choice) = step.client?;
    let last = reference.sent.get(&client).copied();
    let seq = match (last, choice) {
        (Some(last), SequenceChoice::Repeat) => last,
        (Some(last), SequenceChoice::Stale) => (last - 1).max(first_number(client)),
        // Clients 0 and 1 just count from 1.
        (last, _) if client < 2 => last.unwrap_or(0) + 1,
        (last, choice) => {
            let late = matches!(choice, SequenceChoice::Late);
            let last_seen = (reference.index - 1) / if late { 2 } else { 1 };
            let origin = Sequence::new(client, LogIndex(last_seen)).advance();
            origin.seq.max(last.unwrap_or(0) + 1)
        }
    };
    Some(Origin { client, seq })
}

/// Returns a job that exists, or the next one, which does not.
fn job(pick: u64, reference: &Reference) -> JobId {
    JobId(1 + pick % (reference.entered + 1))
}

/// Picks a leased or completed job if there is one, so that random runs make progress.
fn held_job(pick: u64, reference: &Reference) -> JobId {
    let jobs = reference.jobs.iter();
    let held = jobs.filter(|job| job.holder.is_some() || job.phase == JobPhase::Done);
    let held: Vec<JobId> = held.map(|job| job.id).collect();
    match usize::try_from(pick).unwrap().checked_rem(held.len()) {
        Some(at) => held[at],
        None => job(pick, reference),
    }
}

pub fn session(pick: u64, reference: &Reference) -> SessionId {
    match (pick as usize).checked_rem(reference.sessions.len()) {
        Some(at) if pick > 3 => reference.sessions[at].id,
        _ => SessionId(pick),
    }
}

fn held(pick: u64, invalid: bool, verb: &Verb, reference: &Reference) -> Body {
    // Workers usually respond to a preemption request soon.
    let preemption = reference.preemption.filter(|_| !pick.is_multiple_of(2));
    let (job, verb) = match preemption {
        Some(preemption) => (preemption.job, &Verb::Release(Loss::Left)),
        None => (held_job(pick, reference), verb),
    };
    let known = reference.job(job);
    let stale = FencingToken::new(LogIndex(1), 7);
    let token = known
        .and_then(|job| job.token)
        .filter(|_| !invalid)
        .unwrap_or(stale);
    let is_foreign = known.is_some_and(|job| job.spec.configuration != configuration());
    match verb {
        Verb::Complete { .. } if is_foreign => Body::cancel(job),
        Verb::Progress => Body::progress(job, token, (1, 2)),
        Verb::Complete { hash, odd } => {
            let kind = known.map_or(JobKind::Selfplay, |job| job.spec.kind);
            let outputs = match known.map(|job| &job.outputs) {
                // Often the very same outputs again.
                Some(before) if !before.is_empty() && *hash > 4 => before.clone(),
                _ => vec![output(kind, *odd, *hash, reference)],
            };
            Body::complete(job, token, outputs)
        }
        Verb::Fail { retry } => Body::Fail {
            job,
            token,
            error: "it broke".to_owned(),
            retry: *retry,
        },
        Verb::Checkpoint { blob } => Body::Checkpoint {
            job,
            token,
            checkpoint: JobCheckpoint {
                blob: BlobHash([*blob; 32]),
                bytes: u64::from(*blob),
                done: 1,
                holder: NodeId(1),
            },
        },
        Verb::TimeOut => Body::TimedOut { job, token },
        Verb::Differ => Body::ReplayDiffered {
            job,
            token,
            difference: DIFFERENCE,
        },
        Verb::Release(reason) => Body::Release {
            job,
            token,
            reason: *reason,
        },
    }
}

pub fn body(step: &Step, reference: &Reference) -> Body {
    let body = plain_body(&step.action, reference);
    if step.signed {
        body.ordered_at(NodeId(2))
    } else {
        body
    }
}

fn plain_body(action: &Action, reference: &Reference) -> Body {
    let configuration = configuration();
    match action.clone() {
        Action::Plain(body) => *body,
        Action::Expire(pick) => Body::ExpireSession {
            session: session(pick, reference),
            reason: [Loss::Silent, Loss::Left][pick as usize % 2],
        },
        Action::Submit {
            spec,
            terms,
            after,
            delay,
            copies,
            yields,
            limit,
        } => {
            let mut spec = *spec;
            // Mostly no dependency: a random one is often over already.
            let after = after.into_iter().filter(|pick| pick % 3 == 0);
            spec.after = after.map(|pick| job(pick, reference)).collect();
            spec.not_before = Millis(delay.map_or(0, |delay| reference.now + delay));
            // Most jobs that declare GPU memory also ask for CUDA, because they are refused otherwise.
            if terms.gpu_memory_mib % 5 > 0 {
                spec.needs.device = DeviceNeed::Cuda;
            }
            // Most guests have a purpose, or they are refused. So have some jobs with a key or an account.
            let has_account = reference.level > 8 && terms.tenant.is_empty();
            let has_key = spec.unique_key.is_some();
            let may_be_planned =
                spec.needs.slots == 0 || has_key && reference.level >= 8 || has_account;
            let purpose = (may_be_planned && spec.priority > 100).then_some(JobPurpose::Selfplay);
            if has_account && spec.priority > 101 && !has_key {
                [_, spec.configuration] = configurations();
            }
            let job = NewJob {
                request: JobRequest {
                    spec,
                    terms: *terms,
                },
                options: Vec::from_iter(limit.map(Millis).map(JobOption::TimeLimit)),
                purpose,
            };
            Body::Submit(Submission {
                jobs: vec![job; copies],
                yielding: yields,
                ordered_at: None,
            })
        }
        Action::Claim {
            session: pick,
            kinds,
            jobs_max,
        } => Body::Claim {
            session: session(pick, reference),
            kinds,
            jobs_max,
            ahead: Default::default(),
        },
        Action::Held { job, invalid, verb } => held(job, invalid, &verb, reference),
        Action::Cancel(pick) if pick % 2 == 0 => Body::cancel(held_job(pick, reference)),
        Action::Cancel(pick) => Body::cancel(job(pick, reference)),
        Action::Requeue(pick) => Body::requeue(job(pick, reference)),
        Action::TakeBack(pick) => Body::take_back(held_job(pick, reference)),
        Action::Match {
            name,
            model,
            opponent,
            wins,
            losses,
        } => Body::ReportMatch {
            id: BlobHash([name; 32]),
            configuration,
            result: result(model, opponent, wins, losses, reference),
        },
        Action::Promote { model, invalid } => Body::Promote {
            configuration,
            model: BlobHash([model; 32]),
            expected: reference.champion().filter(|_| !invalid),
        },
        Action::Rollback { model, seen } => reference.rollback(configuration, model, seen),
        // A level beyond this build's would stop it.
        Action::Upgrade { ahead, known } => Body::UpgradeTo {
            level: (reference.level + ahead).min(LEVEL),
            advertised: vec![NodeId(if known { 1 } else { 2 })],
        },
        Action::Service(action) => service_body(&action, &reference.services),
        Action::Slicing(action) => slicing_body(&action, reference),
        Action::Data(action) => data_body(&action, reference),
    }
}
