//! Users' tasks: their inputs, endings and arrays, and the files that tenants keep for them.
//!
//! A folder is named by the hash of its manifest. Everything here needs level 9.

mod array;
mod continuing;
mod ending;
mod label;
mod lifecycle;
mod members;
mod rests;
pub(super) mod room;
mod uploads;
mod upstream;
mod why;

use std::fmt::{self, Display, Formatter};

use imbl::{OrdMap, Vector};
use riftmesh_base::{BlobHash, FencingToken, JobId, Millis, NodeId, SessionId};
use serde::{Deserialize, Serialize};

use crate::bounds::KEEP_DEFAULT;
use crate::display::under;
use crate::form::added;
use crate::reply::Replied;
use crate::state::State;

pub(crate) use self::array::ArrayBytes;
pub use self::array::{ArrayRun, ResultFile};
pub use self::ending::{EndingLog, MemberEnding, TaskEnding, TaskResult, decode_page, encode_page};
pub use self::label::TaskLabel;
pub use self::room::TenantRoom;
pub use self::uploads::{NewUpload, QUOTA_KEY, QUOTA_MIB, Upload, Uploader};
pub use self::upstream::UpstreamResults;
pub use self::why::Obstacle;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskTables {
    pub arrays: OrdMap<JobId, ArrayRun>,
    pub array_bytes: array::ArrayBytes,
    pub uploads: uploads::Uploads,
    pub rests: OrdMap<rests::RestKey, rests::Rest>,
    /// The latest deletions, oldest first.
    pub deleted: Vector<TaskLabel>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskVerb {
    /// Enters files for a tenant, each with a lease. A file stays while it has a lease, or a job or a folder names it.
    Upload {
        /// The tenant, or the attempt that has made them.
        by: Uploader,
        /// At most `FILES_NAMED_MAX`. A folder follows its pieces.
        files: Vec<NewUpload>,
        /// The node that has them. The leader fills it in.
        holder: NodeId,
        /// The most bytes that the tenant may have. The leader fills it in. An attempt sends the size of all its files
        /// here, which may take several commands.
        quota: u64,
    },
    End {
        job: JobId,
        token: FencingToken,
        /// The outcome, whose files must have been uploaded.
        ending: TaskEnding,
    },
    /// Replaces an array's oldest results in the state by an uploaded file.
    Page {
        array: JobId,
        /// The `seq` of the first result in the file.
        first: u64,
        count: u32,
        file: BlobHash,
    },
    /// Deletes a finished job or array with its results and files.
    Delete { job: JobId },
    /// Gives a tenant's file one more lease, as if it had been uploaded again. It needs level 10.
    Renew { tenant: String, file: BlobHash },
    /// Records the uploaded folder from which a later attempt would go on, and the log so far. It needs level 10.
    Save {
        job: JobId,
        token: FencingToken,
        state: BlobHash,
        log: Option<EndingLog>,
    },
    /// Leases a task again, under the same token, to the node that has lost it with its last session and still runs
    /// it. It is refused as fenced if the task was granted since. It needs level 10.
    Resume {
        session: SessionId,
        job: JobId,
        token: FencingToken,
    },
    /// Cancels one member of an array, which then counts as failed. It needs level 10.
    CancelMember { array: JobId, index: u32 },
    /// Runs one failed member again, and with it those that never ran. It needs level 10.
    RetryMember { array: JobId, index: u32 },
}

impl TaskVerb {
    /// Returns the lease under which a worker sends the command, if it is a worker's.
    pub fn lease(&self) -> Option<(JobId, FencingToken)> {
        match self {
            Self::End { job, token, .. }
            | Self::Save { job, token, .. }
            | Self::Resume { job, token, .. }
            | Self::Upload {
                by: Uploader::Attempt { job, token },
                ..
            } => Some((*job, *token)),
            Self::Upload { .. }
            | Self::Page { .. }
            | Self::Delete { .. }
            | Self::Renew { .. }
            | Self::CancelMember { .. }
            | Self::RetryMember { .. } => None,
        }
    }

    pub(crate) fn needs_level_10(&self) -> bool {
        match self {
            Self::Upload { .. } | Self::Page { .. } | Self::Delete { .. } => false,
            Self::End { ending, .. } => {
                ending.exit_code.is_some() || ending.peak_mib > 0 || !ending.earlier.is_empty()
            }
            Self::Renew { .. }
            | Self::Save { .. }
            | Self::Resume { .. }
            | Self::CancelMember { .. }
            | Self::RetryMember { .. } => true,
        }
    }
}

/// Leaves out results and errors, because every reader of the cluster may see this text.
impl Display for TaskVerb {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Upload { files, .. } => write!(f, "upload {} files", files.len()),
            Self::End { job, token, ending } => {
                let under = under(token);
                write!(f, "end {job} {under}: {}", ending.result)
            }
            Self::Page { array, count, .. } => write!(f, "store {count} results of {array}"),
            Self::Delete { job } => write!(f, "delete {job}"),
            Self::Renew { .. } => f.write_str("renew an upload"),
            Self::Save { job, token, .. } => write!(f, "save {job} {}", under(token)),
            Self::Resume {
                session,
                job,
                token,
            } => write!(f, "resume {job} in {session} {}", under(token)),
            Self::CancelMember { array, index } => write!(f, "cancel {array}.{index}"),
            Self::RetryMember { array, index } => write!(f, "retry {array}.{index}"),
        }
    }
}

impl State {
    pub(crate) fn change_tasks(&mut self, verb: &TaskVerb) -> Replied {
        match verb {
            TaskVerb::Upload {
                by,
                files,
                holder,
                quota,
            } => self.enter_uploads(by, files, *holder, *quota),
            TaskVerb::End { job, token, ending } => self.end_task(*job, *token, ending),
            TaskVerb::Page {
                array,
                first,
                count,
                file,
            } => self.page_results(*array, *first, *count, *file),
            TaskVerb::Delete { job } => self.delete_task(*job),
            TaskVerb::Renew { tenant, file } => self.renew_upload(tenant, *file),
            TaskVerb::Save {
                job,
                token,
                state,
                log,
            } => self.save_task(*job, *token, *state, log.clone()),
            TaskVerb::Resume {
                session,
                job,
                token,
            } => self.resume_task(*session, *job, *token),
            TaskVerb::CancelMember { array, index } => self.cancel_member(*array, *index),
            TaskVerb::RetryMember { array, index } => self.retry_member(*array, *index),
        }
    }
}

/// The inputs of a user's task, and the time for which its results stay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSetup {
    /// The parts of its input folder, at most `INPUTS_MAX`.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub inputs: Vec<TaskInput>,
    /// The time after its end for which its name, results and files stay, from `KEEP_MIN` to `KEEP_MAX`.
    pub keep: Millis,
    /// Makes the job an array.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub array: Option<ArraySpec>,
    /// The job's place in an array. Only the state sets it.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub member: Option<ArrayMember>,
    /// The folder that an earlier attempt has saved. Only the state sets it.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub state: Option<BlobHash>,
    /// The tenant of the job's terms, which a grant does not carry.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub tenant: String,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub needs: TaskNeeds,
}

impl TaskSetup {
    pub fn needs_level_10(&self) -> bool {
        let is_new = |input: &TaskInput| input.part.is_some() || input.into.is_some();
        self.needs != TaskNeeds::default() || self.inputs.iter().any(is_new)
    }
}

/// What a task reserves on its worker beside its slots and one GPU. It needs level 10.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskNeeds {
    /// The memory that it may use. Zero reserves none, and sets no limit.
    pub memory_mib: u32,
    /// The number of whole GPUs beyond the first.
    pub further_gpus: u16,
}

impl TaskNeeds {
    /// Returns the number of GPUs, for a job that needs any.
    pub fn gpus(self) -> u32 {
        1 + u32::from(self.further_gpus)
    }
}

impl Default for TaskSetup {
    fn default() -> Self {
        Self {
            inputs: Vec::new(),
            keep: KEEP_DEFAULT,
            array: None,
            member: None,
            state: None,
            tenant: String::new(),
            needs: TaskNeeds::default(),
        }
    }
}

/// A part of a task's input folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskInput {
    /// An uploaded folder. With `from`, the state fills it in, unless that job leaves no output.
    pub folder: Option<BlobHash>,
    /// A task or an array of the same tenant, whose output this is. The job waits for it.
    pub from: Option<JobId>,
    /// The only file or subfolder to take. `None` takes all.
    pub path: Option<String>,
    /// The file that holds the result of `from`, and is no input. The state fills it in, from level 10.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub result_file: Option<String>,
    /// The members to take, if `from` is an array. The array keeps their files, and `folder` stays empty.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub part: Option<ArrayPart>,
    /// The subfolder of the input folder in which the files lie.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub into: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArrayPart {
    Whole,
    Member(u32),
}

/// Many runs of one task. Member `i` of the array `A` has the id `A + 1 + i`, and is a job only while it is unfinished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArraySpec {
    /// The number of members, from 1 to `MEMBERS_MAX`.
    pub count: u32,
    /// The folder with the members' items. Without it, members differ only by their index.
    pub items: Option<BlobHash>,
    /// The array stops when more members than this are dead.
    pub max_fails: Option<u32>,
    /// True if members that start or are done cause effects too.
    pub member_events: bool,
}

/// The place of a job in an array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrayMember {
    pub array: JobId,
    /// The member's index, from 0.
    pub index: u32,
    /// The folder with the array's items.
    pub items: Option<BlobHash>,
}
