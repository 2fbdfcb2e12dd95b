//! Tree search over any game and any evaluator: Gumbel AlphaZero, plain PUCT, two minimax searches over values, and
//! players that need no network.
//!
//! The search is a state machine ([`Search`]) that asks for evaluations and is given them: it never calls an
//! evaluator, starts a thread, reads a clock or draws entropy. Values are vectors with one component per seat
//! (max^n), so the same code serves two, three and four players and games where a player moves several times in
//! a row.

pub mod evaluator;
mod forcing;
pub mod game;
pub mod halving;
pub mod heuristic;
pub mod material;
mod minimax;
pub mod noise;
pub mod proofs;
mod rivals;
pub mod search;
pub mod settings;
mod shortlist;
pub mod tactics;
pub mod temperature;
pub mod transform;
mod tree;
pub mod turns;
pub mod values;

pub use evaluator::{Evaluation, Evaluator, Leaf, UniformEvaluator, run};
pub use game::{Game, Scrutiny, SiftLimits, Sifted};
pub use heuristic::{HEURISTIC_VERSION, heuristic_action, heuristic_values, random_action};
pub use riftmesh_base::Tactics;
pub use riftmesh_base::game::SIMULATIONS_MAX;
pub use rivals::fixed_action;
pub use search::{Search, SearchOutcome, Step};
pub use settings::{
    Algorithm, BestFirstSettings, FixedDepthSettings, GumbelSettings, PuctSettings, RootBatching,
    SearchSettings, parse_budget,
};
pub use temperature::{TemperatureContext, TemperatureSchedule};
pub use transform::ValueTransform;
pub use tree::{FORBIDDEN, is_allowed};
pub use values::{SEATS_MAX, SeatValues};
