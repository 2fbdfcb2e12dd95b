//! Tests of how a leader raises an old level.

use std::time::Duration;

use riftmesh_base::Role;
use riftmesh_statemachine::Body;
use tokio::time::{Instant, sleep};

use super::exchanges::{admit, client};
use super::{ALL, Machines, SOON, no_blobs, until};

/// The roster has no voter, so the level cannot rise.
#[tokio::test(start_paused = true)]
async fn nobody_is_served_at_an_old_level() {
    let (_folder, blobs) = no_blobs();
    let machines = Machines::all(&blobs).await;
    let leader = &machines.voters[&machines.leader(&ALL).await].0.raft;
    let user = client(&machines, 8);
    assert!(user.propose(Body::Tick, SOON).await.is_err());
    assert_eq!(
        leader.read(|_, state| (state.level(), state.summary().clients)),
        (1, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_goes_on_whenever_the_first_is_killed() {
    let (_folder, blobs) = no_blobs();
    for delay in (0..70).step_by(7) {
        let mut machines = Machines::all(&blobs).await;
        let (first, user) = (machines.leader(&ALL).await, client(&machines, 8));
        admit(&user, first, Role::Voter).await;
        sleep(Duration::from_millis(delay)).await;
        machines.kill(first).await;
        user.propose(Body::Tick, SOON).await.unwrap();
        machines.start(first).await;
        let states = || {
            ALL.map(|node| {
                machines.voters[&node]
                    .0
                    .raft
                    .read(|_, state| (state.level(), state.hash()))
            })
        };
        let agree = || states() == [(9, states()[0].1); 3];
        until("equal states at level 9", || agree().then_some(())).await;
        for node in ALL {
            machines.kill(node).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_is_admitted_during_the_raise_causes_no_pause() {
    let (_folder, blobs) = no_blobs();
    for delay in 0..60 {
        let mut machines = Machines::all(&blobs).await;
        machines.leader(&ALL).await;
        let user = client(&machines, 8);
        admit(&user, 1, Role::Voter).await;
        sleep(Duration::from_millis(delay)).await;
        admit(&user, 2, Role::Voter).await;
        let admitted = Instant::now();
        user.propose(Body::Tick, SOON).await.unwrap();
        assert!(admitted.elapsed() < Duration::from_secs(1), "{delay} ms");
        for node in ALL {
            machines.kill(node).await;
        }
    }
}
