//! Compatibility with the releases 4042944, da96ae3 and 47a9616: their interfaces exist and their files open.
//!
//! They wrote the fixtures in `data`. A failure here calls for a fix in the product, never for new fixtures.

mod client;
mod commands;
mod da96ae3;
mod files;
mod fixtures;
mod routes;
mod state;
mod third;
