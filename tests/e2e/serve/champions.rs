//! Tests of following a registry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use riftmesh_api::answers::{Envelope, ReadMode};
use riftmesh_api::model_bundle::pack;
use riftmesh_base::NodeId;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::server::{ServeProcess, check_key_limit, network, send};
use crate::machine::{Machine, wait};

fn hash(seed: u64) -> Value {
    json!(network("hex8_2p", seed).manifest.weights)
}

/// Starts a registry whose champion is the network with the seed in `champion`. At 0 it is unavailable. A real
/// promotion would take hundreds of games. The `broken` configurations list it too, and cannot load it.
fn registry(runtime: &Runtime, champion: Arc<AtomicU64>, broken: &'static [&str]) -> String {
    let list = move || {
        let seed = champion.load(Ordering::Relaxed);
        let entry = json!({ "number": seed, "record": { "hash": hash(seed) } });
        let listed = |name| json!({ "configuration": name, "champion": true, "entry": entry });
        let models: Value = broken.iter().chain(&["hex8_2p"]).map(listed).collect();
        let answer = Envelope::without_state(NodeId(1), "v", ReadMode::Linearizable, models);
        std::future::ready(
            (seed > 0)
                .then_some(Json(answer))
                .ok_or(StatusCode::SERVICE_UNAVAILABLE),
        )
    };
    let parcel = async |Path(wanted): Path<String>| {
        let network = network("hex8_2p", if hash(1) == wanted { 1 } else { 2 });
        pack(&network.manifest_bytes(), &network.weights_bytes())
    };
    let router = Router::new()
        .route("/v1/models", get(list))
        .route("/v1/models/{model}/parcel", get(parcel));
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let address = listener.local_addr().unwrap().to_string();
    runtime.spawn(axum::serve(listener, router).into_future());
    address
}

/// Plays openings until the second champion answers. Every request must succeed.
fn play_until_promotion(server: &ServeProcess, started: &AtomicU64, hashes: &[Value; 2]) {
    let (begin, mut moves) = (Instant::now(), Vec::new());
    for round in 0.. {
        let answer = server
            .post(
                "/v1/move",
                json!({ "configuration": "hex8_2p", "moves": moves, "level": 2 }),
            )
            .json(200);
        if round > 0 && answer["model"]["hash"] == hashes[1] {
            return assert_eq!(answer["model"]["name"], "champion #2");
        }
        assert_eq!(answer["model"]["hash"], hashes[0]);
        assert!(begin.elapsed() < crate::MINUTE, "no new champion");
        started.fetch_add(u64::from(round == 0), Ordering::Relaxed);
        moves.push(answer["move"].clone());
        moves.truncate(round % 12);
    }
}

#[test]
fn a_new_champion_loses_no_request_of_64_clients() {
    let (runtime, champion) = (Runtime::new().unwrap(), Arc::new(AtomicU64::new(0)));
    let server = ServeProcess::start(&[
        "champion",
        "--addr",
        &registry(&runtime, Arc::clone(&champion), &[]),
    ]);
    assert_eq!(server.get("/readyz").status, 503);
    champion.store(1, Ordering::Relaxed);
    wait("the first champion", &[], || {
        (server.get("/readyz").status == 200).then_some(())
    });
    let (started, hashes) = (AtomicU64::new(0), [hash(1), hash(2)]);
    std::thread::scope(|scope| {
        for _ in 0..64 {
            scope.spawn(|| play_until_promotion(&server, &started, &hashes));
        }
        wait("all clients", &[], || {
            (started.load(Ordering::Relaxed) == 64).then_some(())
        });
        champion.store(2, Ordering::Relaxed);
    });
    champion.store(0, Ordering::Relaxed);
    wait("the outage", &[], || {
        (server.metric("riftmesh_serve_registry_stale") == 1.0).then_some(())
    });
    let answer = server
        .post("/v1/move", json!({ "configuration": "hex8_2p" }))
        .json(200);
    assert_eq!(answer["model"]["hash"], hashes[1]);
}

#[test]
fn a_node_searches_in_a_child_that_ends_with_it() {
    let mut voter = Machine::founder("--slots=0");
    wait("a leader", &[&voter], || voter.ask("/v1/models"));
    assert!(voter.children("serve").is_empty());
    let url = format!("http://{}/v1/move", voter.address());
    let ask = || {
        wait("a move", &[&voter], || {
            let reply = send(&url, r#"{"configuration": "square8_3p", "level": 2}"#);
            (reply.status != 503).then(|| reply.json(200))
        })
    };
    assert_eq!(ask()["model"]["name"], "heuristic");
    assert_eq!(send(&url, "{}").status, 422);
    check_key_limit(["--addr", &voter.address()], || url.clone());
    voter.children("serve")[0].kill();
    assert_eq!(ask()["seat"], 1);
    let child = voter.children("serve")[0];
    voter.kill();
    wait("the child's end", &[], || {
        (!child.is_running()).then_some(())
    });
}

#[test]
fn the_built_in_networks_play_until_there_is_a_champion() {
    let (runtime, champion) = (Runtime::new().unwrap(), Arc::new(AtomicU64::new(0)));
    let address = registry(&runtime, Arc::clone(&champion), &["square19_4p"]);
    let server = ServeProcess::start(&["champion", "builtin", "--addr", &address]);
    let player = |configuration: &str| {
        let request = json!({ "configuration": configuration, "level": 2 });
        server.post("/v1/move", request).json(200)["model"]["name"].clone()
    };
    assert_eq!(player("hex8_2p"), "builtin");
    assert_eq!(
        ServeProcess::start(&["--addr", &address])
            .get("/readyz")
            .status,
        503
    );
    champion.store(1, Ordering::Relaxed);
    wait("the champion", &[], || {
        (player("hex8_2p") == "champion #1").then_some(())
    });
    assert_eq!(player("square19_4p"), "builtin");
}
