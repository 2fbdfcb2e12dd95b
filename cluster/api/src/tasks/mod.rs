//! Users' own programs as jobs: the requests and answers of `/v1/tasks` and `/v1/uploads`.
//!
//! [`TaskClient`](crate::client::TaskClient) sends them.

mod events;
mod files;
mod job;
mod json;
mod limits;
mod text;

use std::time::Duration;

pub use events::{TaskEvent, TaskEventFilter, TaskEventKind, TaskEventPage};
pub use files::{
    Checksum, ChecksumWriter, FileInfo, FolderKind, LogPage, UPLOAD_BYTES_MAX, UploadStatus,
    UploadedFolder, UploadedItems,
};
pub use job::{
    ArrayCounts, EndedTasks, MemberResult, OfferedTask, ResultPage, TaskFilter, TaskJob, TaskList,
    TaskRef, TaskStatus, WhyAnswer, WorkerVerdict,
};
pub use json::JsonText;
pub use limits::{ITEM_BYTES_MAX, ItemReader, NESTING_MAX, check_item, check_nesting};
pub use text::{OutputOf, TaskText, WaitRequest};

/// The longest wait of one request. A longer one is cut to this.
pub const WAIT_MAX: Duration = Duration::from_secs(60);
/// The maximum number of jobs that one request waits for or lists.
pub const TASKS_NAMED_MAX: usize = 1_000;
/// The maximum number of results per page.
pub const PAGE_RESULTS_MAX: usize = 10_000;
