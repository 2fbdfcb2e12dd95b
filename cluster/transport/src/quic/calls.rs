//! The client side of a stream that multiplexes many calls. One stream per call would cost both sides several times as
//! much.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quinn::{Connection, ConnectionError, RecvStream};
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_base::mutex::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::chunks::{self, Chunk, ChunkReader, Message};
use super::frame::{self, FrameError, Kind, Outcome};
use crate::link::Lane;

/// Callers wait when the write queue is full.
const QUEUE_MAX: usize = 1_024;

type Answer = Result<(Outcome, Bytes), FrameError>;

pub(super) struct Calls {
    queue: mpsc::Sender<Message>,
    pending: Arc<Mutex<PendingCalls>>,
}

/// The calls that are waiting for a response, by call number.
#[derive(Default)]
struct PendingCalls {
    last: u32,
    waiting: HashMap<u32, Waiting>,
    lost: bool,
}

struct Waiting {
    caller: oneshot::Sender<Answer>,
    so_far: BytesMut,
}

impl Calls {
    pub(super) async fn open(
        connection: &Connection,
        runtime: &Handle,
    ) -> Result<Self, ConnectionError> {
        let (mut send, recv) = connection.open_bi().await?;
        let (queue, messages) = mpsc::channel(QUEUE_MAX);
        let pending = Arc::<Mutex<PendingCalls>>::default();
        let reader = ResponseReader(Arc::clone(&pending));
        runtime.spawn(async move {
            let written = async {
                frame::write_open(&mut send, Kind::Calls.byte(), Bytes::new()).await?;
                chunks::write_all(send, messages).await
            };
            if let Err(error) = written.await {
                tracing::debug!(%error, "a stream of calls cannot be written");
            }
        });
        runtime.spawn(reader.listen(recv));
        Ok(Self { queue, pending })
    }

    pub(super) fn is_lost(&self) -> bool {
        self.queue.is_closed() || self.pending.lock().lost
    }

    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.pending.lock().waiting.len()
    }

    /// Returns `None` if the stream was lost before the call was put on it.
    pub(super) async fn ask(&self, lane: Lane, body: Bytes) -> Option<PendingCall> {
        let permit = self.queue.reserve().await.ok()?;
        let (caller, answer) = oneshot::channel();
        let number = self.pending.lock().enter(caller)?;
        let tag = Kind::Call(lane).byte();
        permit.send(Message {
            tag,
            number,
            body,
            _permit: None,
        });
        Some(PendingCall {
            number,
            answer,
            pending: Arc::clone(&self.pending),
        })
    }
}

impl PendingCalls {
    fn enter(&mut self, caller: oneshot::Sender<Answer>) -> Option<u32> {
        if self.lost {
            return None;
        }
        self.last = self.last.wrapping_add(1);
        let so_far = BytesMut::new();
        // If the number wraps around, a call that is still pending under it fails without a response.
        self.waiting.insert(self.last, Waiting { caller, so_far });
        Some(self.last)
    }

    /// Handles one chunk of a response. Chunks of cancelled calls are dropped.
    fn take(&mut self, chunk: Chunk) -> Result<(), FrameError> {
        let outcome = Outcome::of(chunk.tag)?;
        let Some(waiting) = self.waiting.get_mut(&chunk.number) else {
            return Ok(());
        };
        let bytes = waiting.so_far.len() + chunk.body.len();
        let answer = if bytes > MESSAGE_BYTES_MAX {
            Err(FrameError::TooLarge(bytes as u64))
        } else if chunk.is_last && waiting.so_far.is_empty() {
            Ok((outcome, chunk.body))
        } else {
            waiting.so_far.extend_from_slice(&chunk.body);
            if !chunk.is_last {
                return Ok(());
            }
            Ok((outcome, std::mem::take(&mut waiting.so_far).freeze()))
        };
        if let Some(waiting) = self.waiting.remove(&chunk.number) {
            // The caller may have just given up.
            waiting.caller.send(answer).ok();
        }
        Ok(())
    }
}

/// A pending call. Dropping it discards the response, but the peer may still execute the request.
pub(super) struct PendingCall {
    number: u32,
    answer: oneshot::Receiver<Answer>,
    pending: Arc<Mutex<PendingCalls>>,
}

impl PendingCall {
    /// After an error, the request may have been executed.
    pub(super) async fn answer(&mut self) -> Answer {
        let lost = |_| FrameError::Lost("the connection was lost".to_owned());
        (&mut self.answer).await.map_err(lost)?
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.pending.lock().waiting.remove(&self.number);
    }
}

/// Reads responses and passes them to their callers. Dropping it fails all pending calls.
struct ResponseReader(Arc<Mutex<PendingCalls>>);

impl ResponseReader {
    async fn listen(self, recv: RecvStream) {
        let mut chunks = ChunkReader::new(recv);
        let error = loop {
            let taken = match chunks.next().await {
                Ok(Some(chunk)) => self.0.lock().take(chunk),
                Ok(None) => Err(FrameError::Lost("the peer ended the stream".to_owned())),
                Err(error) => Err(error),
            };
            if let Err(error) = taken {
                break error;
            }
        };
        let reason = error.to_string();
        let mut pending = self.0.lock();
        pending.lost = true;
        for (_, waiting) in pending.waiting.drain() {
            let answer = Err(FrameError::Lost(reason.clone()));
            waiting.caller.send(answer).ok();
        }
    }
}

impl Drop for ResponseReader {
    fn drop(&mut self) {
        let mut pending = self.0.lock();
        pending.lost = true;
        pending.waiting.clear();
    }
}
