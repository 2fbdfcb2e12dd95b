//! Evicts absent workers from the roster, whose size is bounded. Every wiped disk or rented machine adds a node.

use std::collections::BTreeSet;

use riftmesh_base::{Millis, NodeId, Role};
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;

/// The number of workers that stay in the roster after they have left, for the operator to look up.
const DEPARTURES_KEPT: usize = 32;
/// The time for which every worker stays after it has left, so that restarting a fleet evicts none.
const RESTART_MAX: Millis = Millis::from_secs(60);

/// Returns commands that evict the workers that left on purpose, at cluster time `now`, except the latest. Workers stay
/// if they have the last copies of a file, and for the reasons of [`evict_absent_workers`].
pub fn evict_departed_workers(state: &State, now: Millis) -> Vec<Body> {
    let may_go = |node: NodeId| {
        let is_draining = state.node(node).is_some_and(|entry| entry.draining);
        state.joined_with_token(node) && !is_draining && !state.is_store(node)
    };
    let departed = state.departures().filter(|(node, _)| may_go(*node));
    let mut departed: Vec<_> = departed.map(|(node, at)| (at, node)).collect();
    departed.sort_unstable();
    departed.truncate(departed.len().saturating_sub(DEPARTURES_KEPT));
    departed.retain(|(at, _)| *at + RESTART_MAX <= now);
    if departed.is_empty() {
        return Vec::new();
    }
    let departed = departed.into_iter().map(|(_, node)| node).collect();
    let last_holders = last_holders(state, &departed);
    let evicted = departed.difference(&last_holders);
    evicted.map(|&node| Body::ForgetNode { node }).collect()
}

/// Returns the nodes without which, and without all of `absent`, a file would be lost.
fn last_holders(state: &State, absent: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    state.last_holders(|node| {
        let has_session = state.node(node).is_some_and(|it| it.session.is_some());
        !absent.contains(&node) && (has_session || state.is_store(node) || state.is_voter(node))
    })
}

/// Returns commands that evict workers without a session, longest absent first. Above three quarters of capacity it
/// evicts workers whose certificates have expired at wall-clock time `now`; above seven eighths, others too.
///
/// An evicted worker is admitted again when it returns, but its blob locations and job statistics are lost. So one with
/// the last copy of a file is kept. So is a draining worker, because it would otherwise get work again, a worker that
/// joined with the cluster credential, because its record keeps others from taking its id, and a store, which may run
/// without a session.
pub fn evict_absent_workers(state: &State, now: Millis) -> Vec<Body> {
    let max = state.bounds().nodes_max;
    let (roomy, tight) = (max / 4 * 3, max / 8 * 7);
    let mut left = state.nodes().len();
    if left <= roomy {
        return Vec::new();
    }
    let away = state.nodes().filter(|entry| {
        entry.record.role == Role::Worker && entry.session.is_none() && !entry.draining
    });
    // Running workers renew their certificates, so an earlier expiry means a longer absence.
    let mut away: Vec<(Millis, NodeId)> = away
        .filter_map(|entry| Some((state.certificate_expiry(entry.record.id)?, entry.record.id)))
        .collect();
    away.retain(|(expires, node)| *expires <= now || (left > tight && !state.is_store(*node)));
    if away.is_empty() {
        return Vec::new();
    }
    let last_holders = last_holders(state, &away.iter().map(|(_, node)| *node).collect());
    away.retain(|(_, node)| !last_holders.contains(node));
    away.sort_unstable();
    let mut bodies = Vec::new();
    for (expires, node) in away {
        if left <= roomy || (left <= tight && expires > now) {
            break;
        }
        tracing::info!(%node, "evicting an absent worker: the roster is nearly full");
        bodies.push(Body::ForgetNode { node });
        left -= 1;
    }
    bodies
}

#[cfg(test)]
mod tests {
    use riftmesh_base::BlobHash;
    use riftmesh_statemachine::data::DataVerb;
    use riftmesh_statemachine::files::{FileVerb, StoreOffer};
    use riftmesh_statemachine::job::SegmentRecord;
    use riftmesh_statemachine::script::{Script, apply_one};

    use super::*;

    /// Returns a roster of `count` nodes with capacity 16. Node 1 is a voter, and node n joined with a token at hour n.
    fn script(count: u64) -> Script {
        let mut script = Script::new();
        let mut apply = |line: &str| {
            let after = script.line(line).unwrap().join("\n");
            assert!(!after.contains("refused"), "{line}: {after}");
        };
        apply("bounds nodes_max=16");
        apply("found ; admit n1 voter ; token 1 secret=aa uses=99 until=90000s");
        for n in 2..=count {
            let hours = n * 3_600;
            apply(&format!("join 1 n{n} secret=aa key=c5 wall={hours}s"));
            apply(&format!("admit n{n} worker"));
        }
        script
    }

    fn at_level_9() -> State {
        let mut script = script(16);
        for level in 2..=9 {
            script.line(&format!("upgrade {level} n1")).unwrap();
        }
        script.state().clone()
    }

    fn import(state: &mut State, hash: BlobHash, holder: NodeId) {
        let verb = DataVerb::Import(SegmentRecord {
            hash,
            bytes: 100,
            games: 2,
            rows: 30,
            model: None,
            holder,
        });
        let configuration = "hex8_2p".parse().unwrap();
        apply_one(
            state,
            Body::Data {
                configuration,
                verb,
            },
        );
    }

    fn forgotten(script: &Script, hours: u64) -> Vec<u64> {
        let bodies = evict_absent_workers(script.state(), Millis::from_secs(hours * 3_600));
        let nodes = bodies.into_iter().map(|body| match body {
            Body::ForgetNode { node } => node.0,
            other => panic!("{other}"),
        });
        nodes.collect()
    }

    const WEEK: u64 = 7 * 24;

    /// Without eviction, a roster full of departed workers would block new nodes.
    #[test]
    fn absent_workers_are_evicted_from_a_full_roster() {
        assert!(forgotten(&script(12), 9 * WEEK).is_empty());
        assert_eq!(forgotten(&script(14), 9 * WEEK), [2, 3]);
        // Workers with valid certificates are evicted only when the roster is nearly full.
        assert!(forgotten(&script(14), 1).is_empty());
        assert_eq!(forgotten(&script(16), 1), [2, 3]);
        assert_eq!(forgotten(&script(16), WEEK + 4), [2, 3, 4]);
    }

    #[test]
    fn a_store_is_evicted_only_once_its_certificate_has_expired() {
        let mut state = at_level_9();
        let (node, verb) = (NodeId(2), FileVerb::Offer(Some(StoreOffer::default())));
        apply_one(&mut state, Body::Files { node, verb });
        let first =
            |hours: u64| evict_absent_workers(&state, Millis::from_secs(hours * 3_600)).remove(0);
        assert_eq!(
            [1, 9 * WEEK].map(first),
            [3, 2].map(|node| Body::ForgetNode { node: NodeId(node) })
        );
    }

    #[test]
    fn the_last_holder_of_a_file_is_never_evicted() {
        let mut state = at_level_9();
        import(&mut state, BlobHash([1; 32]), NodeId(2));
        assert_eq!(
            evict_absent_workers(&state, Millis::from_secs(9 * WEEK * 3_600)),
            [3, 4, 5, 6].map(|node| Body::ForgetNode { node: NodeId(node) })
        );
    }

    #[test]
    fn workers_that_left_are_evicted_after_a_minute_except_the_latest() {
        let mut script = Script::new();
        let mut apply = |line: &str| {
            let after = script.line(line).unwrap().join("\n");
            assert!(!after.contains("refused"), "{line}: {after}");
        };
        apply("found ; admit n1 voter ; token 1 secret=aa uses=99 until=90000s");
        (2..=9).for_each(|level| apply(&format!("upgrade {level} n1")));
        for n in 2..=40 {
            // Node 2 has the credential, and node 3 dies.
            if n != 2 {
                apply(&format!("join 1 n{n} secret=aa key=c5 wall=1s"));
            }
            let reason = if n == 3 { "silent" } else { "left" };
            apply(&format!("admit n{n} worker ; open n{n}"));
            apply(&format!("expire s{} {reason}", n - 1));
        }
        apply("drain n4 ; open n5");
        let (state, left) = (script.state(), script.state().now());
        assert_eq!(evict_departed_workers(state, left), []);
        assert_eq!(
            evict_departed_workers(state, left + RESTART_MAX),
            [6, 7, 8].map(|node| Body::ForgetNode { node: NodeId(node) })
        );

        // Node 6 shares a file with the dead node, and node 7 one with a running node.
        let mut state = state.clone();
        for (file, holder) in [(1, 6), (1, 3), (2, 7), (2, 5)] {
            let (hash, node) = (BlobHash([file; 32]), NodeId(holder));
            if state.holders(hash).is_empty() {
                import(&mut state, hash, node);
            } else {
                apply_one(&mut state, Body::AddHolder { blob: hash, node });
            }
            assert!(state.holders(hash).contains(&node));
        }
        assert_eq!(
            evict_departed_workers(&state, left + RESTART_MAX),
            [7, 8].map(|node| Body::ForgetNode { node: NodeId(node) })
        );
    }

    /// Workers that have a session, are draining, or joined with the credential are not evicted.
    #[test]
    fn protected_workers_are_not_evicted() {
        let mut script = script(14);
        script.line("open n2 ; drain n3").unwrap();
        script.line("admit n99 worker").unwrap();
        assert_eq!(forgotten(&script, 9 * WEEK), [4, 5, 6]);
    }
}
