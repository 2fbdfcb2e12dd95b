//! `riftmesh learn` on a running cluster.

use serde_json::Value;

use crate::MINUTE;
use crate::cluster::Cluster;
use crate::command::{Shell, assert_has, stderr};
use crate::reference::check_rare_metrics;

fn learn(cluster: &Cluster, words: &str) -> String {
    cluster.run(&format!("learn {words}"))
}

fn progress(cluster: &Cluster, name: &str) -> Option<Value> {
    let all = cluster.ask("/v1/progress")?;
    all.as_array()?
        .iter()
        .find(|one| one["configuration"] == name)
        .cloned()
}

#[test]
fn the_list_changes_at_run_time_and_outlives_the_leader() {
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.wait(MINUTE, "the first list", || progress(&cluster, "hex8_2p"));
    for (words, error) in [
        ("set hex8_2p shape huge", "expected tiny"),
        ("set all speed 1", "the nearest is"),
        ("pause hex8_4p", "does not learn hex8_4p"),
        ("add hex8_3p=0", "1 to 1000"),
    ] {
        assert_has(&stderr(&cluster.output(&format!("learn {words}"))), error);
    }
    for words in [
        "set all stall-after off",
        "set square8_2p training-rows 900000",
        "add square8_2p",
        "set hex8_2p --weight 3",
    ] {
        learn(&cluster, words);
    }
    let (leader, term) = cluster.wait(MINUTE, "a leader", || cluster.leader());
    cluster.node(&leader).unwrap().kill();
    cluster.wait(MINUTE, "a new leader", || {
        cluster.leader().filter(|(_, now)| *now > term)
    });
    let games = || progress(&cluster, "square8_2p")?["games"].as_u64();
    let played = cluster.wait(MINUTE, "games of square8_2p", || {
        games().filter(|games| *games > 0)
    });
    let shown = learn(&cluster, "show square8_2p");
    for part in [
        "25% of the time",
        "rows until the next training",
        "set for it",
        "set for all",
    ] {
        assert!(shown.contains(part), "{shown}");
    }
    learn(&cluster, "remove square8_2p");
    learn(&cluster, "pause all");
    cluster.wait(MINUTE, "the end of all jobs", || {
        (cluster.ask("/v1/queue")?["live"] == 0).then_some(())
    });
    let list = learn(&cluster, "list");
    assert!(
        list.contains("paused") && !list.contains("square8_2p"),
        "{list}"
    );
    assert!(games() >= Some(played));
    assert!(cluster.stop());
}

#[test]
fn two_configurations_both_learn_and_show_the_time_that_they_used() {
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.wait(MINUTE, "the first list", || progress(&cluster, "hex8_2p"));
    for words in ["set all training-rows 300", "add hex8_2p=3,square8_2p"] {
        learn(&cluster, words);
    }
    for name in ["hex8_2p", "square8_2p"] {
        cluster.wait(4 * MINUTE, "a model and a share of the time", || {
            let used = progress(&cluster, name)?["learning"]["used"].as_f64()?;
            let models = cluster.ask("/v1/models")?;
            let mut models = models.as_array()?.iter();
            models.find(|model| model["configuration"] == name)?;
            (used > 0.0 && used < 1.0).then_some(())
        });
        let some_node_has = |folder: &str| {
            let mut nodes = std::fs::read_dir(cluster.data().join("nodes")).unwrap();
            nodes.any(|node| node.unwrap().path().join(folder).join(name).is_dir())
        };
        assert!(some_node_has("optimizer-states"));
        // Version 0.1.0 expects only files there.
        assert!(!some_node_has("optimizers"));
    }
    let shown = cluster.wait(MINUTE, "a job that is done", || {
        let done = cluster.jobs("&state=done");
        let id = done.first()?["id"].as_str()?;
        cluster.try_run(&format!("job show {id}"))
    });
    let has_time = |line: &str| line.ends_with("s of processor time");
    assert!(shown.lines().any(has_time), "{shown}");
    assert!(cluster.stop());
}

/// Imports a network that beats the untrained ones by far, also with three players, so that no match is left to chance.
fn import_network(cluster: &Cluster) {
    cluster.run("transfer builtin square8_2p --out net");
    cluster.run("model import net");
}

#[test]
fn three_players_start_from_the_two_player_champion_and_up_reports_both() {
    let mut cluster = Cluster::new();
    cluster.start_with("--configuration hex8_2p");
    cluster.wait(MINUTE, "the first list", || progress(&cluster, "hex8_2p"));
    for words in [
        "set all training-rows 900000",
        "set all budget 8",
        "set all transfer on",
        "remove hex8_2p",
    ] {
        learn(&cluster, words);
    }
    learn(&cluster, "add square8_2p=9,square8_3p=9,hex8_3p");
    import_network(&cluster);
    let source = cluster.wait(4 * MINUTE, "a transferred champion", || {
        let source = progress(&cluster, "square8_3p")?["learning"]["transferred_from"].clone();
        source.is_string().then_some(source)
    });
    let two_players = progress(&cluster, "square8_2p").unwrap();
    assert_eq!(source, two_players["champion"]["model"]);
    let lineage = cluster
        .ask("/v1/models/champion:square8_3p/lineage")
        .unwrap();
    let ancestors = lineage.as_array().unwrap().iter();
    assert!(
        ancestors
            .map(|model| &model["configuration"])
            .eq(["square8_3p", "square8_2p"]),
        "{lineage}"
    );
    check_rare_metrics(&cluster);
    learn(&cluster, "set square8_3p budget 3");
    learn(&cluster, "set square8_2p budget 2");
    assert!(cluster.stop());

    cluster.start_with("--for 1s");
    assert!(cluster.succeeds_within(3 * MINUTE));
    let printed = cluster.printed();
    for part in [
        "square8_2p: champion at n = 4 against random: ",
        "square8_3p: champion against the untrained network, both at n = 3: ",
        "no champion yet, so no matches",
        "report: playing 12 matches of 2 champions",
    ] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    assert!(!printed.contains("report: hex8_2p"), "{printed}");
}

#[test]
fn up_once_ends_with_the_first_verdict_of_any_configuration() {
    let mut cluster = Cluster::new();
    cluster.start_with("--configuration hexagonal_4p --once");
    cluster.wait(MINUTE, "the first list", || {
        progress(&cluster, "hexagonal_4p")
    });
    learn(&cluster, "remove hexagonal_4p");
    learn(&cluster, "add hex8_2p");
    // The exit code depends on whether the first network happens to be promoted.
    cluster.succeeds_within(4 * MINUTE);
    let printed = cluster.printed();
    assert!(printed.contains("\n  #1 "), "{printed}");
}

#[test]
fn up_starts_from_a_network_only_once() {
    let mut cluster = Cluster::new();
    cluster.start_with("--from builtin");
    cluster.wait(2 * MINUTE, "a descendant of the built-in network", || {
        let lineage = cluster.ask("/v1/models/latest/lineage")?;
        let steps = lineage[1]["entry"]["record"]["steps"].as_u64()?;
        (steps > 4_000).then_some(())
    });
    assert!(cluster.stop());
    cluster.start_with("--from builtin");
    cluster.wait(MINUTE, "the notice", || {
        cluster.printed().contains("ignores --from").then_some(())
    });
}
