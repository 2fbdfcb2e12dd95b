//! The one call by which a worker reports its ended jobs and claims new ones.
//!
//! It may be repeated, also at another leader. An ending names its fencing token, so its repetition changes nothing.
//! The answer lists the session's leases that the worker has not seen, so a lost answer loses no grant.

use std::collections::BTreeMap;
use std::time::Duration;

use riftmesh_base::limits::{BATCH_COMMANDS_MAX, KEEPALIVE_EVERY};
use riftmesh_base::{FencingToken, Millis, SessionId};
use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::{GrantedJob, JobKind};
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::task::{TaskResult, TaskVerb};
use serde::{Deserialize, Serialize};

pub const ENDINGS_MAX: usize = 255;
const _: () = assert!(
    ENDINGS_MAX < BATCH_COMMANDS_MAX,
    "the endings and the claim share an entry"
);

/// The most by which a crowded leader lengthens a wait. The worker is then as silent as after one lost keep-alive,
/// which the rule for expiry allows for.
pub const EXTRA_WAIT_MAX: Millis = KEEPALIVE_EVERY;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchange {
    pub session: SessionId,
    /// The commands that end grants, at most [`ENDINGS_MAX`].
    pub endings: Vec<Body>,
    /// What to claim for, or `None` if the worker can take nothing.
    pub room: Option<Room>,
    /// The newest grant that the worker has received in this session, or zero.
    pub seen: FencingToken,
    /// The `extra_wait` of the last answer. The worker repeats it, so that both sides know how long this call may take.
    #[serde(default)]
    pub extra_wait: Millis,
}

impl Exchange {
    /// Returns the time that its long results take on a link of 400 kbit/s. Unlike a file, they cannot go on from where
    /// a call broke.
    pub fn upload_time(&self) -> Duration {
        let lengths = self.endings.iter().map(|body| match body {
            Body::Task(TaskVerb::End { ending, .. }) => match &ending.result {
                TaskResult::Done(json) if json.len() > RESULT_BYTES_MAX => json.len() as u64,
                _ => 0,
            },
            _ => 0,
        });
        Duration::from_micros(20 * lengths.sum::<u64>())
    }

    /// True if the leader keeps the call until there is work.
    pub fn may_wait(&self) -> bool {
        self.endings.is_empty()
    }

    /// Returns the time that this call may wait beyond [`WORK_WAIT`](super::WORK_WAIT).
    pub fn extra_wait(&self) -> Duration {
        if self.may_wait() {
            self.extra_wait.min(EXTRA_WAIT_MAX).duration()
        } else {
            Duration::ZERO
        }
    }
}

/// The jobs that a worker can take now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// The built-in kinds that it can run.
    pub kinds: Vec<JobKind>,
    pub slots: u16,
    pub cuda: bool,
    /// The number of jobs that it takes beyond its slots, for each task whose jobs are short.
    pub ahead: BTreeMap<String, u16>,
}

impl Room {
    pub fn claim(&self, session: SessionId) -> Body {
        Body::Claim {
            session,
            kinds: self.kinds.clone(),
            // Each grant changes the kinds that a GPU has room for.
            jobs_max: if self.cuda { 1 } else { self.slots },
            ahead: self.ahead.clone(),
        }
    }
}

/// The answer to an [`Exchange`]. All its endings were committed, or refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchanged {
    pub refused: Vec<(usize, Refusal)>,
    /// The session's leases that are newer than `seen`, oldest first.
    pub jobs: Vec<GrantedJob>,
    /// Asks the worker to wait this much longer next time, because many workers wait at the leader.
    #[serde(default)]
    pub extra_wait: Millis,
}
