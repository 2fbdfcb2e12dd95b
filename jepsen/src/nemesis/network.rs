//! Translates network faults into link rules. Does no I/O.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use super::Fault;
use crate::net::rule::Rule;
use crate::net::wire::Wire;

/// Rules for every direction of every link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Links {
    nodes: usize,
    /// Indexed by `sender * nodes + receiver`.
    rules: Vec<Rule>,
    /// The most affected nodes.
    pub hit: Vec<usize>,
    pub what: String,
}

impl Links {
    pub fn install(&self, wire: &Wire) {
        wire.set(|from, to| self.rules[from * self.nodes + to]);
    }
}

/// Returns the link rules for `fault` among `nodes` nodes, of which the first `voters` are voters, or the reason why
/// the fault does not apply to this cluster.
pub fn links(
    fault: Fault,
    voters: usize,
    nodes: usize,
    leader: Option<usize>,
    rng: &mut StdRng,
) -> Result<Links, String> {
    let mut order: Vec<usize> = (0..voters).collect();
    order.shuffle(rng);
    let place = |node: usize| order.iter().position(|of| *of == node);
    let needs_leader = || leader.ok_or_else(|| "no leader is known".to_owned());
    let needs_voters = |least| (voters >= least).ok_or_else(|| format!("needs {least} voters"));
    let with = |hit, what: &str, rule: &dyn Fn(usize, usize) -> Rule| {
        let rules = (0..nodes * nodes).map(|at| rule(at / nodes, at % nodes));
        Ok(Links {
            nodes,
            rules: rules.collect(),
            hit,
            what: what.to_owned(),
        })
    };
    let cutting = |hit, what: &str, cut: &dyn Fn(usize, usize) -> bool| {
        with(hit, what, &|from, to| Rule {
            cut: cut(from, to),
            ..Rule::default()
        })
    };
    // Workers are assigned to a side by the parity of their number.
    let side =
        |node: usize, first: usize| place(node).map_or(node.is_multiple_of(2), |at| at < first);
    match fault {
        Fault::Halves => {
            needs_voters(2)?;
            let smaller = voters / 2;
            let hit = order[..smaller].to_vec();
            let cut = |a, b| side(a, smaller) != side(b, smaller);
            cutting(hit, "cut off from the other half", &cut)
        }
        Fault::IsolateLeader => {
            let leader = needs_leader()?;
            cutting(vec![leader], "cut off", &|a, b| a == leader || b == leader)
        }
        Fault::Bridge => {
            needs_voters(3)?;
            // Keep the leader off the bridge. With three voters it then has a single link.
            if let Some(at) = leader.and_then(place) {
                order.swap(at, 0);
            }
            let bridge = voters / 2;
            let half = |node| {
                order[..bridge].contains(&node) || (node >= voters && node.is_multiple_of(2))
            };
            let on_bridge = order[bridge];
            let cut = |a, b| a != on_bridge && b != on_bridge && half(a) != half(b);
            let what = "the only voter connected to both halves";
            cutting(vec![on_bridge], what, &cut)
        }
        Fault::SingleLink => {
            needs_voters(5)?;
            let leader = needs_leader()?;
            let mut others = order.iter().copied().filter(|voter| *voter != leader);
            let (friend, away) = (others.next(), others.next());
            let single = |a: usize, b: usize| a == leader && Some(b) != friend;
            let cut = |a, b| single(a, b) || single(b, a) || [Some(a), Some(b)].contains(&away);
            let what = "reaches only one voter, which also reaches the others";
            cutting(vec![leader], what, &cut)
        }
        Fault::OneWay => {
            let leader = needs_leader()?;
            let (to_it, from_it) = (|_, to| to == leader, |from, _| from == leader);
            if rng.random_bool(0.5) {
                cutting(vec![leader], "incoming frames dropped", &to_it)
            } else {
                cutting(vec![leader], "outgoing frames dropped", &from_it)
            }
        }
        Fault::Ring => {
            needs_voters(5)?;
            // Each voter reaches just enough neighbours on both sides to form a majority with them.
            let reach = (voters / 2).div_ceil(2);
            let cut = |a, b| {
                let apart = place(a).zip(place(b)).map(|(a, b)| a.abs_diff(b));
                apart.is_some_and(|apart| apart.min(voters - apart) > reach)
            };
            cutting(order.clone(), "each reaches a different majority", &cut)
        }
        Fault::Flapping => {
            let hit = order[0];
            let cut = |a, b| a == hit || b == hit;
            cutting(vec![hit], "its link goes down and up", &cut)
        }
        _ => {
            let rule = frames(fault, rng)?;
            with((0..nodes).collect(), &format!("{rule:?}"), &|_, _| rule)
        }
    }
}

/// Returns the rule of a fault that affects all links equally.
fn frames(fault: Fault, rng: &mut StdRng) -> Result<Rule, String> {
    let mut rule = Rule::default();
    match fault {
        Fault::Loss => rule.loss = rng.random_range(50..300),
        Fault::Delay => {
            rule.delay = Duration::from_millis(rng.random_range(20..150));
            rule.jitter = rule.delay / 2;
        }
        Fault::Duplicate => rule.duplicate = rng.random_range(100..400),
        Fault::Reorder => rule.reorder = rng.random_range(100..400),
        Fault::Corrupt => rule.corrupt = rng.random_range(10..100),
        Fault::Rate => rule.rate = Some(rng.random_range(32..256) << 10),
        // QUIC needs at least 1,200 bytes plus UDP and IP headers.
        Fault::Mtu => rule.mtu = Some(rng.random_range(1_240..1_400)),
        other => return Err(format!("{other} is not a network fault")),
    }
    Ok(rule)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;

    fn of(fault: Fault, voters: usize, nodes: usize, leader: Option<usize>, seed: u64) -> Links {
        let rng = &mut StdRng::seed_from_u64(seed);
        links(fault, voters, nodes, leader, rng).unwrap()
    }

    /// Returns the number of voters that each voter reaches in both directions, including itself.
    fn seen(links: &Links, voters: usize) -> Vec<usize> {
        let open = |a: usize, b: usize| a == b || !links.rules[a * links.nodes + b].cut;
        let sees = |a: usize| (0..voters).filter(|b| open(a, *b) && open(*b, a)).count();
        (0..voters).map(sees).collect()
    }

    #[test]
    fn partitions_have_the_expected_connectivity() {
        for seed in 0..200 {
            let mut halves = seen(&of(Fault::Halves, 5, 7, Some(0), seed), 5);
            halves.sort_unstable();
            assert_eq!(halves, [2, 2, 3, 3, 3]);

            let isolated = seen(&of(Fault::IsolateLeader, 5, 7, Some(3), seed), 5);
            assert_eq!(isolated, [4, 4, 4, 1, 4]);

            let bridge = of(Fault::Bridge, 5, 7, Some(3), seed);
            let sees = seen(&bridge, 5);
            assert_eq!((sees[3], sees[bridge.hit[0]]), (3, 5));
            assert_eq!(sees.iter().sum::<usize>(), 3 * 4 + 5);
            let three = of(Fault::Bridge, 3, 3, Some(1), seed);
            assert_eq!(seen(&three, 3).iter().sum::<usize>(), 2 + 2 + 3);

            let mut single = seen(&of(Fault::SingleLink, 5, 7, Some(3), seed), 5);
            assert_eq!(single[3], 2, "the leader has no quorum");
            single.sort_unstable();
            assert_eq!(single, [1, 2, 3, 3, 4]);

            let ring = of(Fault::Ring, 5, 7, None, seed);
            assert_eq!(seen(&ring, 5), [3; 5]);

            let one_way = of(Fault::OneWay, 3, 4, Some(0), seed);
            let cut = one_way.rules.iter().filter(|rule| rule.cut).count();
            assert!(
                (3..=4).contains(&cut),
                "one direction of every link of the leader: {cut}"
            );
        }
    }

    #[test]
    fn inapplicable_faults_are_refused() {
        let rng = &mut StdRng::seed_from_u64(1);
        assert_eq!(
            links(Fault::Ring, 3, 3, None, rng),
            Err("needs 5 voters".to_owned())
        );
        assert!(links(Fault::IsolateLeader, 3, 3, None, rng).is_err());
        assert!(links(Fault::KillAll, 3, 3, None, rng).is_err());
    }

    #[test]
    fn frame_faults_touch_every_link() {
        for fault in Fault::parse_list("frames").unwrap() {
            let links = of(fault, 3, 4, None, 1);
            assert!(!links.rules.contains(&Rule::default()), "{fault}");
        }
    }
}
