//! Estimates who will own each cell at the end of a game.

use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_learning::decision::Decision;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{Encoder, GLOBALS, PackedSquare};
use riftmesh_learning::net::infer::PositionInput;
use riftmesh_learning::{CpuNet, Weights};
use riftmesh_rules::{Position, Seat};
use riftmesh_search::random_action;

use crate::models::LoadedModel;

/// The number of playouts times the cells of the board: 268 playouts on `hex8`, and 34 on `hexagonal`.
const PLAYOUT_CELLS: usize = 16 << 10;

/// Returns for each cell each seat's probability of owning it at the end.
///
/// A network answers with its ownership head. The heuristic has none, so it counts the ends of random games.
pub fn expected_territory(model: &LoadedModel, position: &Position, seed: u64) -> Vec<Vec<f32>> {
    let decision = Decision::after(position.clone(), &mut |_| {});
    match (&model.weights, decision.decider()) {
        (Some(weights), Some(decider)) => from_network(weights, &decision, decider),
        _ => from_playouts(decision.position(), seed),
    }
}

fn from_network(weights: &Weights, decision: &Decision, decider: Seat) -> Vec<Vec<f32>> {
    let position = decision.position();
    let configuration = position.configuration();
    let (board, players) = (configuration.board(), configuration.players());
    let encoder = Encoder::of(board);
    let mut squares = vec![PackedSquare::default(); encoder.area()];
    let mut globals = [0.0; GLOBALS];
    encoder.encode_into(decision, &mut squares, &mut globals);
    let mut cells = CpuNet::new(weights, Frame::of(board)).owners(PositionInput {
        squares: &squares,
        globals: &globals,
        actions: &[],
        players,
    });
    // The network counts players from the decider.
    for owners in &mut cells {
        owners.rotate_right(decider.index());
    }
    // Territory never changes hands, so it needs no estimate.
    for seat in configuration.seats() {
        for cell in position.territory_of(seat).iter() {
            let owners = &mut cells[usize::from(cell)];
            owners.fill(0.0);
            owners[seat.index()] = 1.0;
        }
    }
    cells
}

fn from_playouts(start: &Position, seed: u64) -> Vec<Vec<f32>> {
    let (configuration, cells) = (start.configuration(), start.geometry().cells());
    let playouts = PLAYOUT_CELLS / cells;
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ start.key());
    let mut owned = vec![vec![0.0; configuration.players()]; cells];
    let mut legal = Vec::new();
    for _ in 0..playouts {
        let mut position = start.clone();
        while position.outcome().is_none() {
            position.legal(&mut legal);
            position.apply(random_action(&legal, &mut rng));
        }
        for seat in configuration.seats() {
            for cell in position.territory_of(seat).iter() {
                owned[usize::from(cell)][seat.index()] += 1.0;
            }
        }
    }
    for count in owned.iter_mut().flatten() {
        *count /= playouts as f32;
    }
    owned
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Seed;
    use riftmesh_learning::NetShape;
    use riftmesh_learning::train::untrained;
    use riftmesh_rules::RuleOptions;

    use super::*;

    /// The second of three seats is to place, and the third owns cell 5.
    const POSITION: &str =
        "RR1;square8;3;A;2;RP;-;-;0::0:0;0;9,0,0/9,0,0/9,0,1;17:1,40:2,63:3;//;//5";

    fn position() -> Position {
        Position::parse_partial(POSITION, RuleOptions::default()).unwrap()
    }

    #[test]
    fn a_network_answers_by_seat_and_leaves_territory_alone() {
        let position = position();
        let mut network = untrained(position.configuration(), NetShape::Tiny, Seed(1), "test");
        // The classes are nobody, the decider, the next player, and so on.
        let bias = network.weights.layout.get("aux.owner.bias").unwrap();
        let next_player = bias.range.start + 2;
        network.weights.values[next_player] = 20.0;
        let model = LoadedModel::network("test".to_owned(), network).unwrap();
        let mut position_of_third = position.clone();
        while position_of_third.to_move() != Some(Seat(2)) {
            position_of_third.apply(position_of_third.legal_actions()[0]);
        }
        for (position, next) in [(position, 2), (position_of_third, 0)] {
            let cells = expected_territory(&model, &position, 0);
            assert_eq!((cells.len(), &cells[5][..]), (64, &[0.0, 0.0, 1.0][..]));
            assert!(cells[50][next] > 0.99, "{:?}", cells[50]);
        }
    }

    #[test]
    fn playouts_keep_territory_and_depend_on_the_seed_alone() {
        let position = position();
        let model = LoadedModel::heuristic(position.configuration());
        let cells = expected_territory(&model, &position, 1);
        assert_eq!(cells[5], [0.0, 0.0, 1.0]);
        assert!(
            cells[27].iter().all(|share| *share > 0.0),
            "{:?}",
            cells[27]
        );
        assert!(cells.iter().all(|cell| cell.iter().sum::<f32>() <= 1.0));
        assert_eq!(cells, expected_territory(&model, &position, 1));
        assert_ne!(cells, expected_territory(&model, &position, 2));
    }
}
