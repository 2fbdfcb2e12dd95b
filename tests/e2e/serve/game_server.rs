//! Tests of what RingRift's game server and its sandbox cannot cope with.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::server::{ServeProcess, shared_lines, write_network};

/// A game of two on square8 in which player 1 is to move. `stacks` have one ring each, and `markers` are player 1's.
fn request(phase: &str, stacks: &[(&str, u8)], markers: &[&str]) -> Value {
    let player = |seat| json!({ "playerNumber": seat, "ringsInHand": 9, "eliminatedRings": 0, "territorySpaces": 0 });
    let mut board = json!({});
    for (key, owner) in stacks {
        board["stacks"][key] = json!({ "rings": [owner] });
    }
    for key in markers {
        board["markers"][key] = json!({ "player": 1 });
    }
    json!({ "player_number": 1, "difficulty": 7, "seed": 1, "game_state": {
        "id": "g", "boardType": "square8", "gameStatus": "active", "currentPhase": phase, "currentPlayer": 1,
        "board": board, "players": [player(1), player(2)], "history": [],
    }})
}

fn with_history(request: &Value, bytes: usize) -> String {
    let entry = format!(r#"{{"summary":["{}"]}}"#, "0,0:1 ".repeat(1_000));
    let entries = vec![entry.as_str(); bytes / entry.len() + 1].join(",");
    let text = request
        .to_string()
        .replace(r#""history":[]"#, &format!(r#""history":[{entries}]"#));
    assert!(text.len() > bytes);
    text
}

fn peak_memory(server: &ServeProcess) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.process.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:"));
    1_024
        * line
            .unwrap()
            .split_whitespace()
            .nth(1)
            .unwrap()
            .parse::<usize>()
            .unwrap()
}

#[test]
fn a_long_history_is_read_but_not_kept() {
    let (server, request) = (
        ServeProcess::start(&["heuristic"]),
        request("ring_placement", &[], &[]),
    );
    let short = server.post("/ai/move", &request).json(200);
    let before = peak_memory(&server);
    let long = server
        .post("/ai/move", with_history(&request, 40_000_000))
        .json(200);
    assert_eq!(long["move"]["to"], short["move"]["to"]);
    let growth = peak_memory(&server) - before;
    assert!(growth < 16 << 20, "{growth} bytes");
}

#[test]
fn a_refused_body_is_read_to_its_end() {
    let server = ServeProcess::start(&["heuristic"]);
    // More than the sockets' buffers hold.
    let body = vec![b' '; 24 << 20];
    let json = "host: localhost\r\ncontent-type: application/json";
    for (path, headers, status) in [
        ("/ai/move", json, 413),
        ("/v1/move", json, 413),
        ("/v1/predict", "host: localhost", 415),
        ("/api/online-learning/learn_from_game", json, 404),
        ("/health", json, 405),
        (
            "/ai/move",
            "host: localhost\r\nauthorization: Bearer rmk_wrong",
            401,
        ),
        ("/ai/move", "host: games.example", 401),
    ] {
        let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
        stream.set_read_timeout(Some(crate::MINUTE)).unwrap();
        let head = format!(
            "POST {path} HTTP/1.1\r\n{headers}\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes()).unwrap();
        let written = stream.write_all(&body);
        assert!(written.is_ok(), "{path} {status}: {written:?}");
        let mut start = [0; 12];
        stream.read_exact(&mut start).unwrap();
        assert_eq!(
            String::from_utf8_lossy(&start),
            format!("HTTP/1.1 {status}")
        );
    }
}

#[test]
fn an_unsupported_game_gets_no_error_and_one_line_in_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let network = write_network(folder.path(), "square8_2p");
    let server = ServeProcess::start_logging(&[&network, "--simulations-max=100"], &log);
    let game = |id: &str, field: &str, value| {
        let mut request = request("ring_placement", &[], &[]);
        request["game_state"]["id"] = id.into();
        request["game_state"][field] = value;
        request["options"] = json!(["first", "second"]);
        request
    };
    let games = [
        game("few-rings", "rulesOptions", json!({ "ringsPerPlayer": 12 })),
        game("new-board", "boardType", json!("triangle")),
        game("other-board", "boardType", json!("hex8")),
    ];
    for request in &games {
        for (path, field, expected) in [
            ("/ai/move", "move", Value::Null),
            ("/ai/evaluate", "score", Value::Null),
            ("/ai/evaluate_position", "per_player", json!({})),
        ] {
            let answer = server.post(path, request).json(200);
            assert_eq!(answer.get(field), Some(&expected));
            assert!(answer["unsupported"].is_string(), "{answer}");
        }
        let choice = server.post("/ai/choice/line_order", request).json(200);
        assert_eq!(choice["selectedOption"], "first");
    }
    let mut strong = game("strong", "rngSeed", json!(1));
    strong["difficulty"] = 10.into();
    assert_eq!(
        server.post("/ai/move", strong).json(200)["move"],
        Value::Null
    );
    let ladder = server.get("/internal/ladder/health?board_type=triangle");
    assert_eq!(ladder.json(200)["summary"]["tiers"], 0);

    for (reason, count) in [
        ("invalid-position", 8.0),
        ("no-model", 3.0),
        ("too-many-simulations", 1.0),
    ] {
        let name = format!("riftmesh_serve_unsupported_total{{reason=\"{reason}\"}}");
        assert_eq!(server.metric(&name), count);
    }
    let log = std::fs::read_to_string(log).unwrap();
    for id in ["few-rings", "new-board", "other-board", "strong"] {
        assert_eq!(log.matches(id).count(), 1, "{log}");
    }
}

#[test]
fn a_long_line_is_avoided_or_else_logged() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let server = ServeProcess::start_logging(&["heuristic"], &log);
    // The stack on 2,0 leaves a fifth marker between the others, unless it moves along them.
    let stacks = [("2,0", 1), ("7,7", 1), ("0,6", 2)];
    let mut avoidable = request("movement", &stacks, &["0,0", "1,0", "3,0", "4,0"]);
    for difficulty in 1..=7 {
        avoidable["difficulty"] = difficulty.into();
        let played = &server.post("/ai/move", &avoidable).json(200)["move"];
        assert!(
            played["from"]["y"] == 7 || played["to"]["y"] == 0,
            "{played}"
        );
    }
    let warnings = || {
        std::fs::read_to_string(&log)
            .unwrap()
            .matches("no move avoids")
            .count()
    };
    assert_eq!(warnings(), 0);
    let certain = request(
        "movement",
        &stacks[1..],
        &["2,1", "3,1", "4,1", "5,1", "6,1"],
    );
    for _ in 0..2 {
        let answer = server.post("/ai/move", &certain).json(200);
        assert_eq!(answer["move"]["type"], "move_stack");
    }
    assert_eq!(warnings(), 1);
}

/// Joins the fields that the sandbox compares, in the form of the recorded keys.
fn sandbox_key(played: &Value) -> String {
    let text = |value: &Value| match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let cell = |at: &Value| match at.is_null() {
        true => String::new(),
        false => format!("{},{},{}", at["x"], at["y"], text(&at["z"])),
    };
    let list = |items: &Value, item: &dyn Fn(&Value) -> String| {
        let items = items.as_array().into_iter().flatten();
        items.map(item).collect::<Vec<_>>().join("|")
    };
    let line = |line: &Value| format!("{}:{}", line["player"], list(&line["positions"], &cell));
    let region = |region: &Value| {
        assert_eq!(region["isDisconnected"], true);
        format!(
            "{}:d:{}",
            region["controllingPlayer"],
            list(&region["spaces"], &cell)
        )
    };
    [
        ["type", "player"]
            .map(|field| text(&played[field]))
            .join("|"),
        ["from", "to", "captureTarget"]
            .map(|field| cell(&played[field]))
            .join("|"),
        ["buildAmount", "placementCount", "recoveryOption"]
            .map(|field| text(&played[field]))
            .join("|"),
        list(&played["collapsedMarkers"], &cell),
        list(&played["formedLines"], &line),
        list(&played["disconnectedRegions"], &region),
        text(&played["eliminationContext"]),
        cell(&played["eliminationFromStack"]["position"]),
    ]
    .join("|")
}

#[test]
fn the_sandbox_gets_its_own_form() {
    let server = ServeProcess::start(&["heuristic"]);
    let ask = |mut request: Value, last: &[&str]| {
        request["game_state"]["totalRingsInPlay"] = 0.into();
        let past = |kind| json!({ "type": kind, "player": 1 });
        request["game_state"]["moveHistory"] = last.iter().map(past).collect();
        sandbox_key(&server.post("/ai/move", request).json(200)["move"])
    };
    let placement = ask(request("ring_placement", &[], &[]), &[]);
    assert!(
        placement.starts_with("place_ring|1||") && placement.ends_with(",|||||||||"),
        "{placement}"
    );
    let stacks = [("7,7", 1), ("5,6", 2)];
    assert_eq!(
        ask(
            request("line_processing", &stacks, &["0,3", "1,2", "2,1", "3,0"]),
            &["move_stack"]
        ),
        "process_line|1||0,3,||||||1:0,3,|1,2,|2,1,|3,0,|||"
    );
    assert_eq!(
        ask(
            request("line_processing", &stacks, &[]),
            &["move_stack", "process_line"]
        ),
        "eliminate_rings_from_stack|1||7,7,||||||||line|7,7,"
    );
    let paid = [
        "move_stack",
        "choose_territory_option",
        "eliminate_rings_from_stack",
    ];
    assert_eq!(
        ask(
            request("territory_processing", &stacks, &["2,0", "1,1", "0,2"]),
            &paid
        ),
        "choose_territory_option|1||0,0,|||||||1:d:0,0,|0,1,|1,0,||"
    );
    assert_eq!(
        ask(
            request("forced_elimination", &stacks, &[]),
            &["no_line_action"]
        ),
        "forced_elimination|1||7,7,|||||||||7,7,"
    );
}

#[test]
fn the_sandbox_is_not_led_into_a_recovery() {
    let server = ServeProcess::start(&["heuristic"]);
    // Player 1 has a marker and a buried ring, and few cells are free.
    let mut request = request("ring_placement", &[], &["0,0"]);
    request["game_state"]["totalRingsInPlay"] = 0.into();
    request["game_state"]["board"]["stacks"]["0,7"] = json!({ "rings": [2, 1] });
    for (x, y) in (0..8).flat_map(|x| (0..8).map(move |y| (x, y))) {
        if ![(0, 0), (0, 1), (0, 7), (7, 6), (7, 7)].contains(&(x, y)) {
            request["game_state"]["board"]["collapsedSpaces"][format!("{x},{y}")] =
                (1 + y % 2).into();
        }
    }
    for (phase, stalling) in [
        ("ring_placement", "skip_placement"),
        ("movement", "skip_recovery"),
    ] {
        request["game_state"]["currentPhase"] = phase.into();
        for difficulty in 1..=7 {
            request["difficulty"] = difficulty.into();
            let answer = server.post("/ai/move", &request).json(200);
            assert!(answer.get("unsupported").is_none(), "{answer}");
            assert_ne!(answer["move"]["type"], stalling);
        }
    }
}

#[test]
#[ignore = "needs ../shared/review/inputs"]
fn recorded_sandbox_requests_get_moves_that_it_lists() {
    let server = ServeProcess::start(&["heuristic"]);
    for mut case in shared_lines("review/inputs/sandbox-mismatch.jsonl") {
        assert_eq!(sandbox_key(&case["answer"]["move"]), case["answer_key"]);
        for difficulty in [1, 5, 7] {
            case["request"]["difficulty"] = difficulty.into();
            case["request"]["seed"] = difficulty.into();
            let mut played = server.post("/ai/move", &case["request"]).json(200)["move"].take();
            if case["request"]["game_state"]["moveHistory"] == json!([]) {
                // Every cell of the empty board is listed, but only the first few were recorded.
                played["to"] = json!({ "x": -4, "y": 0, "z": 4 });
            }
            let key = sandbox_key(&played);
            let is_listed = case["first_listed_keys"]
                .as_array()
                .unwrap()
                .contains(&json!(key));
            let is_recovery = case["answer"]["move"]["type"] == "recovery_slide";
            assert_eq!(is_listed, !is_recovery, "{key}");
        }
    }
}

#[test]
#[ignore = "needs ../shared/review/inputs"]
fn recorded_long_and_unsupported_games_are_answered() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServeProcess::start(&[&write_network(folder.path(), "hexagonal_4p")]);
    for case in shared_lines("review/inputs/too-large.jsonl") {
        let answer = server.post("/ai/move", with_history(&case["request"], 9_000_000));
        assert!(answer.json(200)["move"].is_object());
    }
    for case in shared_lines("review/inputs/circuit-breaker.jsonl") {
        let answer = server.post("/ai/move", &case["request"]).json(200);
        assert_eq!(answer.get("move"), Some(&Value::Null));
    }
}
