//! Obtains the certificate of a node's HTTPS listener from the cluster's authority.

use anyhow::bail;
use riftmesh_base::BlobHash;
use riftmesh_transport::Peer;

use super::keeper::Renewal;
use super::{CertificateKeeper, Issuer};
use crate::peers::client::deadlines;
use crate::peers::protocol::{Request, Response};
use riftmesh_httpd::tls::{ServerCertifier, certify_server};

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

impl CertificateKeeper {
    pub async fn authorities_pem(&self) -> String {
        self.credential.lock().await.authorities_pem()
    }
}

impl ServerCertifier for CertificateKeeper {
    /// `names` count only on a node that holds the authority. Others ask a voter.
    async fn certify(&self, request: Vec<u8>, names: &[String]) -> anyhow::Result<Vec<u8>> {
        let client = match &self.renewal {
            Renewal::Own(ring) => return Ok(certify_server(&ring.present(), &request, names)?),
            Renewal::Voters(client) => client,
        };
        let request = Request::ServerCertificate { request };
        match client.ask_any(request, deadlines::QUERY).await? {
            Response::Renewed { certificate } => Ok(certificate),
            other => bail!("unexpected answer {other:?}"),
        }
    }

    /// Returns a value that changes whenever the node's certificate is renewed or its authorities change.
    async fn version(&self) -> BlobHash {
        let credential = self.credential.lock().await;
        let version = (credential.expires(), credential.authorities());
        BlobHash::of(&riftmesh_base::encode(&version))
    }
}
