//! Tests of `serve`, of its routes on nodes, and of `engine:` players.

mod champions;
mod engines;
mod game_server;
mod gpu_fault;
mod resources;
mod ringrift;
pub mod server;

use riftmesh_learning::decision::Decision;
use riftmesh_learning::{Backend, CpuPrecision, NetEvaluator};
use riftmesh_rules::{Position, RuleOptions, notation};
use riftmesh_search::{Evaluator, Leaf};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use self::server::{ServeProcess, check_key_limit, network, write_network};
use crate::machine::wait;

fn start(configuration: &str) -> Position {
    Position::start(configuration.parse().unwrap(), RuleOptions::default())
}

#[test]
fn plays_a_game_and_predicts_what_the_network_computes() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServeProcess::start(&[&write_network(folder.path(), "hex8_3p"), "heuristic"]);
    let (mut position, mut moves, mut decisions) = (start("hex8_3p"), Vec::new(), Vec::new());
    let network = network("hex8_3p", 1);
    while let Some(seat) = position.to_move() {
        let limit = ["simulations", "milliseconds", "level"][moves.len() % 3];
        let answer = server
            .post(
                "/v1/move",
                json!({ "configuration": "hex8_3p", "moves": moves, limit: 2 }),
            )
            .json(200);
        assert_eq!(
            (&answer["seat"], &answer["line"][0]),
            (&json!(seat.number()), &answer["move"])
        );
        assert_eq!(answer["model"]["hash"], json!(network.manifest.weights));
        if moves.len() < 20 {
            decisions.push(Decision::after(position.clone(), &mut |_| {}));
        }
        position
            .try_apply(notation::parse(&position, answer["move"].as_str().unwrap()).unwrap())
            .unwrap();
        moves.push(answer["move"].clone());
    }
    let mut texts: Vec<_> = decisions
        .iter()
        .cycle()
        .take(1_023)
        .map(|one| one.position().to_string())
        .collect();
    texts.push(start("square8_2p").to_string());
    let answer = server
        .post("/v1/predict", json!({ "positions": texts }))
        .json(200);
    assert_eq!(answer["predictions"][1_023]["model"]["name"], "heuristic");
    let mut evaluator = NetEvaluator::with_precision(
        &network.weights,
        position.configuration(),
        Backend::Cpu,
        CpuPrecision::F32,
    );
    for (game, found) in decisions
        .iter()
        .zip(answer["predictions"].as_array().unwrap())
    {
        let expected = evaluator
            .evaluate(&[Leaf {
                game,
                actions: game.choices(),
            }])
            .remove(0);
        let sum: f64 = expected.logits.iter().map(|logit| logit.exp()).sum();
        assert!(
            (found["probabilities"][1].as_f64().unwrap() - expected.logits[1].exp() / sum).abs()
                < 1e-5
        );
        assert!((found["values"][2].as_f64().unwrap() - expected.values[2]).abs() < 1e-5);
    }
}

#[test]
fn errors_name_the_place() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServeProcess::start(&[
        &write_network(folder.path(), "hex8_2p"),
        "--simulations-max=50",
    ]);
    let check = |path, body: String, status, place: &str| {
        let reply = server.post(path, body);
        assert_eq!(reply.status, status, "{}", reply.text);
        assert!(
            reply.text.contains(place) && reply.text.len() < 500,
            "{}",
            reply.text
        );
    };
    let text = start("hex8_2p").to_string();
    for (field, value, status, place) in [
        (
            "moves",
            json!(["P30x2", "P3x1"]),
            422,
            "moves[1]: `P3x1` is not legal",
        ),
        ("moves", json!(["P30x2", 7]), 400, "moves[1]: invalid type"),
        (
            "position",
            json!(text.replace("RP", "XX")),
            422,
            "field phase",
        ),
        ("position", json!("x".repeat(100_000)), 422, "position: "),
        ("position", json!("x".repeat(256 << 10)), 413, "body: "),
        ("level", json!("x".repeat(100_000)), 400, "level: "),
        ("level", json!(11), 400, "level: "),
        ("levle", json!(1), 400, "unknown field `levle`"),
        ("milliseconds", json!(99_000), 400, "milliseconds: "),
        ("simulations", json!(51), 403, "your limit is 50"),
        ("configuration", json!("hex8_4p"), 404, "only hex8_2p"),
    ] {
        let mut body = json!({ "configuration": "hex8_2p" });
        body[field] = value;
        check("/v1/move", body.to_string(), status, place);
    }
    check(
        "/v1/move",
        "{\n\"moves\": [,".to_owned(),
        400,
        "line 2 column 11",
    );
    check(
        "/v1/predict",
        json!({ "positions": [text, "RR1"] }).to_string(),
        422,
        "positions[1]: ",
    );
    check(
        "/v1/predict",
        json!({ "positions": vec![text; 1_025] }).to_string(),
        400,
        "found 1025",
    );
}

#[test]
fn a_full_queue_refuses_and_a_stop_finishes_what_was_accepted() {
    let mut server = ServeProcess::start(&["heuristic", "--queue=1", "--simulations-max=100000"]);
    let request = json!({ "configuration": "hex8_2p", "milliseconds": 3_000 });
    std::thread::scope(|scope| {
        let accepted = scope.spawn(|| server.post("/v1/move", &request).json(200));
        wait("a full queue", &[], || {
            (server.metric("riftmesh_serve_queued") == 1.0).then_some(())
        });
        let refused = server.post("/v1/move", &request);
        assert_eq!((refused.status, refused.has_retry_after), (503, true));
        kill_process(Pid::from_child(&server.process), Signal::TERM).unwrap();
        wait("the stop", &[], || {
            (server.get("/readyz").status == 503).then_some(())
        });
        assert_eq!(server.get("/healthz").status, 200);
        assert!(accepted.join().unwrap()["move"].is_string());
    });
    assert!(server.process.wait().unwrap().success());
}

#[test]
fn a_key_limits_simulations() {
    let (folder, mut server) = (tempfile::tempdir().unwrap(), None);
    let file = folder.path().join("keys.json").display().to_string();
    check_key_limit(["--file", &file], || {
        let server = server.insert(ServeProcess::start(&["heuristic", "--keys", &file]));
        format!("{}/v1/move", server.url)
    });
}
