//! Every move type of the reference project's contract cases is parsed and has the same effect as the matching
//! [`Action`].
//!
//! The cases are generated here in the reference project's JSON format, with this crate's results as the expectations.

use std::collections::BTreeSet;

use riftmesh_rules::contract::ContractCases;
use riftmesh_rules::{
    Action, Cell, CellContent, CellSet, Phase, Position, RuleOptions, Seat, notation,
};
use serde_json::{Value, json};

use crate::common::square8;

/// Plays legal moves separated by spaces, and writes a case for each.
fn cases_of(mut position: Position, moves: &str) -> Vec<Value> {
    let (mut history, mut cases) = (Vec::new(), Vec::new());
    for text in moves.split(' ') {
        let action = notation::parse(&position, text).unwrap();
        let before = position.clone();
        position.try_apply(action).unwrap();
        let played = move_json(&before, action);
        cases.push(json!({
            "id": text,
            "settled": false,
            "input": {"state": state_json(&before, &history), "move": played},
            "expectedOutput": {"assertions": assertions(&before, &position)},
        }));
        history.push(played);
    }
    cases
}

fn start(configuration: &str) -> Position {
    Position::start(configuration.parse().unwrap(), RuleOptions { swap: true })
}

fn state_json(position: &Position, history: &[Value]) -> Value {
    let player = |seat| {
        let score = position.score(seat);
        json!({"ringsInHand": score.hand, "eliminatedRings": score.eliminated})
    };
    let is_chain = position.phase() == Phase::ChainCapture;
    json!({
        "board": board_json(position),
        "players": Value::from_iter(position.configuration().seats().map(player)),
        "currentPlayer": mover(position),
        "currentPhase": phase(position),
        "moveHistory": history,
        "pendingLineRewardElimination": position.flags().line_due,
        "chainCapturePosition": position.anchor().filter(|_| is_chain).map(|cell| point(position, cell)),
    })
}

fn mover(position: &Position) -> u8 {
    position.to_move().map_or(0, Seat::number)
}

fn phase(position: &Position) -> &'static str {
    match position.phase() {
        Phase::Placement => "ring_placement",
        Phase::Movement => "movement",
        Phase::Capture => "capture",
        Phase::ChainCapture => "chain_capture",
        Phase::Lines => "line_processing",
        Phase::Territory => "territory_processing",
        Phase::ForcedElimination => "forced_elimination",
        Phase::Over => "game_over",
    }
}

fn point(position: &Position, cell: Cell) -> Value {
    let (x, y) = position.geometry().coordinates(cell);
    json!({"x": x, "y": y})
}

fn points(position: &Position, cells: impl IntoIterator<Item = Cell>) -> Value {
    Value::from_iter(cells.into_iter().map(|cell| point(position, cell)))
}

fn key(position: &Position, cell: Cell) -> String {
    let (x, y) = position.geometry().coordinates(cell);
    format!("{x},{y}")
}

fn board_json(position: &Position) -> Value {
    let board = position.configuration().board();
    let mut all = json!({"type": board, "stacks": {}, "markers": {}, "collapsedSpaces": {}});
    for cell in 0..position.geometry().cells() as Cell {
        let (key, place) = (key(position, cell), point(position, cell));
        match position.content(cell) {
            CellContent::Empty => {}
            CellContent::Marker(owner) => {
                all["markers"][key] = json!({"position": place, "player": owner.number()})
            }
            CellContent::Collapsed(owner) => all["collapsedSpaces"][key] = json!(owner.number()),
            CellContent::Stack(_) => {
                let rings: Vec<_> = position.rings(cell).map(Seat::number).collect();
                all["stacks"][key] = json!({"position": place, "rings": rings});
            }
        }
    }
    all
}

fn count(position: &Position, set: fn(&Position, Seat) -> CellSet) -> usize {
    let seats = position.configuration().seats();
    seats.map(|seat| set(position, seat).len()).sum()
}

fn assertions(before: &Position, after: &Position) -> Value {
    let progress = |position: &Position| {
        let seats = position.configuration().seats();
        let rings: usize = seats
            .map(|seat| usize::from(position.score(seat).eliminated))
            .sum();
        rings + count(position, Position::markers_of) + count(position, Position::territory_of)
    };
    let mut all = json!({
        "currentPlayer": mover(after),
        "currentPhase": phase(after),
        "gameStatus": if after.outcome().is_some() { "completed" } else { "active" },
        "stackCount": count(after, Position::stacks_of),
        "markerCount": count(after, Position::markers_of),
        "collapsedCount": count(after, Position::territory_of),
        "sInvariantDelta": progress(after) as i64 - progress(before) as i64,
    });
    for seat in after.configuration().seats() {
        let score = after.score(seat);
        all[format!("player{seat}RingsInHand")] = json!(score.hand);
        all[format!("player{seat}EliminatedRings")] = json!(score.eliminated);
        all[format!("player{seat}TerritorySpaces")] = json!(score.territory);
    }
    all
}

/// The action as the reference project writes it.
fn move_json(position: &Position, action: Action) -> Value {
    let at = |cell| point(position, cell);
    let line = |axis, low| {
        let line = position.line_around(axis, low);
        points(position, position.cells_along(axis, line.low, line.length))
    };
    let window = |axis, low| {
        let length = position.configuration().line_length();
        points(position, position.cells_along(axis, low, length))
    };
    let slide = |from, to, mode: &str, pay| {
        json!({"type": "recovery_slide", "from": at(from), "to": at(to), "recoveryMode": mode,
            "extractionStacks": [key(position, pay)]})
    };
    let pay = |from, context: &str| json!({"type": "eliminate_rings_from_stack", "to": at(from), "eliminationContext": context});
    let mut played = match action {
        Action::Place { to, count } => {
            json!({"type": "place_ring", "to": at(to), "placementCount": count})
        }
        Action::SkipPlacement => json!({"type": "skip_placement"}),
        Action::NoPlacement => json!({"type": "no_placement_action"}),
        Action::Swap => json!({"type": "swap_sides"}),
        Action::Move { from, to } => json!({"type": "move_stack", "from": at(from), "to": at(to)}),
        Action::Capture { from, over, to } => {
            json!({"type": "overtaking_capture", "from": at(from), "captureTarget": at(over), "to": at(to)})
        }
        Action::ContinueCapture { from, over, to } => {
            json!({"type": "continue_capture_segment", "from": at(from), "captureTarget": at(over), "to": at(to)})
        }
        Action::SkipCapture => json!({"type": "skip_capture"}),
        Action::RecoverLineAll { from, to, pay } => slide(from, to, "line", pay),
        Action::RecoverLineWindow {
            from,
            to,
            axis,
            window: low,
        } => {
            json!({"type": "recovery_slide", "from": at(from), "to": at(to), "recoveryOption": 2,
                "collapsePositions": window(axis, low)})
        }
        Action::RecoverFallback { from, to, pay } => slide(from, to, "fallback", pay),
        Action::RecoverStrike { from, to, pay } => slide(from, to, "stack_strike", pay),
        Action::SkipRecovery => json!({"type": "skip_recovery"}),
        Action::NoMovement => json!({"type": "no_movement_action"}),
        Action::LineAll { axis, low } => {
            let length = position.line_around(axis, low).length;
            let longer = length > position.configuration().line_length();
            let kind = if longer {
                "choose_line_option"
            } else {
                "process_line"
            };
            json!({"type": kind, "formedLines": [{"positions": line(axis, low)}]})
        }
        Action::LineWindow { axis, low } => {
            json!({"type": "choose_line_option", "formedLines": [{"positions": line(axis, low)}],
                "collapsedMarkers": window(axis, low)})
        }
        Action::NoLine => json!({"type": "no_line_action"}),
        Action::PayLine { from } => pay(from, "line"),
        Action::Territory { wall, low } => {
            let cells = position.region_cells(wall, low);
            json!({"type": "choose_territory_option",
                "disconnectedRegions": [{"spaces": points(position, cells.iter())}]})
        }
        Action::PayTerritory { from } => pay(from, "territory"),
        Action::PayExtraction { from } => pay(from, "recovery"),
        Action::SkipTerritory => json!({"type": "skip_territory_processing"}),
        Action::NoTerritory => json!({"type": "no_territory_action"}),
        Action::Eliminate { from } => json!({"type": "forced_elimination", "to": at(from)}),
    };
    played["player"] = json!(mover(position));
    played
}

/// Returns cases from short games that cover every move type and its variants.
fn cases() -> Vec<Value> {
    let recovery = "40:21,50:221;32/;/";
    [
        cases_of(
            start("hex8_2p"),
            "P0x2 M0-2 nl nt sw P30x1 M30-31 nl nt sp M2-4",
        ),
        cases_of(square8("0:11;1/2;/"), "np M0-3 nl nt"),
        cases_of(square8("0:11,2:21,4:2;/3;/"), "np C0x2-3 K3x4-6"),
        cases_of(square8("0:1,3:2;/;/"), "np M0-1 sc"),
        cases_of(square8("3:1,11:11;0-2/;/"), "np M3-4 L0,1,2,3 EL11 nl"),
        cases_of(square8("4:1,11:11;0-3/;/"), "np M4-5 O0,1,2,3,4=1,2,3,4"),
        cases_of(square8("4:1,11:11;0-3/;/"), "np M4-5 O0,1,2,3,4=all EL5"),
        cases_of(square8("16:1,40:11,63:2;1,8/;/"), "np M16-17 nl T0 ET40"),
        cases_of(square8("0:11,63:2;/;/1-61"), "np nm nl st F0"),
        cases_of(square8("40:21,50:221;0-2,12/;/"), "np R12-3L@50"),
        cases_of(square8("40:21,50:221;0-2,4,11/;/"), "np R11-3L=0,1,2,3"),
        cases_of(square8(recovery), "np R32-24F@40 nl"),
        cases_of(square8(recovery), "np R32-40S@50"),
        cases_of(square8(recovery), "np sr"),
        cases_of(square8("40:21,50:221;1,16/;/"), "np R16-8F@40 nl T0 ER50"),
    ]
    .concat()
}

/// Returns the messages of the failing cases.
fn wrong(cases: &[Value]) -> Vec<String> {
    let file = json!({"vectors": cases}).to_string();
    let read: ContractCases = file.parse().unwrap();
    let held: Vec<_> = read.check().collect();
    assert_eq!(held.len(), cases.len());
    held.into_iter()
        .filter_map(|case| Some(case.err()?.to_string()))
        .collect()
}

#[test]
fn every_type_of_move_is_read() {
    let cases = cases();
    assert_eq!(wrong(&cases), Vec::<String>::new());
    let kind = |case: &Value| case["input"]["move"]["type"].as_str().unwrap().to_owned();
    let kinds = Vec::from_iter(BTreeSet::from_iter(cases.iter().map(kind)));
    let expected = "choose_line_option choose_territory_option continue_capture_segment eliminate_rings_from_stack \
        forced_elimination move_stack no_line_action no_movement_action no_placement_action no_territory_action \
        overtaking_capture place_ring process_line recovery_slide skip_capture skip_placement skip_recovery \
        skip_territory_processing swap_sides";
    assert_eq!(kinds.join(" "), expected);
}

#[test]
fn resignation_or_timeout_ends_the_game() {
    for (players, winner) in [(2, json!("2")), (3, Value::Null)] {
        let mut case = cases_of(start(&format!("hex8_{players}p")), "P0x1").remove(0);
        for (kind, reason) in [("resign", "resignation"), ("timeout", "timeout")] {
            case["input"]["move"] = json!({"type": kind, "player": 1});
            case["expectedOutput"]["assertions"] = json!({"gameStatus": "completed", "victoryReason": reason, "victoryWinner": winner});
            assert_eq!(wrong(std::slice::from_ref(&case)), Vec::<String>::new());
        }
    }
}

#[test]
fn failing_cases_are_reported_by_id() {
    let right = cases_of(square8("3:1,11:11;0-2/;/"), "np M3-4 L0,1,2,3");
    let line = json!({"type": "process_line", "formedLines": [{"positions": [{"x": 5, "y": 5}]}]});
    let with = |number: usize, pointer, value| {
        let mut case = right[number].clone();
        *case.pointer_mut(pointer).unwrap() = value;
        wrong(&[case]).concat()
    };
    let message = with(1, "/expectedOutput/assertions/markerCount", json!(7));
    assert_eq!(message, "case M3-4: markerCount: expected 7, computed 4");
    let message = with(2, "/input/move", line);
    let expected = "case L0,1,2,3: no line through [45]";
    assert!(message.starts_with(expected), "{message}");
    let message = with(0, "/input/move/type", json!("jump"));
    assert_eq!(message, "case np: unknown move type jump");
}
