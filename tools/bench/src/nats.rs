//! A work queue of NATS JetStream with three replicas in files.
//!
//! The client speaks only the few lines of the protocol that the trial needs, so it takes little of the shared cores.
//! It talks to the leaders, and a worker acknowledges a job and pulls the next in one message.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::flow::{BATCH, Flow, PAYLOAD, QueueLoad, SUBMITTERS};
use crate::servers::{Servers, free_ports, until};
use crate::{Figures, Plan};

pub async fn rate(plan: &Plan, slots: u16, folder: &Path) -> anyhow::Result<Figures> {
    let (mut servers, ports) = (Servers::default(), free_ports(6));
    let route = |port| format!("nats://127.0.0.1:{port}");
    let routes = Vec::from_iter(ports[3..].iter().map(route));
    for (port, route) in ports.iter().zip(&routes) {
        let line = format!(
            "--jetstream --store_dir {port} --name {port} --addr 127.0.0.1 --port {port} \
             --cluster_name bench --cluster {route} --routes {}",
            routes.join(",")
        );
        servers.start(Command::new("nats-server").args(line.split(' ')), folder)?;
    }
    let stream =
        json!({"name": "jobs", "retention": "workqueue", "storage": "file", "num_replicas": 3});
    let stream = create(ports[0], "STREAM.CREATE.jobs", &stream).await?;
    let config = json!({"durable_name": "workers", "ack_policy": "explicit", "max_ack_pending": -1, "max_waiting": 65_536});
    let consumer = json!({"stream_name": "jobs", "config": config});
    let consumer = create(ports[0], "CONSUMER.DURABLE.CREATE.jobs.workers", &consumer).await?;
    let mut load = QueueLoad::new();
    for _ in 0..plan.workers {
        let (worker, flow) = (Connection::open(consumer).await?, Arc::clone(&load.flow));
        load.tasks.spawn(worker.work(slots, flow));
    }
    for _ in 0..SUBMITTERS {
        let (submitter, flow) = (Connection::open(stream).await?, Arc::clone(&load.flow));
        load.tasks.spawn(submitter.submit(flow));
    }
    let figures = load.measure(plan.length(), &servers).await?;
    load.finish().await.map(|_| figures)
}

/// Creates a stream or a consumer. Returns the port of its leader, after which that server is named.
async fn create(port: u16, what: &str, request: &Value) -> anyhow::Result<u16> {
    until(what, async || {
        let mut connection = Connection::open(port).await?;
        connection.publish(&format!("$JS.API.{what}"), &request.to_string());
        let (_, answer) = timeout(Duration::from_secs(2), connection.next()).await??;
        let leader = serde_json::from_str::<Value>(&answer)?["cluster"]["leader"].take();
        Ok(leader.as_str().context(answer)?.parse()?)
    })
    .await
}

struct Connection {
    socket: BufReader<TcpStream>,
    inbox: String,
    /// Buffered output, which is sent when there is nothing left to read.
    unsent: String,
}

impl Connection {
    async fn open(port: u16) -> anyhow::Result<Self> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        socket.set_nodelay(true)?;
        let inbox = format!("inbox.{}", rand::random::<u64>());
        let unsent = format!("CONNECT {{\"verbose\":false}}\r\nSUB {inbox} 1\r\n");
        Ok(Self {
            socket: BufReader::new(socket),
            inbox,
            unsent,
        })
    }

    async fn submit(mut self, flow: Arc<Flow>) -> anyhow::Result<()> {
        while flow.next_batch().await {
            (0..BATCH).for_each(|_| self.publish("jobs", PAYLOAD));
            for _ in 0..BATCH {
                let (_, answer) = self.next().await?;
                ensure!(!answer.contains("error"), "a job was refused: {answer}");
            }
        }
        Ok(())
    }

    async fn work(mut self, slots: u16, flow: Arc<Flow>) -> anyhow::Result<()> {
        self.publish("$JS.API.CONSUMER.MSG.NEXT.jobs.workers", &slots.to_string());
        loop {
            let (reply, _) = self.next().await?;
            self.publish(&reply.context("a pull was refused")?, "+NXT");
            flow.count_run();
        }
    }

    fn publish(&mut self, subject: &str, body: &str) {
        self.unsent += &format!("PUB {subject} {} {}\r\n{body}\r\n", self.inbox, body.len());
    }

    /// Returns the next message's reply subject and body.
    async fn next(&mut self) -> anyhow::Result<(Option<String>, String)> {
        loop {
            if self.socket.buffer().is_empty() {
                self.socket
                    .write_all(std::mem::take(&mut self.unsent).as_bytes())
                    .await?;
            }
            let mut line = String::new();
            self.socket.read_line(&mut line).await?;
            match &Vec::from_iter(line.split_whitespace())[..] {
                ["INFO", ..] => {}
                ["PING"] => self.unsent += "PONG\r\n",
                ["MSG", _, _, reply @ .., bytes] => {
                    let mut body = vec![0; bytes.parse::<usize>()? + 2];
                    self.socket.read_exact(&mut body).await?;
                    let reply = reply.first().map(ToString::to_string);
                    return Ok((reply, String::from_utf8(body)?));
                }
                _ => bail!("NATS says `{line}`"),
            }
        }
    }
}
