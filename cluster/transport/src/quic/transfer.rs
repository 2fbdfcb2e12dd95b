//! Both ends of a blob's transfer.
//!
//! A request is the hash, and may add a range: its start and its greatest length, 8 bytes each. The
//! response is the length of the whole blob. The bytes of the range follow it.

use std::io::SeekFrom;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quinn::SendStream;
use riftmesh_base::BlobHash;
use riftmesh_base::limits::BLOB_BYTES_MAX;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::time::timeout;

use super::exchange::Stream;
use super::frame::{self, FrameError, Kind, Outcome};
use super::pace::Pace;
use super::pool::Class;
use super::send_budget::TransferBudget;
use super::{Attempt, QuicLink};
use crate::blob::{BlobFetch, BlobSink};
use crate::link::{CallError, Target, retry_if_lost};

/// The most bytes that are read or written at once.
const CHUNK_BYTES: usize = 256 << 10;
/// The time for which a receiver may take no byte.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Blob streams have a lower priority than all other streams.
const BULK_PRIORITY: i32 = -1;
/// The deadline of a transfer that never falls silent. The next one resumes it.
const RANGE_MAX: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlobRange {
    pub(super) hash: BlobHash,
    start: u64,
    length_max: u64,
}

impl BlobRange {
    fn whole(hash: BlobHash) -> Self {
        Self {
            hash,
            start: 0,
            length_max: u64::MAX,
        }
    }

    fn to_bytes(self) -> Bytes {
        let mut bytes = self.hash.0.to_vec();
        if self != Self::whole(self.hash) {
            bytes.extend(self.start.to_be_bytes());
            bytes.extend(self.length_max.to_be_bytes());
        }
        bytes.into()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (hash, mut range) = bytes.split_first_chunk()?;
        let hash = BlobHash(*hash);
        match range.len() {
            0 => Some(Self::whole(hash)),
            16 => Some(Self {
                hash,
                start: range.get_u64(),
                length_max: range.get_u64(),
            }),
            _ => None,
        }
    }

    /// Returns the bytes that the range has in a blob of this length.
    fn length_in(self, blob: u64) -> u64 {
        blob.saturating_sub(self.start).min(self.length_max)
    }
}

impl QuicLink {
    pub(super) async fn download(
        &self,
        from: Target,
        fetch: BlobFetch<'_>,
    ) -> Result<u64, CallError> {
        let mut sink = BlobSink::open(&fetch).await?;
        let received = self.receive_ranges(from, &fetch, &mut sink).await;
        sink.finish(from, &fetch, received).await
    }

    /// Under a limit the blob comes in short ranges. Merely reading slowly would let the peer send a whole window
    /// ahead.
    async fn receive_ranges(
        &self,
        from: Target,
        fetch: &BlobFetch<'_>,
        sink: &mut BlobSink,
    ) -> Result<(), CallError> {
        let pace = self.download_pace.as_ref();
        loop {
            if let Some(pace) = pace {
                pace.wait_for(0).await;
            }
            let range = BlobRange {
                hash: fetch.hash,
                start: sink.length(),
                length_max: pace.map_or(u64::MAX, |pace| pace.share(4)),
            };
            let ask = async move |stream: &mut Stream| {
                stream.dialled.traffic.count(|n| n.calls_made += 1);
                stream.ask(from, Kind::Blob, range.to_bytes()).await
            };
            let request = |left| self.request(Attempt::new(from, Class::Bulk, left), ask);
            let (mut stream, length) = retry_if_lost(fetch.silence, request).await?;
            let malformed =
                |_| CallError::Unknown(format!("{from} announced a blob in a malformed way"));
            let length = u64::from_be_bytes(<[u8; 8]>::try_from(&length[..]).map_err(malformed)?);
            fetch.check_size(length)?;
            let dialled = stream.dialled.clone();
            let receiving = self.receive(from, &mut stream, range.length_in(length), fetch, sink);
            let attempt = Attempt::new(from, Class::Bulk, RANGE_MAX);
            self.await_response(attempt, &dialled, pin!(receiving))
                .await?;
            if sink.length() >= length {
                return Ok(());
            }
        }
    }

    /// Appends the next `left` bytes of the stream, which must end there.
    async fn receive(
        &self,
        from: Target,
        stream: &mut Stream,
        mut left: u64,
        fetch: &BlobFetch<'_>,
        sink: &mut BlobSink,
    ) -> Result<(), CallError> {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let Ok(read) = timeout(fetch.silence, stream.recv.read(&mut buffer)).await else {
                self.pool.suspect(Class::Bulk, &stream.dialled);
                let reason = format!("{from} sent no byte for {:?}", fetch.silence);
                return Err(CallError::Unknown(reason));
            };
            let read = read.map_err(|error| CallError::Unknown(format!("{from}: {error}")))?;
            let Some(read) = read else {
                let short =
                    || CallError::Unknown(format!("{from} left out {left} bytes of a blob"));
                return (left == 0).ok_or_else(short);
            };
            let excess = || CallError::Corrupt {
                target: from,
                reason: "received more bytes than announced".to_owned(),
            };
            left = left.checked_sub(read as u64).ok_or_else(excess)?;
            sink.write(&buffer[..read]).await?;
            if let Some(pace) = &self.download_pace {
                pace.charge(read);
            }
        }
    }
}

/// Opens a blob at the start of a range. Returns the file and its length, or the reason for a refusal.
pub(super) async fn open_range(path: &Path, range: BlobRange) -> Result<(File, u64), String> {
    let opening = async {
        let mut file = File::open(path).await?;
        let length = file.metadata().await?.len();
        file.seek(SeekFrom::Start(range.start.min(length))).await?;
        std::io::Result::Ok((file, length))
    };
    match opening.await {
        Ok((_, length)) if length > BLOB_BYTES_MAX => Err(format!(
            "the blob has {length} bytes, over the limit of {BLOB_BYTES_MAX}"
        )),
        Ok(opened) => Ok(opened),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "a blob cannot be read");
            Err(format!("blob {} cannot be read here", range.hash))
        }
    }
}

/// Sends the blob's length as the response, followed by the range.
pub(super) async fn send_range(
    (file, length): (File, u64),
    range: BlobRange,
    pace: Option<&Pace>,
    budget: TransferBudget,
    mut send: SendStream,
) -> Result<(), FrameError> {
    let stalled = |_| FrameError::Lost("the peer stopped reading the blob".to_owned());
    // Fails only on a stream that has ended; writing would report that.
    send.set_priority(BULK_PRIORITY).ok();
    let announced = Bytes::copy_from_slice(&length.to_be_bytes());
    let announcing = frame::write_open(&mut send, Outcome::Done as u8, announced);
    timeout(WRITE_TIMEOUT, announcing)
        .await
        .map_err(stalled)??;
    // Small chunks give each of many receivers a turn long before it gives up.
    let chunk_bytes = pace.map_or(CHUNK_BYTES, |pace| {
        pace.share(16).min(CHUNK_BYTES as u64) as usize
    });
    let mut file = file.take(range.length_in(length));
    loop {
        let mut chunk = BytesMut::with_capacity(chunk_bytes);
        let read = file.read_buf(&mut chunk).await;
        if read.map_err(|error| FrameError::Lost(format!("reading the blob: {error}")))? == 0 {
            send.finish().ok();
            return Ok(());
        }
        if let Some(pace) = pace {
            pace.wait_for(chunk.len()).await;
        }
        let chunk = tokio::select! {
            biased;
            chunk = budget.charge(chunk) => chunk,
            elapsed = budget.stall(WRITE_TIMEOUT) => return Err(stalled(elapsed)),
            _ = send.stopped() => return Err(FrameError::Lost("the peer has left".to_owned())),
        };
        timeout(WRITE_TIMEOUT, send.write_chunk(chunk))
            .await
            .map_err(stalled)??;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let whole = BlobRange::whole(BlobHash([7; 32]));
        let part = BlobRange {
            start: 0x0102,
            length_max: 3,
            ..whole
        };
        assert_eq!(whole.to_bytes()[..], [7; 32]);
        let bytes = part.to_bytes();
        assert_eq!(
            bytes[32..],
            [0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 3]
        );
        for length in 0..=bytes.len() {
            let expected = match length {
                32 => Some(whole),
                48 => Some(part),
                _ => None,
            };
            assert_eq!(BlobRange::from_bytes(&bytes[..length]), expected);
        }
    }
}
