//! The wire format of a stream: one request and one response, each a type byte, a length and a body.

use bytes::{BufMut, Bytes, BytesMut};
use quinn::{Connection, ConnectionError, ReadExactError, RecvStream, SendStream, WriteError};
use riftmesh_base::limits::MESSAGE_BYTES_MAX;

use crate::link::Lane;

/// The read buffer grows in steps of this size, so that a large length prefix alone allocates little.
const GROW_BYTES: usize = 64 << 10;

/// The type of a request, which is the first byte of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Sent once on each new connection: the reply shows that the peer accepted our certificate.
    Hello,
    Call(Lane),
    /// A request for a blob by its hash.
    Blob,
    /// A join request. Valid only on the join endpoint.
    Join,
    /// Turns the connection into a relay tunnel, which from then on carries packets for other nodes.
    Relay,
    /// Opens a stream of multiplexed calls; see `chunks`.
    Calls,
}

/// The status of a response, which is its first byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The body is the response.
    Done = 0,
    /// The request was not executed. The body is the reason.
    Refused = 1,
    /// The request was too large. The body is the limit, as text.
    TooLarge = 2,
    /// The request was executed, but its response was too large.
    ReplyTooLarge = 3,
    /// The handler of a multiplexed call ended without a response.
    Died = 4,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    #[error("{0}")]
    Lost(String),
    #[error("unknown frame type {0}")]
    Unknown(u8),
    #[error("a frame of {0} bytes exceeds the limit of {MESSAGE_BYTES_MAX}")]
    TooLarge(u64),
}

impl From<ReadExactError> for FrameError {
    fn from(error: ReadExactError) -> Self {
        Self::Lost(match error {
            ReadExactError::FinishedEarly(_) => "the peer ended the stream early".to_owned(),
            ReadExactError::ReadError(error) => error.to_string(),
        })
    }
}

impl From<ConnectionError> for FrameError {
    fn from(error: ConnectionError) -> Self {
        Self::Lost(error.to_string())
    }
}

impl From<WriteError> for FrameError {
    fn from(error: WriteError) -> Self {
        Self::Lost(error.to_string())
    }
}

impl Kind {
    pub(super) fn byte(self) -> u8 {
        match self {
            Self::Hello => 0,
            Self::Call(Lane::Raft) => 1,
            Self::Call(Lane::Client | Lane::Inspect | Lane::Poll) => 2,
            Self::Call(Lane::Mesh) => 3,
            Self::Blob => 4,
            Self::Join => 5,
            Self::Relay => 6,
            Self::Calls => 7,
        }
    }

    pub(super) fn of(byte: u8) -> Result<Self, FrameError> {
        match byte {
            0 => Ok(Self::Hello),
            1 => Ok(Self::Call(Lane::Raft)),
            2 => Ok(Self::Call(Lane::Client)),
            3 => Ok(Self::Call(Lane::Mesh)),
            4 => Ok(Self::Blob),
            5 => Ok(Self::Join),
            6 => Ok(Self::Relay),
            7 => Ok(Self::Calls),
            other => Err(FrameError::Unknown(other)),
        }
    }
}

impl Outcome {
    pub(super) fn of(byte: u8) -> Result<Self, FrameError> {
        match byte {
            0 => Ok(Self::Done),
            1 => Ok(Self::Refused),
            2 => Ok(Self::TooLarge),
            3 => Ok(Self::ReplyTooLarge),
            4 => Ok(Self::Died),
            other => Err(FrameError::Unknown(other)),
        }
    }
}

/// Sends a request on a new stream and reads the response.
pub(super) async fn ask(
    connection: &Connection,
    kind: Kind,
    body: Bytes,
) -> Result<(Outcome, Bytes), FrameError> {
    let (mut send, mut recv) = connection.open_bi().await?;
    write(&mut send, kind.byte(), body).await?;
    read_reply(&mut recv).await
}

/// Writes a request or a response, whose type is `first`, and ends the stream.
pub(super) async fn write(send: &mut SendStream, first: u8, body: Bytes) -> Result<(), FrameError> {
    write_open(send, first, body).await?;
    // `finish` fails only on a stream that has already ended, and this one was just written to.
    send.finish().ok();
    Ok(())
}

/// Like [`write()`], but leaves the stream open for the bytes that follow.
pub(super) async fn write_open(
    send: &mut SendStream,
    first: u8,
    body: Bytes,
) -> Result<(), FrameError> {
    let length = u32::try_from(body.len()).map_err(|_| FrameError::TooLarge(body.len() as u64))?;
    let mut header = BytesMut::with_capacity(5);
    header.put_u8(first);
    header.put_u32(length);
    send.write_all_chunks(&mut [header.freeze(), body]).await?;
    Ok(())
}

pub(super) async fn read_kind(recv: &mut RecvStream) -> Result<(Kind, u32), FrameError> {
    let (first, length) = read_header(recv).await?;
    Ok((Kind::of(first)?, length))
}

pub(super) async fn read_reply(recv: &mut RecvStream) -> Result<(Outcome, Bytes), FrameError> {
    let (first, length) = read_header(recv).await?;
    Ok((Outcome::of(first)?, read_body(recv, length).await?))
}

async fn read_header(recv: &mut RecvStream) -> Result<(u8, u32), FrameError> {
    let mut header = [0; 5];
    recv.read_exact(&mut header).await?;
    let [first, length @ ..] = header;
    Ok((first, u32::from_be_bytes(length)))
}

pub(super) async fn read_body(recv: &mut RecvStream, length: u32) -> Result<Bytes, FrameError> {
    let length = length as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(FrameError::TooLarge(length as u64));
    }
    let mut body = BytesMut::new();
    while body.len() < length {
        let filled = body.len();
        body.resize(length.min(filled + GROW_BYTES), 0);
        recv.read_exact(&mut body[filled..]).await?;
    }
    Ok(body.freeze())
}
