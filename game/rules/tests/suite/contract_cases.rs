//! Every move type of the reference project's contract cases is parsed and has the same effect as the matching
//! [`Action`].
//!
//! The cases are generated here in the reference project's JSON format, with this crate's results as the expectations.

use std::collections::BTreeSet;

use riftmesh_rules::contract::ContractCases;
use riftmesh_rules::{
    Action, Cell, CellContent, CellSet, Configuration, Phase, Position, RuleOptions, Seat, notation,
};
use serde_json::{Map, Value, json};

/// A game whose moves are written down as cases.
struct Script {
    position: Position,
    history: Vec<Value>,
    cases: Vec<Value>,
}

impl Script {
    /// Starts player 1's turn on `board` with no rings in hand.
    fn board(players: usize, board: &str) -> Self {
        let territory = if board.ends_with("/1-61") { 61 } else { 0 };
        let mut counts = vec!["0,0,0".to_owned(); players];
        counts[1] = format!("0,0,{territory}");
        let text = format!(
            "RR1;square8;{players};A;1;RP;-;-;0::0:0;0;{};{board}",
            counts.join("/")
        );
        Self::of(Position::parse_partial(&text, RuleOptions::default()).unwrap())
    }

    fn start(configuration: &str) -> Self {
        let configuration: Configuration = configuration.parse().unwrap();
        Self::of(Position::start(configuration, RuleOptions { swap: true }))
    }

    fn of(position: Position) -> Self {
        Self {
            position,
            history: Vec::new(),
            cases: Vec::new(),
        }
    }

    /// Plays legal moves separated by spaces, and writes a case for each.
    fn play(mut self, moves: &str) -> Vec<Value> {
        for text in moves.split(' ') {
            let action = notation::parse(&self.position, text).unwrap();
            let before = self.position.clone();
            self.position.try_apply(action).unwrap();
            let played = move_json(&before, action);
            self.cases.push(json!({
                "id": text,
                "settled": false,
                "input": {"state": self.state(&before), "move": played},
                "expectedOutput": {"assertions": assertions(&before, &self.position)},
            }));
            self.history.push(played);
        }
        self.cases
    }

    fn state(&self, position: &Position) -> Value {
        let mut state = json!({
            "board": board_json(position),
            "players": position.configuration().seats().map(|seat| {
                let score = position.score(seat);
                json!({"ringsInHand": score.hand, "eliminatedRings": score.eliminated})
            }).collect::<Vec<_>>(),
            "currentPlayer": mover(position),
            "currentPhase": phase(position),
            "moveHistory": self.history,
            "pendingLineRewardElimination": position.flags().line_due,
        });
        if let Some(anchor) = position
            .anchor()
            .filter(|_| position.phase() == Phase::ChainCapture)
        {
            state["chainCapturePosition"] = point(position, anchor);
        }
        state
    }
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
    cells
        .into_iter()
        .map(|cell| point(position, cell))
        .collect()
}

fn key(position: &Position, cell: Cell) -> String {
    let (x, y) = position.geometry().coordinates(cell);
    format!("{x},{y}")
}

fn board_json(position: &Position) -> Value {
    let (mut stacks, mut markers, mut collapsed) = (Map::new(), Map::new(), Map::new());
    for cell in 0..position.geometry().cells() as Cell {
        let (key, place) = (key(position, cell), point(position, cell));
        match position.content(cell) {
            CellContent::Empty => {}
            CellContent::Marker(owner) => {
                markers.insert(key, json!({"position": place, "player": owner.number()}));
            }
            CellContent::Collapsed(owner) => {
                collapsed.insert(key, json!(owner.number()));
            }
            CellContent::Stack(_) => {
                let rings: Vec<_> = position.rings(cell).map(Seat::number).collect();
                stacks.insert(key, json!({"position": place, "rings": rings}));
            }
        }
    }
    json!({
        "type": position.configuration().board().to_string(),
        "stacks": stacks,
        "markers": markers,
        "collapsedSpaces": collapsed,
    })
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
        Script::start("hex8_2p").play("P0x2 M0-2 nl nt sw P30x1 M30-31 nl nt sp M2-4"),
        Script::board(2, "0:11;1/2;/").play("np M0-3 nl nt"),
        Script::board(2, "0:11,2:21,4:2;/3;/").play("np C0x2-3 K3x4-6"),
        Script::board(2, "0:1,3:2;/;/").play("np M0-1 sc"),
        Script::board(2, "3:1,11:11;0-2/;/").play("np M3-4 L0,1,2,3 EL11 nl"),
        Script::board(2, "4:1,11:11;0-3/;/").play("np M4-5 O0,1,2,3,4=1,2,3,4"),
        Script::board(2, "4:1,11:11;0-3/;/").play("np M4-5 O0,1,2,3,4=all EL5"),
        Script::board(2, "16:1,40:11,63:2;1,8/;/").play("np M16-17 nl T0 ET40"),
        Script::board(2, "0:11,63:2;/;/1-61").play("np nm nl st F0"),
        Script::board(2, "40:21,50:221;0-2,12/;/").play("np R12-3L@50"),
        Script::board(2, "40:21,50:221;0-2,4,11/;/").play("np R11-3L=0,1,2,3"),
        Script::board(2, recovery).play("np R32-24F@40 nl"),
        Script::board(2, recovery).play("np R32-40S@50"),
        Script::board(2, recovery).play("np sr"),
        Script::board(2, "40:21,50:221;1,16/;/").play("np R16-8F@40 nl T0 ER50"),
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
    let kinds: BTreeSet<_> = cases
        .iter()
        .map(|case| case["input"]["move"]["type"].as_str().unwrap())
        .collect();
    let expected = [
        "choose_line_option",
        "choose_territory_option",
        "continue_capture_segment",
        "eliminate_rings_from_stack",
        "forced_elimination",
        "move_stack",
        "no_line_action",
        "no_movement_action",
        "no_placement_action",
        "no_territory_action",
        "overtaking_capture",
        "place_ring",
        "process_line",
        "recovery_slide",
        "skip_capture",
        "skip_placement",
        "skip_recovery",
        "skip_territory_processing",
        "swap_sides",
    ];
    assert_eq!(kinds.into_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn resignation_or_timeout_ends_the_game() {
    for (players, winner) in [(2, json!("2")), (3, Value::Null)] {
        let mut case = Script::start(&format!("hex8_{players}p"))
            .play("P0x1")
            .remove(0);
        for (kind, reason) in [("resign", "resignation"), ("timeout", "timeout")] {
            case["input"]["move"] = json!({"type": kind, "player": 1});
            case["expectedOutput"]["assertions"] = json!({"gameStatus": "completed", "victoryReason": reason, "victoryWinner": winner});
            assert_eq!(wrong(std::slice::from_ref(&case)), Vec::<String>::new());
        }
    }
}

#[test]
fn failing_cases_are_reported_by_id() {
    let right = Script::board(2, "3:1,11:11;0-2/;/").play("np M3-4 L0,1,2,3");
    let with = |number: usize, change: &dyn Fn(&mut Value)| {
        let mut case = right[number].clone();
        change(&mut case);
        wrong(&[case]).concat()
    };
    assert_eq!(
        with(
            1,
            &|case| case["expectedOutput"]["assertions"]["markerCount"] = json!(7)
        ),
        "case M3-4: markerCount: expected 7, computed 4"
    );
    let other_line =
        json!({"type": "process_line", "formedLines": [{"positions": [{"x": 5, "y": 5}]}]});
    let message = with(2, &|case| case["input"]["move"] = other_line.clone());
    assert!(
        message.starts_with("case L0,1,2,3: no line through [45]"),
        "{message}"
    );
    let message = with(0, &|case| case["input"]["move"]["type"] = json!("jump"));
    assert_eq!(message, "case np: unknown move type jump");
}
