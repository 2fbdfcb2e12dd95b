//! Every class of file goes through a full store, `data risk`, a backup, the loss of its last holder and a restore.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use riftmesh_api::orders::Order;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ConfigurationName, FencingToken, Millis, NodeId, Role};
use riftmesh_node::peers::client::{NodeClient, VoterDirectory};
use riftmesh_node::peers::protocol::exchange::{Exchange, Room};
use riftmesh_node::peers::protocol::{Request, Response};
use riftmesh_statemachine::data::{DataVerb, SegmentMerge};
use riftmesh_statemachine::files::FileClass;
use riftmesh_statemachine::job::{self, JobKind, JobSpec, ModelRecord, SegmentRecord, WorkGrant};
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::retention::Retention;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, Reply};
use riftmesh_transport::{ClusterAuthority, QuicLink, QuicSettings, Target};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::command::{Shell, assert_has};
use crate::machine::{Machine, TRUSTED, WORKER, wait};

/// The size of each file. It exceeds the voter's store, and the eight files together fill the store of the node `nas`.
const FILE_BYTES: usize = 1_200_000;
/// The test calls as this node, because only a session's own node is woken for a job.
const RENTAL: NodeId = NodeId(2);
const STORE: &str = "10MiB";
const DEADLINE: Duration = Duration::from_secs(30);
const TASKS: &str = "[task.copy]\ncommand = ['sh', '-c', 'cp input/* output/']\n";

/// Makes a file of a class, which only the node `nas` has. Returns its contents, or `None` if losing it loses nothing.
///
/// The match has no wildcard, so that a new class does not compile until this test has it.
fn plant(site: &Site, class: FileClass) -> Option<Vec<u8>> {
    let holder = site.id("nas");
    match class {
        FileClass::OldGames => {
            let games = site.games("old");
            let retention = Retention {
                window_start: 2,
                game_bytes: u64::MAX,
                network_bytes: u64::MAX,
            };
            site.propose(Body::Retain {
                configuration: configuration(),
                retention,
            });
            Some(games)
        }
        FileClass::Merge => {
            let parts = ["first part", "second part"].map(|name| BlobHash::of(&site.games(name)));
            let verb = DataVerb::Merge(SegmentMerge {
                parts: parts.to_vec(),
                hash: BlobHash::of(&site.put("merged")),
                bytes: FILE_BYTES as u64,
                holder,
            });
            let configuration = configuration();
            site.propose(Body::Data {
                configuration,
                verb,
            });
            None
        }
        FileClass::Games => Some(site.games("window")),
        // The task has run while the voter still had room.
        FileClass::Task => Some(task_file()),
        FileClass::Checkpoint => Some(site.checkpoint(holder)),
        FileClass::Network => {
            let weights = site.put("weights");
            let model = ModelRecord {
                hash: BlobHash::of(&weights),
                bytes: FILE_BYTES as u64,
                manifest: site.put_bytes(b"manifest"),
                parent: None,
                shape: "tiny".to_owned(),
                rows: 0,
                steps: 1,
                holder,
            };
            let WorkGrant { job, token, .. } = site.grant(JobKind::Train, 200);
            site.propose(Body::complete(job, token, vec![job::Output::Model(model)]));
            Some(weights)
        }
    }
}

/// One test, because each step needs the files of the first.
#[test]
fn every_class_of_file_counts() {
    let mut site = Site::start();
    let planted = FileClass::ALL.map(|class| Some((class, plant(&site, class)?)));
    let planted: Vec<_> = planted.into_iter().flatten().collect();
    let metrics = || site.voter.text("/metrics");
    site.wait("a file of every class", || {
        let (metrics, none) = (metrics()?, |class: &FileClass| {
            format!("riftmesh_files{{class=\"{}\"}} 0", class.name())
        });
        let has_all = FileClass::ALL
            .iter()
            .all(|class| !metrics.contains(&none(class)));
        (has_all && metrics.contains("riftmesh_files{")).then_some(())
    });

    a_full_store_deletes_nothing_and_refuses_uploads(&site, &planted);
    the_risk_names_all(&site, "--without nas", &planted);
    site.run("backup create whole", 0);
    assert_has(
        &site.run("backup verify whole --drill", 0),
        "fetched 1 result",
    );
    the_last_holder_stays(&site);
    site.nas.kill();
    a_loss_is_named(&site, &planted);
    the_last_holder_goes_if_the_order_says_so(&site);
    the_backup_has_all(&mut site, &planted);
}

type Planted = [(FileClass, Vec<u8>)];

fn a_full_store_deletes_nothing_and_refuses_uploads(site: &Site, planted: &Planted) {
    let stray = site.nas.blob(site.put_bytes(b"stray"));
    let long_ago = UNIX_EPOCH + wall_clock().duration() - Duration::from_secs(3_600);
    fs::File::open(&stray)
        .unwrap()
        .set_modified(long_ago)
        .unwrap();
    site.wait("a sweep for room", || (!stray.exists()).then_some(()));
    let full = site.wait("store-full", || site.problem("store-full", "nas"));
    assert_eq!(full["severity"], "warning", "{full}");
    assert_stores(&site.nas, planted);

    site.run("config set tasks.quota-mib 100", 0);
    fs::write(site.voter.folder.join("more"), contents("more")).unwrap();
    let refusal = site.run("job submit --task copy --input more", 1);
    assert_has(&refusal, "the stores are full");
    assert_has(&refusal, "--store");
}

fn the_risk_names_all(site: &Site, options: &str, planted: &Planted) {
    let risk = site.run(&format!("data risk {options} --json"), 1);
    let risk: Value = serde_json::from_str(&risk).unwrap();
    let losses = risk["answer"]["losses"].as_array().unwrap();
    assert_eq!(losses.len(), planted.len(), "{risk}");
    for (class, file) in planted {
        let loss = losses.iter().find(|loss| loss["class"] == class.name());
        let loss = loss.unwrap_or_else(|| panic!("no loss of {}", class.name()));
        let hash = BlobHash::of(file).to_string();
        assert!(
            loss["hashes"].as_array().unwrap().contains(&hash.into()),
            "{loss}"
        );
    }
    let task = losses.iter().find(|loss| loss["tenant"] == "lab").unwrap();
    assert_eq!(task["jobs"], serde_json::json!([site.task]));
}

fn the_last_holder_stays(site: &Site) {
    for order in ["node drain nas --wait 1m", "node retire nas --reason sold"] {
        assert!(site.run(order, 1).contains("has the last copy"), "{order}");
    }
    let refusal = site.run("raft remove-voter nas --lose-files", 1);
    assert!(
        refusal.contains("keeps its files") && !refusal.contains("losing"),
        "{refusal}"
    );
    let (client, order) = (site.voter.client(), Order::ForgetNode(site.id("nas")));
    let refusal = client.order(client.new_id(&order), &order).unwrap_err();
    assert_has(&refusal.to_string(), "has the last copy");
}

fn a_loss_is_named(site: &Site, planted: &Planted) {
    let lost = site.wait("data-lost", || site.problem("data-lost", "tasks/lab"));
    assert!(
        lost["summary"].as_str().unwrap().contains(&site.task),
        "{lost}"
    );
    the_risk_names_all(site, "", planted);
    let lacks = site.run("backup create lacking", 1);
    assert_eq!(lacks.matches("it lacks").count(), planted.len(), "{lacks}");
    site.run("backup verify lacking", 1);
}

fn the_last_holder_goes_if_the_order_says_so(site: &Site) {
    assert_has(
        &site.run("node retire nas --reason sold", 1),
        "--lose-files",
    );
    site.run("node retire nas --reason sold --lose-files", 0);
    assert_has(&site.run(&format!("job show {}", site.task), 0), "lost");
    assert_has(
        &site.run(&format!("job fetch {} --out none", site.task), 1),
        "is lost",
    );
    let left = site.run("data write-off", 1);
    assert!(
        left.contains("wrote off 4 files") && !left.contains("games"),
        "{left}"
    );
}

fn the_backup_has_all(site: &mut Site, planted: &Planted) {
    site.voter.kill();
    let (data, address) = (site.voter.dir.join("data"), site.voter.address());
    fs::remove_dir_all(&data).unwrap();
    site.run(
        &format!("backup restore whole --dir v/data --listen {address}"),
        0,
    );
    assert_stores(&site.voter, planted);
    site.voter.start(&address, TRUSTED);
    site.run("status --wait quorum", 0);
    site.run("data risk", 0);
    site.run(&format!("job fetch {} --out fetched", site.task), 0);
    assert!(fs::read(site.voter.folder.join("fetched/input")).unwrap() == task_file());
}

fn assert_stores(machine: &Machine, planted: &Planted) {
    for (class, file) in planted {
        let found = fs::read(machine.blob(BlobHash::of(file)));
        assert!(found.is_ok_and(|found| found == *file), "{class:?}");
    }
}

/// The learning loop does not know this configuration, and so leaves its files alone.
fn configuration() -> ConfigurationName {
    "square8_3p".parse().unwrap()
}

fn contents(name: &str) -> Vec<u8> {
    name.bytes().cycle().take(FILE_BYTES).collect()
}

/// The contents begin like a batch of the archive, which must make no difference.
fn task_file() -> Vec<u8> {
    contents("RMja is how this text happens to begin. ")
}

struct OneVoter(Target);

impl VoterDirectory for OneVoter {
    fn voters(&self) -> Vec<Target> {
        vec![self.0]
    }
}

/// A voter without room and a small store. The test proposes what the learning loop's workers would.
struct Site {
    voter: Machine,
    nas: Machine,
    peer: Option<NodeClient>,
    runtime: Runtime,
    /// The id of a task that has copied [`task_file`].
    task: String,
}

impl Site {
    fn start() -> Self {
        let voter = Machine::founder("");
        let mut site = Self {
            nas: Machine::new(&voter.folder, "nas"),
            voter,
            peer: None,
            runtime: Runtime::new().unwrap(),
            task: String::new(),
        };
        let (seed, store) = (site.voter.address(), format!("{WORKER} --store {STORE}"));
        site.run("status --wait quorum", 0);
        site.voter.until_success("learn pause hex8_2p");
        fs::write(site.nas.dir.join("node.toml"), TASKS).unwrap();
        site.nas
            .start(&seed, &format!("{store} --slots 1 --config node.toml"));
        site.wait_for_budgets("two stores", |budgets| budgets.len() == 2);
        fs::write(site.voter.folder.join("input"), task_file()).unwrap();
        let submitted = site.run(
            "job submit --task copy --tenant lab --input input --wait",
            0,
        );
        let task = submitted
            .split_whitespace()
            .find(|word| word.starts_with('j'));
        site.task = task.unwrap().to_owned();

        site.nas.terminate();
        site.nas.wait_for_exit();
        site.voter.kill();
        fs::remove_dir_all(site.voter.dir.join("data/blobs")).unwrap();
        site.voter.start(&seed, &format!("{TRUSTED} --store 1MiB"));
        site.nas.start(&seed, &format!("{store} --slots 0"));
        site.wait_for_budgets("a voter without room", |budgets| {
            budgets.iter().any(|it| *it <= 1 << 20)
        });
        site.connect();
        site
    }

    fn wait_for_budgets(&self, what: &str, accepts: impl Fn(&[u64]) -> bool) {
        self.wait(what, || {
            let risk = self.voter.ask("/v1/files/risk")?;
            let stores = risk["stores"].as_array()?.iter();
            let budgets = stores.map(|it| it["budget"].as_u64().filter(|_| it["is_up"] == true));
            accepts(&budgets.collect::<Option<Vec<_>>>()?).then_some(())
        });
    }

    fn connect(&mut self) {
        let authority = ClusterAuthority::read(&self.voter.folder.join("credential")).unwrap();
        let day = Millis::from_secs(86_400);
        let identity = authority.issue(RENTAL, Role::Voter, day, wall_clock());
        let _runtime = self.runtime.enter();
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let link = QuicLink::bind(any_port, &identity.unwrap(), QuicSettings::default());
        let voter = OneVoter(Target {
            node: Some(self.id("v")),
            address: self.voter.address().parse().unwrap(),
        });
        self.peer = Some(NodeClient::new(link.unwrap(), Arc::new(voter), None, 1));
    }

    fn propose(&self, body: Body) -> Reply {
        let proposal = self.peer.as_ref().unwrap().propose(body, DEADLINE);
        self.runtime.block_on(proposal).unwrap()
    }

    fn put_bytes(&self, bytes: &[u8]) -> BlobHash {
        let (hash, scratch) = (BlobHash::of(bytes), self.nas.dir.join("new"));
        fs::write(&scratch, bytes).unwrap();
        fs::rename(scratch, self.nas.blob(hash)).unwrap();
        hash
    }

    fn put(&self, name: &str) -> Vec<u8> {
        let bytes = contents(name);
        self.put_bytes(&bytes);
        bytes
    }

    /// Gives a new job to a worker that exists only in the log.
    fn grant(&self, kind: JobKind, priority: u8) -> WorkGrant {
        let (node, spec) = (RENTAL, JobSpec::plain(kind, configuration(), "{}"));
        self.propose(Body::AdmitNode(NodeRecord {
            id: node,
            name: "rental".to_owned(),
            role: Role::Worker,
            address: String::new(),
        }));
        self.propose(Body::submit(vec![JobSpec { priority, ..spec }]));
        let offer = Offer {
            slots: 1,
            abilities: Abilities::new(&JobKind::ALL, 0),
            ..Offer::default()
        };
        let generation = wall_clock().0;
        let Reply::Session { session, .. } = self.propose(Body::OpenSession {
            node,
            generation,
            offer,
        }) else {
            panic!("no session");
        };
        let room = Room {
            kinds: vec![kind],
            slots: 1,
            cuda: false,
            ahead: Default::default(),
        };
        let exchange = Request::Exchange(Exchange {
            session,
            endings: Vec::new(),
            room: Some(room),
            seen: FencingToken(0),
            extra_wait: Millis(0),
        });
        let answer = self.peer.as_ref().unwrap().ask_leader(exchange, DEADLINE);
        match self.runtime.block_on(answer) {
            Ok(Response::Exchanged(mut answer)) => answer.jobs.remove(0).grant,
            other => panic!("{other:?}"),
        }
    }

    fn games(&self, name: &str) -> Vec<u8> {
        let (games, holder) = (self.put(name), self.id("nas"));
        let segment = SegmentRecord {
            hash: BlobHash::of(&games),
            bytes: FILE_BYTES as u64,
            games: 1,
            rows: 1,
            model: None,
            holder,
        };
        let WorkGrant { job, token, .. } = self.grant(JobKind::Selfplay, 200);
        self.propose(Body::complete(
            job,
            token,
            vec![job::Output::Segment(segment)],
        ));
        games
    }

    fn checkpoint(&self, holder: NodeId) -> Vec<u8> {
        let saved = self.put("checkpoint");
        let checkpoint = JobCheckpoint {
            blob: BlobHash::of(&saved),
            bytes: FILE_BYTES as u64,
            done: 1,
            holder,
        };
        let WorkGrant { job, token, .. } = self.grant(JobKind::Train, 100);
        self.propose(Body::Checkpoint {
            job,
            token,
            checkpoint,
        });
        saved
    }

    fn id(&self, name: &str) -> NodeId {
        self.wait("the node's id", || {
            self.voter.member(name)?["node"].as_str()?.parse().ok()
        })
    }

    fn problem(&self, code: &str, subject: &str) -> Option<Value> {
        self.voter
            .problems(code)
            .find(|it| it["subject"] == subject)
    }

    fn wait<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        wait(what, &[&self.voter, &self.nas], poll)
    }

    fn run(&self, line: &str, code: i32) -> String {
        self.voter.exits(line, code)
    }
}
