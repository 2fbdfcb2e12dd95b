//! Obtains a node's certificate at startup: issues it from the cluster credential, loads it from disk, or requests it
//! with a join token.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ClusterId, NodeId, Role};
use riftmesh_storage::DataDir;
use riftmesh_transport::{ClusterAuthority, CredentialError, JoinToken, NodeCredential, NodeKey};

use super::join_call::ask;
use super::ring::AuthorityRing;
use crate::peers::protocol::{JoinReply, JoinRequest};
use crate::runtime::config::NodeConfig;

/// The file in the data directory that holds the node's key until it is certified.
const KEY_FILE: &str = "node.key";
/// The file in the data directory that holds the node's key and certificate.
pub const CREDENTIAL_FILE: &str = "node.credential";
/// The file in the data directory that holds the id of the token already used, so that it is not mistaken for a new
/// one.
const TOKEN_FILE: &str = "join.token";
/// The file in the data directory that holds the cluster's credential, on a voter that founded or joined without one.
pub const CLUSTER_CREDENTIAL_FILE: &str = "cluster.credential";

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
            check_same_cluster(
                ClusterAuthority::read(&own)?.cluster(),
                config.join.as_ref(),
            )?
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
    let credential = match (saved(&file)?, &config.join) {
        (Saved::Valid(held), Some(token))
            if is_of_another_authority(&held, token) && !is_used(data, token) =>
        {
            match join(config, data, token, &file).await {
                Ok(credential) => credential,
                // The token may predate an authority rotation, so keep the stored certificate.
                Err(error) => {
                    tracing::warn!("the join token is not used: {error:#}");
                    *held
                }
            }
        }
        (Saved::Valid(credential), token) => {
            check_same_cluster(credential.cluster(), token.as_ref())?;
            *credential
        }
        (Saved::Expired, None) => bail!(
            "the certificate of this node has expired; give it a new token with --join (`riftmesh token create` on a voter)"
        ),
        (Saved::None, None) => bail!(
            "this directory holds no certificate: give --join with a token (`riftmesh token create` on a voter), or --credential"
        ),
        (Saved::Expired | Saved::None, Some(token)) => join(config, data, token, &file).await?,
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
    let token = config
        .join
        .as_ref()
        .filter(|token| token.role == Role::Voter);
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
        return Ok(ClusterAuthority::create(
            ClusterId(rand::random()),
            wall_clock(),
        )?);
    };
    let (_, JoinReply::Entrusted { credential }) = spend(config, data, token).await? else {
        bail!("the cluster knows this token as one for workers");
    };
    Ok(ClusterAuthority::from_pem(credential.as_str())?)
}

/// True if the token is for this cluster but pins an authority that the node does not trust, as happens after a
/// rotation.
fn is_of_another_authority(held: &NodeCredential, token: &JoinToken) -> bool {
    let known = held.authorities();
    let mut known = known.iter().map(|authority| BlobHash::of(authority));
    held.cluster() == token.cluster && !known.any(|known| known == token.authority)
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
    let trusted = if file.exists() {
        NodeCredential::authorities_in(&file).context("the certificate of this node")?
    } else {
        Vec::new()
    };
    let used = trusted.first().map(|authority| BlobHash::of(authority));
    let ring = AuthorityRing::open(given, data.path(), used)?;
    let issued = ring
        .present()
        .issue(data.node(), role, CERTIFICATE_LIFETIME, wall_clock())?;
    Ok(Identity {
        credential: issued.trusting(&still_trusted(&ring, trusted))?,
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

/// Returns the authorities trusted in the last run, or none if an operator has since supplied a different authority.
fn still_trusted(ring: &AuthorityRing, trusted: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let issuer = trusted.first().map(|authority| BlobHash::of(authority));
    if issuer == Some(ring.present().fingerprint()) {
        trusted
    } else {
        Vec::new()
    }
}

enum Saved {
    Valid(Box<NodeCredential>),
    Expired,
    None,
}

fn saved(file: &std::path::Path) -> anyhow::Result<Saved> {
    if !file.exists() {
        return Ok(Saved::None);
    }
    match NodeCredential::read(file, wall_clock()) {
        Ok(credential) => Ok(Saved::Valid(Box::new(credential))),
        Err(CredentialError::Expired) => Ok(Saved::Expired),
        Err(error) => Err(error).context("the certificate of this node"),
    }
}

fn check_same_cluster(cluster: ClusterId, token: Option<&JoinToken>) -> anyhow::Result<()> {
    let Some(token) = token else { return Ok(()) };
    ensure!(
        token.cluster == cluster,
        "this directory belongs to cluster {cluster}, and the token to cluster {}; use an empty directory",
        token.cluster
    );
    tracing::info!("this node has its certificate already; the join token is not used");
    Ok(())
}

/// Spends one use of `token`. Returns the node's key, and the reply that admits it.
async fn spend(
    config: &NodeConfig,
    data: &DataDir,
    token: &JoinToken,
) -> anyhow::Result<(NodeKey, JoinReply)> {
    if let Some(own) = data.cluster() {
        ensure!(
            own == token.cluster,
            "this directory belongs to cluster {own}, and the token to cluster {}; use an empty directory",
            token.cluster
        );
    }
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
    let (
        key,
        JoinReply::Certified {
            certificate,
            authority,
        },
    ) = spend(config, data, token).await?
    else {
        bail!("the cluster knows this token as one for voters");
    };
    let credential = accept(&key, &certificate, &authority, token, data.node())?;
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
    if pending.exists() {
        std::fs::remove_file(&pending)
            .with_context(|| format!("cannot remove {}", pending.display()))?;
    }
    Ok(())
}

/// Returns the key to certify: the old certificate's, a pending key, or a new one. A new key is stored before it is
/// used, so that a retry after a crash presents the same key.
fn pending_key(pending: &std::path::Path, file: &std::path::Path) -> anyhow::Result<NodeKey> {
    if file.exists() {
        return NodeKey::read(file).context("the key of this node");
    }
    if pending.exists() {
        return NodeKey::read(pending).context("the key of this node");
    }
    let key = NodeKey::generate()?;
    key.write(pending)?;
    Ok(key)
}

/// Validates the issued certificate. During a rotation its issuer may differ from the token's pinned authority, which
/// has already authenticated the voter.
fn accept(
    key: &NodeKey,
    certificate: &[u8],
    authority: &[u8],
    token: &JoinToken,
    node: NodeId,
) -> anyhow::Result<NodeCredential> {
    let credential = key
        .certified(certificate, authority, wall_clock())
        .context("the issued certificate is not usable")?;
    let facts = credential.facts();
    ensure!(
        facts.name.cluster == token.cluster && facts.name.node == node && facts.role == token.role,
        "the issued certificate is for {} as {}, not for this node",
        facts.name,
        facts.role
    );
    Ok(credential)
}
