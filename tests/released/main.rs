//! Compatibility with the first release, revision 4042944: its interfaces still exist and its files still open.
//!
//! That revision wrote the fixtures in `data`. A failure here calls for a fix in the product, never for new fixtures.

#![expect(clippy::unwrap_used, reason = "tests")]

mod client;
mod commands;
mod files;
mod harness;
mod routes;
mod state;
