//! The certificate of an HTTPS listener. It is replaced while the listener runs; open connections are not affected.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Millis, encode};
use riftmesh_transport::{ClusterAuthority, CredentialError, KeyRequest, NodeKey};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use super::certificate_files::{ChainValidity, ServerChain, read_pem};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARN_EVERY: Millis = Millis::from_secs(3_600);

pub trait ServerCertifier: Send + Sync + 'static {
    /// Returns a value that changes whenever the listener needs a new certificate.
    fn version(&self) -> impl Future<Output = BlobHash> + Send;
    /// Returns a DER certificate for a signing request.
    fn certify(
        &self,
        request: Vec<u8>,
        names: &[String],
    ) -> impl Future<Output = anyhow::Result<Vec<u8>>> + Send;
}

#[derive(Clone)]
struct Loaded {
    /// The hash of whatever the certificate was made from.
    version: BlobHash,
    acceptor: TlsAcceptor,
    /// `None` for a certificate that the listener renews by itself.
    validity: Option<ChainValidity>,
}

/// The next certificate, or `None` if the current one is up to date.
type Reload = anyhow::Result<Option<Loaded>>;

/// A listener's certificate. A task on the current runtime keeps it up to date until the last clone is dropped.
#[derive(Clone)]
pub struct ServerTls(watch::Receiver<Option<Loaded>>);

impl std::fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ServerTls").field(&self.validity()).finish()
    }
}

impl ServerTls {
    /// Serves a PEM certificate chain and its key. When the files change, the last matching pair stays in use.
    pub fn from_files(certificate: &Path, key: &Path) -> anyhow::Result<Self> {
        let (certificate, key) = (certificate.to_owned(), key.to_owned());
        let reload = move |current| load_files(&certificate, &key, current);
        Ok(Self::follow(reload(None)?, move |current| {
            let reload = reload.clone();
            async move { spawn_blocking(move || reload(current)).await? }
        }))
    }

    pub fn from_certifier(certifier: Arc<impl ServerCertifier>, names: Vec<String>) -> Self {
        Self::follow(None, move |current| {
            let (certifier, names) = (Arc::clone(&certifier), names.clone());
            async move {
                let version = certifier.version().await;
                if current == Some(version) {
                    return Ok(None);
                }
                let key = NodeKey::generate()?;
                let certificate = certifier.certify(key.request()?, &names).await?;
                load(version, vec![certificate.into()], key.to_der(), None)
            }
        })
    }

    /// Returns the validity of the certificate in use, if it comes from files.
    pub fn validity(&self) -> Option<ChainValidity> {
        self.0.borrow().as_ref()?.validity
    }

    /// Returns the acceptor for a new connection, once there is a certificate.
    pub(super) async fn acceptor(mut self) -> Option<TlsAcceptor> {
        let loaded = self.0.wait_for(Option::is_some).await.ok()?;
        loaded.as_ref().map(|loaded| loaded.acceptor.clone())
    }

    fn follow<F: Future<Output = Reload> + Send>(
        first: Option<Loaded>,
        reload: impl Fn(Option<BlobHash>) -> F + Send + 'static,
    ) -> Self {
        let (sender, receiver) = watch::channel(first);
        tokio::spawn(async move {
            let (mut was_failing, mut warned) = (false, None);
            while !sender.is_closed() {
                let reloading = reload(sender.borrow().as_ref().map(|loaded| loaded.version));
                let outcome = reloading.await;
                match &outcome {
                    Ok(Some(loaded)) => {
                        tracing::info!("the HTTPS listener has a new certificate");
                        sender.send_replace(Some(loaded.clone()));
                    }
                    Err(error) if !was_failing => {
                        tracing::warn!("no new HTTPS certificate; retrying: {error:#}")
                    }
                    Ok(None) | Err(_) => {}
                }
                was_failing = outcome.is_err();
                if let Some(loaded) = &*sender.borrow() {
                    warn_of_expiry(loaded, &mut warned);
                }
                sleep(CHECK_INTERVAL).await;
            }
        });
        Self(receiver)
    }
}

fn load_files(certificate: &Path, key: &Path, current: Option<BlobHash>) -> Reload {
    let (chain_pem, key_pem) = (read_pem(certificate)?, read_pem(key)?);
    let version = BlobHash::of(&encode(&(&chain_pem, &key_pem)));
    if current == Some(version) {
        return Ok(None);
    }
    let files = ServerChain::parse((certificate, &chain_pem), (key, &key_pem))?;
    load(version, files.chain, files.key, Some(files.validity))
}

/// Logs a warning if the certificate is of no use now or soon. `warned` is its version and the time of the last one.
fn warn_of_expiry(loaded: &Loaded, warned: &mut Option<(BlobHash, Millis)>) {
    let now = wall_clock();
    let is_known = |(version, at)| version == loaded.version && now.since(at) < WARN_EVERY;
    let warning = loaded.validity.and_then(|validity| validity.warning(now));
    if let Some(warning) = warning.filter(|_| !warned.is_some_and(is_known)) {
        tracing::warn!(
            "the certificate of --api-cert {warning}; replace its files, which needs no restart"
        );
        *warned = Some((loaded.version, now));
    }
}

fn load(
    version: BlobHash,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    validity: Option<ChainValidity>,
) -> Reload {
    let provider = riftmesh_transport::crypto_provider();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    let acceptor = Arc::new(config).into();
    Ok(Some(Loaded {
        version,
        acceptor,
        validity,
    }))
}

/// Returns the names of a listener on this machine: the host name, loopback, and `listen` or, for a wildcard, the
/// address of every interface.
pub fn local_names(listen: IpAddr) -> Vec<String> {
    let mut addresses = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    if listen.is_unspecified() {
        addresses.extend(interface_addresses());
    } else {
        addresses.push(listen);
    }
    let mut names: Vec<_> = addresses.iter().map(IpAddr::to_string).collect();
    names.push("localhost".to_owned());
    let host = sysinfo::System::host_name().ok();
    names.extend(host.and_then(|host| parse_server_name(&host).ok()));
    names.sort();
    names.dedup();
    names
}

fn interface_addresses() -> impl Iterator<Item = IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs()
        .inspect_err(|error| tracing::warn!(%error, "cannot list this machine's addresses"));
    interfaces.into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
    })
}

pub fn parse_server_name(text: &str) -> Result<String, &'static str> {
    match ServerName::try_from(text) {
        Ok(_) => Ok(text.trim_end_matches('.').to_owned()),
        Err(_) => Err("expected a host name or an IP address, without a port"),
    }
}

pub fn certify_server(
    authority: &ClusterAuthority,
    request: &[u8],
    names: &[String],
) -> Result<Vec<u8>, CredentialError> {
    let request = KeyRequest::read(request)?;
    authority.certify_server(&request, names, CERTIFICATE_LIFETIME, wall_clock())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    use axum::Router;
    use riftmesh_api::client::{ApiClient, CallFailure, TrustRoots};
    use riftmesh_base::ClusterId;
    use tokio::net::TcpListener;

    use crate::connections::serve_tls;

    /// Writes a certificate of a new authority. Returns its key, and the roots that trust it.
    fn write_certificate(path: &Path) -> (NodeKey, TrustRoots) {
        let write = |path: &Path, der: &[u8]| {
            let base64 = data_encoding::BASE64_MIME.encode(der);
            let pem =
                format!("-----BEGIN CERTIFICATE-----\r\n{base64}-----END CERTIFICATE-----\r\n");
            std::fs::write(path, format!("\u{feff}{pem}")).unwrap();
        };
        let authority = ClusterAuthority::create(ClusterId([1; 16]), wall_clock()).unwrap();
        let key = NodeKey::generate().unwrap();
        let names = local_names(Ipv4Addr::LOCALHOST.into());
        let certificate = certify_server(&authority, &key.request().unwrap(), &names).unwrap();
        let as_node = riftmesh_transport::CertificateFacts::read(&certificate);
        assert!(as_node.is_err(), "it must not pass for a node's");
        write(path, &certificate);
        write(&path.with_extension("ca"), authority.certificate());
        (key, TrustRoots::read(&path.with_extension("ca")).unwrap())
    }

    #[tokio::test]
    async fn changed_files_are_used_once_they_match() {
        let folder = tempfile::tempdir().unwrap();
        let [chain_file, key_file] = ["chain", "key"].map(|name| folder.path().join(name));
        let (key, old) = write_certificate(&chain_file);
        key.write(&key_file).unwrap();
        let mut tls = ServerTls::from_files(&chain_file, &key_file).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = ApiClient::new(&[format!("https://{}", listener.local_addr().unwrap())]);
        let router = Router::new().fallback(|| async { "hi" });
        tokio::spawn(serve_tls(listener, router, 8, tls.clone()));
        let get = async |roots: &TrustRoots| {
            let client = client.clone().with_roots(roots);
            spawn_blocking(move || client.download("/", 9))
                .await
                .unwrap()
        };

        let (key, new) = write_certificate(&chain_file);
        assert!(ServerTls::from_files(&chain_file, &key_file).is_err());
        sleep(CHECK_INTERVAL).await;
        assert_eq!(get(&old).await.unwrap(), b"hi");

        key.write(&key_file).unwrap();
        let changed = tokio::time::timeout(60 * CHECK_INTERVAL, tls.0.changed());
        changed.await.unwrap().unwrap();
        assert_eq!(get(&new).await.unwrap(), b"hi");
        let untrusted = get(&old).await.unwrap_err();
        assert_matches!(&untrusted, CallFailure::Unavailable(why) if why.contains("--ca"),
            "{untrusted}");
    }
}
