//! One number for everything the search does that the golden files do not cover: batched rounds, drawn noise, PUCT with
//! Dirichlet noise. A functional change of the search changes it and says so in its commit.

use riftmesh_base::Seed;
use riftmesh_rules::text_hash;
use riftmesh_search::SearchSettings;
use serde::Deserialize;

use crate::common::{GraphGame, State};
use crate::goldens::cases;
use crate::graphs::search;

#[derive(Deserialize)]
struct Case {
    players: usize,
    states: Vec<State>,
}

#[test]
fn search_signature_is_pinned() {
    let cases: Vec<Case> = cases("search_maxn_reference.json", 48);
    let mut transcript = String::new();
    for (number, case) in cases.into_iter().enumerate() {
        let game = GraphGame::new(case.states, case.players);
        for settings in [SearchSettings::gumbel(64), SearchSettings::puct(64)] {
            let seed = Seed(1).derive("signature", number as u64);
            let (outcome, paths) = search(game.clone(), settings, seed.0);
            transcript += &format!("{paths:?} {}\n", outcome.chosen);
        }
    }
    assert_eq!(text_hash(&transcript), 14_393_302_025_819_385_387);
}
