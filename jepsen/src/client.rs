//! An HTTP API client that distinguishes definite failures from unknown outcomes.

use std::io::{BufRead as _, BufReader};
use std::time::Duration;

use serde_json::Value;

use crate::cluster::NodePlan;
use crate::history::FENCED;

const DEADLINE: Duration = Duration::from_secs(3);
/// The maximum response size. All requested lists are bounded.
const BODY_BYTES_MAX: u64 = 32 << 20;

/// The prefix of the API error that guarantees that a request had no effect and never will.
pub const NO_LEADER: &str = "no leader could be reached";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestFailure {
    /// The request definitely had no effect: the connection failed or the node rejected it.
    Refused(String),
    /// The request had no effect, because its fencing token was stale.
    Fenced,
    /// The request may have taken effect, or may do so later.
    Unknown(String),
}

impl std::fmt::Display for RequestFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(why) | Self::Unknown(why) => f.write_str(why),
            Self::Fenced => f.write_str(FENCED),
        }
    }
}

/// A read whose answer cannot be parsed has had no effect.
impl From<anyhow::Error> for RequestFailure {
    fn from(error: anyhow::Error) -> Self {
        Self::Refused(format!("{error:#}"))
    }
}

impl RequestFailure {
    pub fn refused(why: impl ToString) -> Self {
        Self::Refused(why.to_string())
    }
}

#[derive(Debug, Clone)]
pub struct Api {
    agent: ureq::Agent,
}

impl Default for Api {
    fn default() -> Self {
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(DEADLINE))
            .http_status_as_error(false)
            .max_idle_connections(0)
            .middleware(crate::owner_key::attach)
            .build();
        Self {
            agent: config.into(),
        }
    }
}

impl Api {
    pub fn get(&self, node: &NodePlan, path: &str) -> Result<Value, RequestFailure> {
        let address = format!("http://{}{path}", node.http);
        within(node, || read(self.agent.get(address).call()))
    }

    pub fn post(&self, node: &NodePlan, path: &str, body: &Value) -> Result<Value, RequestFailure> {
        let address = format!("http://{}{path}", node.http);
        within(node, || read(self.agent.post(address).send_json(body)))
    }

    pub fn upload(
        &self,
        node: &NodePlan,
        path: &str,
        file: &[u8],
    ) -> Result<Value, RequestFailure> {
        let request = self.agent.post(format!("http://{}{path}", node.http));
        within(node, || {
            read(request.content_type("application/octet-stream").send(file))
        })
    }

    pub fn download(&self, node: &NodePlan, path: &str) -> Result<Vec<u8>, RequestFailure> {
        let address = format!("http://{}{path}", node.http);
        within(node, || read_bytes(self.agent.get(address).call()))
    }

    /// Passes each line of a streamed response to `take`, until `time` elapses or the stream ends or breaks. Fails only
    /// if the stream did not start.
    pub fn lines(
        &self,
        node: &NodePlan,
        path: &str,
        time: Duration,
        mut take: impl FnMut(&str) + Send,
    ) -> Result<(), RequestFailure> {
        let address = format!("http://{}{path}", node.http);
        let request = self.agent.get(address);
        let request = request.config().timeout_global(Some(time)).build();
        within(node, || {
            let response = request.call().map_err(|error| trouble(&error))?;
            let status = response.status().as_u16();
            let mut body = response.into_body();
            let body = body.with_config().limit(BODY_BYTES_MAX);
            if !(200..300).contains(&status) {
                let response_text = body.read_to_string().unwrap_or_default();
                let text = format!("{status} {}", response_text.trim());
                return Err(RequestFailure::Refused(text));
            }
            let mut lines = BufReader::new(body.reader());
            let mut line = String::new();
            // Ignore a truncated last line.
            while lines.read_line(&mut line).is_ok() && line.ends_with('\n') {
                take(line.trim_end());
                line.clear();
            }
            Ok(())
        })
    }
}

/// Runs `act` in the node's network namespace, so that network faults never separate a node from its clients.
fn within<T: Send>(
    node: &NodePlan,
    act: impl FnOnce() -> Result<T, RequestFailure> + Send,
) -> Result<T, RequestFailure> {
    let failed = |error| RequestFailure::Refused(format!("entering {}: {error}", node.name));
    node.within(act).map_err(failed)?
}

type Outcome = Result<ureq::http::Response<ureq::Body>, ureq::Error>;

fn read(outcome: Outcome) -> Result<Value, RequestFailure> {
    serde_json::from_slice(&read_bytes(outcome)?)
        .map_err(|error| RequestFailure::Unknown(error.to_string()))
}

fn read_bytes(outcome: Outcome) -> Result<Vec<u8>, RequestFailure> {
    let mut response = outcome.map_err(|error| trouble(&error))?;
    let status = response.status().as_u16();
    let body = response.body_mut().with_config().limit(BODY_BYTES_MAX);
    if (200..300).contains(&status) {
        return body
            .read_to_vec()
            .map_err(|error| RequestFailure::Unknown(error.to_string()));
    }
    let response_text = body.read_to_string().unwrap_or_default();
    let text = format!("{status} {}", response_text.trim());
    // Invalid requests and requests that reached no leader had no effect. Any other request may have had one.
    Err(match status {
        // The cluster no longer remembers the outcome.
        410 => RequestFailure::Unknown(text),
        // The API has one code for all refusals, so only the first word tells this one apart.
        400..=499 if response_text.starts_with("fenced:") => RequestFailure::Fenced,
        400..=499 => RequestFailure::Refused(text),
        503 if response_text.starts_with(NO_LEADER) => RequestFailure::Refused(text),
        _ => RequestFailure::Unknown(text),
    })
}

/// Classifies a transport error. Only a failure before the request was sent is known to have had no effect.
fn trouble(error: &ureq::Error) -> RequestFailure {
    let text = error.to_string();
    match error {
        ureq::Error::Io(io) if io.kind() == std::io::ErrorKind::ConnectionRefused => {
            RequestFailure::Refused(text)
        }
        ureq::Error::ConnectionFailed
        | ureq::Error::HostNotFound
        | ureq::Error::Timeout(ureq::Timeout::Connect) => RequestFailure::Refused(text),
        _ => RequestFailure::Unknown(text),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::assert_matches;
    use std::io::{Read as _, Write as _};
    use std::net::{SocketAddr, TcpListener};

    /// Starts a server that accepts one connection, sends `answer` (possibly empty) and closes it.
    fn server(answer: &'static str) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 4_096];
            assert!(stream.read(&mut request).unwrap() > 0);
            stream.write_all(answer.as_bytes()).unwrap();
            // Closing before the request's body is read would reset the connection, and lose the response.
            stream.shutdown(std::net::Shutdown::Write).ok();
            std::io::copy(&mut stream, &mut std::io::sink()).ok();
        });
        address
    }

    /// Starts a server with a fixed response for each path, which runs until the test process exits.
    pub(crate) fn serve(answers: Vec<(&'static str, String)>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let mut request = [0; 4_096];
                let length = stream.read(&mut request).unwrap();
                let request = String::from_utf8_lossy(&request[..length]).into_owned();
                let path = request.split(' ').nth(1).unwrap_or_default();
                let body = answers.iter().find(|(own, _)| *own == path);
                let head = |status, length| {
                    format!(
                        "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
                    )
                };
                let answer = match body {
                    Some((_, text)) => head("200 OK", text.len()) + text,
                    None => head("404 No", 0),
                };
                stream.write_all(answer.as_bytes()).unwrap();
            }
        });
        address
    }

    pub(crate) fn node(http: SocketAddr) -> NodePlan {
        NodePlan {
            name: "v1".to_owned(),
            voter: true,
            mesh: http,
            listen: http,
            http,
            namespace: None,
            disk: None,
        }
    }

    /// Complete lines are delivered, and a truncated last line is dropped.
    #[test]
    fn lines_are_read_as_they_come() {
        let lines = |answer| {
            let mut observed = Vec::new();
            let time = Duration::from_secs(5);
            let began = Api::default().lines(&node(server(answer)), "/", time, |line| {
                observed.push(line.to_owned());
            });
            began.map(|()| observed)
        };
        let broken = "HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\none\ntwo\nthr";
        assert_eq!(lines(broken).unwrap(), ["one", "two"]);
        let refused = "HTTP/1.1 503 No\r\ncontent-length: 4\r\n\r\nbusy";
        assert_eq!(
            lines(refused),
            Err(RequestFailure::Refused("503 busy".to_owned()))
        );
    }

    #[test]
    fn errors_are_classified_as_refused_or_unknown() {
        let get = |answer| Api::default().get(&node(server(answer)), "/");
        let json = "HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n{\"a\":1}";
        assert_eq!(get(json).unwrap()["a"], 1);
        let status =
            |status| get(format!("HTTP/1.1 {status} No\r\ncontent-length: 0\r\n\r\n").leak());
        assert_matches!(status(400), Err(RequestFailure::Refused(_)));
        assert_matches!(status(503), Err(RequestFailure::Unknown(_)));
        let refusal = |text| get(format!("HTTP/1.1 409 No\r\n\r\n{text}").leak());
        assert_eq!(refusal("fenced: lock `a`"), Err(RequestFailure::Fenced));
        let other = RequestFailure::refused("409 lock `fenced` is held");
        assert_eq!(refusal("lock `fenced` is held"), Err(other));
        let nobody =
            "HTTP/1.1 503 No\r\ncontent-length: 32\r\n\r\nno leader could be reached: none";
        assert!(matches!(get(nobody), Err(RequestFailure::Refused(_))));
        let broken_after_the_request = get("");
        assert_matches!(broken_after_the_request, Err(RequestFailure::Unknown(_)));
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
        let nobody_listens = Api::default().get(&node(free.unwrap()), "/");
        assert_matches!(nobody_listens, Err(RequestFailure::Refused(_)));
    }
}
