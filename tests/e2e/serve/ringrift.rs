//! Tests of the routes for RingRift's game server.

use serde_json::{Value, json};

use super::server::{ServeProcess, shared_lines};

/// Checks what the game server compares, using only the request.
fn check_move(game: &Value, played: &Value) {
    let kinds: &[&str] = match game["currentPhase"].as_str().unwrap() {
        "ring_placement" => &["place_ring", "skip_placement"],
        "movement" => &["move_stack", "overtaking_capture"],
        "capture" => &["overtaking_capture"],
        "chain_capture" => &["continue_capture_segment"],
        _ => &["eliminate_rings_from_stack"],
    };
    assert!(
        kinds.contains(&played["type"].as_str().unwrap()),
        "{played}"
    );
    assert_eq!(played["player"], game["currentPlayer"]);
    assert!(!played.to_string().contains("null"), "{played}");
    let has_z = game["boardType"] == "hex8" && played["type"] != "skip_placement";
    assert_eq!(played["to"].get("z").is_some(), has_z, "{played}");
    if let (Some(from), Some(last)) = (
        played.get("from"),
        game["moveHistory"].as_array().unwrap().last(),
    ) && last["type"] != "no_placement_action"
    {
        assert_eq!(*from, last["to"], "the placed or moved stack goes on");
    }
}

#[test]
#[ignore = "needs ../shared/ringrift/service"]
fn recorded_requests_get_moves_that_the_game_server_accepts() {
    let server = ServeProcess::start(&["heuristic"]);
    for mut request in shared_lines("ringrift/service/requests.jsonl") {
        for difficulty in [1, 2, 7] {
            request["difficulty"] = difficulty.into();
            let [answer, again] = [(); 2].map(|()| server.post("/ai/move", &request).json(200));
            check_move(&request["game_state"], &answer["move"]);
            assert_eq!(
                answer["move"]["to"], again["move"]["to"],
                "same seed, same move"
            );
            assert_eq!(answer["difficulty"], difficulty);
            assert!(answer["evaluation"].is_f64() && answer["thinking_time_ms"].is_u64());
        }
    }
}

/// Player 1 has moved a stack next to one that it can capture.
fn capture_request() -> Value {
    let player = |seat| json!({ "playerNumber": seat, "ringsInHand": 16, "eliminatedRings": 0, "territorySpaces": 0 });
    json!({ "player_number": 1, "game_state": {
        "id": "g", "boardType": "square8", "gameStatus": "active", "currentPhase": "capture", "currentPlayer": 1,
        "board": { "stacks": { "0,0": { "rings": [1, 1, 2] }, "1,0": { "rings": [2] } } },
        "players": [player(1), player(2)],
        "moveHistory": [{ "type": "move_stack", "player": 1, "to": { "x": 0, "y": 0 } }],
    }})
}

#[test]
fn the_other_routes_and_the_errors_have_the_form_of_the_old_service() {
    let (server, mut request) = (ServeProcess::start(&["heuristic"]), capture_request());
    assert_eq!(
        server.get("/health").json(200),
        json!({ "status": "healthy" })
    );
    check_move(
        &request["game_state"],
        &server.post("/ai/move", &request).json(200)["move"],
    );
    let all = server.post("/ai/evaluate_position", &request).json(200);
    let one = server.post("/ai/evaluate", &request).json(200);
    assert_eq!(
        all["per_player"]["1"]["winProbability"].as_f64().unwrap(),
        one["breakdown"]["win_probability"]
    );
    let ladder = server
        .get("/internal/ladder/health?board_type=hex8&num_players=2")
        .json(200);
    assert_eq!(ladder["summary"]["tiers"], 10);

    let landing =
        |x| json!({ "targetPosition": { "x": 1, "y": 0 }, "landingPosition": { "x": x, "y": 0 } });
    request["options"] = json!([landing(2), landing(5)]);
    let choice = server
        .post("/ai/choice/capture_direction", &request)
        .json(200);
    assert_eq!(
        choice["selectedOption"],
        landing(5),
        "a stack of three cannot land two cells away"
    );
    assert!(
        server
            .post("/ai/choice/line_order", json!({ "options": [] }))
            .json(400)["detail"]
            .is_string()
    );

    request["player_number"] = 2.into();
    assert_eq!(
        server.post("/ai/move", &request).json(200).get("move"),
        Some(&Value::Null)
    );
    for (field, value) in [("player_number", 3), ("difficulty", 11), ("game_state", 0)] {
        request[field] = value.into();
        assert_eq!(
            server.post("/ai/move", &request).json(422)["detail"][0]["loc"],
            json!(["body", field])
        );
    }
}
