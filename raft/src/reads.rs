//! Linearizable reads: one round of leadership confirmation shared by all reads that wait for it.

use std::time::Duration;

use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use riftmesh_base::Millis;
use tokio::sync::{mpsc, oneshot};

use crate::error::{ReadError, SHUTTING_DOWN};
use crate::types::Core;
use crate::wire::ReadRefusal;

const WAITING_MAX: usize = 4_096;
const ROUND_MAX: Duration = Duration::from_secs(5);

type Answer = Result<u64, ReadRefusal>;

/// Asks for read indexes; clones share the rounds.
#[derive(Clone)]
pub(crate) struct ReadRounds(mpsc::Sender<oneshot::Sender<Answer>>);

impl ReadRounds {
    /// Spawns the task that runs the rounds. It ends when all handles are dropped.
    pub fn start(core: Core) -> Self {
        let (waiting, mut reads) = mpsc::channel::<oneshot::Sender<Answer>>(WAITING_MAX);
        tokio::spawn(async move {
            while let Some(first) = reads.recv().await {
                // Only reads queued before the round starts may share it. Later reads need a later confirmation.
                let mut sharing = vec![first];
                sharing.extend(std::iter::from_fn(|| reads.try_recv().ok()));
                let answer = round(&core).await;
                for read in sharing {
                    // Fails when the reader has gone.
                    drop(read.send(answer.clone()));
                }
            }
        });
        Self(waiting)
    }

    /// Returns the index that the state must reach to serve a read that begins now. Only succeeds on the leader.
    pub async fn index(&self) -> Result<Answer, ReadError> {
        let (read, answer) = oneshot::channel();
        let stopped = || ReadError::Stopped(SHUTTING_DOWN.to_owned());
        self.0.try_send(read).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded {
                retry_after: Millis(100),
            },
            mpsc::error::TrySendError::Closed(_) => stopped(),
        })?;
        answer.await.map_err(|_| stopped())
    }
}

async fn round(core: &Core) -> Answer {
    let confirm = core.get_read_log_id(ReadPolicy::ReadIndex);
    match tokio::time::timeout(ROUND_MAX, confirm).await {
        Ok(Ok((read, _))) => Ok(read.index()),
        Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => {
            Err(ReadRefusal::NotLeader)
        }
        Ok(Err(other)) => Err(ReadRefusal::NoQuorum(other.to_string())),
        Err(_) => Err(ReadRefusal::NoQuorum("the round took too long".to_owned())),
    }
}
