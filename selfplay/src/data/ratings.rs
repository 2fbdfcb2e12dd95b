//! The table of a configuration's rated players.

use riftmesh_api::data::{RatingRow, RatingsAnswer};
use riftmesh_statemachine::job::Player;
use riftmesh_statemachine::query::{ConfigurationView, PairView};

/// Returns the wins and games of `player` against `opponent`.
pub fn results(pairs: &[PairView], player: &Player, opponent: &Player) -> (u64, u64) {
    let found = pairs.iter().find_map(|pair| {
        let wins = match (&pair.first, &pair.second) {
            both if both == (player, opponent) => pair.first_wins,
            both if both == (opponent, player) => pair.second_wins,
            _ => return None,
        };
        Some((wins, pair.first_wins + pair.second_wins))
    });
    found.unwrap_or_default()
}

/// Lists the players, best first.
pub fn table(view: &ConfigurationView, pairs: &[PairView]) -> RatingsAnswer {
    let players = view.ratings.iter().map(|rated| {
        let player = &rated.player;
        let model = view
            .models
            .iter()
            .find(|model| Some(model.entry.record.hash) == player.model());
        let number = model.map(|model| model.entry.number);
        let name = player.to_string();
        RatingRow {
            name: match number.zip(name.split_once('@')) {
                Some((number, (_, search))) => format!("#{number}@{search}"),
                None => name,
            },
            player: player.clone(),
            number,
            champion: model.is_some_and(|model| model.champion),
            elo: rated.rating.milli_elo as f64 / 1e3,
            elo_error: rated.rating.standard_error as f64 / 1e3,
            games: rated.rating.games,
            against_random: results(pairs, player, &Player::Random).into(),
            against_heuristic: results(pairs, player, &Player::Heuristic).into(),
        }
    });
    RatingsAnswer {
        configuration: view.name.clone(),
        players: players.collect(),
    }
}
