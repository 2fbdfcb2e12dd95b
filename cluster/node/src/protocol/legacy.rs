//! The calls of protocol 4, which da96ae3 speaks. They are frozen: a variant's position is its tag, and a message that
//! is not listed here has no such form. Workers of this build never slice time, so the response for that is left out.

use riftmesh_api::answers::Query;
use riftmesh_api::filter::JobListQuery;
use riftmesh_api::keys::{ApiKey, KeyList};
use riftmesh_base::{
    BlobHash, ConfigurationName, DecodeError, FencingToken, JobId, LogIndex, Millis, NodeId,
    SessionId, Term, TraceId, decode,
};
use riftmesh_raft::{MemberOrder, MemberProgress, SeedFact};
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::{Command, Reply};
use serde::{Deserialize, Serialize};

use super::{
    AuthorityState, GrantProgress, Holder, Inspection, KeyedRequest, Located, Request, Response,
    SecretText, Vitals,
};

/// The first byte of a call that starts with a trace id. No request has this number.
const TRACED: u8 = 0x7f;

/// Returns the closest request that a leader of protocol 4 accepts.
pub fn closest(request: &Request) -> Request {
    match request.clone() {
        Request::Propose(Command { origin, body }) => {
            let body = body.at_level(8);
            Request::Propose(Command { origin, body })
        }
        other => other,
    }
}

pub fn encode_request(request: &Request, trace: Option<TraceId>) -> Option<Vec<u8>> {
    #[derive(Serialize)]
    struct Written<'a>(#[serde(with = "PositionalRequest")] &'a Request);
    if let Request::Inspect(Inspection::TaskLog { .. } | Inspection::Restart(_)) = request {
        return None;
    }
    let head = trace.map_or_else(Vec::new, |trace| [&[TRACED][..], &trace.0].concat());
    postcard::to_extend(&Written(request), head).ok()
}

pub fn decode_request(call: &[u8]) -> Result<(Request, Option<TraceId>), DecodeError> {
    #[derive(Deserialize)]
    struct Read(#[serde(with = "PositionalRequest")] Request);
    let traced = call.strip_prefix(&[TRACED]);
    let (trace, request) = match traced.and_then(|rest| rest.split_first_chunk()) {
        Some((trace, request)) => (Some(TraceId(*trace)), request),
        None => (None, call),
    };
    decode(request).map(|Read(request)| (request, trace))
}

pub fn encode_response(response: &Response) -> Option<Vec<u8>> {
    #[derive(Serialize)]
    struct Written<'a>(#[serde(with = "PositionalResponse")] &'a Response);
    let response = match response {
        // The reply would lack the job, which would then stay leased to a worker that never hears of it.
        Response::Granted { jobs, .. }
            if jobs.iter().any(|job| job.grant.spec.kind().is_none()) =>
        {
            return None;
        }
        Response::Granted { index, jobs } => &Response::Applied {
            index: *index,
            reply: Reply::granting(jobs),
        },
        Response::Vitals(vitals) => &Response::Vitals(Vitals {
            disk_mib: None,
            cannot_list_blobs: false,
            ..vitals.clone()
        }),
        other => other,
    };
    postcard::to_stdvec(&Written(response)).ok()
}

pub fn decode_response(bytes: &[u8]) -> Result<Response, DecodeError> {
    #[derive(Deserialize)]
    struct Read(#[serde(with = "PositionalResponse")] Response);
    Ok(match decode::<Read>(bytes)?.0 {
        Response::Applied { index, reply } => match reply.granted() {
            Ok(jobs) => Response::Granted { index, jobs },
            Err(reply) => Response::Applied { index, reply },
        },
        other => other,
    })
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Request")]
#[non_exhaustive]
enum PositionalRequest {
    Propose(#[serde(with = "command")] Command),
    KeepAlive {
        session: SessionId,
        held: Vec<(JobId, FencingToken)>,
        #[serde(skip)]
        progress: GrantProgress,
    },
    WaitWork {
        kinds: Vec<JobKind>,
        slots: u16,
        cuda: bool,
    },
    SelfplayModel {
        configuration: ConfigurationName,
    },
    Locate {
        #[serde(with = "required")]
        configuration: Option<ConfigurationName>,
        blobs: Vec<BlobHash>,
    },
    Query(Query),
    Introduce,
    Level,
    Members {
        order: MemberOrder,
        expected: Option<LogIndex>,
    },
    Renew {
        request: Vec<u8>,
    },
    Revoked,
    Authorities,
    AuthorityKey {
        authority: BlobHash,
    },
    Referenced {
        blobs: Vec<BlobHash>,
    },
    JobPage(JobListQuery),
    Inspect(Inspection),
    Vitals,
    Keyed {
        key: ApiKey,
        #[serde(with = "PositionalKeyedRequest")]
        request: KeyedRequest,
    },
    Keys,
    ServerCertificate {
        request: Vec<u8>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "KeyedRequest")]
#[non_exhaustive]
enum PositionalKeyedRequest {
    Propose(#[serde(with = "command")] Command),
    Members {
        order: MemberOrder,
        expected: Option<LogIndex>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Response")]
#[non_exhaustive]
enum PositionalResponse {
    Applied {
        index: LogIndex,
        reply: Reply,
    },
    KeptAlive {
        stop: Vec<JobId>,
        #[serde(skip)]
        save: Vec<JobId>,
    },
    SessionOver,
    Work {
        ready: bool,
    },
    SelfplayModel {
        model: Option<BlobHash>,
    },
    Located {
        blobs: Vec<Located>,
    },
    Introduction(SeedFact),
    Answer {
        json: String,
    },
    NotLeader {
        hint: Option<Holder>,
        term: Term,
    },
    Overloaded {
        retry_after: Millis,
    },
    Unknown {
        reason: String,
    },
    Invalid {
        reason: String,
    },
    Level {
        node: NodeId,
        known: u32,
        at: u32,
    },
    Members {
        progress: MemberProgress,
        members_index: Option<LogIndex>,
    },
    Renewed {
        certificate: Vec<u8>,
    },
    Revoked {
        nodes: Vec<NodeId>,
    },
    Authorities {
        authority_state: AuthorityState,
    },
    AuthorityKey {
        key: SecretText,
    },
    Referenced {
        blobs: Vec<BlobHash>,
        keep: Millis,
    },
    Forbidden {
        reason: String,
    },
    Keys {
        list: KeyList,
        needs_key: bool,
    },
    Vitals(Vitals),
}

/// A field that became optional in protocol 5.
mod required {
    use riftmesh_base::ConfigurationName;
    use serde::ser::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(
        name: &Option<ConfigurationName>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let name = name
            .as_ref()
            .ok_or_else(|| Error::custom("it needs protocol 5"));
        name?.serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<ConfigurationName>, D::Error> {
        ConfigurationName::deserialize(from).map(Some)
    }
}

mod command {
    use riftmesh_statemachine::command::{Command, PositionalCommand};
    use serde::ser::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(command: &Command, to: S) -> Result<S::Ok, S::Error> {
        let positional = PositionalCommand::of(command.clone());
        positional
            .ok_or_else(|| Error::custom("it needs level 9"))?
            .serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Command, D::Error> {
        PositionalCommand::deserialize(from).map(Command::from)
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::Body;

    use super::*;

    #[test]
    fn requests_keep_their_bytes() {
        let bytes = |request| encode_request(&request, None).unwrap();
        let (origin, body) = (None, Body::cancel(JobId(5)));
        let command = Command { origin, body };
        assert_eq!(bytes(Request::Propose(command.clone())), [0, 0, 11, 5]);
        assert_eq!(bytes(Request::Referenced { blobs: vec![] }), [13, 0]);
        assert_eq!(bytes(Request::JobPage(JobListQuery::default()))[0], 14);
        assert_eq!(bytes(Request::Inspect(Inspection::Metrics)), [15, 0]);
        assert_eq!(
            bytes(Request::Inspect(Inspection::Logs { lines: 9 })),
            [15, 1, 9]
        );
        assert_eq!(bytes(Request::Inspect(Inspection::Diagnosis)), [15, 2]);
        assert_eq!(bytes(Request::Vitals), [16]);
        let keyed = |request| {
            bytes(Request::Keyed {
                key: ApiKey::generate(),
                request,
            })
        };
        let proposal = keyed(KeyedRequest::Propose(command));
        assert!(proposal[0] == 17 && proposal.ends_with(&[0, 0, 11, 5]));
        let (order, expected) = (MemberOrder::Remove { node: NodeId(1) }, None);
        let tail = riftmesh_base::encode(&(1_u8, &order, expected));
        assert!(keyed(KeyedRequest::Members { order, expected }).ends_with(&tail));
        assert_eq!(bytes(Request::Keys), [18]);
        assert_eq!(
            bytes(Request::ServerCertificate { request: vec![] }),
            [19, 0]
        );
        let traced = encode_request(&Request::Level, Some(TraceId(*b"0123456789abcdef")));
        assert_eq!(traced.unwrap(), b"\x7f0123456789abcdef\x07");
    }

    #[test]
    fn later_inspections_have_no_old_form() {
        let (job, from) = (JobId(1), 0);
        for what in [Inspection::TaskLog { job, from }, Inspection::Restart(None)] {
            assert_eq!(encode_request(&Request::Inspect(what), None), None);
        }
    }

    #[test]
    fn responses_keep_their_tags() {
        let tag = |response| encode_response(&response).unwrap()[0];
        let (blobs, keep) = (Vec::new(), Millis(0));
        assert_eq!(tag(Response::Referenced { blobs, keep }), 18);
        let reason = String::new();
        assert_eq!(tag(Response::Forbidden { reason }), 19);
        let (list, needs_key) = (KeyList::default(), false);
        assert_eq!(tag(Response::Keys { list, needs_key }), 20);
        assert_eq!(tag(Response::Vitals(Vitals::default())), 21);
    }
}
