//! Tests in the virtual cluster that self-play makes no more rows than training can take in.

use riftmesh_api::payload::Payload;
use riftmesh_base::Millis;
use riftmesh_statemachine::job::JobKind;

use crate::planner::virtual_cluster::VirtualCluster;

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
    assert_eq!(trained(&cluster), None);
    cluster.run(120);
    assert_eq!(budget(&cluster), 32);

    let mut cluster = cluster.cpu(49, 1.0).cpu(49, 1.0);
    cluster.run(60);
    let draws = draws_per_row(&mut cluster, 180);
    let jobs = cluster.of_kind(JobKind::Selfplay);
    let longest = jobs.iter().map(|run| run.length).max().unwrap();
    println!(
        "budget {}, {draws:.2} draws per row, longest job {longest}",
        budget(&cluster)
    );
    assert!((1.9..2.2).contains(&draws), "{draws}");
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
        assert!(busy > 135_000, "{slots} slots trained for {busy} ms");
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
