//! One number per seat.

use std::ops::{AddAssign, Index, IndexMut};

pub const SEATS_MAX: usize = 4;

/// A value for each seat, counted from 0. Components of absent seats are zero.
///
/// In RingRift they are win probabilities that sum to 1; the search needs only that more is better.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct SeatValues([f64; SEATS_MAX]);

impl SeatValues {
    pub fn new(seats: &[f64]) -> Self {
        let mut values = Self::default();
        values.0[..seats.len()].copy_from_slice(seats);
        values
    }

    /// Equal shares for `players` seats.
    pub fn even(players: usize) -> Self {
        Self::new(&[1.0 / players as f64; SEATS_MAX][..players])
    }

    /// One for `seat`, zero for everyone else.
    pub fn winner(seat: usize) -> Self {
        let mut values = Self::default();
        values.0[seat] = 1.0;
        values
    }

    /// The components of the first `players` seats.
    #[inline]
    pub fn seats(&self, players: usize) -> &[f64] {
        &self.0[..players]
    }

    #[inline]
    pub fn scaled(self, factor: f64) -> Self {
        Self(self.0.map(|value| value * factor))
    }

    /// Raises the odds of seat 0 against seat 1 by these `log_odds`. A certain result stays so.
    pub(crate) fn with_odds_raised(self, log_odds: f64) -> Self {
        if log_odds == 0.0 {
            return self;
        }
        let [first, second] = [self[0] * log_odds.exp(), self[1]];
        Self::new(&[first, second]).scaled(1.0 / (first + second))
    }

    /// Swaps the values of seats 0 and 1 if `exchanged` (pie rule).
    #[inline]
    pub fn seats_exchanged(mut self, exchanged: bool) -> Self {
        if exchanged {
            self.0.swap(0, 1);
        }
        self
    }
}

impl Index<usize> for SeatValues {
    type Output = f64;
    #[inline]
    fn index(&self, seat: usize) -> &f64 {
        &self.0[seat]
    }
}

impl IndexMut<usize> for SeatValues {
    #[inline]
    fn index_mut(&mut self, seat: usize) -> &mut f64 {
        &mut self.0[seat]
    }
}

impl AddAssign for SeatValues {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        for (mine, theirs) in self.0.iter_mut().zip(other.0) {
            *mine += theirs;
        }
    }
}
