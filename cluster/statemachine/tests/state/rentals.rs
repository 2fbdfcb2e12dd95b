//! Tests what the state keeps of workers that joined with a token and left, and what becomes of their jobs.

use std::assert_matches;

use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::{BlobHash, JobId, JoinTokenId, LogIndex, Millis, NodeId, Role, Seed};
use riftmesh_statemachine::bounds::{CERTIFICATES_MAX, TOKEN_USES_MAX};
use riftmesh_statemachine::command::{Loss, Origin, Sequence};
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::trust::{JoinFault, NewToken, Spend, TrustVerb};
use riftmesh_statemachine::{Batch, Body, Command, Reply, State};

use crate::common::{opening, state_at};

/// A date with as many digits as a real one.
const TODAY: Millis = Millis(1_800_000_000_000);
const SECRET: BlobHash = BlobHash([7; 32]);

/// Returns a number of the size of a random one.
fn random(what: &str, number: u64) -> u64 {
    Seed(1).derive(what, number).0
}

fn rental(number: u64) -> NodeId {
    NodeId(random("node", number))
}

fn admission(id: NodeId, role: Role) -> Body {
    Body::AdmitNode(NodeRecord {
        id,
        name: "rental".to_owned(),
        role,
        address: "192.0.2.1:7700".to_owned(),
    })
}

fn spend(token: u64, node: NodeId, key: u8, at: Millis) -> Spend {
    Spend {
        token: JoinTokenId(random("token", token)),
        secret: SECRET,
        node,
        key: BlobHash([key; 32]),
        at,
    }
}

struct Cluster(State);

impl Cluster {
    fn new() -> Self {
        Self(state_at(9, &[]))
    }

    fn reply(&mut self, origin: Option<Origin>, body: Body) -> Reply {
        let index = LogIndex(self.0.applied().0 + 1);
        let batch = Batch::new(Millis(index.0), vec![Command { origin, body }]);
        self.0.apply(index, &batch).0.remove(0)
    }

    fn apply(&mut self, body: Body) {
        assert_eq!(self.reply(None, body), Reply::Done);
    }

    fn trust(&mut self, verb: TrustVerb) {
        self.apply(Body::Trust(verb));
    }

    fn create_token(&mut self, token: u64, role: Role, uses: u32) {
        self.trust(TrustVerb::CreateToken(NewToken {
            id: JoinTokenId(random("token", token)),
            secret: SECRET,
            role,
            uses,
            expires: TODAY + CERTIFICATE_LIFETIME + CERTIFICATE_LIFETIME,
            at: TODAY,
            rights: Default::default(),
        }));
    }

    /// Lets a worker join, leave and be forgotten. Returns the command with which it opened its session.
    fn visit(&mut self, token: u64, number: u64) -> (Origin, Body) {
        let node = rental(number);
        self.trust(TrustVerb::SpendToken(spend(token, node, 1, TODAY)));
        let mut client = Sequence::new(random("client", number), self.0.applied());
        self.reply(Some(client.advance()), admission(node, Role::Worker));
        let open = opening(node.0, Offer::plain(1, false));
        let origin = client.advance();
        let Reply::Session { session, .. } = self.reply(Some(origin), open.clone()) else {
            panic!("worker {number} has no session");
        };
        let reason = Loss::Left;
        let leave = Body::ExpireSession { session, reason };
        self.reply(Some(client.advance()), leave);
        self.apply(Body::ForgetNode { node });
        (origin, open)
    }

    /// Returns a cluster that has forgotten rental 0, and was then restored from a snapshot.
    fn after_one_visit(uses: u32) -> Self {
        let mut cluster = Self::new();
        cluster.create_token(0, Role::Worker, uses);
        cluster.visit(0, 0);
        Self(State::restore(&cluster.0.snapshot()).unwrap())
    }
}

#[test]
fn a_forgotten_worker_takes_under_44_bytes_and_no_place_for_a_certificate() {
    let mut cluster = Cluster::new();
    let (before, workers) = (cluster.0.snapshot().len(), CERTIFICATES_MAX as u64 + 1);
    let uses = u64::from(TOKEN_USES_MAX);
    for number in 0..workers {
        if number % uses == 0 {
            cluster.create_token(number / uses, Role::Worker, TOKEN_USES_MAX);
        }
        cluster.visit(number / uses, number);
    }
    let grown = (cluster.0.snapshot().len() - before) as u64;
    assert!(grown < 44 * workers, "{grown} bytes");
    assert_eq!(State::restore(&cluster.0.snapshot()).unwrap(), cluster.0);
}

#[test]
fn a_forgotten_worker_keeps_the_rights_of_its_token_and_renews_its_certificate() {
    let (mut cluster, node) = (Cluster::after_one_visit(1), rental(0));
    assert!(cluster.0.joined_with_token(node));
    assert_eq!(cluster.0.certificates().len(), 0);
    let (key, at) = (BlobHash([1; 32]), TODAY + Millis(1));
    cluster.trust(TrustVerb::RenewCertificate { node, key, at });
    let renewed = cluster.0.certificates().next().unwrap();
    assert_eq!(
        (renewed.token, renewed.key),
        (cluster.0.join_tokens()[0].id, key)
    );
}

#[test]
fn a_forgotten_worker_can_be_revoked_until_its_certificate_expires() {
    let (mut cluster, node) = (Cluster::after_one_visit(1), rental(0));
    assert_eq!(cluster.0.join_tokens()[0].nodes, [node]);
    let (reason, at) = (String::new(), TODAY + Millis(1));
    cluster.trust(TrustVerb::RevokeCertificate { node, reason, at });
    let until = cluster.0.revocations().next().unwrap().until;
    assert_eq!(until, TODAY + CERTIFICATE_LIFETIME);
}

#[test]
fn forgetting_gives_a_token_no_use_back() {
    let cluster = Cluster::after_one_visit(1);
    for node in [rental(0), rental(1)] {
        let joined = cluster.0.check_join(&spend(0, node, 1, TODAY));
        assert_eq!(joined, Err(JoinFault::TokenUsedUp));
    }
}

#[test]
fn only_its_own_key_has_the_id_of_a_forgotten_worker() {
    let (cluster, node) = (Cluster::after_one_visit(2), rental(0));
    let later = TODAY + CERTIFICATE_LIFETIME;
    let join = |key| cluster.0.check_join(&spend(0, node, key, later));
    assert_eq!([join(1), join(2)], [Ok(()), Err(JoinFault::NodeTaken)]);
    assert_eq!(
        cluster.0.check_renewal(node, BlobHash([2; 32])),
        Err(JoinFault::NodeTaken)
    );
}

#[test]
fn a_late_command_of_a_forgotten_worker_is_not_applied_again() {
    let mut cluster = Cluster::new();
    cluster.create_token(0, Role::Worker, 1);
    let (origin, open) = cluster.visit(0, 0);
    cluster.apply(admission(rental(0), Role::Worker));
    let reply = cluster.reply(Some(origin), open);
    assert_matches!(reply, Reply::Refused(Refusal::Forgotten { .. }));
}

#[test]
fn a_voters_token_admits_each_id_with_one_key_and_records_no_certificate() {
    let mut cluster = Cluster::after_one_visit(1);
    cluster.create_token(1, Role::Voter, 2);
    let mut admits = |node, key| {
        let verb = TrustVerb::SpendToken(spend(1, rental(node), key, TODAY));
        cluster.reply(None, Body::Trust(verb)) == Reply::Done
    };
    assert!(!admits(0, 1), "a worker");
    assert!(admits(1, 1) && admits(1, 1));
    assert!(!admits(1, 2), "another key");
    assert!(admits(2, 1) && !admits(3, 1));
    assert!(!cluster.0.joined_with_token(rental(1)));
}

#[test]
fn only_a_planned_job_that_waits_is_untied() {
    let tied = "submit train hex8_2p labels=big+riftmesh.node=0000000000000002";
    let (planned, own) = (format!("{tied} planned"), tied.to_owned());
    let mut cluster = Cluster(state_at(10, &[&planned, &own]));
    for (job, labels) in [(JobId(1), 1), (JobId(2), 2)] {
        assert_eq!(cluster.reply(None, Body::Untie { job }), Reply::Done);
        assert_eq!(
            cluster.0.job_record(job).unwrap().terms.labels.len(),
            labels
        );
    }
    let unknown = cluster.reply(None, Body::Untie { job: JobId(3) });
    assert_matches!(unknown, Reply::Refused(_));
}

#[test]
fn the_faults_of_one_gpu_do_not_rest_a_machine_that_has_others() {
    for (gpus, rests) in [(1, true), (2, false)] {
        let lines = [
            "admit n2 worker ; admit n3 worker ; open n3",
            "submit self-play hex8_2p x=6",
        ];
        let (mut cluster, node) = (Cluster(state_at(10, &lines)), NodeId(2));
        let mut offer = Offer::plain(6, true);
        offer.abilities = Abilities::new(&JobKind::ALL, gpus);
        let generation = 1;
        cluster.reply(
            None,
            Body::OpenSession {
                node,
                generation,
                offer,
            },
        );
        let claim = Body::Claim {
            session: cluster.0.node(node).unwrap().session.unwrap(),
            kinds: JobKind::ALL.to_vec(),
            jobs_max: 6,
            ahead: Default::default(),
        };
        let claimed = cluster.reply(None, claim).granted().unwrap();
        let (culprit, others) = claimed.split_first().unwrap();
        for granted in others {
            let (job, token, reason) = (granted.grant.job, granted.grant.token, Loss::NoDevice);
            cluster.reply(None, Body::Release { job, token, reason });
        }
        // A lack of memory fails one of the GPU's jobs.
        let (job, token) = (culprit.grant.job, culprit.grant.token);
        let error = "out of memory".to_owned();
        cluster.reply(
            None,
            Body::Fail {
                job,
                token,
                error,
                retry: true,
            },
        );
        assert_eq!(cluster.0.node_cooldown(node).is_some(), rests);
        // The planner reads them, to move the training away if no GPU there works.
        let faults = &cluster.0.node_record(node).unwrap().consecutive_faults;
        assert!(!faults.is_empty());
    }
}

#[test]
fn a_job_has_a_sole_worker_once_the_others_get_no_work() {
    let lines = [
        "admit n2 worker ; admit n3 worker ; open n2 ; open n3",
        "submit self-play hex8_2p",
        "submit train hex8_2p planned",
    ];
    let mut cluster = Cluster(state_at(10, &lines));
    assert_eq!(cluster.0.sole_workers(JobKind::Selfplay).count(), 0);
    let (node, grace) = (NodeId(3), None);
    cluster.reply(None, Body::DrainNode { node, grace });
    let sole = |kind| Vec::from_iter(cluster.0.sole_workers(kind).map(|it| it.node));
    assert_eq!(sole(JobKind::Selfplay), [NodeId(2)]);
    assert_eq!(sole(JobKind::Train), []);
}
