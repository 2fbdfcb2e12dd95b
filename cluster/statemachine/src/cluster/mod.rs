//! The cluster itself: its nodes and their trust, and the services that every client may use.

pub(crate) mod clients;
pub(crate) mod dates;
pub mod lock;
pub(crate) mod origin;
pub mod roster;
pub mod rotation;
pub mod setting;
pub mod trust;
