//! Tokens and keys have only the rights that their makers named.

use riftmesh_base::{ApiKeyId, BlobHash, JobId, JoinTokenId, Millis, NodeId, Role, Scope};
use riftmesh_statemachine::files::{FileVerb, StoreOffer};
use riftmesh_statemachine::form;
use riftmesh_statemachine::job::{GrantedJob, JobKind, Output, Player, Work, WorkSpec};
use riftmesh_statemachine::submission::NewTask;
use riftmesh_statemachine::task::{NewUpload, Obstacle, TaskInput, TaskSetup, TaskVerb, Uploader};
use riftmesh_statemachine::trust::keys::{KeyRecord, KeyVerb};
use riftmesh_statemachine::trust::rights::NodeRights;
use riftmesh_statemachine::trust::{NewToken, Spend, TrustVerb};
use riftmesh_statemachine::{Body, Reply, State};

use crate::common::{
    apply, assert_refused, assert_survives_a_snapshot, claim, offer_of, opening, raise, record,
    state_at, submission, won,
};

const VOTER: NodeId = NodeId(1);
const WORKER: NodeId = NodeId(5);
const KEY: BlobHash = BlobHash([5; 32]);
const PIECE: BlobHash = BlobHash([6; 32]);
const FOLDER: BlobHash = BlobHash([7; 32]);

struct Cluster(State);

fn rights(tasks: &[&str], store: bool) -> NodeRights {
    let tasks = tasks.iter().map(|task| (*task).to_owned()).collect();
    NodeRights { tasks, store }
}

fn token(rights: NodeRights) -> TrustVerb {
    TrustVerb::CreateToken(NewToken {
        id: JoinTokenId(1),
        secret: KEY,
        role: Role::Worker,
        uses: 1,
        expires: Millis(9),
        at: Millis(1),
        rights,
    })
}

fn spend() -> TrustVerb {
    TrustVerb::SpendToken(Spend {
        token: JoinTokenId(1),
        secret: KEY,
        node: WORKER,
        key: KEY,
        at: Millis(2),
    })
}

fn allow(rights: NodeRights) -> TrustVerb {
    let node = WORKER;
    TrustVerb::Allow { node, rights }
}

impl Cluster {
    /// A voter, and a worker that offers the tasks `a` and `b` and a store.
    fn new(level: u32, given: NodeRights) -> Self {
        let known = "admit n5 worker ; forget n5 ; register hex8_2p b1";
        let mut cluster = Self(state_at(level, &[known]));
        cluster.trust(token(given));
        cluster.trust(spend());
        cluster.done(Body::AdmitNode(record(WORKER.0, Role::Worker)));
        cluster.done(opening(WORKER.0, offer_of(4, &["a", "b"])));
        let verb = FileVerb::Offer(Some(StoreOffer::default()));
        cluster.done(Body::Files { node: WORKER, verb });
        cluster
    }

    fn done(&mut self, body: Body) {
        let reply = apply(&mut self.0, body);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply}");
    }

    fn drain(&mut self, node: NodeId) {
        self.done(Body::DrainNode { node, grace: None });
    }

    fn trust(&mut self, verb: TrustVerb) {
        self.done(Body::Trust(verb));
    }

    fn submit(&mut self, spec: WorkSpec, tenant: &str) {
        let mut job = NewTask::from(spec);
        tenant.clone_into(&mut job.terms.tenant);
        self.done(submission(job));
    }

    fn claim(&mut self) -> Vec<GrantedJob> {
        let granted = claim(&mut self.0, WORKER.0, 4);
        assert_survives_a_snapshot(&self.0);
        granted
    }

    /// Submits a job of each task, and returns the tasks that the worker is granted.
    fn granted_tasks(&mut self) -> String {
        for task in ["a", "b"] {
            self.submit(WorkSpec::plain(Work::Named(task.into()), "{}"), "");
        }
        let granted = self.claim();
        granted
            .iter()
            .filter_map(|job| job.grant.spec.task.name())
            .collect()
    }

    fn upload_folder_from(&mut self, holder: NodeId) {
        let file = |hash, parts| NewUpload {
            hash,
            bytes: 1,
            sha256: None,
            parts,
        };
        self.done(Body::Task(TaskVerb::Upload {
            by: Uploader::Tenant(String::new()),
            files: vec![file(PIECE, Vec::new()), file(FOLDER, vec![PIECE])],
            holder,
            quota: 9,
        }));
    }
}

#[test]
fn a_worker_is_granted_only_the_tasks_of_its_token() {
    assert_eq!(Cluster::new(10, NodeRights::default()).granted_tasks(), "");
    let mut cluster = Cluster::new(10, rights(&["b", "c"], false));
    assert_eq!(cluster.granted_tasks(), "b");
    assert_eq!(
        cluster.0.withheld_offers(WORKER),
        Some(rights(&["a"], true))
    );
    let waiting = cluster.0.job_record(JobId(1)).unwrap();
    assert_eq!(
        cluster.0.obstacles(waiting),
        [(WORKER, Some(Obstacle::NotAllowed))]
    );
}

#[test]
fn rights_outlast_a_renewal_and_an_absence() {
    let given = rights(&["a"], true);
    let mut cluster = Cluster::new(10, given.clone());
    let session = cluster.0.node(WORKER).unwrap().session.unwrap();
    let reason = riftmesh_statemachine::command::Loss::Left;
    cluster.done(Body::ExpireSession { session, reason });
    cluster.done(Body::ForgetNode { node: WORKER });
    cluster.trust(TrustVerb::RenewCertificate {
        node: WORKER,
        key: KEY,
        at: Millis(99),
    });
    assert_eq!(cluster.0.node_rights(WORKER), Some(&given));
}

#[test]
fn showing_the_token_again_brings_back_no_right() {
    let mut cluster = Cluster::new(10, rights(&["a"], true));
    cluster.trust(allow(NodeRights::default()));
    cluster.trust(spend());
    assert_eq!(cluster.granted_tasks(), "");
}

#[test]
fn an_earlier_worker_runs_tasks_until_the_upgrade_and_again_once_it_is_allowed() {
    let mut cluster = Cluster::new(9, NodeRights::default());
    assert_eq!(cluster.granted_tasks(), "ab");
    assert_refused(&mut cluster.0, Body::Trust(allow(rights(&["a"], false))));
    raise(&mut cluster.0, 10);
    assert_eq!(cluster.granted_tasks(), "");
    cluster.trust(allow(rights(&["a"], false)));
    assert_eq!(cluster.granted_tasks(), "aa");
}

#[test]
fn an_upload_waits_for_no_store_that_may_not_have_it() {
    for store in [false, true] {
        let mut cluster = Cluster::new(10, rights(&[], store));
        cluster.upload_folder_from(VOTER);
        assert_eq!(cluster.0.has_second_copy(PIECE, VOTER), !store);
        cluster.drain(WORKER);
        assert!(
            cluster.0.has_second_copy(PIECE, VOTER),
            "nor for one that is drained"
        );
    }
}

#[test]
fn a_workers_own_copy_is_not_enough_while_the_only_voter_drains() {
    let mut cluster = Cluster::new(10, NodeRights::default());
    cluster.upload_folder_from(WORKER);
    cluster.drain(VOTER);
    assert!(!cluster.0.has_second_copy(PIECE, WORKER));
}

#[test]
fn a_grant_names_its_folders_and_their_pieces() {
    let mut cluster = Cluster::new(10, rights(&["a"], false));
    cluster.upload_folder_from(VOTER);
    let mut spec = WorkSpec::plain(Work::Named("a".into()), "{}");
    let inputs = vec![TaskInput {
        folder: Some(FOLDER),
        ..TaskInput::default()
    }];
    spec.setup = Some(Box::new(TaskSetup {
        inputs,
        ..TaskSetup::default()
    }));
    cluster.submit(spec, "");
    let named =
        |state: &State| [FOLDER, PIECE, KEY].map(|file| state.is_granted_file(WORKER, file));
    assert_eq!(named(&cluster.0), [false; 3]);
    cluster.claim();
    assert_eq!(named(&cluster.0), [true, true, false]);
    cluster.done(Body::take_back(JobId(1)));
    assert_eq!(named(&cluster.0), [false; 3]);
}

#[test]
fn a_tenants_match_decides_no_promotion() {
    let (name, model, simulations) = ("hex8_2p".parse().unwrap(), BlobHash([0xb1; 32]), 64);
    let counted = |level, tenant, opponent| {
        let mut cluster = Cluster::new(level, NodeRights::default());
        let task = Work::BuiltIn(JobKind::Evaluate, Clone::clone(&name));
        cluster.submit(WorkSpec::plain(task, "{}"), tenant);
        let grant = cluster.claim().remove(0).grant;
        let candidate = Player::Model { model, simulations };
        let outputs = vec![Output::Match(won(candidate, opponent))];
        cluster.done(Body::complete(grant.job, grant.token, outputs));
        (
            cluster.0.model(&name, model).unwrap().evidence.wins,
            cluster.0.pairs(&name).len(),
        )
    };
    let champion = || Player::Untrained { simulations };
    assert_eq!(counted(10, "", champion()), (30, 1));
    assert_eq!(counted(10, "guest", champion()), (0, 1));
    assert_eq!(counted(10, "guest", Player::Heuristic), (0, 0));
    assert_eq!(counted(9, "guest", champion()), (30, 1));
}

#[test]
fn the_upgrade_gives_each_submit_key_a_tenant_that_nobody_has() {
    let mut cluster = Cluster::new(9, NodeRights::default());
    cluster.submit(WorkSpec::plain(Work::Named("a".into()), "{}"), "lab");
    let keys = [
        (Scope::Submit, "ana"),
        (Scope::Submit, "lab"),
        (Scope::Submit, ""),
        (Scope::Read, "bob"),
    ];
    for (id, (scope, name)) in (1..).zip(keys) {
        cluster.trust(TrustVerb::Key(KeyVerb::Create(KeyRecord {
            id: ApiKeyId(id),
            hash: KEY,
            name: name.to_owned(),
            scope,
            tenant: None,
            rate: None,
            simulations: None,
            created: Millis(id),
            expires: None,
            revoked: false,
        })));
    }
    raise(&mut cluster.0, 10);
    let keys = Vec::from(cluster.0.api_keys().clone());
    let id = |id| Some(ApiKeyId(id).to_string());
    assert_eq!(
        Vec::from_iter(keys.into_iter().map(|key| key.tenant)),
        [Some("ana".to_owned()), id(2), id(3), None]
    );
}

#[test]
fn golden_bytes() {
    let bytes = |verb| form::encode(&verb).escape_ascii().to_string();
    assert_eq!(
        bytes(allow(rights(&["a"], true))),
        r"\x81\xa5allow\x82\xa4node\x05\xa6rights\x82\xa5tasks\x91\xa1a\xa5store\xc3"
    );
    assert!(
        bytes(token(rights(&[], true))).ends_with(r"\xa6rights\x91\x82\xa5tasks\x90\xa5store\xc3")
    );
}
