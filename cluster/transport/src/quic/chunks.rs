//! Multiplexes messages on one stream as interleaved chunks, so that a long message does not block short ones.
//!
//! A chunk consists of a tag, the call number, a length and the data. The tag is the frame's type byte, plus a flag
//! that is set if more chunks follow.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quinn::{RecvStream, SendStream};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::yield_now;
use tokio::time::timeout;

use super::frame::FrameError;

/// The maximum chunk size. Longer requests use a dedicated stream.
pub(super) const CHUNK_BYTES_MAX: usize = 16 << 10;
/// Maximum messages interleaved at a time. The rest wait in a bounded queue, because a peer could request many
/// responses and read none.
const INTERLEAVED_MAX: usize = 512;
/// Chunks are batched into writes of about this size.
const WRITE_BYTES: usize = 64 << 10;
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Set in a tag if more chunks follow.
const MORE: u8 = 0x80;
/// The size of the tag (1), call number (4) and length (4).
const HEADER_BYTES: usize = 9;

#[derive(Debug)]
pub(super) struct Message {
    /// The kind of a request or the outcome of a reply.
    pub(super) tag: u8,
    /// The number of the call within the stream.
    pub(super) number: u32,
    pub(super) body: Bytes,
    /// For a response, the call's concurrency permit, which is released with the last chunk.
    pub(super) _permit: Option<OwnedSemaphorePermit>,
}

#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) tag: u8,
    pub(super) number: u32,
    pub(super) body: Bytes,
    pub(super) is_last: bool,
}

/// Writes queued messages round-robin, one chunk at a time, until the queue closes or the stream fails.
pub(super) async fn write_all(
    mut stream: SendStream,
    mut queue: mpsc::Receiver<Message>,
) -> Result<(), FrameError> {
    let mut sending = VecDeque::new();
    let mut buffer = BytesMut::new();
    while let Some(message) = queue.recv().await {
        sending.push_back(message);
        // Let other tasks queue their messages first, so that one packet can carry them all.
        yield_now().await;
        while !sending.is_empty() {
            while sending.len() < INTERLEAVED_MAX
                && let Ok(message) = queue.try_recv()
            {
                sending.push_back(message);
            }
            while buffer.len() < WRITE_BYTES
                && let Some(message) = sending.pop_front()
            {
                sending.extend(put_chunk(message, &mut buffer));
            }
            let written = timeout(WRITE_TIMEOUT, stream.write_chunk(buffer.split().freeze())).await;
            let slow = |_| FrameError::Lost("the peer stopped reading".to_owned());
            written.map_err(slow)??;
        }
    }
    // Fails only on a stream that has ended.
    stream.finish().ok();
    Ok(())
}

/// Appends the message's next chunk to `buffer` and returns the remainder, if any.
fn put_chunk(mut message: Message, buffer: &mut BytesMut) -> Option<Message> {
    let length = message.body.len().min(CHUNK_BYTES_MAX);
    let body = message.body.split_to(length);
    let more = if message.body.is_empty() { 0 } else { MORE };
    buffer.reserve(HEADER_BYTES + body.len());
    buffer.put_u8(message.tag | more);
    buffer.put_u32(message.number);
    buffer.put_u32(body.len() as u32);
    buffer.put_slice(&body);
    (more != 0).then_some(message)
}

pub(super) struct ChunkReader {
    stream: RecvStream,
    unread: BytesMut,
}

impl ChunkReader {
    pub(super) fn new(stream: RecvStream) -> Self {
        let unread = BytesMut::new();
        Self { stream, unread }
    }

    /// Returns the next chunk, or `None` at the end of the stream. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Chunk>, FrameError> {
        loop {
            if let Some(chunk) = take_chunk(&mut self.unread)? {
                return Ok(Some(chunk));
            }
            let lost = |error: quinn::ReadError| FrameError::Lost(error.to_string());
            let chunk = self.stream.read_chunk(WRITE_BYTES, true).await;
            match chunk.map_err(lost)? {
                Some(chunk) => self.unread.extend_from_slice(&chunk.bytes),
                None if self.unread.is_empty() => return Ok(None),
                None => {
                    let reason = "the peer ended the stream early".to_owned();
                    return Err(FrameError::Lost(reason));
                }
            }
        }
    }
}

/// Removes and returns the first chunk of `unread` if it is complete.
fn take_chunk(unread: &mut BytesMut) -> Result<Option<Chunk>, FrameError> {
    let mut header = &unread[..];
    if header.len() < HEADER_BYTES {
        return Ok(None);
    }
    let (tag, number) = (header.get_u8(), header.get_u32());
    let length = header.get_u32() as usize;
    if length > CHUNK_BYTES_MAX {
        return Err(FrameError::TooLarge(length as u64));
    }
    if header.len() < length {
        return Ok(None);
    }
    unread.advance(HEADER_BYTES);
    Ok(Some(Chunk {
        tag: tag & !MORE,
        number,
        body: unread.split_to(length).freeze(),
        is_last: tag & MORE == 0,
    }))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn message(number: u32, length: usize) -> Message {
        let tag = 2;
        let body = vec![number as u8; length].into();
        Message {
            tag,
            number,
            body,
            _permit: None,
        }
    }

    #[test]
    fn chunks_round_trip() {
        let mut bytes = BytesMut::new();
        let rest = put_chunk(message(1, CHUNK_BYTES_MAX + 1), &mut bytes).unwrap();
        assert!(put_chunk(message(2, 0), &mut bytes).is_none());
        assert!(put_chunk(rest, &mut bytes).is_none());
        let mut found = Vec::new();
        let mut unread = BytesMut::new();
        for byte in bytes {
            unread.put_u8(byte);
            found.extend(take_chunk(&mut unread).unwrap());
        }
        assert!(unread.is_empty());
        let found: Vec<_> = found
            .iter()
            .map(|chunk| (chunk.number, chunk.body.len(), chunk.is_last))
            .collect();
        assert_eq!(
            found,
            [(1, CHUNK_BYTES_MAX, false), (2, 0, true), (1, 1, true)]
        );
    }

    /// An oversized length is rejected before any data is buffered.
    #[test]
    fn oversized_chunks_are_rejected() {
        let mut unread = BytesMut::new();
        unread.put_u8(2);
        unread.put_u32(1);
        unread.put_u32(CHUNK_BYTES_MAX as u32 + 1);
        assert_matches!(take_chunk(&mut unread), Err(FrameError::TooLarge(_)));
    }
}
