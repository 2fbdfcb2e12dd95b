use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use riftmesh_rules::record::{RecordedGame, record_game};
use riftmesh_rules::{Configuration, Position, RuleOptions};

use super::*;

/// Records the first 20 moves of a game, always choosing the middle legal move.
fn game(id: &str, configuration: Configuration) -> RecordedGame {
    let options = RuleOptions::default();
    let start = Position::start(configuration, options);
    let (mut position, mut played, mut legal) = (start.clone(), Vec::new(), Vec::new());
    for _ in 0..20 {
        position.legal(&mut legal);
        let action = legal[legal.len() / 2];
        position.apply(action);
        played.push(action);
    }
    record_game(id, "middle", &start, options, &played).unwrap()
}

/// Returns two games, one per line.
fn games() -> String {
    let game = |id, name: &str| game(id, name.parse().unwrap()).to_line();
    game("one", "hex8_2p") + "\n" + &game("two", "square8_3p") + "\n"
}

struct TempFiles(tempfile::TempDir);

impl TempFiles {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, contents).unwrap();
        path
    }

    fn verify(&self, name: &str, contents: impl AsRef<[u8]>) -> Verification {
        verify(&[self.file(name, contents)]).unwrap()
    }
}

/// The result does not depend on the file's encoding or compression.
#[test]
fn the_contents_of_a_file_decide_how_it_is_read() {
    let temp = TempFiles::new();
    let text = games();
    let lines: Vec<_> = text.lines().collect();
    let wide = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    let values: serde_json::Value =
        serde_json::from_str(&format!("[{}]", lines.join(","))).unwrap();
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(text.as_bytes()).unwrap();
    let packed = packer.finish().unwrap();
    let saved: [(&str, Vec<u8>); 12] = [
        ("games.jsonl", text.clone().into()),
        ("GAMES.JSONL", text.clone().into()),
        ("games.ndjson", text.clone().into()),
        ("games.txt", text.clone().into()),
        ("games.gz", packed.clone()),
        ("packed.jsonl.gz", packed),
        ("mark.jsonl", format!("\u{feff}{text}").into()),
        ("wide.jsonl", wide(&format!("\u{feff}{text}"))),
        ("windows.jsonl", text.replace('\n', "\r\n").into()),
        ("mac.jsonl", text.replace('\n', "\r").into()),
        (
            "blank.jsonl",
            format!("\n \n{}\n\n{}", lines[0], lines[1]).into(),
        ),
        (
            "array.json",
            serde_json::to_string_pretty(&values).unwrap().into(),
        ),
    ];
    for (name, contents) in saved {
        let found = temp.verify(name, contents);
        let counts = (found.games, found.moves, found.mismatches, found.unreadable);
        assert_eq!(
            counts,
            (2, 40, 0, 0),
            "{name}: {:?}",
            found.first_unreadable
        );
    }
    let all = verify(&[temp.0.path().to_owned()]).unwrap();
    assert_eq!((all.files, all.games), (12, 24), "a folder has them all");
}

/// An unreadable line says nothing about the rules, so it is counted separately.
#[test]
fn unreadable_line_is_not_a_mismatch() {
    let temp = TempFiles::new();
    let text = games();
    let end = text.find('\n').unwrap();
    let comma = temp.verify("comma.jsonl", text.replacen('\n', ",\n", 1));
    assert_eq!((comma.games, comma.mismatches, comma.unreadable), (1, 0, 1));
    let message = &comma.first_unreadable[0];
    let place = format!(
        "comma.jsonl: line 1, column {}: trailing characters",
        end + 1
    );
    assert!(message.ends_with(&place), "{message}");

    let cut = temp.verify("cut.jsonl", &text[..text.len() - 100]);
    assert_eq!((cut.games, cut.mismatches, cut.unreadable), (1, 0, 1));
    assert!(cut.first_unreadable[0].contains(": line 2, column "));

    let latin = [b"\n{\"id\": \"gr\xfcn\"}\n", text.as_bytes()].concat();
    let latin = temp.verify("latin.jsonl", latin);
    assert_eq!((latin.games, latin.unreadable), (2, 1));
    let message = &latin.first_unreadable[0];
    assert!(
        message.contains("line 2, column 11: this is not UTF-8 text"),
        "{message}"
    );

    let other = text.replacen("\"n_plies\":20", "\"n_plies\":21", 1);
    let other = temp.verify("other.jsonl", other);
    assert_eq!((other.games, other.mismatches, other.unreadable), (2, 1, 0));
}

/// A failed export leaves an empty file, which must not pass verification silently.
#[test]
fn empty_file_is_reported() {
    let temp = TempFiles::new();
    let empty = temp.file("empty.jsonl", "\n");
    let error = verify(std::slice::from_ref(&empty))
        .unwrap_err()
        .to_string();
    assert_eq!(error, format!("no games in {}", empty.display()));
    let error = verify(&[temp.0.path().join("nowhere")]).unwrap_err();
    assert!(error.to_string().starts_with("there is no file"), "{error}");
    let full = temp.file("full.jsonl", games());
    let both = verify(&[empty.clone(), full]).unwrap();
    assert_eq!((both.games, &both.empty_files[..]), (2, &[empty][..]));
}

#[test]
fn single_move_cases_are_detected_by_content() {
    let temp = TempFiles::new();
    let state = r#"{"board": {"type": "square8", "stacks": {}, "markers": {}, "collapsedSpaces": {}},
        "players": [{"ringsInHand": 18, "eliminatedRings": 0}, {"ringsInHand": 18, "eliminatedRings": 0}],
        "currentPlayer": 1, "currentPhase": "ring_placement"}"#;
    let case = |stacks: u8| {
        format!(
            r#"{{"id": "first", "input": {{"state": {state}, "move": {{"type": "place_ring", "to": {{"x": 3, "y": 3}}}}}},
            "expectedOutput": {{"assertions": {{"stackCount": {stacks}}}}}}}"#
        )
    };
    let cases = format!("{{\"vectors\": [{}, {}]}}", case(1), case(2));
    for text in [cases.replace('\n', " "), cases] {
        let found = temp.verify("cases.txt", text);
        assert_eq!((found.cases, found.mismatches, found.unreadable), (1, 1, 0));
        let message = &found.first_mismatches[0];
        assert!(
            message.ends_with("case first: stackCount: expected 2, computed 1"),
            "{message}"
        );
    }
    let wrong = temp.verify("cases.json", "{\"vectors\": [\n{\"id\": 7}]}");
    assert_eq!((wrong.mismatches, wrong.unreadable), (0, 1));
    assert!(wrong.first_unreadable[0].contains("line 2, column 8: `vectors[0].id`: invalid type"));
}

#[test]
fn an_array_of_one_game_is_not_taken_for_cases() {
    let game = game("one", "hex8_2p".parse().unwrap()).to_line();
    let found = TempFiles::new().verify("games.json", format!("[{game}]"));
    assert_eq!((found.games, found.unreadable), (1, 0));
}

#[test]
fn missing_legal_list_is_not_a_mismatch() {
    let mut broken = game("three", "hex8_2p".parse().unwrap());
    broken.plies[0].l = None;
    let found = TempFiles::new().verify("games.jsonl", games() + &broken.to_line());
    assert_eq!((found.games, found.mismatches, found.unreadable), (2, 0, 1));
    let error = &found.first_unreadable[0];
    assert!(error.contains("line 3, column 1: ply 0: `l`"), "{error}");
}
