//! Node certificates: joining, issuing, renewal, revocation, authority rotation and authorization by role or key.

mod issuer;
mod join;
mod keeper;
pub(crate) mod keys;
mod node_rights;
mod permits;
pub(crate) mod rights;
mod ring;
mod rotation;

pub(crate) use issuer::Issuer;
pub use join::CREDENTIAL_FILE;
pub(crate) use join::{obtain, present};
pub(crate) use keeper::{CertificateKeeper, Expiries};
pub(crate) use keys::keys_response;
pub(crate) use node_rights::{RightsSource, blob_right};
pub(crate) use permits::permit;
pub(crate) use rights::{is_order, permit_key, permit_token_worker};
pub(crate) use ring::AuthorityRing;
pub use rotation::authority_state;
pub(crate) use rotation::{
    poll_authorities, poll_revocations, watch_authorities, watch_revocations,
};

/// The files of a data directory that may hold the cluster's present credential.
pub const CREDENTIAL_FILES: [&str; 3] = [
    ring::PRESENT_FILE,
    ring::NEXT_FILE,
    join::CLUSTER_CREDENTIAL_FILE,
];
