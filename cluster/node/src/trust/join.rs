//! Obtains a node's certificate at startup: issues it from the cluster credential, loads it from disk, or requests it
//! with a join token.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ClusterId, Role};
use riftmesh_storage::DataDir;
use riftmesh_transport::{
    CallError, ClusterAuthority, CredentialError, JoinToken, NodeCredential, NodeKey, request_join,
};
use riftmesh_userio::path::if_present;
use tokio::time::{Instant, sleep};

use super::keeper::fingerprints;
use super::ring::AuthorityRing;
use crate::peers::protocol::{JoinReply, JoinRequest};
use crate::runtime::config::NodeConfig;
use crate::runtime::config::hosts::{HostList, SHORT_TTL};

/// The file in the data directory that holds the node's key until it is certified.
const KEY_FILE: &str = "node.key";
/// The file in the data directory that holds the node's key and certificate.
pub const CREDENTIAL_FILE: &str = "node.credential";
/// The file in the data directory that holds the id of the token already used, so that it is not mistaken for a new
/// one.
const TOKEN_FILE: &str = "join.token";
/// The file in the data directory that holds the cluster's credential, on a voter that founded or joined without one.
pub const CLUSTER_CREDENTIAL_FILE: &str = "cluster.credential";

/// The head start of each seed over the next. A token may list addresses that this machine cannot reach.
const HEAD_START: Duration = Duration::from_millis(500);
const ASK_MAX: Duration = Duration::from_secs(12);
/// The total timeout for joining. The node then exits, and its supervisor restarts it.
const JOIN_MAX: Duration = Duration::from_secs(60);
const ROUND: Duration = Duration::from_secs(1);

pub struct Identity {
    pub credential: NodeCredential,
    /// The cluster's authority, on nodes that were given it.
    pub authority: Option<AuthorityRing>,
    pub file: PathBuf,
}

/// Loads or obtains the node's certificate, and records the cluster id in its data directory.
pub async fn obtain(config: &NodeConfig, data: &mut DataDir) -> anyhow::Result<Identity> {
    let file = data.path().join(CREDENTIAL_FILE);
    if let Some(path) = &config.credential {
        return certify_itself(config.role, data, path, file);
    }
    let own = data.path().join(CLUSTER_CREDENTIAL_FILE);
    if config.role == Role::Voter {
        if own.exists() {
            let cluster = ClusterAuthority::read(&own)?.cluster();
            check_same_cluster(cluster, config.join.as_ref())?
        } else {
            first_credential(config, data).await?.write(&own)?
        }
        remove_pending_key(data)?;
        let identity = certify_itself(Role::Voter, data, &own, file)?;
        if let Some(token) = &config.join
            && wall_clock() < token.expires
            && is_of_another_authority(&identity.credential, token)
            && ClusterAuthority::read(&own)?.fingerprint() != token.authority
        {
            tracing::warn!(
                "the join token is not used, because a voter joins only once; if it has missed `cert rotate-ca`, copy \
                 authority.credential from another voter's data directory over {}, and start it again",
                own.display()
            );
        }
        return Ok(identity);
    }
    ensure!(
        !own.exists(),
        "this directory is a voter's: start it as before, or with --role voter"
    );
    let saved = file
        .exists()
        .then(|| NodeCredential::read(&file, wall_clock()));
    let credential = match (saved, &config.join) {
        (Some(Ok(held)), Some(token))
            if is_of_another_authority(&held, token) && !is_used(data, token) =>
        {
            let joined = join(config, data, token, &file).await;
            // The token may predate an authority rotation, so keep the stored certificate.
            joined.unwrap_or_else(|error| {
                tracing::warn!("the join token is not used: {error:#}");
                held
            })
        }
        (Some(Ok(credential)), token) => {
            check_same_cluster(credential.cluster(), token.as_ref())?;
            credential
        }
        (Some(Err(CredentialError::Expired)), None) => bail!(
            "the certificate of this node has expired; give it a new token with --join (`riftmesh token create` on a voter)"
        ),
        (None, None) => bail!(
            "this directory holds no certificate: give --join with a token (`riftmesh token create` on a voter), or --credential"
        ),
        (Some(Err(CredentialError::Expired)) | None, Some(token)) => {
            join(config, data, token, &file).await?
        }
        (Some(Err(error)), _) => return Err(error).context("the certificate of this node"),
    };
    ensure!(
        credential.node() == data.node(),
        "{} is the certificate of {}, and this directory is node {}; a directory cannot be copied",
        file.display(),
        credential.node(),
        data.node()
    );
    data.join_cluster(credential.cluster())?;
    Ok(Identity {
        credential,
        authority: None,
        file,
    })
}

/// Makes the credential of a new cluster, or gets it for a voter's token.
async fn first_credential(config: &NodeConfig, data: &DataDir) -> anyhow::Result<ClusterAuthority> {
    let token = config.join.as_ref().filter(|it| it.role == Role::Voter);
    ensure!(
        token.is_some() || config.found.is_some(),
        "a voter needs the cluster's credential: give --join with a token from `riftmesh token create --role voter`, or \
         --credential with the file"
    );
    if let Some(cluster) = data.cluster() {
        bail!(
            "this directory is a node of cluster {cluster} already; start it as before, or use an empty directory. \
             After a restore, copy the cluster's credential into it as {CLUSTER_CREDENTIAL_FILE}"
        );
    }
    let Some(token) = token else {
        let cluster = ClusterId(rand::random());
        return Ok(ClusterAuthority::create(cluster, wall_clock())?);
    };
    let (_, JoinReply::Entrusted { credential }) = spend(config, data, token).await? else {
        bail!("the cluster knows this token as one for workers");
    };
    Ok(ClusterAuthority::from_pem(credential.as_str())?)
}

/// True if the token is for this cluster but pins an authority that the node does not trust, as happens after a
/// rotation.
fn is_of_another_authority(held: &NodeCredential, token: &JoinToken) -> bool {
    held.cluster() == token.cluster && !fingerprints(held).contains(&token.authority)
}

fn is_used(data: &DataDir, token: &JoinToken) -> bool {
    let used = std::fs::read_to_string(data.path().join(TOKEN_FILE)).ok();
    used == Some(token.id.to_string())
}

/// Issues the node's certificate from the cluster credential, keeping the authorities trusted in its last run.
fn certify_itself(
    role: Role,
    data: &mut DataDir,
    path: &Path,
    file: PathBuf,
) -> anyhow::Result<Identity> {
    let given = ClusterAuthority::read(path).context("the cluster's credential (--credential)")?;
    data.join_cluster(given.cluster())?;
    let mut trusted = if file.exists() {
        NodeCredential::authorities_in(&file).context("the certificate of this node")?
    } else {
        Vec::new()
    };
    let used = trusted.first().map(|authority| BlobHash::of(authority));
    let ring = AuthorityRing::open(given, data.path(), used)?;
    let present = ring.present();
    if used != Some(present.fingerprint()) {
        // An operator has since supplied a different authority.
        trusted.clear();
    }
    let issued = present.issue(data.node(), role, CERTIFICATE_LIFETIME, wall_clock())?;
    Ok(Identity {
        credential: issued.trusting(&trusted)?,
        authority: Some(ring),
        file,
    })
}

/// Returns the credential of a stopped node, for its supervisor. With the cluster credential, issues a new certificate.
pub fn present(data: &mut DataDir, credential: Option<&Path>) -> anyhow::Result<NodeCredential> {
    let file = data.path().join(CREDENTIAL_FILE);
    let own = Some(data.path().join(CLUSTER_CREDENTIAL_FILE)).filter(|own| own.exists());
    match credential.or(own.as_deref()) {
        Some(path) => Ok(certify_itself(Role::Worker, data, path, file)?.credential),
        None => NodeCredential::read(&file, wall_clock()).context("the certificate of the node"),
    }
}

fn check_same_cluster(cluster: ClusterId, token: Option<&JoinToken>) -> anyhow::Result<()> {
    if let Some(token) = token {
        ensure_for(cluster, token)?;
        tracing::info!("this node has its certificate already; the join token is not used");
    }
    Ok(())
}

fn ensure_for(own: ClusterId, JoinToken { cluster, .. }: &JoinToken) -> anyhow::Result<()> {
    ensure!(
        own == *cluster,
        "this directory belongs to cluster {own}, and the token to cluster {cluster}; use an empty directory"
    );
    Ok(())
}

/// Spends one use of `token`. Returns the node's key, and the reply that admits it.
async fn spend(
    config: &NodeConfig,
    data: &DataDir,
    token: &JoinToken,
) -> anyhow::Result<(NodeKey, JoinReply)> {
    ensure_for(data.cluster().unwrap_or(token.cluster), token)?;
    ensure!(
        wall_clock() < token.expires,
        "the join token has expired; `riftmesh token create` on a voter makes a new one (or this machine's clock is wrong)"
    );
    let pending = data.path().join(KEY_FILE);
    let key = pending_key(&pending, &data.path().join(CREDENTIAL_FILE))?;
    let request = JoinRequest {
        cluster: token.cluster,
        token: token.id,
        secret: token.secret.clone(),
        node: data.node(),
        request: key.request()?,
    };
    tracing::info!(node = %data.node(), cluster = %token.cluster, token = %token.id, "asking to join the cluster");
    Ok((key, ask(&config.seeds, token, &request).await?))
}

/// Has the node's key certified with `token`, and stores the credential.
async fn join(
    config: &NodeConfig,
    data: &DataDir,
    token: &JoinToken,
    file: &Path,
) -> anyhow::Result<NodeCredential> {
    let (key, reply) = spend(config, data, token).await?;
    let JoinReply::Certified {
        certificate,
        authority,
    } = reply
    else {
        bail!("the cluster knows this token as one for voters");
    };
    // During a rotation the issuer may differ from the token's pinned authority, which has authenticated the voter.
    let credential = key.certified(&certificate, &authority, wall_clock());
    let credential = credential.context("the issued certificate is not usable")?;
    let (name, role) = (credential.facts().name, credential.facts().role);
    ensure!(
        name.cluster == token.cluster && name.node == data.node() && role == token.role,
        "the issued certificate is for {name} as {role}, not for this node"
    );
    credential.write(file)?;
    let used = data.path().join(TOKEN_FILE);
    std::fs::write(&used, token.id.to_string())
        .with_context(|| format!("cannot write {}", used.display()))?;
    remove_pending_key(data)?;
    let lasts = credential.expires().since(wall_clock());
    tracing::info!(node = %data.node(), %lasts, "joined the cluster");
    Ok(credential)
}

fn remove_pending_key(data: &DataDir) -> anyhow::Result<()> {
    let pending = data.path().join(KEY_FILE);
    let removed = if_present(std::fs::remove_file(&pending));
    removed.with_context(|| format!("cannot remove {}", pending.display()))?;
    Ok(())
}

/// Returns the key to certify: the old certificate's, a pending key, or a new one. A new key is stored before it is
/// used, so that a retry after a crash presents the same key.
fn pending_key(pending: &Path, file: &Path) -> anyhow::Result<NodeKey> {
    if let Some(stored) = [file, pending].into_iter().find(|path| path.exists()) {
        return NodeKey::read(stored).context("the key of this node");
    }
    let key = NodeKey::generate()?;
    key.write(pending)?;
    Ok(key)
}

/// Sends a join request to the seeds until one of them decides.
pub async fn ask(
    seeds: &HostList,
    token: &JoinToken,
    request: &JoinRequest,
) -> anyhow::Result<JoinReply> {
    let end = Instant::now() + JOIN_MAX;
    let (bytes, cluster) = (Bytes::from(request.to_bytes()), token.cluster);
    let mut logged = String::new();
    loop {
        let addresses = seeds.fresh(SHORT_TTL).await;
        let missing = seeds.missing().into_iter();
        let mut reasons: Vec<_> = missing.map(|reason| format!("  {reason}")).collect();
        let (is_complete, mut untrusted) = (reasons.is_empty(), 0);
        let calls = addresses.iter().zip(0..).map(|(seed, place)| {
            let call = request_join(*seed, cluster, token.authority, bytes.clone(), ASK_MAX);
            async move {
                sleep(HEAD_START * place).await;
                (seed, call.await)
            }
        });
        let mut calls: FuturesUnordered<_> = calls.collect();
        while let Some((seed, answer)) = calls.next().await {
            untrusted += usize::from(matches!(answer, Err(CallError::Untrusted { .. })));
            match reply_in(*seed, answer) {
                JoinReply::Rejected { reason } => {
                    bail!("{seed} refuses to admit this node: {reason}")
                }
                JoinReply::RetryLater { reason } => reasons.push(format!("  {reason}")),
                admitted => return Ok(admitted),
            }
        }
        let reasons = reasons.join("\n");
        if is_complete && untrusted == addresses.len() {
            bail!("no seed belongs to the token's cluster {cluster}:\n{reasons}");
        }
        if Instant::now() + ROUND >= end {
            bail!("no voter admitted this node within {JOIN_MAX:?}:\n{reasons}");
        }
        if logged != reasons {
            tracing::warn!("not admitted yet:\n{reasons}");
            logged = reasons;
        }
        sleep(ROUND).await;
    }
}

/// A call that has failed counts as a reply that asks for a retry.
fn reply_in(seed: SocketAddr, answer: Result<Bytes, CallError>) -> JoinReply {
    let port = seed.port();
    let check =
        format!("check that a voter runs there, and that no firewall blocks UDP port {port}");
    let reason = match answer.map(|bytes| riftmesh_base::decode(&bytes)) {
        Ok(Ok(reply)) => return reply,
        Ok(Err(error)) => format!("a malformed answer: {error}"),
        // A join request is idempotent, so it is repeated even if it has arrived.
        Err(CallError::Unknown(_)) => format!("{seed} does not answer; {check}"),
        Err(error @ CallError::Unreachable { .. }) => format!("{error}; {check}"),
        Err(error) => error.to_string(),
    };
    JoinReply::RetryLater { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_seed_points_to_the_firewall() {
        let silence = Err(CallError::Unknown("no answer".to_owned()));
        let reply = reply_in(([127, 0, 0, 1], 7_701).into(), silence);
        assert!(
            matches!(reply, JoinReply::RetryLater { reason } if reason.ends_with("UDP port 7701"))
        );
    }
}
