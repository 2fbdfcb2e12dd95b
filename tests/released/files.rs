//! Released games and networks can still be read, exported, played and trained.

use serde_json::json;

use super::fixtures::{FILES, assert_contains, unpack};
use crate::command::Shell;

/// The hash of the released network, which is also the champion of the three voters.
pub const CHAMPION: &str = "d9091d00a4b6d62967cb5000993b3f4a90b16acdc06444f8c7e14bc8d9836b57";

#[test]
fn every_released_game_is_read_and_exported() {
    let folder = unpack(&[FILES]);
    let segments = json!([{
        "header": {"configuration": "hex8_2p", "model": CHAMPION, "simulations": 4},
        "error": null, "torn_bytes": 0, "accepted": 6, "wins": [4, 2], "rows": 126, "decisions": 475, "moves": 930,
    }]);
    assert_contains(&folder.json("data inspect games"), &segments);
    let export = folder.json("data export games --out games.npz");
    assert_contains(&export, &json!({"games": 6, "rows": 126}));
}

#[test]
fn the_released_network_plays_and_trains_on_the_released_games() {
    let folder = unpack(&[FILES]);
    let manifest = json!({"weights": CHAMPION, "shape": "tiny", "steps": 20});
    let network = json!({"manifest": manifest, "parameters": 87_675, "unfit": null});
    assert_contains(&folder.json("model inspect network"), &network);
    folder.run("match hex8_2p network@2 random --games 2");
    folder.run("train games --parent network --steps 2 --batch 16 --out child");
    let child = json!({"manifest": {"parent": CHAMPION, "steps": 22}, "unfit": null});
    assert_contains(&folder.json("model inspect child"), &child);
}

#[test]
fn a_network_of_da96ae3_plays_and_trains_on_games_of_that_release() {
    let folder = unpack(&[include_bytes!("data/da96ae3/games.tar.gz")]);
    let frozen = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/bench/frozen/hex8_2p-5");
    std::os::unix::fs::symlink(frozen, folder.join("network")).unwrap();
    let segments = json!([{"accepted": 2, "wins": [0, 2], "rows": 142, "moves": 372}]);
    assert_contains(&folder.json("data inspect games"), &segments);
    let played = folder.json("match hex8_2p network@8 random --games 20");
    assert!(played["wins"].as_u64() >= Some(15), "{played}");
    folder.run("train games --parent network --steps 2 --batch 16 --out child");
    let child = json!({"manifest": {"steps": 1284}, "unfit": null});
    assert_contains(&folder.json("model inspect child"), &child);
}
