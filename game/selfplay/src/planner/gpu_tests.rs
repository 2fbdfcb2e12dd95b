//! Tests in the virtual cluster that fleets of GPUs stay in step with their trainer.

use riftmesh_base::{NetShape, NodeId};
use riftmesh_learning::train::TrainSettings;
use riftmesh_node::worker::offer::with_abilities;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::job::{DeviceNeed, JobKind};
use riftmesh_statemachine::roster::abilities::node_label;
use riftmesh_statemachine::terms::Offer;

use super::tests::submit_long_games;
use crate::planner::settings::Preset;
use crate::planner::sizing::JOB_TIME;
use crate::planner::virtual_cluster::{TrainerTime, VirtualCluster};

/// The limits below leave room for the start of a run and a change of trainer, which weigh more in so short a time.
const MINUTES: u64 = 15;

#[derive(Debug)]
struct Figures {
    /// The share of the rows that were trained on.
    trained: f64,
    /// The shares of the time that are [`TrainerTime::jobs`] and [`TrainerTime::steps`].
    working: f64,
    stepping: f64,
    networks: usize,
    /// The networks that come from another machine than their parent.
    moves: usize,
    budget: u32,
    shape: NetShape,
}

fn fleet(preset: Preset, speeds: impl IntoIterator<Item = f64>) -> VirtualCluster {
    let cluster = VirtualCluster::new("hex8_2p").with_preset(preset);
    speeds.into_iter().fold(cluster, VirtualCluster::rental)
}

fn trainer(cluster: &VirtualCluster) -> NodeId {
    cluster.of_kind(JobKind::Train).last().unwrap().node
}

/// Runs for five minutes, and then measures. Every minute a rental other than the trainer is replaced: one in three of
/// them without notice. The trainer leaves once, with notice.
fn measure(mut cluster: VirtualCluster) -> Figures {
    cluster.run(300);
    let (segments, runs) = (cluster.segments.len(), cluster.runs.len());
    cluster.trainer_time = TrainerTime::default();
    for minute in 0..MINUTES {
        let (trainer, rentals) = (trainer(&cluster), cluster.rentals());
        let mut leaving = rentals
            .iter()
            .filter(|(node, _)| (*node == trainer) == (minute == 7));
        if let Some(&(node, speed)) = leaving.next() {
            match minute % 3 {
                0 => cluster.lose(node),
                _ => cluster.leave(node),
            }
            cluster = cluster.rental(speed);
        }
        cluster.run(60);
    }
    let TrainerTime { jobs, steps } = cluster.trainer_time;
    let [working, stepping] = [jobs, steps].map(|time| time / (MINUTES * 60_000) as f64);
    let played = segments..cluster.segments.len();
    // The last rows get their turn.
    cluster.run(150);
    let played = &cluster.segments[played];
    let read = played.iter().map(|it| it.rows as f64 * (1.0 - it.unread));
    let rows: u64 = played.iter().map(|segment| segment.rows).sum();
    let trainings = cluster.runs[runs..]
        .iter()
        .filter(|run| run.has_published());
    let nodes = Vec::from_iter(trainings.map(|run| run.node));
    let round = cluster.input();
    let sizing = round.loops[0].sizing(&round.fleet);
    let figures = Figures {
        trained: (1.0 - TrainSettings::default().validation_share) * read.sum::<f64>()
            / rows as f64,
        working,
        stepping,
        networks: nodes.len(),
        moves: nodes.windows(2).filter(|two| two[0] != two[1]).count(),
        budget: sizing.budget(),
        shape: sizing.settings.shape,
    };
    println!("{figures:.3?}");
    assert!(figures.moves <= 1 && figures.networks > 10, "{figures:?}");
    assert!(figures.trained >= 0.85, "{figures:?}");
    figures
}

fn assert_busy(figures: &Figures) {
    assert!(figures.working >= 0.9, "{figures:?}");
    assert!(figures.stepping >= 0.85, "{figures:?}");
}

/// A lone GPU makes too few rows to keep a trainer busy, and plays in the rest of its time.
#[test]
fn one_gpu_trains_on_its_rows() {
    let figures = measure(fleet(Preset::Gpu, [1.0]));
    assert!(figures.working >= 0.9, "{figures:?}");
    assert_eq!(figures.shape, NetShape::Parity);
}

/// Its games share the GPU with the training, which must not make the others seem clearly faster.
#[test]
fn the_trainer_of_five_gpus_stays() {
    let mut cluster = fleet(Preset::Gpu, [1.0; 5]);
    cluster.run(900);
    let trainings = cluster.of_kind(JobKind::Train);
    let mut nodes = Vec::from_iter(trainings[10..].iter().map(|run| run.node));
    nodes.dedup();
    assert_eq!(nodes.len(), 1, "{nodes:?}");
}

#[test]
fn eight_gpus_keep_their_trainer_busy() {
    assert_busy(&measure(fleet(Preset::Gpu, [1.0; 8])));
}

#[test]
fn a_hundred_gpus_search_deeper_with_a_larger_network() {
    let figures = measure(fleet(Preset::Gpu, [1.0; 100]));
    assert_busy(&figures);
    assert!(figures.budget > 256 && figures.shape > NetShape::Parity);
}

#[test]
fn a_mixed_fleet_keeps_its_trainer_busy() {
    let speeds = [0.3, 0.5, 1.0, 2.0].repeat(6);
    assert_busy(&measure(
        fleet(Preset::Gpu, speeds).cpu(16, 1.0).cpu(8, 0.5),
    ));
}

#[test]
fn gpus_outgrow_the_default_preset() {
    let figures = measure(fleet(Preset::Tiny, [1.0; 8]));
    assert!(figures.shape > NetShape::Tiny);
}

#[test]
fn a_training_goes_on_elsewhere_from_the_checkpoint_of_a_machine_that_left() {
    let mut cluster = fleet(Preset::Gpu, [1.0; 16]);
    cluster.run(240);
    while !cluster.is_training() {
        cluster.run(1);
    }
    let stopped = cluster.of_kind(JobKind::Train).pop().unwrap().clone();
    cluster.leave(stopped.node);
    cluster.run(5);
    let resumed = cluster.of_kind(JobKind::Train).pop().unwrap();
    assert_eq!(resumed.grant.job, stopped.grant.job);
    assert_ne!(resumed.node, stopped.node);
    assert!(cluster.state.checkpoint(resumed.grant.job).is_some());
}

#[test]
fn training_goes_on_if_its_machine_crashes_or_silently_takes_no_jobs() {
    for crashes in [true, false] {
        let mut cluster = fleet(Preset::Gpu, [1.0; 3]);
        cluster.run(240);
        let node = trainer(&cluster);
        match crashes {
            true => cluster.lose(node),
            false => cluster.resting = Some(node),
        }
        cluster.run(120);
        assert_ne!(trainer(&cluster), node);
    }
}

#[test]
fn a_drained_gpu_does_not_count_for_a_trainer_of_its_own() {
    let mut cluster = fleet(Preset::Gpu, [1.0; 6]);
    let has_own_trainer = |cluster: &VirtualCluster| {
        let round = cluster.input();
        round.loops[0].sizing(&round.fleet).has_own_trainer()
    };
    assert!(has_own_trainer(&cluster));
    let node = NodeId(1);
    cluster.apply(Body::DrainNode { node, grace: None });
    assert!(!has_own_trainer(&cluster));
}

#[test]
fn a_persons_games_run_on_the_trainers_gpu_if_no_other_suits_them() {
    let mut cluster = fleet(Preset::Gpu, [1.0; 8]);
    cluster.run(240);
    let labels = vec![node_label(trainer(&cluster))];
    submit_long_games(&mut cluster, 1_000, labels);
    cluster.run(60);
    let games = cluster.of_kind(JobKind::Selfplay);
    assert!(games.iter().any(|run| run.grant.spec.priority == 255));
}

#[test]
fn a_machine_goes_on_training_while_any_of_its_gpus_works() {
    let mut offer = with_abilities(Offer::plain(12, true), &JobKind::ALL, 2);
    offer.gpu_memory_mib = 24_000;
    let mut cluster = VirtualCluster::new("hex8_2p").offering(offer, 1.0);
    // A person's job may go on for hours after the GPUs have failed.
    submit_long_games(&mut cluster, 1_000, Vec::new());
    cluster.run(1);
    let planned = cluster.runs[1..].iter();
    let jobs = Vec::from_iter(planned.map(|it| (it.grant.job, it.grant.token)));
    assert!(jobs.len() > 1);
    for (returned, &(job, token)) in (1..).zip(&jobs) {
        let reason = Loss::NoDevice;
        cluster.apply(Body::Release { job, token, reason });
        let fleet = cluster.input().fleet;
        let trains = fleet.has_reliable(JobKind::Train, DeviceNeed::Cuda);
        assert_eq!(trains, returned < jobs.len());
    }
}

#[test]
fn the_time_for_compiling_kernels_does_not_raise_the_budget() {
    let mut cluster = fleet(Preset::Gpu, [1.0; 2]);
    (cluster.gpus.values_mut()).for_each(|gpu| gpu.compile_ms = 180_000.0);
    for _ in 0..100 {
        cluster.run(5);
        let round = cluster.input();
        assert_eq!(round.loops[0].sizing(&round.fleet).overload(), None);
    }
    assert!(cluster.of_kind(JobKind::Train).len() > 3);
}

/// A GPU's first training tells nothing of its speed, and rows pile up while it compiles.
#[test]
fn a_training_of_unknown_speed_is_short() {
    let mut cluster = fleet(Preset::Gpu, [0.1; 16]);
    (cluster.gpus.values_mut()).for_each(|gpu| gpu.compile_ms = 600_000.0);
    while cluster.of_kind(JobKind::Train).len() < 2 {
        cluster.run(5);
    }
    let length = cluster.of_kind(JobKind::Train)[1].length;
    assert!(length.0 <= 2 * JOB_TIME.0, "{length}");
}
