//! Tests that a loop raises its own values, and leaves those that a person has set.

use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, NetShape, NodeId};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::{
    JobKind, MatchRecord, ModelRecord, Output, Player, SegmentRecord,
};

use crate::planner::overview::overview;
use crate::planner::transfer::due_transfers;
use crate::planner::virtual_cluster::{VirtualCluster, network};

/// Returns a cluster whose first job has played this many games of ten rows.
fn after(games: u32) -> VirtualCluster {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(1, 0.1);
    cluster.run(1);
    let (job, token) = (cluster.runs[0].grant.job, cluster.runs[0].grant.token);
    let outputs = vec![Output::Segment(SegmentRecord {
        hash: BlobHash::of(b"games"),
        bytes: 1_000_000,
        games,
        rows: 10 * games,
        model: None,
        holder: NodeId(1),
    })];
    cluster.apply(Body::complete(job, token, outputs));
    cluster
}

fn judge(cluster: &mut VirtualCluster, shape: &str, rows: u64, wins: u32) {
    judge_in(cluster, "hex8_2p", shape, rows, wins);
}

/// Registers a child of the champion, and judges it after this many wins of 400.
fn judge_in(cluster: &mut VirtualCluster, name: &str, shape: &str, rows: u64, wins: u32) {
    let champion = cluster.state.champion(&name.parse().unwrap());
    judge_model(cluster, name, trained(champion, shape, rows), wins);
}

fn trained(parent: Option<BlobHash>, shape: &str, rows: u64) -> ModelRecord {
    ModelRecord {
        shape: shape.to_owned(),
        rows,
        steps: 1,
        ..network(BlobHash::of(&rows.to_le_bytes()), parent)
    }
}

fn judge_model(cluster: &mut VirtualCluster, name: &str, model: ModelRecord, wins: u32) {
    let name = || name.parse().unwrap();
    let (hash, champion) = (model.hash, cluster.state.champion(&name()));
    let simulations = 16;
    let player = |model| Player::Model { model, simulations };
    let result = MatchRecord {
        candidate: player(hash),
        opponent: champion.map_or(Player::Untrained { simulations }, player),
        wins,
        losses: 400 - wins,
        openings: Default::default(),
    };
    cluster.apply(Body::RegisterModel {
        configuration: name(),
        model,
    });
    cluster.apply(Body::ReportMatch {
        id: hash,
        configuration: name(),
        result,
    });
    cluster.apply(Body::Promote {
        configuration: name(),
        model: hash,
        expected: champion,
    });
}

/// Returns what `learn show` says that the planner has chosen.
fn chosen(cluster: &VirtualCluster, key: &str) -> Option<String> {
    let (_, answer) = overview(&cluster.input()).pop_first().unwrap();
    let mut values = answer.values.into_iter();
    values.find(|value| value.key == key).unwrap().chosen
}

fn sizes(cluster: &VirtualCluster) -> (u32, u32, u64) {
    let settings = cluster.input().loops[0].settings().clone();
    let budget = settings.selfplay_simulations;
    (budget, settings.batch, settings.rows_step)
}

#[test]
fn budget_and_batch_rise_with_the_games_unless_they_are_set() {
    assert_eq!(sizes(&after(39_999)), (32, 64, 4_000));
    assert_eq!(sizes(&after(9_000_000)), (256, 512, 32_000));
    let mut cluster = after(40_000);
    assert_eq!(sizes(&cluster), (64, 128, 8_000));
    assert_eq!(chosen(&cluster, "budget").unwrap(), "64; over 40000 games");
    cluster.set("budget", "32");
    assert_eq!(sizes(&cluster), (32, 128, 8_000));
    assert_eq!(chosen(&cluster, "budget"), None);
}

#[test]
fn verdicts_get_rarer_as_a_run_ages() {
    let rows = |games| chosen(&after(games), "verdict-rows").unwrap();
    assert_eq!(
        [1_000, 60_000, 6_000_000].map(rows),
        ["24000", "120000", "1200000"]
    );
}

#[test]
fn the_shape_follows_a_larger_champion_unless_it_is_set() {
    let mut cluster = after(1_000);
    judge(&mut cluster, "small", 2_000, 300);
    assert_eq!(chosen(&cluster, "shape").unwrap(), "small; the champion's");
    cluster.set("shape", "tiny");
    assert_eq!(cluster.input().loops[0].settings().shape, NetShape::Tiny);
}

#[test]
fn the_shape_grows_only_while_play_outruns_training() {
    let shape_with = |slots, budget: Option<&str>| {
        let mut cluster = after(160_000);
        cluster.lose(NodeId(1));
        let mut cluster = cluster.cpu(slots, 1.0);
        cluster.run(150);
        budget.inspect(|budget| cluster.set("budget", budget));
        cluster.run(90);
        cluster.input().loops[0].settings().shape
    };
    assert_eq!(shape_with(2, Some("32")), NetShape::Tiny);
    assert_eq!(shape_with(80, None), NetShape::Small);
}

#[test]
fn jobs_carry_a_share_of_material_that_falls_unless_it_is_set() {
    let carried =
        |cluster: &VirtualCluster| match cluster.input().loops[0].settings().selfplay(1, 2) {
            Payload::Selfplay { recipe, .. } => recipe.map(|recipe| recipe.material_percent),
            _ => None,
        };
    let mut cluster = after(2_000);
    // The window has 1,624 of these games.
    for (value, percent) in [("auto", 38), ("50", 50)] {
        cluster.set("material-percent", value);
        assert_eq!(carried(&cluster), Some(percent));
    }
}

#[test]
fn the_budget_rises_on_any_device_unless_jobs_cannot_shrink() {
    assert_eq!(sizes(&after(40_000).worker(1, 1.0, 1, &JobKind::ALL)).0, 64);
    let mut cluster = after(40_000);
    cluster.set("games", "10");
    assert_eq!(sizes(&cluster).0, 32);
}

#[test]
fn a_grown_champion_still_teaches_unless_the_shape_is_set() {
    let mut cluster = VirtualCluster::new("hex8_2p,hex8_3p");
    judge(&mut cluster, "small", 2_100_000, 300);
    assert_eq!(due_transfers(&cluster.input()).len(), 1);
    cluster.set("hex8_3p.shape", "tiny");
    assert!(due_transfers(&cluster.input()).is_empty());
}

#[test]
fn a_teacher_with_as_many_players_comes_before_one_with_two() {
    let (two, three) = (("hexagonal_2p", 1_000), ("hex8_3p", 2_000));
    for (list, champions, teacher) in [
        ("hexagonal_2p,hexagonal_3p", &[two, three][..], two),
        ("hexagonal_2p,hexagonal_3p,hex8_3p", &[two], two),
        ("hexagonal_2p,hexagonal_3p,hex8_3p", &[two, three], three),
    ] {
        let mut cluster = VirtualCluster::new(list);
        for &(name, rows) in champions {
            judge_in(&mut cluster, name, "tiny", rows, 300);
        }
        let [due] = <[_; 1]>::try_from(due_transfers(&cluster.input())).unwrap();
        assert_eq!(due.to.as_str(), "hexagonal_3p");
        assert_eq!(due.source.rows, teacher.1, "{list}");
    }
}

#[test]
fn a_transferred_or_imported_network_is_no_stall() {
    let teacher = Some(BlobHash::of(b"teacher"));
    for (parent, shape) in [(teacher, "small"), (teacher, "tiny"), (None, "tiny")] {
        let mut cluster = after(150_000);
        cluster.set("stall-after", "1");
        judge(&mut cluster, "tiny", 1_000_000, 300);
        let stranger = trained(parent, shape, 2_050_000);
        judge_model(&mut cluster, "hex8_2p", stranger, 200);
        assert_eq!(cluster.state.models(&"hex8_2p".parse().unwrap()).count(), 2);
        assert_eq!(chosen(&cluster, "shape"), None, "{shape} from {parent:?}");
        assert_eq!(cluster.input().loops[0].effort.reason, "weight 1");
    }
}

#[test]
fn losses_of_a_new_shape_do_not_halve_the_weight() {
    for (shape, is_stalled) in [("tiny", true), ("small", false)] {
        let mut cluster = after(1_000);
        judge(&mut cluster, "tiny", 1_000, 300);
        for rows in [2_000, 3_000, 4_000] {
            judge(&mut cluster, shape, rows, 100);
        }
        let reason = cluster.input().loops.remove(0).effort.reason;
        assert_eq!(reason.contains("stalled"), is_stalled, "{shape}: {reason}");
    }
}

#[test]
fn a_grown_budget_keeps_its_reason_until_the_load_raises_it() {
    let mut cluster = after(40_000);
    cluster.lose(NodeId(1));
    // These overload the trainer only by the 17 rows of their own games, and not by the ledger's 10.
    let mut cluster = cluster.cpu(10, 1.0);
    cluster.run(300);
    let round = cluster.input();
    assert!(round.loops[0].sizing(&round.fleet).overload().is_some());
    assert_eq!(chosen(&cluster, "budget").unwrap(), "64; over 40000 games");
    let reason = chosen(&cluster.cpu(20, 1.0), "budget").unwrap();
    assert!(reason.contains("training's pace"), "{reason}");
}
