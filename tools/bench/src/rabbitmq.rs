//! A quorum queue of RabbitMQ on three nodes.
//!
//! The client speaks only the few methods of AMQP 0-9-1 that the trial needs, so it takes little of the shared cores.
//! It talks to the queue's leader. Submissions are confirmed, and a worker's slots are its prefetch count.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::flow::{BATCH, Flow, PAYLOAD, QueueLoad, SUBMITTERS};
use crate::servers::{Servers, free_ports, until};
use crate::{Figures, Plan};

/// A class and a method. The answer to a request is the next method of its class.
type Method = (u8, u8);
const CONNECTION: u8 = 10;
const START: Method = (CONNECTION, 10);
const START_OK: Method = (CONNECTION, 11);
const TUNE: Method = (CONNECTION, 30);
const TUNE_OK: Method = (CONNECTION, 31);
const OPEN: Method = (CONNECTION, 40);
const OPEN_CHANNEL: Method = (20, 10);
const DECLARE: Method = (50, 10);
const QOS: Method = (60, 10);
const CONSUME: Method = (60, 20);
const PUBLISH: Method = (60, 40);
const DELIVER: Method = (60, 60);
const ACK: Method = (60, 80);
const CONFIRM: Method = (85, 10);

const METHOD_FRAME: u8 = 1;
const HEADER_FRAME: u8 = 2;
const BODY_FRAME: u8 = 3;

const RESERVED: &[u8] = &[0; 2];
const NO_ARGUMENTS: &[u8] = &[0; 4];
const QUEUE: &[u8] = b"\x04jobs";
const CONSUMER: &[u8] = b"\x01w";

pub async fn rate(plan: &Plan, slots: u16, folder: &Path) -> anyhow::Result<Figures> {
    let (servers, port) = start(folder).await?;
    // The node that declares the queue leads it.
    let quorum = long(&[&b"\x0cx-queue-typeS"[..], &long(b"quorum")].concat());
    let (mut first, durable) = (Connection::open(port).await?, &[2]);
    let fields = [RESERVED, QUEUE, durable, &quorum];
    first.call(DECLARE, &fields).await?;
    drop(first);
    let mut load = QueueLoad::new();
    for _ in 0..plan.workers {
        let (worker, flow) = (Connection::open(port).await?, Arc::clone(&load.flow));
        load.tasks.spawn(worker.work(slots, flow));
    }
    for _ in 0..SUBMITTERS {
        let (submitter, flow) = (Connection::open(port).await?, Arc::clone(&load.flow));
        load.tasks.spawn(submitter.submit(flow));
    }
    let figures = load.measure(plan.length(), &servers).await?;
    for node in 0..3 {
        let files =
            std::fs::read_dir(folder.join(format!("r{node}@localhost/quorum/r{node}@localhost")))?;
        ensure!(
            files.flatten().any(|file| file.path().is_dir()),
            "node {node} has no replica of the queue"
        );
    }
    load.finish().await.map(|_| figures)
}

/// Starts the nodes one after the other, so that they form one cluster. Returns the port of the first.
async fn start(folder: &Path) -> anyhow::Result<(Servers, u16)> {
    let (mut servers, ports) = (Servers::default(), free_ports(7));
    let mapper = [
        ("ERL_EPMD_PORT", ports[6].to_string()),
        ("ERL_EPMD_ADDRESS", "127.0.0.1".to_owned()),
    ];
    servers.start(Command::new("epmd").envs(mapper.clone()), folder)?;
    for node in 0..3 {
        let (port, config) = (ports[node], folder.join(format!("r{node}.conf")));
        let peers = (0..=node).map(|peer| {
            format!("cluster_formation.classic_config.nodes.{peer} = r{peer}@localhost\n")
        });
        let listeners = format!(
            "listeners.tcp.1 = 127.0.0.1:{port}\ndistribution.listener.interface = 127.0.0.1\n"
        );
        std::fs::write(&config, listeners + &String::from_iter(peers))?;
        let mut command = Command::new("rabbitmq-server");
        command
            .envs(mapper.clone())
            .envs(["HOME", "RABBITMQ_MNESIA_BASE", "RABBITMQ_LOG_BASE"].map(|name| (name, folder)))
            .env("RABBITMQ_CONFIG_FILE", config)
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", folder.join("no-plugins"))
            .env("RABBITMQ_NODENAME", format!("r{node}@localhost"))
            .env("RABBITMQ_DIST_PORT", ports[3 + node].to_string());
        servers.start(&mut command, folder)?;
        until("RabbitMQ", async || Connection::open(port).await).await?;
    }
    Ok((servers, ports[0]))
}

/// Puts the length in front of a string or a table.
fn long(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

struct Connection {
    socket: BufReader<TcpStream>,
    /// Buffered output, which is sent when there is nothing left to read.
    unsent: Vec<u8>,
}

impl Connection {
    async fn open(port: u16) -> anyhow::Result<Self> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        socket.set_nodelay(true)?;
        let mut connection = Self {
            socket: BufReader::new(socket),
            unsent: b"AMQP\0\0\x09\x01".to_vec(),
        };
        connection.receive(START).await?;
        let login = long(b"\0guest\0guest");
        let fields = [NO_ARGUMENTS, b"\x05PLAIN", &login, b"\x05en_US"];
        connection.send(START_OK, &fields);
        let (limits, no_heartbeat) = (connection.receive(TUNE).await?, &[0; 2]);
        connection.send(TUNE_OK, &[&limits[..6], no_heartbeat]);
        connection.call(OPEN, &[b"\x01/", RESERVED]).await?;
        connection.call(OPEN_CHANNEL, &[&[0]]).await?;
        Ok(connection)
    }

    async fn submit(mut self, flow: Arc<Flow>) -> anyhow::Result<()> {
        self.call(CONFIRM, &[&[0]]).await?;
        let (size, persistent) = ((PAYLOAD.len() as u64).to_be_bytes(), [0x10, 0, 2]);
        let header = [&[0, PUBLISH.0], RESERVED, &size, &persistent].concat();
        let (mut sent, mut confirmed) = (0, 0);
        while flow.next_batch().await {
            for _ in 0..BATCH {
                self.send(PUBLISH, &[RESERVED, &[0], QUEUE, &[0]]);
                self.frame(HEADER_FRAME, 1, &header);
                self.frame(BODY_FRAME, 1, PAYLOAD.as_bytes());
                sent += 1;
            }
            while confirmed < sent {
                let ack = self.receive(ACK).await?;
                confirmed = u64::from_be_bytes(*ack.first_chunk().context("a short confirmation")?);
            }
        }
        Ok(())
    }

    async fn work(mut self, slots: u16, flow: Arc<Flow>) -> anyhow::Result<()> {
        self.call(QOS, &[&[0; 4], &slots.to_be_bytes(), &[0]])
            .await?;
        self.call(CONSUME, &[RESERVED, QUEUE, CONSUMER, &[0], NO_ARGUMENTS])
            .await?;
        loop {
            let delivery = self.receive(DELIVER).await?;
            self.send(ACK, &[&delivery[CONSUMER.len()..][..8], &[0]]);
            flow.count_run();
        }
    }

    async fn call(&mut self, (class, method): Method, fields: &[&[u8]]) -> anyhow::Result<()> {
        self.send((class, method), fields);
        self.receive((class, method + 1)).await.map(drop)
    }

    fn send(&mut self, (class, method): Method, fields: &[&[u8]]) {
        let payload = [&[0, class, 0, method], &fields.concat()[..]].concat();
        self.frame(METHOD_FRAME, u8::from(class != CONNECTION), &payload);
    }

    fn frame(&mut self, kind: u8, channel: u8, payload: &[u8]) {
        self.unsent
            .extend([&[kind, 0, channel], &long(payload)[..], &[0xce]].concat());
    }

    /// Returns the fields of the next method, which must be this one. It skips the contents of messages.
    async fn receive(&mut self, (class, method): Method) -> anyhow::Result<Vec<u8>> {
        loop {
            if self.socket.buffer().is_empty() {
                self.socket
                    .write_all(&std::mem::take(&mut self.unsent))
                    .await?;
            }
            let (kind, _channel) = (self.socket.read_u8().await?, self.socket.read_u16().await?);
            let mut payload = vec![0; self.socket.read_u32().await? as usize + 1];
            self.socket.read_exact(&mut payload).await?;
            if kind == METHOD_FRAME {
                ensure!(
                    payload.starts_with(&[0, class, 0, method]),
                    "RabbitMQ says `{}`",
                    payload.escape_ascii()
                );
                return Ok(payload.split_off(4));
            }
        }
    }
}
