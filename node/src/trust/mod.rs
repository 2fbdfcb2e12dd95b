//! Node certificates: joining, issuing, renewal, revocation, authority rotation and authorization by role.

mod issuer;
mod join;
mod keeper;
mod permits;
mod ring;
mod rotation;
mod watch;

pub use issuer::Issuer;
pub use join::{obtain, present};
pub use keeper::{CertificateKeeper, Expiries};
pub use permits::permit;
pub use ring::AuthorityRing;
pub use rotation::{authority_state, poll_authorities, watch_authorities};
pub use watch::{poll_revocations, watch_revocations};
