//! Tests that a greedy or misbehaving peer does not affect other peers.

use super::*;

async fn request_tunnel(dialled: &Dialled) -> Outcome {
    let asked = frame::ask(&dialled.connection, Kind::Relay, Bytes::new());
    let answer = timeout(DEADLINE, asked).await;
    answer.expect("the relay did not respond").unwrap().0
}

#[tokio::test]
async fn tunnel_request_is_idempotent() {
    let pair = Pair::new();
    let relay = pair.bob.local_address();
    let _attachment = pair.alice.attach(relay, DEADLINE).await.unwrap();
    let target = Target::any_node_at(relay);
    let tunnel = pair.alice.pool.get(target, Class::Relay).await.unwrap();
    assert_eq!(request_tunnel(&tunnel).await, Outcome::Done);
    assert_eq!(pair.bob.relay_server.tunnels.lock().len(), 1);
}

/// A relay refuses a tunnel that runs through itself, which would deadlock it.
#[test]
fn relay_refuses_a_tunnel_through_itself() {
    // Give the relay its own runtime, so that a deadlock cannot block the test's timeouts.
    let runtime = own_runtime();
    let ours = tokio::runtime::Runtime::new().unwrap();
    ours.block_on(async {
        let pair = Pair::new();
        pair.handler.permits.add_permits(10);
        let relay = {
            let _inside = runtime.enter();
            pair.link(3, pair.handler.clone())
        };
        let direct = Target::any_node_at(relay.local_address());
        let _attachment = pair.alice.attach(direct.address, DEADLINE).await.unwrap();
        let around = relayed::through(direct.address, relay.node()).unwrap();
        let around = Target::any_node_at(around);
        let around = pair.alice.pool.get(around, Class::Relay).await.unwrap();
        assert_eq!(request_tunnel(&around).await, Outcome::Refused);
        assert_eq!(hello(&pair.alice, direct).await.unwrap(), "hello");
    });
    runtime.shutdown_background();
}

/// Calls whose body never arrives occupy only their sender's share of a lane.
#[tokio::test]
async fn one_peer_does_not_take_a_lane() {
    let pair = Pair::with(|settings| {
        settings.calls_per_lane_max = 2;
        settings.calls_per_peer_max = 1;
        settings.permit_timeout = Duration::from_millis(200);
    });
    pair.handler.permits.add_permits(10);
    let dialled = pair.dialled().await;
    let mut open = Vec::new();
    for _ in 0..5 {
        let (mut send, recv) = dialled.connection.open_bi().await.unwrap();
        let kind = Kind::Call(Lane::Client).byte();
        send.write_all(&[kind, 0, 0, 0, 9]).await.unwrap();
        open.push((send, recv));
    }
    let answered = || pair.bob.traffic(pair.alice.node()).unwrap().calls_answered;
    until("all are announced", || answered() >= 5).await;
    let carol = pair.link(3, pair.handler.clone());
    assert_eq!(hello(&carol, pair.target()).await.unwrap(), "hello");
}

/// Under load, only clients with a validated source address get a connection slot.
#[tokio::test]
async fn unvalidated_addresses_cannot_fill_connection_slots() {
    let pair = Pair::with(|settings| settings.connections_accepted_max = 2);
    pair.handler.permits.add_permits(10);
    let server = pair.bob.local_address();
    let mut calls = Vec::new();
    for node in [3, 4, 5] {
        let tap = socket().await;
        let address = tap.local_addr().unwrap();
        // Drop the server's responses.
        let passing = tokio::spawn(async move {
            let mut packet = vec![0; 1 << 16];
            loop {
                let (length, from) = tap.recv_from(&mut packet).await.unwrap();
                if from != server {
                    tap.send_to(&packet[..length], server).await.unwrap();
                }
            }
        });
        let stranger = pair.link(node, pair.handler.clone());
        let target = Target::any_node_at(address);
        let call = tokio::spawn(async move { hello(&stranger, target).await });
        calls.push((passing, call));
    }
    until("a connection", || pair.bob.endpoint.open_connections() > 0).await;
    assert_eq!(hello(&pair.alice, pair.target()).await.unwrap(), "hello");
    for (passing, call) in calls {
        call.abort();
        passing.abort();
    }
}

/// A peer that does not read responses has further calls refused. Its permits are released when it drops the receive
/// side, even if the send side stays open.
#[tokio::test]
async fn unread_responses_hold_their_permits() {
    let pair = Pair::with(|settings| {
        settings.calls_per_peer_max = 8;
        settings.permit_timeout = Duration::from_millis(200);
    });
    pair.handler.permits.add_permits(100);
    let connection = pair.dialled().await.connection.clone();
    let (mut send, unread) = connection.open_bi().await.unwrap();
    frame::write_open(&mut send, Kind::Calls.byte(), Bytes::new())
        .await
        .unwrap();
    // The responses add up to three times the stream's receive window.
    let (queue, requests) = mpsc::channel(300);
    for number in 0..300 {
        let request = chunks::Message {
            tag: Kind::Call(Lane::Client).byte(),
            number,
            body: [b"five times ".as_slice(), &[7; 16_000]].concat().into(),
            _permit: None,
        };
        queue.try_send(request).unwrap();
    }
    let asking = tokio::spawn(chunks::write_all(send, requests));
    let call = || hello(&pair.alice, pair.target());
    let refused = async {
        let is_refusal = |reason: &str| reason.contains("overloaded");
        while !matches!(call().await, Err(CallError::Refused(reason)) if is_refusal(&reason)) {}
    };
    let refused = timeout(DEADLINE, refused).await;
    refused.expect("the peer was never throttled");
    drop(unread);
    let answered = async { while call().await.is_err() {} };
    let answered = timeout(DEADLINE, answered).await;
    answered.expect("the peer's permits leaked");
    drop(queue);
    asking.abort();
}

/// A node that opens too many connections loses its oldest ones, which leaves slots for other nodes.
#[tokio::test]
async fn one_peer_does_not_take_all_connections() {
    let pair = Pair::with(|settings| settings.connections_accepted_max = 40);
    pair.handler.permits.add_permits(10);
    let credential = issue(&pair.authority, 3, Role::Worker);
    let config = settings::client(&credential, &QuicSettings::default()).unwrap();
    let name = NodeName::any_of(pair.bob.cluster);
    let greedy = Endpoint::client(ANY_PORT).unwrap();
    let mut connections = Vec::new();
    for _ in 0..40 {
        let config = config.usual.clone();
        let connecting = greedy.connect_with(config, pair.bob.local_address(), &name);
        connections.push(connecting.unwrap().await.unwrap());
    }
    let ended = timeout(DEADLINE, connections[7].closed()).await;
    ended.expect("the oldest connections stayed open");
    assert_eq!(hello(&pair.alice, pair.target()).await.unwrap(), "hello");
}

#[tokio::test]
async fn unvalidated_addresses_cannot_fill_join_slots() {
    let pair = Pair::new();
    let server = pair.bob.local_address();
    let knock_at = |address| {
        let authority = pair.authority.fingerprint();
        let request = "let me in".into();
        request_join(address, pair.bob.cluster, authority, request, DEADLINE)
    };
    for _ in 0..join_endpoint::JOINS_MAX {
        let tap = socket().await;
        let forging = async {
            let mut packet = vec![0; 1 << 16];
            let (length, _) = tap.recv_from(&mut packet).await.unwrap();
            tap.send_to(&packet[..length], server).await.unwrap();
            // The response goes to the spoofed address.
            while tap.recv_from(&mut packet).await.unwrap().1 != server {}
        };
        tokio::select! {
            answer = knock_at(tap.local_addr().unwrap()) => panic!("{answer:?}"),
            () = forging => {}
        }
    }
    assert_eq!(knock_at(server).await.unwrap(), "let me in");
}

#[tokio::test]
async fn caller_tunnels_use_no_attachment_slots() {
    let pair = Pair::with(|settings| settings.relay_attached_max = 2);
    pair.handler.permits.add_permits(10);
    let relay = pair.bob.local_address();
    let [first, second, caller, other] =
        [3, 4, 5, 6].map(|node| pair.link(node, pair.handler.clone()));
    let _attachment = first.attach(relay, DEADLINE).await.unwrap();
    let hidden = behind(relay, &first);
    for link in [&caller, &other] {
        assert_eq!(hello(link, hidden).await.unwrap(), "hello");
    }
    let _attachment = second.attach(relay, DEADLINE).await.unwrap();
}
