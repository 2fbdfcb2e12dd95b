//! Signs the binary, and restarts a batch of nodes and waits for them, under a lock that keeps other rollouts out.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::thread::park_timeout;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use riftmesh_api::answers::{CertificateAnswer, MemberAnswer, QuorumAnswer};
use riftmesh_api::client::{ApiClient, AskError, CallFailure};
use riftmesh_api::orders::Order;
use riftmesh_api::restart::{
    BUILD_BYTES_MAX, RestartAnswer, RestartOrder, RestartPhase, SignedBuild,
};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, FencingToken, Millis, NodeId};
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::reply::Reply;
use riftmesh_transport::ClusterAuthority;

use crate::cli::common::secret::CredentialArgs;
use crate::output::eprint_line;

const LOCK: &str = "riftmesh-rollout";
const LOCK_LIFE: Millis = Millis::from_secs(60);
const RENEW_EVERY: Duration = Duration::from_secs(10);
const RELEASE_TRIES: usize = 5;
const POLL_EVERY: Duration = Duration::from_millis(250);
/// A voter gives another node five seconds to answer.
const CALL_MAX: Duration = Duration::from_secs(7);
/// The time that a node gets for stopping, or for taking its order.
const STOP_MAX: Duration = Duration::from_secs(40);

/// The version with which a node is back, or the reason why it is not.
type Verdict = Result<String, String>;

pub struct Restarter {
    pub client: ApiClient,
    binary: Option<Binary>,
    within: Duration,
    /// The lock's token, and the time of its renewal.
    lock: Option<(FencingToken, Instant)>,
}

struct Restarting<'a> {
    before: &'a MemberAnswer,
    /// Known once the node has taken its order.
    gpus_before: Option<usize>,
    deadline: Instant,
    verdict: Option<Verdict>,
}

fn path(node: NodeId) -> String {
    format!("/v1/nodes/{node}/restart")
}

impl Restarter {
    pub(super) fn new(client: ApiClient, binary: Option<Binary>, within: Duration) -> Self {
        Self {
            client,
            binary,
            within,
            lock: None,
        }
    }

    fn ask(&self, node: NodeId) -> Result<RestartAnswer, AskError> {
        Ok(self.client.get_within(&path(node), CALL_MAX)?.answer)
    }

    fn members(&self) -> Result<Vec<MemberAnswer>, AskError> {
        Ok(self.client.get("/v1/members")?.answer)
    }

    /// False if the node runs the sent binary already. Fails if the node cannot take part in the rollout.
    pub fn is_due(&self, member: &MemberAnswer) -> anyhow::Result<bool> {
        let name = &member.name;
        ensure!(
            member.version.as_deref() != Some("0.1.0"),
            "{name} runs version 0.1.0, which must be restarted by hand"
        );
        let answer = self.ask(member.node)?;
        let Some(binary) = &self.binary else {
            return Ok(true);
        };
        ensure!(
            answer.accepts_updates,
            "{name} was started without --accept-updates; leave it out, or install the file on each machine and omit --binary"
        );
        Ok(answer.sent != Some(binary.hash) || answer.latest.is_some_and(|it| it.error.is_some()))
    }

    /// Checks that a restarted node still runs the process that it came back with.
    pub fn check_stayed_up(&mut self, member: &MemberAnswer) -> anyhow::Result<()> {
        let began = Instant::now();
        let answer = loop {
            self.keep_lock()?;
            match self.ask(member.node) {
                Ok(answer) => break answer,
                Err(why) => ensure!(began.elapsed() < STOP_MAX, "{why}"),
            }
            park_timeout(POLL_EVERY);
        };
        let (name, is_same) = (&member.name, answer.latest.is_some());
        ensure!(is_same, "{name} has crashed or was restarted since");
        Ok(())
    }

    /// Takes the lock and then sends the binary, which replaces that of an earlier rollout.
    pub fn begin(&mut self) -> anyhow::Result<()> {
        self.take_lock()?;
        if let Some(binary) = &self.binary {
            eprint_line("sending the binary to a voter");
            binary.upload(&self.client)?;
        }
        Ok(())
    }

    fn take_lock(&mut self) -> anyhow::Result<()> {
        let (name, ttl) = (LOCK.to_owned(), LOCK_LIFE);
        let owner = format!("rollout-{:08x}", rand::random::<u32>());
        match self.order(LockVerb::Acquire { name, owner, ttl }) {
            Ok(Reply::Locked { token, .. }) => self.lock = Some((token, Instant::now())),
            Ok(other) => bail!("the lock {LOCK} was not granted: {other}"),
            Err(CallFailure::Refused(why)) => bail!(
                "{why}\nOnly one rollout runs at a time. The lock of a killed one ends within {LOCK_LIFE}."
            ),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn order(&self, verb: LockVerb) -> Result<Reply, AskError> {
        Ok(self.client.new_order(&Order::Lock(verb))?.answer.reply)
    }

    fn keep_lock(&mut self) -> anyhow::Result<()> {
        let is_due = |(_, renewed): &(_, Instant)| renewed.elapsed() >= RENEW_EVERY;
        let Some((token, _)) = self.lock.filter(is_due) else {
            return Ok(());
        };
        let (name, ttl) = (LOCK.to_owned(), LOCK_LIFE);
        match self.order(LockVerb::Renew { name, token, ttl }) {
            Ok(_) => self.lock = Some((token, Instant::now())),
            // The lock expires during a long upload, or a long trial of the only voter that is asked.
            Err(CallFailure::Refused(_)) => self
                .take_lock()
                .context("the rollout has lost its lock, and stops")?,
            // The voter that is asked may be the one that restarts.
            Err(_) => {}
        }
        Ok(())
    }

    /// Waits until every voter follows the log, so that the next restart leaves a quorum. Returns the leader and the
    /// members.
    pub fn wait_for_voters(&mut self) -> anyhow::Result<(NodeId, Vec<MemberAnswer>)> {
        let began = Instant::now();
        loop {
            self.keep_lock()?;
            match self.leader_and_members() {
                Ok(found) => return Ok(found),
                Err(why) => ensure!(
                    began.elapsed() < self.within.max(STOP_MAX),
                    "the rollout needs all voters, and has stopped: {why}; see `riftmesh quorum`"
                ),
            }
            park_timeout(POLL_EVERY);
        }
    }

    fn leader_and_members(&self) -> anyhow::Result<(NodeId, Vec<MemberAnswer>)> {
        let quorum = self.client.get::<QuorumAnswer>("/v1/quorum")?.answer;
        for voter in &quorum.voters {
            let (name, answer) = (&voter.name, self.ask(voter.node)?);
            let is_settled = answer.latest.is_none_or(|it| it.phase.is_over());
            ensure!(is_settled, "{name} is restarting");
            ensure!(answer.follows_log, "{name} does not follow the log");
        }
        let mut voters = quorum.voters.iter();
        let leader = voters.find(|voter| voter.leader && quorum.confirmed);
        Ok((leader.context("there is no quorum")?.node, self.members()?))
    }

    /// Restarts the nodes at once, and returns a verdict on each after all have been back for `watch`.
    pub fn restart(
        &mut self,
        batch: &[MemberAnswer],
        watch: Duration,
    ) -> anyhow::Result<Vec<Verdict>> {
        let build = self.binary.as_ref().map(Binary::sign).transpose()?;
        let order = RestartOrder {
            id: rand::random(),
            build,
            within: self.within.into(),
        };
        let deadline = Instant::now() + STOP_MAX;
        let nodes = batch.iter().map(|before| Restarting {
            before,
            gpus_before: None,
            deadline,
            verdict: None,
        });
        let mut nodes = Vec::from_iter(nodes);
        self.follow(&mut nodes, &order)?;
        if !watch.is_zero() && nodes.iter().all(|node| matches!(node.verdict, Some(Ok(_)))) {
            let began = Instant::now();
            while began.elapsed() < watch {
                self.keep_lock()?;
                park_timeout(POLL_EVERY);
            }
            for node in &mut nodes {
                (node.verdict, node.deadline) = (None, Instant::now() + STOP_MAX);
            }
            self.follow(&mut nodes, &order)?;
        }
        Ok(nodes.into_iter().filter_map(|node| node.verdict).collect())
    }

    /// Polls until each node has a verdict.
    fn follow(&mut self, nodes: &mut [Restarting], order: &RestartOrder) -> anyhow::Result<()> {
        let began = Instant::now();
        while nodes.iter().any(|node| node.verdict.is_none()) {
            park_timeout(POLL_EVERY);
            let members = self.members().unwrap_or_default();
            for node in nodes.iter_mut().filter(|node| node.verdict.is_none()) {
                self.keep_lock()?;
                let now = members.iter().find(|it| it.node == node.before.node);
                let looked = self.look(node, now, order);
                let is_late = Instant::now() > node.deadline || began.elapsed() > TRANSFER_MAX;
                node.verdict = match looked {
                    Ok(verdict) => Some(verdict),
                    Err(why) => is_late.then(|| Err(format!("it is not back: {why}"))),
                };
            }
        }
        Ok(())
    }

    /// Returns the verdict, or as an error what is still awaited.
    fn look(
        &self,
        node: &mut Restarting,
        now: Option<&MemberAnswer>,
        order: &RestartOrder,
    ) -> anyhow::Result<Verdict> {
        let id = node.before.node;
        let answer = match node.gpus_before {
            Some(_) => self.ask(id)?,
            None => self.client.post_within(&path(id), order, CALL_MAX)?.answer,
        };
        let version = answer.version;
        let fail = |why: String| Ok(Err(why));
        let Some(report) = answer.latest.filter(|report| report.id == order.id) else {
            return fail(format!(
                "it has crashed or was restarted meanwhile, and runs {version}"
            ));
        };
        if node.gpus_before.is_none() || report.phase == RestartPhase::Preparing {
            // The node starts twice: on trial, and for good.
            node.deadline = Instant::now() + STOP_MAX + 2 * self.within;
        }
        let gpus = *node.gpus_before.get_or_insert(answer.gpus);
        match (report.phase, report.error) {
            (RestartPhase::Preparing, _) => bail!("it still prepares"),
            (RestartPhase::Trying, _) => bail!("its new build is still on trial"),
            (RestartPhase::Probation, _) => bail!("its new build is still on probation"),
            (RestartPhase::Failed, error) => {
                return fail(error.unwrap_or_default() + "; it runs its old build");
            }
            (RestartPhase::Done, Some(error)) => {
                return fail(format!(
                    "it runs {version} only until its next start: {error}"
                ));
            }
            (RestartPhase::Done, None) => {}
        }
        if answer.gpus < gpus {
            return fail(format!("{version} uses {} of its {gpus} GPUs", answer.gpus));
        }
        let now = now.filter(|now| now.state == "up" && now.generation > node.before.generation);
        let now = now.context("the mesh does not list it as up")?;
        let has_new_session = now.session.is_some() && now.session != node.before.session;
        ensure!(
            has_new_session || now.slots == 0 || now.draining,
            "it has opened no session"
        );
        match (&node.before.resting, &now.resting) {
            (None, Some(why)) => fail(format!("it runs {version}, but takes no jobs: {why}")),
            _ => Ok(Ok(version)),
        }
    }
}

impl Drop for Restarter {
    fn drop(&mut self) {
        if let Some((token, _)) = self.lock {
            // A lone voter may still be electing itself. After these tries the lock is left to expire.
            for _ in 0..RELEASE_TRIES {
                let name = LOCK.to_owned();
                match self.order(LockVerb::Release { name, token }) {
                    Ok(_) | Err(CallFailure::Refused(_)) => return,
                    Err(_) => park_timeout(POLL_EVERY),
                }
            }
        }
    }
}

/// Each batch gets a new signature, so this only allows for wrong clocks. Later, nobody can use it for a downgrade.
const SIGNATURE_LIFE: Millis = Millis::from_secs(3_600);
/// The longest transfer of a binary.
const TRANSFER_MAX: Duration = Duration::from_secs(3_600);
/// The first bytes of programs for Linux and macOS, and of scripts.
const PROGRAM_STARTS: [&[u8]; 4] = [b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe", b"#!"];

/// The file of `--binary`, with the authority that signs it.
pub(super) struct Binary {
    pub hash: BlobHash,
    bytes: Vec<u8>,
    authority: ClusterAuthority,
}

impl Binary {
    pub fn read(
        file: &Path,
        credential: &CredentialArgs,
        client: &ApiClient,
    ) -> anyhow::Result<Self> {
        let (mut bytes, name) = (Vec::new(), file.display());
        File::open(file)
            .and_then(|it| it.take(BUILD_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
            .with_context(|| format!("--binary: cannot read {name}"))?;
        ensure!(
            bytes.len() <= BUILD_BYTES_MAX,
            "--binary: {name} is over 1 GiB"
        );
        ensure!(
            PROGRAM_STARTS.iter().any(|start| bytes.starts_with(start)),
            "--binary: {name} is no program; unpack a package first, and give its bin/riftmesh"
        );
        let known = client.get::<CertificateAnswer>("/v1/certificate")?.answer;
        Ok(Self {
            hash: BlobHash::of(&bytes),
            bytes,
            authority: credential.read(known.authority)?,
        })
    }

    pub fn sign(&self) -> anyhow::Result<SignedBuild> {
        let (hash, expires) = (self.hash, wall_clock() + SIGNATURE_LIFE);
        Ok(SignedBuild {
            hash,
            expires,
            signature: self.authority.sign_build(hash, expires)?,
        })
    }

    pub fn upload(&self, client: &ApiClient) -> anyhow::Result<()> {
        let signed = self.sign()?;
        let (hash, expires, signature) = (signed.hash, signed.expires.0, signed.signature);
        let path = format!("/v1/builds?hash={hash}&expires={expires}&signature={signature}");
        client.upload_within::<BlobHash>(&path, &self.bytes, TRANSFER_MAX)?;
        Ok(())
    }
}
