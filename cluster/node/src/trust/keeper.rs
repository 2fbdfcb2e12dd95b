//! Renews the node's certificate at half of its lifetime or on an operator's request, and obtains that of its HTTPS
//! listener.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::bail;
use riftmesh_api::answers::{CertificateAnswer, Envelope, ReadMode};
use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Millis};
use riftmesh_httpd::answer::{AnswerError, to_json};
use riftmesh_httpd::certificate_files::ChainValidity;
use riftmesh_httpd::tls::{ServerCertifier, ServerTls, certify_server};
use riftmesh_statemachine::rotation::RotationPhase;
use riftmesh_transport::{NodeCredential, Peer, QuicLink, RejectedPeers};
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;

use super::Issuer;
use super::join::Identity;
use super::ring::AuthorityRing;
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::{Request, Response};

const AUTHORITY_WARNING: Millis = Millis::from_secs(180 * 24 * 3_600);
/// The interval for rereading the wall clock, which may jump.
const CLOCK_EVERY: Duration = Duration::from_secs(60);
const RETRY_MAX: Duration = Duration::from_secs(3_600);
const RETRY_MIN: Duration = Duration::from_secs(10);
/// The timeout for a renewal, which leaves time to answer an operator within two seconds.
const RENEWAL_MAX: Duration = Duration::from_millis(1_500);
const WARN_EVERY: Millis = Millis::from_secs(24 * 3_600);

/// Expiry times, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiries {
    pub certificate: Millis,
    pub authority: Millis,
}

impl Expiries {
    pub(super) fn of(credential: &NodeCredential) -> Self {
        let certificate = credential.expires();
        let authority = credential.authority_expires().inspect_err(
            |error| tracing::error!(%error, "cannot read the certificate authority's expiry"),
        );
        Self {
            certificate,
            // If the authority's expiry cannot be read, assume that it expires with the certificate.
            authority: authority.unwrap_or(certificate),
        }
    }

    pub fn authority_warning(&self, now: Millis) -> Option<String> {
        let left = self.authority.since(now);
        (left < AUTHORITY_WARNING).then(|| {
            format!("the cluster's authority expires in {left}, and every certificate with it: `riftmesh cert rotate-ca` replaces it")
        })
    }
}

pub struct CertificateKeeper {
    name: String,
    pub(super) link: Arc<QuicLink>,
    pub(super) file: PathBuf,
    /// The certificate authority, if this node has the credential. Otherwise `voters` renew its certificate.
    pub ring: Option<AuthorityRing>,
    voters: NodeClient,
    /// A voter's client for rotation commands. Set after construction, because the client depends on this keeper.
    pub orders: OnceLock<NodeClient>,
    /// The current credential. The lock also serializes renewals.
    pub(super) credential: Mutex<NodeCredential>,
    pub(super) expires: watch::Sender<Expiries>,
    /// The last rotation phase that this node reported as completed.
    pub(super) reported: Mutex<Option<(BlobHash, RotationPhase)>>,
    /// Held while an operator's request starts a rotation.
    pub(super) beginning: Mutex<()>,
    pub refusals: Arc<RejectedPeers>,
    /// The certificate from `--api-cert`, which only the operator can renew.
    pub api: OnceLock<ServerTls>,
    wall: Box<dyn Fn() -> Millis + Send + Sync>,
}

impl CertificateKeeper {
    pub fn new(name: String, identity: Identity, link: Arc<QuicLink>, voters: NodeClient) -> Self {
        Self {
            name,
            link,
            file: identity.file,
            ring: identity.authority,
            voters,
            orders: OnceLock::new(),
            reported: Mutex::default(),
            beginning: Mutex::default(),
            expires: watch::Sender::new(Expiries::of(&identity.credential)),
            credential: Mutex::new(identity.credential),
            refusals: Arc::default(),
            api: OnceLock::new(),
            wall: Box::new(wall_clock),
        }
    }

    pub fn api_certificate(&self) -> Option<ChainValidity> {
        self.api.get()?.validity()
    }

    pub async fn authorities(&self) -> Vec<Vec<u8>> {
        self.credential.lock().await.authorities()
    }

    pub fn expires(&self) -> watch::Receiver<Expiries> {
        self.expires.subscribe()
    }

    pub async fn run(self: Arc<Self>) {
        if let Err(error) = self.accept_all_join_tokens().await {
            tracing::error!(%error, "cannot accept join tokens that pin another authority");
        }
        let mut warned = None;
        loop {
            self.warn(&mut warned);
            let (begins, due) = {
                let held = self.credential.lock().await;
                (held.facts().begins, held.renewal())
            };
            let now = (self.wall)();
            let wait = due.since(now).duration();
            // Renew at once if the certificate is not valid yet: its issuer's clock was ahead, and peers reject it.
            if wait > Duration::ZERO && begins <= now {
                // Sleep in short steps, because the wall clock may jump.
                sleep(wait.min(CLOCK_EVERY)).await;
                continue;
            }
            if let Err(error) = self.renew().await {
                let left = self.expires.borrow().certificate.since((self.wall)());
                tracing::error!(%error, %left, "the certificate could not be renewed; it expires in");
                let pause = (left.duration() / 16).clamp(RETRY_MIN, RETRY_MAX);
                sleep(pause).await;
            }
        }
    }

    fn warn(&self, last_warned: &mut Option<Millis>) {
        let now = (self.wall)();
        if last_warned.is_some_and(|last_warned| now.since(last_warned) < WARN_EVERY) {
            return;
        }
        let warning = self.expires.borrow().authority_warning(now);
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
            *last_warned = Some(now);
        }
    }

    pub(crate) async fn renew(&self) -> anyhow::Result<()> {
        let mut credential = self.credential.lock().await;
        let now = (self.wall)();
        let renewed = match &self.ring {
            Some(ring) => {
                let (node, role) = (credential.node(), credential.facts().role);
                let authority = ring.present();
                let issued = authority.issue(node, role, CERTIFICATE_LIFETIME, now)?;
                issued.trusting(&credential.authorities())?
            }
            None => {
                let request = credential.renewal_request()?;
                let certificate = self.ask(Request::Renew { request }, RENEWAL_MAX).await?;
                credential.renewed(&certificate, now)?
            }
        };
        let lasts = renewed.expires().since((self.wall)());
        self.install(&mut credential, renewed)?;
        tracing::info!(%lasts, "the certificate was renewed");
        Ok(())
    }

    /// Asks the voters for a certificate.
    async fn ask(&self, request: Request, within: Duration) -> anyhow::Result<Vec<u8>> {
        match self.voters.ask_any(request, within).await? {
            Response::Renewed { certificate } => Ok(certificate),
            other => bail!("unexpected answer {other:?}"),
        }
    }

    /// Returns the number of rejected connections and requests since startup, by reason.
    pub fn refused(&self) -> BTreeMap<String, u64> {
        let (mut all, of_link) = (BTreeMap::new(), self.link.refusals());
        for (word, count) in of_link.into_iter().chain(self.refusals.counts()) {
            *all.entry(word.to_owned()).or_default() += count;
        }
        all
    }

    /// Returns the envelope of the node's certificates, as JSON text.
    pub(crate) async fn answer(&self) -> Result<String, AnswerError> {
        let credential = self.credential.lock().await;
        let (facts, now) = (*credential.facts(), (self.wall)());
        let answer = CertificateAnswer {
            cluster: facts.name.cluster,
            role: facts.role,
            authority: credential.authority(),
            trusted: fingerprints(&credential),
            key: facts.key,
            issued: facts.begins,
            renews: credential.renewal(),
            expires: facts.expires,
            expires_in_ms: facts.expires.since(now).0,
            authority_expires: Some(self.expires.borrow().authority),
            holds_authority: self.ring.is_some(),
            refused: self.refused(),
            api_expires: self.api_certificate().map(|validity| validity.expires),
        };
        let (node, mode) = (facts.name.node, ReadMode::Stale);
        to_json(&Envelope::without_state(node, &self.name, mode, answer))
    }
}

/// Returns the fingerprints of the authorities that a credential trusts.
pub(super) fn fingerprints(credential: &NodeCredential) -> Vec<BlobHash> {
    let authorities = credential.authorities();
    authorities.iter().map(|one| BlobHash::of(one)).collect()
}

impl Issuer {
    /// Certifies a worker's listener for the address from which it connects. If the worker could choose its names, it
    /// could pose as a voter and collect keys.
    pub fn server_certificate(&self, from: Peer, request: &[u8]) -> Response {
        let names = [from.address.ip().to_string()];
        match certify_server(&self.ring.present(), request, &names) {
            Ok(certificate) => Response::Renewed { certificate },
            Err(error) => Response::invalid(error),
        }
    }
}

impl ServerCertifier for CertificateKeeper {
    /// `names` count only on a node that holds the authority. Others ask a voter.
    async fn certify(&self, request: Vec<u8>, names: &[String]) -> anyhow::Result<Vec<u8>> {
        if let Some(ring) = &self.ring {
            return Ok(certify_server(&ring.present(), &request, names)?);
        }
        let request = Request::ServerCertificate { request };
        self.ask(request, deadlines::QUERY).await
    }

    /// Returns a value that changes whenever the node's certificate is renewed or its authorities change.
    async fn version(&self) -> BlobHash {
        let credential = self.credential.lock().await;
        let version = (credential.expires(), credential.authorities());
        BlobHash::of(&riftmesh_base::encode(&version))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Mutex as StdMutex;

    use riftmesh_base::{ClusterId, NodeId, Role};
    use riftmesh_transport::link::{Link, Target};
    use riftmesh_transport::{ClusterAuthority, QuicSettings};
    use tokio::time::Instant;

    use super::*;
    use crate::peers::client::VoterDirectory;

    const NODE: NodeId = NodeId(7);

    /// An empty voter directory that records the time of each lookup.
    #[derive(Clone, Default)]
    struct NoVoters(Arc<StdMutex<Vec<Instant>>>);

    impl VoterDirectory for NoVoters {
        fn voters(&self) -> Vec<Target> {
            self.0.lock().unwrap().push(Instant::now());
            Vec::new()
        }
    }

    struct World {
        folder: tempfile::TempDir,
        keeper: Arc<CertificateKeeper>,
        asked: NoVoters,
        began: Instant,
        /// The wall-clock time at `began`.
        wall: Millis,
    }

    impl World {
        /// Creates a node that holds the authority if `own` is true. The wall clock follows tokio's clock.
        fn new(own: bool) -> Self {
            let folder = tempfile::tempdir().unwrap();
            let (began, wall) = (Instant::now(), wall_clock());
            let authority = ClusterAuthority::create(ClusterId([1; 16]), wall).unwrap();
            let credential = authority.issue(NODE, Role::Worker, CERTIFICATE_LIFETIME, wall);
            let credential = credential.unwrap();
            let listen: SocketAddr = (Ipv4Addr::LOCALHOST, 0).into();
            let link = QuicLink::bind(listen, &credential, QuicSettings::default()).unwrap();
            let ring = AuthorityRing::open(authority, folder.path(), None).unwrap();
            let identity = Identity {
                credential,
                authority: own.then_some(ring),
                file: folder.path().join("node.credential"),
            };
            let asked = NoVoters::default();
            let client = NodeClient::new(link.clone(), Arc::new(asked.clone()), None, 1);
            let clock = Box::new(move || wall + Millis::from(began.elapsed()));
            let name = "n".to_owned();
            let mut keeper = CertificateKeeper::new(name, identity, link, client);
            keeper.wall = clock;
            Self {
                folder,
                keeper: Arc::new(keeper),
                asked,
                began,
                wall,
            }
        }

        async fn due(&self) -> Millis {
            let credential = self.keeper.credential.lock().await;
            credential.renewal().since(self.wall)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn certificate_is_renewed_at_half_of_its_lifetime() {
        let world = World::new(true);
        let mut expires = world.keeper.expires();
        tokio::spawn(Arc::clone(&world.keeper).run());
        for _ in 0..3 {
            let (due, before) = (world.due().await, expires.borrow().certificate);
            expires.changed().await.unwrap();
            let now = Millis::from(world.began.elapsed());
            assert!(now >= due, "{now} is before {due}");
            assert!(now < due + Millis(2_000), "{now} is long after {due}");
            let gained = expires.borrow().certificate.since(before);
            assert!(
                Millis(3 * gained.0) > CERTIFICATE_LIFETIME,
                "only {gained} more"
            );
            let file = world.folder.path().join("node.credential");
            let kept = NodeCredential::read(&file, world.wall + now).unwrap();
            assert_eq!(Expiries::of(&kept), *expires.borrow());
        }
        world.keeper.link.close().await;
    }

    #[tokio::test(start_paused = true)]
    async fn expiring_authority_causes_a_warning() {
        let world = World::new(true);
        let expiries = *world.keeper.expires().borrow();
        let years = expiries.authority.since(world.wall).0 / (365 * 24 * 3_600_000);
        assert!((9..=10).contains(&years), "{years} years");
        let begin = expiries.authority - AUTHORITY_WARNING;
        assert_eq!(expiries.authority_warning(begin), None);
        let warning = expiries.authority_warning(begin + Millis(1_001)).unwrap();
        assert!(warning.contains("rotate-ca"), "{warning}");
        assert!(expiries.authority_warning(expiries.authority).is_some());
        world.keeper.link.close().await;
    }

    /// Retries become more frequent as the expiry approaches.
    #[tokio::test(start_paused = true)]
    async fn a_renewal_that_fails_is_tried_again() {
        let world = World::new(false);
        let due = world.due().await;
        let running = tokio::spawn(Arc::clone(&world.keeper).run());
        tokio::time::sleep((CERTIFICATE_LIFETIME + Millis::from_secs(60)).duration()).await;
        running.abort();
        let asked = world.asked.0.lock().unwrap();
        let asked = Vec::from_iter(asked.iter().map(|at| Millis::from(*at - world.began)));
        assert!(asked[0] >= due && asked[0] < due + Millis::from_secs(2));
        let hour = Millis::from(RETRY_MAX);
        let early = asked.iter().filter(|at| **at < due + Millis(5 * hour.0));
        let late = asked
            .iter()
            .filter(|at| **at + hour >= CERTIFICATE_LIFETIME);
        let (early, late) = (early.count() / 5, late.count());
        assert!(
            late > early,
            "{late} in the last hour, {early} in an early one"
        );
        let last = asked.last().unwrap();
        assert!(
            *last + Millis::from_secs(20) >= CERTIFICATE_LIFETIME,
            "it gave up at {last}"
        );
    }
}
