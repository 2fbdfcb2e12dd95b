//! The bytes of a call. The protocol number that the peer has published chooses the form of the request, and the
//! response comes in the same form.

use bytes::Bytes;
use riftmesh_base::{DecodeError, TraceId};
use riftmesh_httpd::context::{current_trace, with_trace};
use riftmesh_statemachine::{Body, Form};
use riftmesh_transport::link::Refused;
use serde::{Deserialize, Serialize};

use super::{Request, Response, legacy};
use crate::gossip::metadata::TAGGED_PROTOCOL;

#[derive(Serialize, Deserialize)]
struct TaggedCall<R> {
    trace: Option<TraceId>,
    request: R,
}

/// An encoded request, with the current trace id.
#[derive(Debug)]
pub struct EncodedCall {
    form: Form,
    pub bytes: Bytes,
}

impl EncodedCall {
    /// Encodes a request for a peer whose newest protocol is `newest`, or fails if that is too old for it. A peer that
    /// has not published its protocol yet gets the old form, if the request has one.
    pub fn new(request: &Request, newest: Option<u16>) -> Result<Self, Refused> {
        let trace = current_trace();
        let positional = match newest {
            Some(TAGGED_PROTOCOL..) => None,
            None if loses_nothing(request) => legacy::encode_request(&legacy::closest(request), trace),
            None => legacy::encode_request(request, trace),
            Some(old) => Some(legacy::encode_request(&legacy::closest(request), trace).ok_or_else(|| {
                Refused(format!("the request needs protocol {TAGGED_PROTOCOL}, and the node speaks {old}; upgrade it"))
            })?),
        };
        let (form, bytes) = match positional {
            Some(bytes) => (Form::Positional, bytes),
            None => (
                Form::Tagged,
                Form::Tagged.encode(&TaggedCall { trace, request }),
            ),
        };
        let bytes = bytes.into();
        Ok(Self { form, bytes })
    }

    pub fn response(&self, bytes: &[u8]) -> Result<Response, DecodeError> {
        match self.form {
            Form::Positional => legacy::decode_response(bytes),
            form => form.decode(bytes),
        }
    }
}

/// Returns true for the opening of a session whose abilities a leader of any protocol can read from labels.
fn loses_nothing(request: &Request) -> bool {
    let Request::Propose(command) = request else {
        return false;
    };
    matches!(&command.body, Body::OpenSession { offer, .. } if offer.fits_labels())
}

/// Decodes a call, lets `handle` answer it within the caller's trace, and encodes the response.
pub async fn answer<F: Future<Output = Response>>(
    call: &[u8],
    handle: impl FnOnce(Request) -> F,
) -> Result<Bytes, Refused> {
    // A map starts with a byte that has its top bit set. The positional form starts with a small number.
    let is_tagged = call.first().is_some_and(|first| *first >= 0x80);
    let decoded = match is_tagged {
        true => (Form::Tagged.decode(call)).map(|TaggedCall { trace, request }| (request, trace)),
        false => legacy::decode_request(call),
    };
    let (request, trace) =
        decoded.map_err(|error| Refused(format!("malformed request: {error}")))?;
    let response = with_trace(trace, handle(request)).await;
    if is_tagged {
        return Ok(Form::Tagged.encode(&response).into());
    }
    // A refusal would claim that nothing was done.
    let unknown = || {
        let reason = format!("the response needs protocol {TAGGED_PROTOCOL}");
        legacy::encode_response(&Response::Unknown { reason })
    };
    Ok(legacy::encode_response(&response)
        .or_else(unknown)
        .unwrap_or_default()
        .into())
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use riftmesh_base::{JobId, LogIndex};
    use riftmesh_statemachine::terms::Offer;
    use riftmesh_statemachine::{Body, Command, Reply};

    use super::*;
    use crate::protocol::Holder;

    const TRACE: TraceId = TraceId(*b"0123456789abcdef");

    fn cancel() -> Request {
        let (origin, body) = (None, Body::cancel(JobId(5)));
        Request::Propose(Command { origin, body })
    }

    async fn traced(request: &Request, newest: Option<u16>) -> EncodedCall {
        with_trace(Some(TRACE), async {
            EncodedCall::new(request, newest).unwrap()
        })
        .await
    }

    #[test]
    fn the_published_number_chooses_the_form() {
        let form = |request, newest| EncodedCall::new(&request, newest).map(|call| call.form);
        assert_eq!(form(cancel(), None), Ok(Form::Positional));
        assert_eq!(form(cancel(), Some(4)), Ok(Form::Positional));
        assert_eq!(form(cancel(), Some(5)), Ok(Form::Tagged));
        assert_eq!(form(cancel(), Some(6)), Ok(Form::Tagged));
        assert_eq!(form(Request::ApiCertificate, None), Ok(Form::Tagged));
        let Refused(reason) = form(Request::ApiCertificate, Some(4)).unwrap_err();
        assert!(reason.ends_with("speaks 4; upgrade it"), "{reason}");
    }

    #[test]
    fn an_old_leader_gets_abilities_as_labels() {
        let open = |offer| {
            let (node, generation) = (riftmesh_base::NodeId(1), 1);
            let body = Body::OpenSession {
                node,
                generation,
                offer,
            };
            Request::Propose(Command { origin: None, body })
        };
        let (mut typed, mut labelled) = (Offer::plain(1, false), Offer::plain(1, false));
        typed.abilities.reads_lists = true;
        labelled.labels.push("riftmesh.lists".to_owned());
        let bytes = |offer, newest| EncodedCall::new(&open(offer), newest).unwrap().bytes;
        let old = bytes(labelled, Some(4));
        assert_eq!(bytes(typed.clone(), Some(4)), old);
        assert_eq!(
            bytes(typed, None),
            old,
            "before gossip has told the protocol"
        );
    }

    #[tokio::test]
    async fn a_named_task_is_never_dropped_from_a_response() {
        use riftmesh_statemachine::job::{GrantedJob, JobOwner, Task, TaskGrant, TaskSpec};
        let grant = TaskGrant {
            job: riftmesh_base::JobId(1),
            token: riftmesh_base::FencingToken(1),
            attempt: 1,
            losses: 0,
            spec: TaskSpec::plain(Task::Named("resize".into()), ""),
        };
        let jobs = vec![GrantedJob {
            grant,
            owner: JobOwner::User,
            from: None,
            time_limit: None,
            trace: None,
        }];
        let granted = Response::Granted {
            index: LogIndex(1),
            jobs,
        };
        let received = async |newest| {
            let call = traced(&Request::Level, newest).await;
            let bytes = answer(&call.bytes, |_| ready(granted.clone())).await;
            call.response(&bytes.unwrap()).unwrap()
        };
        assert_eq!(received(Some(5)).await, granted);
        assert!(matches!(received(None).await, Response::Unknown { .. }));
    }

    #[tokio::test]
    async fn golden_bytes() {
        let call = traced(&Request::Level, Some(5)).await;
        assert_eq!(
            &call.bytes[..],
            b"\x82\xa5trace\xc4\x100123456789abcdef\xa7request\xa5Level"
        );
        let response = answer(&call.bytes, |_| ready(Response::Work { ready: true })).await;
        assert_eq!(&response.unwrap()[..], b"\x81\xa4Work\x81\xa5ready\xc3");
    }

    #[tokio::test]
    async fn both_forms_carry_the_request_its_trace_and_the_response() {
        let (index, reply) = (LogIndex(7), Reply::Done);
        let redirect = |address: &str| Response::NotLeader {
            hint: Some(Holder {
                node: riftmesh_base::NodeId(1),
                address: address.parse().unwrap(),
            }),
            term: riftmesh_base::Term(2),
        };
        let responses = [
            Response::Applied { index, reply },
            redirect("10.0.0.200:7700"),
            redirect("[fe80::1]:1"),
        ];
        for newest in [4, 5] {
            let call = traced(&cancel(), Some(newest)).await;
            for response in &responses {
                let handle = |request| async move {
                    assert_eq!((request, current_trace()), (cancel(), Some(TRACE)));
                    response.clone()
                };
                let bytes = answer(&call.bytes, handle).await.unwrap();
                assert_eq!(call.response(&bytes).as_ref(), Ok(response));
            }
        }
    }

    #[tokio::test]
    async fn truncated_calls_are_refused_and_flipped_bytes_cause_no_panic() {
        for newest in [4, 5] {
            let call = traced(&cancel(), Some(newest)).await.bytes;
            for at in 0..call.len() {
                let cut = answer(&call[..at], |_| ready(Response::SessionOver)).await;
                assert!(cut.is_err(), "{newest}: {at}");
                let mut flipped = call.to_vec();
                flipped[at] ^= 0xff;
                drop(answer(&flipped, |_| ready(Response::SessionOver)).await);
            }
        }
    }
}
