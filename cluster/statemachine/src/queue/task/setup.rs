//! What a user's task has beyond other jobs.

use riftmesh_base::{BlobHash, JobId, Millis};
use serde::{Deserialize, Serialize};

use crate::bounds::KEEP_DEFAULT;
use crate::form::added;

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
        }
    }
}

/// A part of a task's input folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskInput {
    /// An uploaded folder. With `from`, the state fills it in, unless that job leaves no output.
    pub folder: Option<BlobHash>,
    /// A single task of the same tenant, whose output this is. The job waits for it.
    pub from: Option<JobId>,
    /// The only file or subfolder to take. `None` takes all.
    pub path: Option<String>,
    /// The file that holds the result of `from`, and is no input. The state fills it in, from level 10.
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub result_file: Option<String>,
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
