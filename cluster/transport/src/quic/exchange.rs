//! Requests that use a dedicated stream, and the conversion of responses to call results.

use std::sync::Arc;

use bytes::Bytes;
use quinn::{RecvStream, SendStream};
use riftmesh_base::limits::MESSAGE_BYTES_MAX;

use super::frame::{self, FrameError, Kind, Outcome};
use super::pool::Dialled;
use crate::link::{CallError, Lane, Target};

pub(super) struct Stream {
    pub(super) dialled: Arc<Dialled>,
    pub(super) send: SendStream,
    pub(super) recv: RecvStream,
}

impl Stream {
    pub(super) async fn ask(
        &mut self,
        to: Target,
        kind: Kind,
        body: Bytes,
    ) -> Result<Bytes, CallError> {
        frame::write(&mut self.send, kind.byte(), body)
            .await
            .map_err(|error| unanswered(to, &error))?;
        call_result(to, frame::read_reply(&mut self.recv).await)
    }
}

pub(super) fn may_answer(to: Target, lane: Lane, dialled: &Dialled) -> Result<(), CallError> {
    let role = dialled.peer.role;
    if lane.may_answer(role) {
        return Ok(());
    }
    let reason = format!("a {role} answers no calls on lane {lane}");
    Err(CallError::Untrusted { target: to, reason })
}

pub(super) fn call_result(
    to: Target,
    reply: Result<(Outcome, Bytes), FrameError>,
) -> Result<Bytes, CallError> {
    match reply {
        Ok((outcome, body)) => check_outcome(to, outcome, body),
        Err(FrameError::TooLarge(bytes)) => Err(reply_too_large(bytes)),
        Err(error) => Err(unanswered(to, &error)),
    }
}

/// Converts a stream error that occurred after the request was sent.
fn unanswered(to: Target, error: &FrameError) -> CallError {
    let reason = format!("{to}: {error}");
    match error {
        FrameError::Lost(_) => CallError::Lost(reason),
        FrameError::Unknown(_) | FrameError::TooLarge(_) => CallError::Unknown(reason),
    }
}

pub(super) fn check_outcome(to: Target, outcome: Outcome, body: Bytes) -> Result<Bytes, CallError> {
    let text = || String::from_utf8_lossy(&body).into_owned();
    match outcome {
        Outcome::Done => Ok(body),
        Outcome::Refused => Err(CallError::Refused(text())),
        Outcome::ReplyTooLarge => Err(reply_too_large(text().parse().unwrap_or(0))),
        Outcome::Died => Err(CallError::Unknown(format!("{to} aborted the call"))),
        Outcome::TooLarge => Err(CallError::Unknown(format!(
            "{to} takes requests of {} bytes at most",
            text()
        ))),
    }
}

fn reply_too_large(bytes: u64) -> CallError {
    let (what, max) = ("reply", MESSAGE_BYTES_MAX as u64);
    CallError::TooLarge { what, bytes, max }
}
