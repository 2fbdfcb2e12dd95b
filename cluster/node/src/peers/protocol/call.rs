//! The bytes of a call: a request with its trace id, and the response, both in the tagged form.

use bytes::Bytes;
use riftmesh_base::{DecodeError, TraceId};
use riftmesh_httpd::context::{current_trace, with_trace};
use riftmesh_statemachine::form;
use riftmesh_transport::link::Refused;
use serde::{Deserialize, Serialize};

use super::{Request, Response};

#[derive(Serialize, Deserialize)]
struct Call<R> {
    trace: Option<TraceId>,
    request: R,
}

pub fn encode(request: &Request) -> Bytes {
    let trace = current_trace();
    form::encode(&Call { trace, request }).into()
}

pub fn decode_response(bytes: &[u8]) -> Result<Response, DecodeError> {
    form::decode(bytes)
}

/// Decodes a call, lets `handle` answer it within the caller's trace, and encodes the response.
pub async fn answer<F: Future<Output = Response>>(
    call: &[u8],
    handle: impl FnOnce(Request) -> F,
) -> Result<Bytes, Refused> {
    // A tagged call starts with a byte that has its top bit set. Version 0.2.0 speaks protocol 4 until gossip has told
    // it this node's protocol, and repeats a call that is refused.
    if call.first().is_some_and(|first| *first < 0x80) {
        return Err(Refused(
            "this node speaks only protocol 5; upgrade a node of version 0.1.0".to_owned(),
        ));
    }
    let Call { trace, request } =
        form::decode(call).map_err(|error| Refused(format!("malformed request: {error}")))?;
    Ok(form::encode(&with_trace(trace, handle(request)).await).into())
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use riftmesh_base::{JobId, NodeId, Term};
    use riftmesh_statemachine::{Body, Command};

    use super::*;
    use crate::peers::protocol::Holder;

    const TRACE: TraceId = TraceId(*b"0123456789abcdef");

    fn cancel() -> Request {
        let (origin, body) = (None, Body::cancel(JobId(5)));
        Request::Propose(Command { origin, body })
    }

    async fn traced(request: &Request) -> Bytes {
        with_trace(Some(TRACE), async { encode(request) }).await
    }

    #[tokio::test]
    async fn golden_bytes() {
        let call = traced(&Request::Level).await;
        assert_eq!(
            &call[..],
            b"\x82\xa5trace\xc4\x100123456789abcdef\xa7request\xa5Level"
        );
        let response = answer(&call, |_| ready(Response::SelfplayModel { model: None })).await;
        assert_eq!(
            &response.unwrap()[..],
            b"\x81\xadSelfplayModel\x81\xa5model\xc0"
        );
    }

    #[tokio::test]
    async fn a_call_carries_the_request_its_trace_and_the_response() {
        for address in ["10.0.0.200:7700", "[fe80::1]:1"] {
            let (node, address, term) = (NodeId(1), address.parse().unwrap(), Term(2));
            let hint = Some(Holder { node, address });
            let handle = |request| async move {
                assert_eq!((request, current_trace()), (cancel(), Some(TRACE)));
                Response::NotLeader { hint, term }
            };
            let bytes = answer(&traced(&cancel()).await, handle).await.unwrap();
            assert_eq!(
                decode_response(&bytes),
                Ok(Response::NotLeader { hint, term })
            );
        }
    }

    #[tokio::test]
    async fn old_and_truncated_calls_are_refused_and_flipped_bytes_cause_no_panic() {
        let send = async |bytes: &[u8]| answer(bytes, |_| ready(Response::SessionOver)).await;
        let Refused(reason) = send(&[0, 0, 11, 5]).await.unwrap_err();
        assert!(reason.contains("only protocol 5"), "{reason}");
        let call = traced(&cancel()).await;
        for at in 0..call.len() {
            assert!(send(&call[..at]).await.is_err(), "{at}");
            let mut flipped = call.to_vec();
            flipped[at] ^= 0xff;
            drop(send(&flipped).await);
        }
    }
}
