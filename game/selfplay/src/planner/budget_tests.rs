//! Tests in the virtual cluster that self-play makes no more rows than training can take in.

use riftmesh_api::payload::Payload;
use riftmesh_base::Millis;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobSpec};

use crate::planner::facts;
use crate::planner::plan::selfplay_job;
use crate::planner::virtual_cluster::{Costs, VirtualCluster};

/// The processor time of the jobs in a run of `hex8_2p` on a 2.0 GHz Xeon, in its first ten minutes.
const MEASURED: Costs = Costs {
    game_ms: 21.0,
    rows_per_game: 9,
    step_ms: 20.0,
    match_game_ms: 35.0,
};

fn budget(cluster: &VirtualCluster) -> u32 {
    let round = cluster.input();
    round.loops[0].sizing(&round.fleet).budget()
}

fn trained(cluster: &VirtualCluster) -> Option<f64> {
    cluster.input().loops[0].usage.trained_share()
}

/// Returns how often each row that is played in the next `seconds` is drawn for training, on average.
fn draws_per_row(cluster: &mut VirtualCluster, seconds: u64) -> f64 {
    let rows = |cluster: &VirtualCluster| cluster.input().loops[0].copy.ledger.rows;
    let (before, runs) = (rows(cluster), cluster.runs.len());
    cluster.run(seconds);
    let drawn = cluster.runs[runs..].iter().map(|run| {
        match Payload::from_json(&run.grant.spec.payload).unwrap() {
            Payload::Train(order) => order.steps * u64::from(order.batch),
            _ => 0,
        }
    });
    drawn.sum::<u64>() as f64 / (rows(cluster) - before) as f64
}

#[test]
fn a_hundred_players_search_deeper_until_they_leave_or_a_budget_is_set() {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(2, 1.0);
    cluster.small_board = MEASURED;
    assert_eq!(trained(&cluster), None);
    cluster.run(120);
    assert_eq!(budget(&cluster), 32);

    let mut cluster = cluster.cpu(49, 1.0).cpu(49, 1.0);
    cluster.run(60);
    let draws = draws_per_row(&mut cluster, 180);
    let jobs = cluster.of_kind(JobKind::Selfplay);
    let longest = jobs.iter().map(|run| run.length).max().unwrap();
    println!(
        "budget {}, {draws:.2} draws per row, trained {:.2?}, longest job {longest}",
        budget(&cluster),
        trained(&cluster)
    );
    assert!((2.0..2.6).contains(&draws), "{draws}");
    assert!(trained(&cluster) > Some(0.9));
    assert!(longest < Millis::from_secs(30));

    let before = budget(&cluster);
    cluster.lose(riftmesh_base::NodeId(3));
    assert!((45..55).contains(&(100 * budget(&cluster) / before)));
    cluster.set("budget", "100");
    cluster.run(90);
    let round = cluster.input();
    assert!(round.loops[0].sizing(&round.fleet).overload() > Some(2.0));
    assert_eq!(budget(&cluster), 100);
}

#[test]
fn workers_that_are_drained_or_run_other_jobs_do_not_raise_the_budget() {
    let busy = || {
        let mut cluster = VirtualCluster::new("hex8_2p").cpu(2, 1.0).cpu(30, 1.0);
        cluster.run(120);
        assert!(budget(&cluster) > 64);
        cluster
    };
    let mut cluster = busy();
    let node = riftmesh_base::NodeId(2);
    cluster.apply(Body::DrainNode { node, grace: None });
    assert_eq!(budget(&cluster), 32);
    let round = cluster.input();
    let sizing = round.loops[0].sizing(&round.fleet);
    assert_eq!(facts::of(&round.loops[0].copy, &sizing).slots, 2);
    assert!(sizing.selfplay_games(DeviceNeed::Any) < 50);

    let mut cluster = busy();
    let play = selfplay_job(cluster.input().loops[0].settings(), 100_000, 32, "").spec;
    let mut spec = JobSpec::plain(play.kind, play.configuration, play.payload);
    spec.priority = 150;
    cluster.apply(Body::submit(vec![spec; 28]));
    cluster.run(60);
    assert_eq!(budget(&cluster), 32);
}

#[test]
fn the_slots_of_a_drained_gpu_worker_do_not_raise_the_budget() {
    let kinds = [JobKind::Selfplay, JobKind::Evaluate];
    let mut cluster = VirtualCluster::new("hex8_2p")
        .cpu(2, 1.0)
        .worker(30, 1.0, 1, &kinds);
    cluster.set("selfplay-device", "any");
    cluster.run(120);
    assert!(budget(&cluster) > 64);
    let node = riftmesh_base::NodeId(2);
    cluster.apply(Body::DrainNode { node, grace: None });
    assert_eq!(budget(&cluster), 32);
}

#[test]
fn draws_fall_before_the_budget_rises() {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(6, 1.0);
    cluster.run(60);
    let draws = draws_per_row(&mut cluster, 120);
    assert!((2.0..2.8).contains(&draws), "{draws}");
    assert_eq!(budget(&cluster), 32);
    assert!(trained(&cluster) > Some(0.9));
}

#[test]
fn deeper_searches_do_not_leave_the_trainer_waiting() {
    for slots in [10, 19] {
        let mut cluster = VirtualCluster::new("hex8_2p").cpu(slots, 1.0);
        cluster.run(60);
        let earlier = cluster.of_kind(JobKind::Train).len();
        cluster.run(180);
        let trainings = &cluster.of_kind(JobKind::Train)[earlier..];
        let busy: u64 = trainings.iter().map(|run| run.length.0).sum();
        assert!(budget(&cluster) > 32);
        // Matches and preemptions take some of the players' time, which the budget does not foresee.
        assert!(busy > 120_000, "{slots} slots trained for {busy} ms");
    }
}

#[test]
fn a_training_has_time_for_the_rows_of_large_jobs() {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(6, 1.0);
    // Longer jobs would be preempted, and then give no speed.
    cluster.set("games", "300");
    cluster.run(300);
    let round = cluster.input();
    let sizing = round.loops[0].sizing(&round.fleet);
    assert!(sizing.overload().is_some());
    assert!(sizing.draws_in_time() > Some(2 * 5 * 300 * 17));
}

#[test]
fn rows_go_unread_if_many_play_with_a_fixed_budget() {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(40, 1.0);
    cluster.set("budget", "32");
    cluster.run(400);
    let share = trained(&cluster).unwrap();
    assert!((0.1..0.8).contains(&share), "{share}");
}

#[test]
fn a_busy_trainer_keeps_its_node_and_its_slot_until_it_is_lost() {
    let mut cluster = (0..8).fold(VirtualCluster::new("hex8_2p"), |cluster, _| {
        cluster.cpu(1, 1.0)
    });
    // This ends before 40,000 games, where the budget doubles and the trainer is no longer behind.
    for _ in 0..2 {
        cluster.run(60);
        let earlier = cluster.of_kind(JobKind::Train).len();
        cluster.run(120);
        let trainings = &cluster.of_kind(JobKind::Train)[earlier..];
        let moves = trainings
            .windows(2)
            .filter(|two| two[0].node != two[1].node);
        let waits = trainings.iter().filter(|run| run.waited > Millis(500));
        let (all, moves, waits) = (trainings.len(), moves.count(), waits.count());
        // A match does not give way.
        assert!(
            all > 10 && moves == 0 && waits <= all / 4,
            "{all} trainings, {moves} moves, {waits} waits"
        );
        cluster.lose(trainings[all - 1].node);
    }
}

#[test]
fn trainings_leave_a_node_that_a_persons_job_has_filled() {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(1, 2.0).cpu(1, 1.0);
    let play = selfplay_job(cluster.input().loops[0].settings(), 100_000, 32, "").spec;
    cluster.run(120);
    // The faster node claims first, and nothing else is queued.
    cluster.set("hex8_2p.state", "paused");
    cluster.run(60);
    let spec = JobSpec::plain(play.kind, play.configuration, play.payload);
    cluster.apply(Body::submit(vec![spec]));
    cluster.run(1);
    assert_eq!(cluster.runs.last().unwrap().node, riftmesh_base::NodeId(1));
    cluster.set("hex8_2p.state", "learning");
    let earlier = cluster.of_kind(JobKind::Train).len();
    cluster.run(120);
    assert!(cluster.of_kind(JobKind::Train).len() > earlier + 1);
}

#[test]
fn configurations_that_share_one_trainer_search_deeper() {
    let mut cluster = VirtualCluster::new("hex8_2p,hex8_3p,square8_2p,square8_3p")
        .worker(14, 1.0, 0, &[JobKind::Selfplay, JobKind::Evaluate])
        .worker(1, 1.0, 0, &[JobKind::Train]);
    cluster.run(180);
    assert!(budget(&cluster) > 48, "{}", budget(&cluster));
}

#[test]
fn a_shared_trainer_counts_a_single_player_of_each_configuration() {
    let mut cluster = VirtualCluster::new("hex8_2p,hex8_3p,square8_2p,square8_3p")
        .worker(4, 1.0, 0, &[JobKind::Selfplay, JobKind::Evaluate])
        .worker(1, 0.3, 0, &[JobKind::Train]);
    cluster.run(600);
    assert!(budget(&cluster) > 32);
}
