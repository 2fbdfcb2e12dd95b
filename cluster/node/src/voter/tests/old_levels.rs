//! Tests of how a leader raises an old level.

use std::time::Duration;

use riftmesh_base::Role;
use riftmesh_statemachine::Body;
use tokio::time::{Instant, sleep};

use super::exchanges::admit;
use super::{ALL, Machines, SOON, until};

/// The roster has no voter, so the level cannot rise.
#[tokio::test(start_paused = true)]
async fn nobody_is_served_at_an_old_level() {
    let machines = Machines::all().await;
    let leader = machines.raft(machines.leader(&ALL).await);
    let user = machines.client(8);
    assert!(user.propose(Body::Tick, SOON).await.is_err());
    let (level, clients) = leader.read(|_, it| (it.level(), it.summary().clients));
    assert_eq!((level, clients), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_goes_on_whenever_the_first_is_killed() {
    for delay in (0..70).step_by(7) {
        let mut machines = Machines::all().await;
        let (first, user) = (machines.leader(&ALL).await, machines.client(8));
        admit(&user, first, Role::Voter).await;
        sleep(Duration::from_millis(delay)).await;
        machines.kill(first).await;
        user.propose(Body::Tick, SOON).await.unwrap();
        machines.start(first).await;
        let state = |node| machines.raft(node).read(|_, it| (it.level(), it.hash()));
        let states = || ALL.map(state);
        let agree = || states() == [(9, states()[0].1); 3];
        until("equal states at level 9", || agree().then_some(())).await;
        for node in ALL {
            machines.kill(node).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_is_admitted_during_the_raise_causes_no_pause() {
    for delay in 0..60 {
        let mut machines = Machines::all().await;
        machines.leader(&ALL).await;
        let user = machines.client(8);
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
