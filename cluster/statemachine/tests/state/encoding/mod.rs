//! Pins the bytes of log entries and snapshots.
//!
//! If a recorded line changes, upgraded clusters cannot read their logs. A new encoding needs a new command version,
//! and the old version must stay readable.

mod entries;

use std::assert_matches;
use std::fmt::Write;

use riftmesh_base::{
    BlobHash, ClusterId, FencingToken, JobId, JoinTokenId, LogIndex, Millis, NodeId, SessionId,
};
use riftmesh_statemachine::attempt::ReplayDifference;
use riftmesh_statemachine::command::{BatchError, Body, Loss};
use riftmesh_statemachine::job::{
    DeviceNeed, JobKind, JobOwner, JobSpec, MatchRecord, ModelRecord, Needs, Output, Player,
    RetryPolicy, SegmentRecord, Work, WorkSpec,
};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::lock::{LockGuard, LockVerb};
use riftmesh_statemachine::note::{ModelReason, Note};
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::rotation::{AuthorityChange, RotationPhase, RotationVerb};
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::submission::{JobOption, NewJob, Submission};
use riftmesh_statemachine::terms::{AfterPolicy, JobRequest, KeyScope, Offer, TenantShare, Terms};
use riftmesh_statemachine::trust::{NewToken, Spend, TrustVerb};
use riftmesh_statemachine::{Refusal, Reply, State};

use crate::common::{self, apply, assert_recorded, batch, record, won};

const NODE: NodeId = NodeId(0x1122_3344_5566_7788);
const JOB: JobId = JobId(300);

fn token() -> FencingToken {
    FencingToken::new(LogIndex(70_000), 3)
}

fn model() -> ModelRecord {
    ModelRecord {
        hash: BlobHash([0xa1; 32]),
        bytes: 123_456,
        manifest: BlobHash([0xa2; 32]),
        parent: Some(BlobHash([0xa3; 32])),
        shape: "tiny".to_owned(),
        rows: 400_000,
        steps: 1_500,
        holder: NODE,
    }
}

fn result(opponent: Player) -> MatchRecord {
    let (model, simulations) = (BlobHash([0xa1; 32]), 64);
    won(Player::Model { model, simulations }, opponent)
}

fn spec() -> JobSpec {
    JobSpec {
        kind: JobKind::Evaluate,
        configuration: common::name(),
        payload: r#"{"games":8}"#.to_owned(),
        priority: 100,
        unique_key: Some("round-7".to_owned()),
        after: vec![JobId(1), JobId(299)],
        not_before: Millis(90_000),
        needs: Needs {
            slots: 2,
            device: DeviceNeed::Cuda,
        },
        retry: RetryPolicy {
            attempts_max: 3,
            backoff: Millis(1_000),
            backoff_max: Millis(60_000),
        },
    }
}

fn request(terms: Terms) -> JobRequest {
    JobRequest {
        spec: spec(),
        terms,
    }
}

fn upgrade(level: u32) -> Body {
    let advertised = vec![NODE];
    Body::UpgradeTo { level, advertised }
}

fn release(reason: Loss) -> Body {
    let (job, token) = (JOB, token());
    Body::Release { job, token, reason }
}

fn rollback(expected: Option<BlobHash>) -> Body {
    Body::Rollback {
        configuration: common::name(),
        model: BlobHash([0xa3; 32]),
        expected,
        reason: Note::Text("regression".to_owned()),
    }
}

fn outputs() -> Vec<Output> {
    let segment = SegmentRecord {
        hash: BlobHash([0xb1; 32]),
        bytes: 9_999,
        games: 8,
        rows: 420,
        model: None,
        holder: NODE,
    };
    vec![
        Output::Segment(segment),
        Output::Model(model()),
        Output::Match(result(Player::Untrained { simulations: 64 })),
    ]
}

/// The exhaustive match is a reminder to add every new command to this test.
fn name(body: &Body) -> &'static str {
    match body {
        Body::FoundCluster { .. } => "FoundCluster",
        Body::AdmitNode(_) => "AdmitNode",
        Body::ForgetNode { .. } => "ForgetNode",
        Body::OpenSession { .. } => "OpenSession",
        Body::ExpireSession { .. } => "ExpireSession",
        Body::Submit { .. } => "Submit",
        Body::Claim { .. } => "Claim",
        Body::Progress { .. } => "Progress",
        Body::Complete { .. } => "Complete",
        Body::Fail { .. } => "Fail",
        Body::Release { .. } => "Release",
        Body::Cancel { .. } => "Cancel",
        Body::Requeue { .. } => "Requeue",
        Body::RegisterModel { .. } => "RegisterModel",
        Body::ReportMatch { .. } => "ReportMatch",
        Body::Promote { .. } => "Promote",
        Body::Rollback { .. } => "Rollback",
        Body::AddHolder { .. } => "AddHolder",
        Body::Tick => "Tick",
        Body::DrainNode { .. } => "DrainNode",
        Body::Lock(_) => "Lock",
        Body::WriteSetting(_) => "WriteSetting",
        Body::TakeBack { .. } => "TakeBack",
        Body::RejectModel { .. } => "RejectModel",
        Body::SetTenant { .. } => "SetTenant",
        Body::UpgradeTo { .. } => "UpgradeTo",
        Body::Trust(_) => "Trust",
        Body::Checkpoint { .. } => "Checkpoint",
        Body::SetQuotas { .. } => "SetQuotas",
        Body::SetWeights { .. } => "SetWeights",
        Body::SubmitTasks { .. } => "SubmitTasks",
        Body::Files { .. } => "Files",
        Body::Task(_) => "Task",
        Body::Retain { .. } => "Retain",
        Body::TrimArchive { .. } => "TrimArchive",
        Body::Untie { .. } => "Untie",
        Body::ReportTime { .. } => "ReportTime",
        Body::Data { .. } => "Data",
        Body::UndrainNode { .. } => "UndrainNode",
        Body::TimedOut { .. } => "TimedOut",
        Body::ReplayDiffered { .. } => "ReplayDiffered",
    }
}

fn bodies() -> Vec<Body> {
    let (job, token, configuration) = (JOB, token(), common::name());
    let mut bodies = vec![
        Body::FoundCluster {
            cluster: ClusterId([0xc1; 16]),
        },
        Body::AdmitNode(NodeRecord {
            id: NODE,
            name: "n1".to_owned(),
            role: Role::Worker,
            address: "10.0.0.1:7400".to_owned(),
        }),
        Body::ForgetNode { node: NODE },
        Body::OpenSession {
            node: NODE,
            generation: 5,
            offer: Offer::plain(8, true),
        },
        Body::submit(vec![spec()]),
        Body::Claim {
            session: SessionId(9),
            kinds: JobKind::ALL.to_vec(),
            jobs_max: 4,
            ahead: Default::default(),
        },
        Body::progress(job, token, (3, 8)),
        Body::complete(job, token, outputs()),
        Body::Fail {
            job,
            token,
            error: "out of memory".to_owned(),
            retry: true,
        },
        Body::cancel(job),
        Body::requeue(job),
        Body::RegisterModel {
            configuration: configuration.clone(),
            model: model(),
        },
        Body::Promote {
            configuration: configuration.clone(),
            model: BlobHash([0xa1; 32]),
            expected: None,
        },
        rollback(None),
        Body::AddHolder {
            blob: BlobHash([0xb1; 32]),
            node: NODE,
        },
        Body::Tick,
        Body::DrainNode {
            node: NODE,
            grace: None,
        },
    ];
    let losses = [
        Loss::Silent,
        Loss::Down,
        Loss::Died,
        Loss::Replaced,
        Loss::Left,
        Loss::Process,
    ];
    for reason in losses {
        bodies.push(Body::ExpireSession {
            session: SessionId(9),
            reason,
        });
        bodies.push(Body::Release { job, token, reason });
    }
    for opponent in [Player::Random, Player::Heuristic] {
        bodies.push(Body::ReportMatch {
            id: BlobHash([0xd1; 32]),
            configuration: configuration.clone(),
            result: result(opponent),
        });
    }
    bodies.extend(services());
    bodies.extend(work());
    bodies.extend(trust());
    bodies.extend(preemption());
    bodies.extend(rotation());
    bodies.extend(engines());
    bodies.extend(orders());
    bodies.push(rollback(Some(BlobHash([0xa1; 32]))));
    bodies
}

/// Returns commands about locks, settings and operators' decisions. The pinned state hash depends on their order.
fn services() -> Vec<Body> {
    let name = || "exporter".to_owned();
    let write = |value: Option<&str>, expected, guard| {
        Body::WriteSetting(SettingWrite {
            key: "loop.paused".to_owned(),
            value: value.map(str::to_owned),
            expected,
            author: "alice".to_owned(),
            guard,
        })
    };
    let guard = LockGuard {
        name: name(),
        token: token(),
    };
    vec![
        Body::Lock(LockVerb::Acquire {
            name: name(),
            owner: "alice".to_owned(),
            ttl: Millis(30_000),
        }),
        Body::Lock(LockVerb::Renew {
            name: name(),
            token: token(),
            ttl: Millis(30_000),
        }),
        Body::Lock(LockVerb::Release {
            name: name(),
            token: token(),
        }),
        write(Some("true"), Expected::Any, None),
        write(Some("false"), Expected::Absent, None),
        write(None, Expected::Revision(300), Some(guard)),
        Body::take_back(JOB),
        Body::RejectModel {
            configuration: common::name(),
            model: BlobHash([0xa1; 32]),
            reason: Note::Text("diverged".to_owned()),
        },
        release(Loss::TakenBack),
    ]
}

fn work() -> Vec<Body> {
    let terms = Terms {
        tenant: "red".to_owned(),
        labels: vec!["big".to_owned(), "quiet".to_owned()],
        gpu_memory_mib: 20_000,
        after: AfterPolicy::AnyDone,
        scope: KeyScope::Configuration,
        every: Some(Millis(60_000)),
    };
    let others = Terms {
        after: AfterPolicy::AllOver,
        scope: KeyScope::Tenant,
        ..Terms::default()
    };
    let share = TenantShare {
        weight: 300,
        jobs_live_max: Some(1_000),
        slots_max: None,
    };
    let jobs = [terms, others, Terms::default()].map(request);
    vec![
        Body::submit_with(jobs.into_iter().collect(), false),
        Body::OpenSession {
            node: NODE,
            generation: 5,
            offer: Offer {
                slots: 8,
                cuda: true,
                gpu_memory_mib: 80_000,
                labels: vec!["big".to_owned()],
                ..Offer::default()
            },
        },
        Body::SetTenant {
            tenant: "red".to_owned(),
            share: Some(share),
        },
        Body::SetTenant {
            tenant: "blue".to_owned(),
            share: None,
        },
        upgrade(2),
    ]
}

fn trust() -> Vec<Body> {
    let (id, at) = (
        JoinTokenId(0xa1a2_a3a4_a5a6_a7a8),
        Millis(1_800_000_000_000),
    );
    let (secret, key) = (BlobHash([0xe1; 32]), BlobHash([0xe2; 32]));
    // Use a separate node, so that `NODE` is not revoked.
    let node = NodeId(0x99);
    let verbs = [
        TrustVerb::CreateToken(NewToken {
            id,
            secret,
            role: Role::Worker,
            uses: 300,
            expires: at + Millis::from_secs(3_600),
            at,
            rights: Default::default(),
        }),
        TrustVerb::SpendToken(Spend {
            token: id,
            secret,
            node,
            key,
            at,
        }),
        TrustVerb::RenewCertificate { node, key, at },
        TrustVerb::RevokeToken { id },
        TrustVerb::RevokeCertificate {
            node,
            reason: "stolen".to_owned(),
            at,
        },
    ];
    verbs.map(Body::Trust).into_iter().collect()
}

fn rotation() -> Vec<Body> {
    let at = Millis(1_800_000_000_000);
    let change = AuthorityChange {
        present: vec![0xca; 3],
        next: vec![0xcb; 3],
        at,
    };
    let authority = BlobHash::of(&change.next);
    let step = |node, step| RotationVerb::Adopt {
        node,
        authority,
        step,
    };
    let advance = |phase, force| RotationVerb::Advance { phase, force, at };
    let verbs = [
        RotationVerb::Begin(change),
        RotationVerb::Abort,
        step(NODE, RotationPhase::Trusting),
        advance(RotationPhase::Trusting, true),
        step(NODE, RotationPhase::Renewing),
        advance(RotationPhase::Renewing, false),
    ];
    let drain = Body::DrainNode {
        node: NODE,
        grace: Some(Millis(60_000)),
    };
    let release = release(Loss::Drained);
    let verbs = verbs.map(|verb| Body::Trust(TrustVerb::Rotate(verb)));
    [drain, release].into_iter().chain(verbs).collect()
}

/// Returns the matches of players with other engines.
fn engines() -> Vec<Body> {
    let engines = ["mcts", "gumbel=9,random=1"];
    let reports = engines.map(|engines| Body::ReportMatch {
        id: BlobHash::of(engines.as_bytes()),
        configuration: common::name(),
        result: result(Player::new(None, engines.parse().unwrap(), 64)),
    });
    std::iter::once(upgrade(4)).chain(reports).collect()
}

/// Orders about jobs, with the node where they were given.
fn orders() -> Vec<Body> {
    let orders = [
        Body::submit_with(vec![request(Terms::default())], true),
        Body::cancel(JOB),
        Body::requeue(JOB),
        Body::take_back(JOB),
    ];
    let orders = orders.map(|order| order.ordered_at(NODE));
    std::iter::once(upgrade(5)).chain(orders).collect()
}

/// Returns the commands that the pinned state hash does not cover, most of which need level 8.
fn attempts() -> Vec<Body> {
    let (job, token) = (JOB, token());
    let returns = [
        Loss::CannotStart,
        Loss::NoSpace,
        Loss::NoDevice,
        Loss::MissingInput,
        Loss::Stalled,
    ];
    let returns = returns.map(release);
    let submissions = [None, Some(NODE)].map(|ordered_at| {
        Body::Submit(Submission {
            jobs: vec![NewJob {
                request: request(Terms::default()),
                options: vec![JobOption::TimeLimit(Millis(2_700_000))],
                purpose: ordered_at.is_none().then_some(JobPurpose::Training),
            }],
            yielding: ordered_at.is_some(),
            ordered_at,
        })
    });
    let timed_out = Body::TimedOut { job, token };
    let difference = ReplayDifference {
        differed: 1,
        replayed: 9,
    };
    let rejection = Body::RejectModel {
        configuration: common::name(),
        model: BlobHash([0xa1; 32]),
        reason: Note::Value(ModelReason::WeightsLost),
    };
    returns
        .into_iter()
        .chain(submissions)
        .chain([timed_out, rejection, Body::UndrainNode { node: NODE }])
        .chain([Body::ReplayDiffered {
            job,
            token,
            difference,
        }])
        .chain([Body::SetWeights {
            weights: [(common::name(), 600.try_into().unwrap())].into(),
        }])
        .chain([Body::SubmitTasks {
            owner: JobOwner::Planner,
            jobs: vec![
                WorkSpec::plain(Work::Named("resize".into()), "{}").into(),
                WorkSpec::from(spec()).into(),
            ],
        }])
        .collect()
}

fn preemption() -> Vec<Body> {
    vec![
        upgrade(3),
        Body::Checkpoint {
            job: JOB,
            token: token(),
            checkpoint: JobCheckpoint {
                blob: BlobHash([0xd1; 32]),
                bytes: 77_777,
                done: 400,
                holder: NODE,
            },
        },
        Body::submit_with(vec![request(Terms::default())], true),
    ]
}

/// A build stops at an upgrade to the level after its own, but not at an upgrade that every build refuses.
#[test]
fn unknown_levels_stop_this_build() {
    let upgrade = |level| batch(Millis(5), vec![upgrade(level)]);
    let mut state = State::new();
    assert_eq!(state.check(&upgrade(LEVEL + 1)), Ok(()));
    apply(&mut state, Body::AdmitNode(record(NODE.0, Role::Voter)));
    for level in 2..=LEVEL {
        assert_eq!(state.check(&upgrade(level)), Ok(()));
        state.apply(LogIndex(u64::from(level)), &upgrade(level));
        assert_eq!(state.level(), level);
    }
    let found = LEVEL + 1;
    assert_eq!(
        state.check(&upgrade(found)),
        Err(BatchError::Level { found })
    );
    assert_eq!(state.check(&upgrade(LEVEL + 2)), Ok(()));
    let (replies, _) = state.apply(LogIndex(90), &upgrade(LEVEL + 2));
    assert_matches!(replies[0], Reply::Refused(Refusal::Conflict(_)));
}

/// Pins the state's hash after every kind of command, to detect accidental changes to replicated data.
#[test]
fn snapshots_keep_their_bytes() {
    let mut state = State::new();
    let mut job = spec();
    job.after.clear();
    job.needs.device = DeviceNeed::Any;
    let mut text = String::new();
    for (index, bodies) in (1..).zip([bodies(), vec![Body::submit(vec![job])], bodies()]) {
        let batch = batch(Millis(index * 100_000), bodies);
        let (replies, effects) = state.apply(LogIndex(index), &batch);
        writeln!(
            text,
            "entry {index}: {} replies, {} effects, state {}",
            replies.len(),
            effects.len(),
            state.hash()
        )
        .unwrap();
        assert_eq!(state.validate(), Ok(()));
    }
    assert_recorded("image.golden", &text);
}
