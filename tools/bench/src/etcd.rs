//! Three etcd members, and a client that speaks gRPC to them without TLS.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use h2::client::SendRequest;
use prost::Message;
use tokio::net::TcpStream;

use crate::servers::{Servers, free_ports, local, until};
use crate::writers::{self, CONNECTIONS, VALUE};
use crate::{Figures, Plan};

/// A gRPC message follows a flag for compression and four bytes of length.
const PREFIX_BYTES: usize = 5;

#[derive(Message)]
struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

pub async fn commits(plan: &Plan, callers: u16, folder: &Path) -> anyhow::Result<Figures> {
    let (ports, mut servers) = (free_ports(6), Servers::default());
    let url = |place: usize| format!("http://{}", local(ports[place]));
    let peers = [0, 1, 2].map(|n| format!("m{n}={}", url(n))).join(",");
    for n in 0..3 {
        let (peer, client) = (url(n), url(3 + n));
        let line = format!(
            "--name m{n} --data-dir m{n} --log-level error --initial-cluster {peers} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
             --listen-client-urls {client} --advertise-client-urls {client}"
        );
        servers.start(Command::new("etcd").args(line.split(' ')), folder)?;
    }
    let leader = until("a leader", async || leader(&ports[3..]).await).await?;
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(connect(leader).await?);
    }
    writers::measure(callers, plan.length(), move |caller| {
        let connection = connections[caller % CONNECTIONS].clone();
        let put = PutRequest {
            key: writers::key(caller),
            value: VALUE.to_owned(),
        };
        async move { call(connection, "KV/Put", put).await.map(drop) }
    })
    .await
}

/// Returns the port of the member that names itself as the leader.
async fn leader(ports: &[u16]) -> anyhow::Result<u16> {
    for &port in ports {
        let reply = call(connect(port).await?, "Maintenance/Status", ()).await?;
        let status = StatusResponse::decode(reply.as_slice())?;
        if status.header.map(|header| header.member_id) == Some(status.leader) {
            return Ok(port);
        }
    }
    bail!("no member leads")
}

async fn connect(port: u16) -> anyhow::Result<SendRequest<Bytes>> {
    let stream = TcpStream::connect(local(port)).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = h2::client::handshake(stream).await?;
    // An error of the connection also fails its calls.
    tokio::spawn(connection);
    Ok(sender)
}

/// Sends one message, and returns the bytes of the one that answers it.
async fn call(
    connection: SendRequest<Bytes>,
    method: &str,
    message: impl Message,
) -> anyhow::Result<Vec<u8>> {
    let request = http::Request::post(format!("http://etcd/etcdserverpb.{method}"))
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())?;
    let mut frame = vec![0];
    frame.extend(u32::try_from(message.encoded_len())?.to_be_bytes());
    message.encode(&mut frame)?;
    let (response, mut body) = connection.ready().await?.send_request(request, false)?;
    body.send_data(frame.into(), true)?;
    let (mut reply, mut bytes) = (response.await?.into_body(), Vec::new());
    while let Some(part) = reply.data().await.transpose()? {
        reply.flow_control().release_capacity(part.len())?;
        bytes.extend_from_slice(&part);
    }
    let trailers = reply.trailers().await?.context("no trailers")?;
    let is_done = trailers.get("grpc-status").is_some_and(|code| code == "0");
    ensure!(is_done && bytes.len() >= PREFIX_BYTES, "{trailers:?}");
    Ok(bytes.split_off(PREFIX_BYTES))
}
