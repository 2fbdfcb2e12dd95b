//! Tests which commands make cached ratings stale.

use riftmesh_base::ConfigurationName;
use riftmesh_statemachine::script::Script;

/// Activity in the queue must not invalidate cached ratings.
#[test]
fn only_matches_and_models_change_the_rating_version() {
    let name: ConfigurationName = "hex8_2p".parse().unwrap();
    let mut script = Script::new();
    let mut version = |line: &str| {
        script.line(line).unwrap();
        script.state().rating_version(&name)
    };
    let first = version("register hex8_2p a1");
    let played = version("match hex8_2p 01 a1@16:70-24:untrained@16");
    assert!(played > first);
    for line in [
        "match hex8_2p 01 a1@16:70-24:untrained@16",
        "promote hex8_2p a1 over=none",
        "admit n1 worker ; open n1 slots=2",
        "submit self-play hex8_2p x=9",
        "claim s1 2",
        "register square8_2p b1 ; match square8_2p 02 b1@16:70-24:untrained@16",
    ] {
        assert_eq!(version(line), played, "{line}");
    }
    assert!(version("register hex8_2p a2:a1") > played);
}

/// Retiring a model also drops its games.
#[test]
fn retiring_a_model_changes_the_rating_version() {
    let name: ConfigurationName = "hex8_2p".parse().unwrap();
    let mut script = Script::new();
    for line in [
        "bounds models_kept=3",
        "register hex8_2p a1 ; register hex8_2p a2:a1 ; register hex8_2p a3:a2",
        "match hex8_2p 01 a1@16:70-24:untrained@16",
    ] {
        script.line(line).unwrap();
    }
    let known = |script: &Script| {
        let state = script.state();
        (state.rating_version(&name), state.rating_input(&name))
    };
    let (version, games) = known(&script);
    script.line("register hex8_2p a4:a3").unwrap();
    let (later_version, fewer) = known(&script);
    assert_ne!(fewer, games);
    assert!(later_version > version);
}
