//! A voter's part in jobs and tasks: workers' sessions, lookups and lists, results and the archive.
//!
//! `worker` runs the jobs. Their routes are in `http`, and the leader's answers to workers in `voter`.

pub(crate) mod archive;
pub(crate) mod history;
pub(crate) mod lookup;
pub(crate) mod pager;
pub mod records;
pub(crate) mod sessions;
pub(crate) mod task_view;
pub(crate) mod waiting_room;
