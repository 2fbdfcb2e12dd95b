//! The final check of a search's choice, in a game whose rules give a scripted answer.

use riftmesh_search::{
    Game, Scrutiny, Search, SearchSettings, SeatValues, SiftLimits, Sifted, UniformEvaluator, run,
};

const LOSING: usize = 0;

/// A game without an end, unless its first move is [`LOSING`]. It holds that move.
#[derive(Clone)]
struct Scripted(Option<usize>);

impl Game for Scripted {
    type Action = usize;

    fn players(&self) -> usize {
        2
    }

    fn mover(&self) -> Option<usize> {
        (self.0 != Some(LOSING)).then_some(0)
    }

    fn terminal_values(&self) -> SeatValues {
        SeatValues::winner(1)
    }

    fn actions(&self) -> &[usize] {
        self.mover().map_or(&[], |_| &[LOSING, 1, 2])
    }

    /// The check refutes the preferred move, and then runs out of steps.
    fn sift(&self, order: &[usize], limits: SiftLimits) -> Sifted {
        match limits.scrutiny >= Scrutiny::LongTurns {
            true => Sifted::Safe(order[1..].to_vec()),
            false => Sifted::Nothing,
        }
    }

    fn follow(&mut self, parent: &Self, action: usize) {
        self.0 = parent.0.or(Some(action));
    }
}

#[test]
fn an_unfinished_check_revives_no_move_that_the_tree_has_refuted() {
    let mut search = Search::with_noise(Scripted(None), SearchSettings::gumbel(4), Vec::new());
    let outcome = run(&mut search, &mut UniformEvaluator);
    assert_eq!((&outcome.visits[..], outcome.chosen), (&[2, 2, 0][..], 2));
}
