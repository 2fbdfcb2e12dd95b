//! Fits Bradley-Terry ratings to all games played, with standard errors from the full covariance.
//!
//! With more than two players, the model holds if each player always appears with the same number of copies. A player
//! `t` times as strong as an opponent wins `t / (t + k)` of its games against `k` copies, the same as against one
//! opponent `k` times as strong. So an opponent that always plays in copies gets the rating of all its copies combined.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::stats::{ELO_PER_LOGIT, MatchScore};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pairing<P> {
    pub player: P,
    pub opponent: P,
    /// Wins and losses of `player`.
    pub score: MatchScore,
    /// True if these games promoted their winner.
    pub is_promotion: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FittedRating {
    pub elo: f64,
    /// The standard error of the difference to the reference, in Elo points.
    pub standard_error: f64,
    pub games: u64,
}

/// The wins that both sides get in the link by which a player is attached. They keep an unbeaten player finite.
const PRIOR_WINS: f64 = 0.5;
/// Replaces [`PRIOR_WINS`] for players whom no games connect to the reference. Their error is thousands of Elo.
const UNCONNECTED_WINS: f64 = 0.005;
/// The standard error of the luck that is taken back, as a share of it. It errs the same way for all champions.
const LUCK_DOUBT: f64 = 0.5;
const ITERATIONS_MAX: usize = 100;
/// The convergence threshold, in log-odds.
const TOLERANCE: f64 = 1e-6;

/// The games between two players, by their numbers, as [`MatchScore::effective`] counts them.
struct Link {
    ends: [usize; 2],
    wins: [f64; 2],
    /// The wins of the first player that are put down to the luck of a promoted network.
    luck: f64,
}

impl Link {
    /// Returns the inverse variance of the difference that this link alone gives.
    fn information(&self) -> f64 {
        let [first, second] = self.wins.map(|wins| wins + PRIOR_WINS);
        first * second / (first + second)
    }

    /// Takes back the luck that a promotion selects for, which would add up along the champions: one standard error of
    /// a lead of up to two, and less of a clearer one, down to none at five. This was fitted to simulated runs.
    fn discount_luck(&mut self) {
        let [first, second] = self.wins;
        let lead = (first - second).abs() / (first + second).sqrt();
        let errors = lead.min((5.0 - lead) / 3.0).clamp(0.0, 1.0);
        self.luck = (errors * self.information().sqrt()).copysign(first - second);
        self.wins = [first - self.luck, second + self.luck];
    }
}

/// Returns the player that is the best reference: the one with the most even games, which tell the most. A player that
/// loses every game would make all intervals wide.
pub fn best_measured<P: Ord>(pairings: &[Pairing<P>]) -> Option<&P> {
    let mut information = BTreeMap::new();
    for pairing in pairings {
        let (score, rate) = (&pairing.score, pairing.score.rate());
        for player in [&pairing.player, &pairing.opponent] {
            *information.entry(player).or_insert(0.0) += f64::from(score.losses) * rate;
        }
    }
    // The last of equals is chosen, which is the first opponent.
    let players = pairings.iter().flat_map(|one| [&one.opponent, &one.player]);
    players
        .rev()
        .max_by(|a, b| f64::total_cmp(&information[a], &information[b]))
}

/// Rates `reference`, which has 0, and every player in `pairings`.
pub fn rate<P: Ord + Clone>(reference: &P, pairings: &[Pairing<P>]) -> BTreeMap<P, FittedRating> {
    let mut numbers = BTreeMap::from([(reference, 0)]);
    let mut games = vec![0; 2 * pairings.len() + 1];
    let mut links = Vec::new();
    for pairing in pairings {
        let ends = [&pairing.player, &pairing.opponent].map(|player| {
            let next = numbers.len();
            *numbers.entry(player).or_insert(next)
        });
        if ends[0] == ends[1] || pairing.score.games() == 0 {
            continue;
        }
        for end in ends {
            games[end] += u64::from(pairing.score.games());
        }
        let (wins, luck) = (pairing.score.effective().into(), 0.0);
        let mut link = Link { ends, wins, luck };
        if pairing.is_promotion {
            link.discount_luck();
        }
        links.push(link);
    }
    let mut strengths = attach(numbers.len(), &mut links);
    let variances = fit(&mut strengths, &links);
    let rating = |at: usize| FittedRating {
        elo: ELO_PER_LOGIT * strengths[at],
        standard_error: ELO_PER_LOGIT * variances[at].sqrt(),
        games: games[at],
    };
    let rated = numbers.into_iter();
    rated
        .map(|(player, at)| (player.clone(), rating(at)))
        .collect()
}

/// Attaches the players to the reference one by one, each by its best link, and returns the strengths along that tree.
/// Only these links get a prior. One on every link, or towards a common mean, would add up and squeeze the scale.
fn attach(players: usize, links: &mut Vec<Link>) -> Vec<f64> {
    let mut links_of = vec![Vec::new(); players];
    for (at, link) in links.iter().enumerate() {
        for side in 0..2 {
            // Positive floats are ordered like their bits.
            links_of[link.ends[side]].push((link.information().to_bits(), Reverse(at), side));
        }
    }
    let mut strengths = vec![None; players];
    for root in 0..players {
        if strengths[root].is_some() {
            continue;
        }
        if root > 0 {
            let (ends, wins, luck) = ([0, root], [UNCONNECTED_WINS; 2], 0.0);
            links.push(Link { ends, wins, luck });
        }
        strengths[root] = Some(0.0);
        let mut reachable = BinaryHeap::from(links_of[root].clone());
        while let Some((_, Reverse(at), side)) = reachable.pop() {
            let Link { ends, wins, .. } = &mut links[at];
            let (old, new) = (ends[side], ends[1 - side]);
            if let (Some(known), None) = (strengths[old], strengths[new]) {
                *wins = wins.map(|wins| wins + PRIOR_WINS);
                strengths[new] = Some(known + (wins[1 - side] / wins[side]).ln());
                reachable.extend(&links_of[new]);
            }
        }
    }
    strengths.into_iter().flatten().collect()
}

/// Moves `strengths` to the maximum of the likelihood by Newton's method, and returns their variances.
fn fit(strengths: &mut [f64], links: &[Link]) -> Vec<f64> {
    let mut information = Information(Vec::new());
    for _ in 0..ITERATIONS_MAX {
        let mut gradient = vec![0.0; strengths.len()];
        let mut weights = vec![BTreeMap::new(); strengths.len()];
        for link in links {
            let ([a, b], wins) = (link.ends, link.wins);
            // The bound keeps the weight above zero.
            let odds = (strengths[a] - strengths[b]).clamp(-30.0, 30.0).exp();
            let (games, chance) = (wins[0] + wins[1], odds / (1.0 + odds));
            for (from, to, sign) in [(a, b, 1.0), (b, a, -1.0)] {
                gradient[from] += sign * (wins[0] - games * chance);
                *weights[from].entry(to).or_default() += games * chance / (1.0 + odds);
            }
        }
        information = Information::new(weights);
        let step = information.solve(gradient);
        let changes = links
            .iter()
            .map(|link| (step[link.ends[0]] - step[link.ends[1]]).abs());
        let longest = changes.fold(0.0, f64::max);
        if longest < TOLERANCE {
            break;
        }
        // A full step can overshoot where a player has won every game.
        for (strength, part) in strengths.iter_mut().zip(step) {
            *strength += part / longest.max(1.0);
        }
    }
    let mut luck = vec![0.0; strengths.len()];
    for link in links {
        luck[link.ends[0]] += link.luck;
        luck[link.ends[1]] -= link.luck;
    }
    let shifts = information.solve(luck).into_iter();
    let variances = information.variances().into_iter().zip(shifts);
    variances
        .map(|(variance, shift)| variance + (LUCK_DOUBT * shift).powi(2))
        .collect()
}

/// The information matrix as a sparse Cholesky factor: every player but the reference, in the order of elimination.
/// Most networks meet few opponents, so taking those first keeps the work about proportional to the links.
struct Information(Vec<Eliminated>);

struct Eliminated {
    player: usize,
    /// The sum of the weights of its links to the players that are left.
    weight: f64,
    /// Those players, with their parts of the sum.
    shares: Vec<(usize, f64)>,
}

impl Information {
    /// Takes the weights of each player's links.
    fn new(mut weights: Vec<BTreeMap<usize, f64>>) -> Self {
        let mut left: BTreeSet<_> = (1..weights.len())
            .map(|at| (weights[at].len(), at))
            .collect();
        let mut order = Vec::new();
        while let Some((_, player)) = left.pop_first() {
            let own = std::mem::take(&mut weights[player]);
            let weight: f64 = own.values().sum();
            let shares = Vec::from_iter(own.iter().map(|(other, part)| (*other, part / weight)));
            for &(other, share) in shares.iter().filter(|(other, _)| *other > 0) {
                left.remove(&(weights[other].len(), other));
                weights[other].remove(&player);
                for (third, part) in own.iter().filter(|(third, _)| **third != other) {
                    *weights[other].entry(*third).or_default() += share * part;
                }
                left.insert((weights[other].len(), other));
            }
            order.push(Eliminated {
                player,
                weight,
                shares,
            });
        }
        Self(order)
    }

    /// Multiplies a vector by the inverse.
    fn solve(&self, mut vector: Vec<f64>) -> Vec<f64> {
        for one in &self.0 {
            for (other, share) in &one.shares {
                vector[*other] += share * vector[one.player];
            }
        }
        vector[0] = 0.0;
        for one in self.0.iter().rev() {
            let others = one.shares.iter().map(|(at, share)| share * vector[*at]);
            vector[one.player] = vector[one.player] / one.weight + others.sum::<f64>();
        }
        vector
    }

    /// Returns the diagonal of the inverse, by Takahashi's recurrence.
    fn variances(&self) -> Vec<f64> {
        let mut covariances = vec![BTreeMap::new(); self.0.len() + 1];
        let mut variances = vec![0.0; self.0.len() + 1];
        for one in self.0.iter().rev() {
            let (player, shares) = (one.player, &one.shares);
            variances[player] = 1.0 / one.weight;
            for (other, share) in shares {
                // Those of the reference are zero.
                let known = |third: &usize| covariances[*other].get(third).unwrap_or(&0.0);
                let covariance: f64 = shares.iter().map(|(third, part)| part * known(third)).sum();
                covariances[*other].insert(player, covariance);
                covariances[player].insert(*other, covariance);
                variances[player] += share * covariance;
            }
            covariances[player].insert(player, variances[player]);
        }
        variances
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairing<P>(player: P, opponent: P, wins: u32, losses: u32) -> Pairing<P> {
        Pairing {
            player,
            opponent,
            score: MatchScore::new(wins, losses, &[]),
            is_promotion: false,
        }
    }

    #[test]
    fn two_players_get_the_figures_of_their_match() {
        let mut played = pairing("new", "old", 234, 166);
        played.score.openings = vec![1, 164, 35];
        let (elo, margin) = played.score.elo();
        let new = rate(&"old", &[played])["new"];
        assert!((new.elo - elo).abs() < 1e-6);
        assert!((new.standard_error * 1.96 - margin).abs() < 1e-2);
        assert_eq!(new.games, 400);
    }

    /// Variances combine like resistors: between two of five players that all meet, to 2/5 of that of one match.
    #[test]
    fn errors_come_from_the_full_covariance() {
        let pairs = (0..5).flat_map(|a| (0..a).map(move |b| (a, b)));
        let pairs = pairs.chain([(5, 4)]);
        let games = Vec::from_iter(pairs.map(|(a, b)| pairing(a, b, 5_000, 5_000)));
        let (ratings, of_one_match) = (rate(&0, &games), ELO_PER_LOGIT / 50.0);
        for (player, variance) in [(1, 0.4), (2, 0.4), (3, 0.4), (4, 0.4), (5, 1.4)] {
            let error = ratings[&player].standard_error / of_one_match;
            assert!((error * error - variance).abs() < 1e-3, "{player}: {error}");
        }
    }

    /// In three-player games, each network plays alone against two random players and against two heuristic players.
    /// The scores are the expected results if the networks are 4 and 2 times as strong as a random player and the
    /// heuristic 1.5 times.
    #[test]
    fn multiplayer_ratings_are_consistent() {
        let games = [
            pairing("strong", "random", 4_000, 2_000),
            pairing("weak", "random", 3_000, 3_000),
            pairing("strong", "heuristic", 4_000, 3_000),
            pairing("weak", "heuristic", 2_000, 3_000),
        ];
        let ratings = rate(&"random", &games);
        // A rating of 0 equals the combined strength of two random players.
        for (player, times) in [("strong", 2.0), ("weak", 1.0), ("heuristic", 1.5)] {
            let expected = ELO_PER_LOGIT * f64::ln(times);
            assert!((ratings[player].elo - expected).abs() < 0.2, "{player}");
        }
    }

    #[test]
    fn players_without_a_connection_have_huge_errors() {
        let ratings = rate(&"a", &[pairing("b", "a", 30, 0), pairing("c", "d", 9, 9)]);
        assert!(ratings["b"].elo > 0.0 && ratings["b"].standard_error < 300.0);
        assert!((3_000.0..4_000.0).contains(&ratings["c"].standard_error));
    }

    /// Each champion is 35 Elo above the one before it, and wins all games against player 0. A dense fit would take
    /// hours.
    #[test]
    fn thousands_of_champions_keep_their_distances() {
        let matches = |at| [pairing(at, at - 1, 220, 180), pairing(at, 0, 40, 0)];
        let games = Vec::from_iter((2..5_000).flat_map(matches));
        let ratings = rate(&1, &games);
        let step = ratings[&4_999].elo / 4_998.0;
        assert!((step - 35.0).abs() < 1.0, "{step}");
        assert_ne!(best_measured(&games), Some(&0));
    }
}
