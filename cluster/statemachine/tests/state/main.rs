//! Tests of the state machine by subject. `tests/model` compares it with a reference model.
#![expect(clippy::unwrap_used, reason = "shared test code fails by panicking")]

mod accounts;
mod archive;
mod arrays;
mod caps;
mod common;
mod constants;
mod data_changes;
mod encoding;
mod files;
mod job_indexes;
mod keys;
mod owners;
mod rentals;
mod rights;
mod scripts;
mod slicing;
mod snapshot;
mod tasks;
mod typed_notes;
mod waiting;
