//! Certificates for HTTPS listeners. They name hosts instead of a node, so no node accepts them from a peer.

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose};
use riftmesh_base::Millis;

use crate::authority::crypto;
use crate::secret::pem;
use crate::{ClusterAuthority, CredentialError, KeyRequest, NodeCredential};

impl ClusterAuthority {
    /// Issues a DER certificate for a server with these host names and IP addresses, which must be ASCII. `now` is
    /// wall-clock time.
    pub fn certify_server(
        &self,
        request: &KeyRequest,
        names: &[String],
        lifetime: Millis,
        now: Millis,
    ) -> Result<Vec<u8>, CredentialError> {
        let mut params = CertificateParams::new(names).map_err(crypto)?;
        params
            .distinguished_name
            .push(DnType::CommonName, "riftmesh API");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign_params(params, request.public(), lifetime, now)
    }
}

impl NodeCredential {
    /// Returns the public certificates of the trusted authorities as PEM, for HTTPS clients.
    pub fn authorities_pem(&self) -> String {
        self.roots().map(|root| pem("CERTIFICATE", root)).collect()
    }
}
