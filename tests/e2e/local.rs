//! Tests of the learning commands that run without a cluster: self-play, inspect, export, train, match, transfer and
//! report, and their handling of Ctrl-C.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use riftmesh_learning::games::segment::{SEGMENT_MAGIC, Segment};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::command::{BINARY, Folder, Shell, assert_has, stderr};
use crate::machine::wait;

/// Runs a command that must fail, and returns its stderr.
fn refusal(folder: &Folder, line: &str) -> String {
    let output = folder.output(line);
    assert!(!output.status.success(), "{line} succeeded");
    stderr(&output)
}

/// The whole local workflow, from an empty directory to plots.
#[test]
fn local_workflow_needs_no_cluster() {
    let work_dir = Folder::new();
    let played = work_dir.json("selfplay hex8_2p --local --games 6 --simulations 4 --full-percent 100 --workers 2 --out runs/games");
    assert_eq!(played["games"], 6);
    assert_eq!(played["stopped"], false);
    assert_eq!(played["segments"].as_array().unwrap().len(), 2);
    assert_eq!(
        (&played["device"], &played["evaluator"]),
        (&"cpu".into(), &Value::Null),
        "the heuristic played"
    );

    let inspected = work_dir.json("data inspect runs/games");
    let accepted = |file: &Value| file["accepted"].as_u64().unwrap();
    let accepted: u64 = inspected.as_array().unwrap().iter().map(accepted).sum();
    assert_eq!(accepted, 6, "all games are distinct: {inspected}");
    let exported = work_dir.json("data export runs/games --out games.npz");
    assert_eq!(exported["rows"], played["rows"]);

    let trained = work_dir.json("train runs/games --out runs/net --steps 4 --batch 32");
    assert_eq!(trained["steps"], 4);
    assert_eq!(
        (&trained["device"], &trained["rate"]),
        (&"cpu".into(), &0.003.into())
    );
    assert_eq!(trained["gate"]["accepted"], 6);
    let looked_at = work_dir.json("model inspect runs/net");
    assert_eq!(looked_at["manifest"]["weights"], trained["model"]);
    assert_eq!(looked_at["unfit"], Value::Null);
    let more =
        work_dir.json("train runs/games --parent runs/net --out runs/net-2 --steps 2 --batch 32 --window 1 --rate 0.001");
    assert_eq!(
        (&more["segments"], &more["window_segments"]),
        (&2.into(), &1.into())
    );
    assert_eq!(
        (&more["parent"], &more["steps_in_all"]),
        (&trained["model"], &6.into())
    );

    let cup =
        work_dir.json("tournament hex8_2p random heuristic runs/net-2@0 --games 4 --out runs/cup");
    assert_eq!(cup["matches"].as_array().unwrap().len(), 3);
    let mut rated = cup["ratings"].as_array().unwrap().iter();
    assert!(rated.any(|one| one["player"] == cup["anchor"] && one["elo"] == 0.0));
    let duel = work_dir.json("match hex8_2p heuristic random --games 10 --out runs/cup");
    assert_eq!(
        duel["wins"].as_u64().unwrap() + duel["losses"].as_u64().unwrap(),
        10
    );
    // The same games again: the report below counts them once.
    work_dir.json("match hex8_2p heuristic random --games 10 --out runs/cup");

    let three = work_dir.json("transfer runs/net-2 hex8_3p --out runs/net-3p");
    assert_eq!(three["parent"], more["model"]);
    let games = work_dir
        .json("selfplay hex8_3p --model runs/net-3p --games 1 --simulations 2 --out runs/games-3p");
    assert_eq!(games["games"], 1);
    let evaluator = &games["evaluator"];
    assert_eq!(evaluator["batch_fill"], 1.0, "{evaluator}");
    let busy = evaluator["busy"].as_f64().unwrap();
    assert!(busy > 0.0 && busy <= 1.0, "{evaluator}");

    check_report(&work_dir);
}

#[test]
fn a_segment_that_was_cut_short_is_named() {
    let work_dir = Folder::new();
    let played = work_dir.json("selfplay hex8_2p --games 4 --simulations 2 --out games");
    let warnings = || {
        let output = work_dir.output("data export games --out games.npz");
        assert!(output.status.success(), "{output:?}");
        fs::remove_file(work_dir.join("games.npz")).unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    assert_eq!(warnings(), "");
    let name = played["segments"][0].as_str().unwrap();
    let bytes = fs::read(work_dir.join(name)).unwrap();
    fs::write(work_dir.join(name), &bytes[..bytes.len() * 9 / 10]).unwrap();
    assert!(warnings().starts_with(&format!("{name} is unfinished or cut short")));
}

/// Expects six games, two training runs, and four matches, one of which was played twice.
fn check_report(work_dir: &Folder) {
    let report = work_dir.json("report runs");
    let two = &report["configurations"][0];
    assert_eq!(
        (&two["configuration"], &two["games"], &two["matches"]),
        (&"hex8_2p".into(), &6.into(), &4.into())
    );
    let trainings = two["losses"].as_array().unwrap();
    let mut names: Vec<_> = trainings.iter().map(|one| &one["name"]).collect();
    names.sort_by_key(|name| name.as_str());
    assert_eq!(names, ["net", "net-2"], "each has a line of its own");
    assert_eq!(report["drawings"][0], "runs/report/index.html");
    let page = fs::read_to_string(work_dir.join("runs/report/index.html")).unwrap();
    assert!(page.contains(r#"{"name":"net-2","training":{"#));
}

/// The same seed plays the same games. Games from different seeds are never treated as duplicates.
#[test]
fn seed_determines_the_games() {
    let work_dir = Folder::new();
    let play = |out: &str, seed: u32| {
        let line =
            format!("selfplay square8_2p --games 2 --simulations 2 --seed {seed} --out {out}");
        let played = work_dir.json(&line);
        fs::read(work_dir.join(played["segments"][0].as_str().unwrap())).unwrap()
    };
    let (first, again, other) = (play("a", 5), play("b", 5), play("c", 6));
    assert_eq!(first, again);
    assert_ne!(first, other);
    let exported = work_dir.json("data export a c --out games.npz");
    assert_eq!(
        (&exported["games"], &exported["rejected"]),
        (&4.into(), &serde_json::json!({}))
    );
    let repeated = work_dir.json("data export a b --out games.npz");
    assert_eq!(repeated["rejected"]["duplicate"], 2);
    let trained = work_dir.json("train a b --out net --steps 1 --batch 8");
    assert_eq!(trained["gate"]["rejected"]["duplicate"], 2);
    assert_eq!(
        trained["gate"]["samples"]["duplicate"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
}

/// The network in `--out` may have taken hours to train. Repeating the same command does nothing, and any other command
/// needs `--replace`.
#[test]
fn a_network_is_not_replaced_by_accident() {
    let work_dir = Folder::new();
    work_dir.json("selfplay hex8_2p --games 3 --simulations 2 --full-percent 100 --out games");
    let weights = || fs::read(work_dir.join("net/weights")).unwrap();
    let train = "train games --out net --batch 8 --steps 2";
    let first = work_dir.json(train);
    let network = weights();
    let again = work_dir.json(train);
    assert_eq!(
        (&again["model"], &again["steps"], &again["steps_earlier"]),
        (&first["model"], &2.into(), &2.into())
    );
    assert_eq!(
        (&again["seconds"], &again["stopped"]),
        (&0.0.into(), &false.into())
    );

    for other in [
        "train games --out net --batch 8 --steps 3",
        "train games --out net --batch 8 --steps 2 --parent net",
        "transfer net hex8_3p --out net",
    ] {
        let stderr = refusal(&work_dir, other);
        assert!(
            stderr.contains("another --out, or add --replace"),
            "{other}: {stderr}"
        );
        assert!(weights() == network, "{other}");
    }
    let longer = work_dir.json("train games --out net --batch 8 --steps 3 --replace");
    assert_eq!(
        (&longer["steps"], &longer["steps_earlier"]),
        (&3.into(), &0.into())
    );
    let on = work_dir.json("train games --out net --batch 8 --steps 2 --parent net --replace");
    assert_eq!(
        (&on["parent"], &on["steps_in_all"]),
        (&longer["model"], &5.into())
    );
    let three = work_dir.json("transfer net hex8_3p --out net --replace");
    let looked_at = work_dir.json("model inspect net");
    assert_eq!(looked_at["manifest"]["weights"], three["model"]);
    assert_eq!(looked_at["manifest"]["parent"], on["model"]);
}

/// Ctrl-C keeps the completed games: the segment is closed properly, and the result is marked as stopped.
#[test]
fn an_interrupted_run_keeps_its_games() {
    assert_games_kept_after(&[Signal::INT]);
}

/// SIGHUP, as from a lost SSH connection, acts like one Ctrl-C even if it arrives twice.
#[test]
fn a_run_whose_terminal_closes_keeps_its_games() {
    assert_games_kept_after(&[Signal::HUP, Signal::HUP]);
}

fn assert_games_kept_after(signals: &[Signal]) {
    let work_dir = Folder::new();
    let line = "selfplay hex8_2p --games 100000 --simulations 1 --out runs --json";
    // Under `nohup` the child would inherit that SIGHUP is ignored, and play on for hours.
    let child = Command::new("env")
        .args(["--default-signal=HUP", BINARY])
        .args(line.split(' '))
        .current_dir(work_dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait("a game", &[], || has_game(&work_dir).then_some(()));
    let pid = Pid::from_child(&child);
    for signal in signals {
        kill_process(pid, *signal).unwrap();
    }
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let played: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(played["stopped"], true);
    let segment = Segment::read(&work_dir.join(played["segments"][0].as_str().unwrap())).unwrap();
    assert_eq!(segment.torn_bytes, 0);
    assert_eq!(played["games"], segment.games.len());
    assert!(!segment.games.is_empty());
}

/// A second Ctrl-C aborts work that does not react to the first one. Here that work is reading a huge file.
#[test]
fn a_second_interrupt_ends_a_command_at_once() {
    let work_dir = Folder::new();
    let long = fs::File::create(work_dir.join("long")).unwrap();
    long.set_len(64 << 30).unwrap();
    let mut child = work_dir
        .command("train long --configuration hex8_2p --out net")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait("its signal handler", &[], || {
        catches_interrupts(child.id()).then_some(())
    });
    let pid = Pid::from_child(&child);
    kill_process(pid, Signal::INT).unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(stderr.any(|line| line.unwrap().contains("stopping")));
    kill_process(pid, Signal::INT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
}

/// True once the process has installed its SIGINT handler. Until then, the first Ctrl-C would kill it.
fn catches_interrupts(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let caught = u64::from_str_radix(caught.unwrap().trim(), 16).unwrap();
    caught >> (Signal::INT.as_raw() - 1) & 1 == 1
}

fn has_game(work_dir: &Folder) -> bool {
    let folders = fs::read_dir(work_dir.join("runs"))
        .into_iter()
        .flatten()
        .flatten();
    folders
        .map(|folder| folder.path().join("games.segment.part"))
        .any(|part| {
            let bytes = fs::read(part).unwrap_or_default();
            bytes.starts_with(&SEGMENT_MAGIC) && bytes.windows(4).any(|text| text == b"RMsg")
        })
}

#[test]
fn play_accepts_match_players() {
    let work_dir = Folder::new();
    for player in ["random", "heuristic", "untrained@2", "untrained@2,mcts"] {
        let line = format!("play hex8_2p --seat 2 --seed 1 --against {player}");
        let output = work_dir.output(&line);
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{line}: {stdout}");
        assert!(stdout.contains("player 1 plays "), "{line}: {stdout}");
    }
}

/// Invalid arguments are reported before any output is created.
#[test]
fn proven_positions_are_made_and_scored() {
    let work_dir = Folder::new();
    let made = work_dir.output("tactics make hex8_2p heuristic --games 3");
    fs::write(work_dir.join("made"), &made.stdout).unwrap();
    let wins = String::from_utf8_lossy(&made.stdout)
        .matches("win ")
        .count();
    let scores = work_dir.json("tactics score made two-turn");
    assert!(wins > 0 && scores[0]["solved"] == wins, "{scores}");
    fs::write(work_dir.join("bad"), "# A note\nwin RR1;hex9").unwrap();
    let message = refusal(&work_dir, "tactics score bad racer");
    assert!(message.contains("bad, line 2"), "{message}");
}

#[test]
fn a_lone_player_that_wins_more_than_chance_gives_has_a_lead_in_elo() {
    let played = Folder::new().json("match hex8_4p builtin@0 heuristic --games 40");
    let [rate, elo] = ["rate", "elo"].map(|name| played[name].as_f64().unwrap());
    let lead = 400.0 * (3.0 * rate / (1.0 - rate)).log10();
    assert!((elo - lead).abs() < 100.0, "{played}");
}

#[test]
fn an_experiment_repeats_from_its_seed() {
    let work_dir = Folder::new();
    let options = "--preset smoke -b optimizer=adamw --runs 2 --work 0.003 --rounds 1 --games 4 --simulations 2";
    let [first, second] = ["first", "second"].map(|out| {
        let answer = work_dir.json(&format!("experiment hex8_2p {options} --out {out}"));
        let runs = ["a1", "a2", "b1", "b2"]
            .map(|run| work_dir.json(&format!("model inspect {out}/{run}")));
        (
            answer["rounds"][0]["matches"].clone(),
            runs.map(|run| run["manifest"].clone()),
        )
    });
    assert_eq!(first, second);
    let (matches, [a1, a2, b1, _]) = first;
    assert_eq!(matches.as_array().unwrap().len(), 2);
    assert_ne!(a1["weights"], a2["weights"]);
    assert_eq!(
        [&a1["recipe"]["optimizer"], &b1["recipe"]["optimizer"]],
        ["soap", "adamw"]
    );
    assert!(refusal(&work_dir, "experiment hex8_2p --out first").contains("first is not empty"));
}

#[test]
fn invalid_arguments_are_named_in_the_error() {
    let work_dir = Folder::new();
    let says = |line: &str, text: &str| {
        let stderr = refusal(&work_dir, line);
        assert!(stderr.contains(text), "{line}: {stderr}");
    };
    says("selfplay hex9_2p --out runs", "hex9_2p");
    says("selfplay hex8_2p --out runs --model nowhere", "nowhere");
    says("train nothing --out runs", "there is no file nothing");
    says("train nothing --out runs --rate 3", "above 0 and up to 0.1");
    says("train nothing --out runs --window 0", "0 is not in 1..");
    if !cfg!(feature = "cuda") {
        says(
            "selfplay hex8_2p --out runs --device cuda",
            "--device: cuda:0 was asked for",
        );
    }
    says("match hex8_2p random@5 heuristic", "random takes no budget");
    says(
        "match hex8_2p nobody random",
        "no player is called `nobody`",
    );
    says("tournament hex8_2p random random", "named twice");
    says(
        "play hex8_2p --against model",
        "no player is called `model`",
    );
    says(
        "experiment hex8_2p -b speed=1 --out runs",
        "-b: `speed` is not one of",
    );
    says(
        "experiment hex8_2p -a draws=0 --out runs",
        "`0` is not a number from 1 to 100",
    );
    says("report nothing", "there is no folder nothing");
    fs::create_dir(work_dir.join("empty")).unwrap();
    says("report empty", "no segment, no manifest and no journal");
    says("data export empty --out games.npz", "no segment was found");
    says("model inspect empty", "there is no model at empty");
    fs::write(work_dir.join("noise"), b"RMsh and then nothing of the kind").unwrap();
    says("data export noise --out games.npz", "none of 1 segments");
    says("model inspect noise", "is not a manifest");
    assert!(!work_dir.join("runs").exists());
}

/// The hashes must hold with AVX2 and with AVX-512, and with and without FMA in the C library. A change of the search
/// or of the built-in networks changes them.
#[test]
fn a_seed_gives_the_recorded_games() {
    let work_dir = Folder::new();
    for (configuration, expected) in [
        ("hex8_3p", "0fb23deb4b515cb3"),
        ("square8_2p", "430c39fe4e6d5841"),
    ] {
        let options =
            "--model builtin --games 4 --workers 1 --simulations 16 --seed 3 --device cpu";
        let played = work_dir.json(&format!("selfplay {configuration} {options} --out games"));
        let segment = fs::read(work_dir.join(played["segments"][0].as_str().unwrap())).unwrap();
        assert_eq!(
            blake3::hash(&segment).to_hex()[..16],
            *expected,
            "{configuration}"
        );
    }
}

#[test]
fn builtin_is_a_trained_player_unless_a_model_has_that_name() {
    let work_dir = Folder::new();
    let played = work_dir.json("match square8_2p builtin@8 heuristic --games 20");
    assert!(played["wins"].as_u64() >= Some(15), "{played}");
    let message = refusal(&work_dir, "model inspect builtin");
    assert!(message.contains("riftmesh transfer builtin"), "{message}");

    work_dir.json("transfer builtin hex8_2p --out builtin");
    let message = refusal(&work_dir, "up --from builtin --configuration square8_2p");
    assert_has(&message, "--from: a network for hex8_2p");
}
