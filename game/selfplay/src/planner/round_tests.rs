//! Tests of the planner in virtual time.

use riftmesh_api::payload::Payload;
use riftmesh_base::BlobHash;
use riftmesh_statemachine::job::{DeviceNeed, JobSpec, ModelRecord, Needs, StoredJob};
use riftmesh_statemachine::roster::abilities::node_label;
use riftmesh_statemachine::submission::{NewJob, Submission};
use riftmesh_statemachine::terms::{JobRequest, Offer, Terms};

use super::*;
use crate::planner::overview::overview;
use crate::planner::plan::selfplay_job;
use crate::planner::transfer::due_transfers;
use crate::planner::virtual_cluster::{VirtualCluster, gpu_offer, network};
use riftmesh_node::worker::offer::with_abilities;

pub const THREE: &str = "hex8_2p=3,square8_2p,hexagonal_4p";

#[test]
fn a_new_leader_with_other_options_plans_the_same_jobs() {
    let other = StartOptions {
        configurations: "square19_2p".parse().unwrap(),
        ..StartOptions::default()
    };
    let [kept, replaced] = [false, true].map(|is_replaced| {
        let mut cluster = VirtualCluster::new(THREE).cpu(1, 1.0);
        for _ in 0..4 {
            cluster.run(50);
            if is_replaced {
                cluster.judged.clear();
                assert_eq!(record_start(&cluster.state, &other), None);
            }
        }
        let runs = (cluster.runs.into_iter()).map(|run| (run.began, run.grant.spec));
        Vec::from_iter(runs.map(|(began, spec)| (began, spec.configuration, spec.payload)))
    });
    assert_eq!(kept, replaced);
}

#[test]
fn pausing_lets_jobs_finish_and_removing_ends_them() {
    let name = "hex8_2p".parse().unwrap();
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(1, 1.0);
    cluster.run(70);
    cluster.set("training-rows", "1000000");
    cluster.set("job-time", "10m");
    cluster.run(60);
    let learned = |state: &State| (state.ledger(&name), state.latest(&name).unwrap());
    let kept = learned(&cluster.state);
    for (state, left) in [
        ("paused", JobPhase::Leased),
        ("removed", JobPhase::Cancelling),
    ] {
        cluster.set("hex8_2p.state", state);
        cluster.run(1);
        let jobs = cluster.state.scheduled_jobs();
        let phases: Vec<_> = jobs.map(|(job, _)| job.state.phase()).collect();
        assert_eq!(phases, [left]);
    }
    assert_eq!(learned(&cluster.state), kept);
}

#[test]
fn an_invalid_or_failing_configuration_leaves_its_time_to_the_others() {
    let mut cluster = VirtualCluster::new(THREE).cpu(1, 1.0);
    cluster.set("square8_2p.shape", "huge");
    cluster.broken = "hexagonal_4p";
    cluster.run(200);
    assert!(cluster.share("hex8_2p", 200) > 0.99);
    assert!(cluster.has_champion());
    assert!(cluster.state.jobs_in(JobPhase::Dead) < 25);
}

#[test]
fn a_queued_guest_of_da96ae3_is_planned_anew() {
    let mut cluster = VirtualCluster::at_level("hex8_2p", 8);
    let mut guest = selfplay_job(cluster.input().loops[0].settings(), 4, 32, "guest");
    guest.spec.needs.slots = 0;
    guest.labels.push(node_label(NodeId(2)));
    cluster.apply(submissions(&[guest], 0).remove(0));
    let advertised = vec![NodeId(999)];
    cluster.apply(Body::UpgradeTo {
        level: 9,
        advertised,
    });
    cluster = cluster.cpu(1, 1.0);
    cluster.run(1);
    let phase = cluster.state.job_record(JobId(1)).unwrap().state.phase();
    assert_eq!(phase, JobPhase::Cancelled);
    assert_eq!(cluster.state.scheduled_jobs().count(), 2);
}

#[test]
fn values_reach_the_jobs() {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(1, 1.0);
    for (key, value) in [
        ("games", "500"),
        ("engines", "mcts"),
        ("temperature", "step:1:9"),
        ("pie-rule", "on"),
        ("rate", "0.5"),
        ("window", "100"),
    ] {
        cluster.set(key, value);
    }
    cluster.run(90);
    let payload = |kind| &cluster.of_kind(kind)[0].grant.spec.payload;
    for part in [r#""games":500"#, "mcts", "step:1:9", r#""pie_rule":true"#] {
        assert!(payload(JobKind::Selfplay).contains(part), "{part}");
    }
    let Ok(Payload::Train(order)) = Payload::from_json(payload(JobKind::Train)) else {
        panic!("no training")
    };
    assert_eq!(order.segments.len(), 1);
    assert!(payload(JobKind::Train).contains(r#""rate":0.5"#));
}

#[test]
fn cpus_and_gpus_get_jobs_of_their_size_and_cpus_take_over() {
    let mut cluster =
        VirtualCluster::new("hexagonal_2p")
            .cpu(2, 1.0)
            .worker(4, 20.0, 2, &JobKind::ALL);
    cluster.set("job-time", "20s");
    cluster.run(200);
    for run in &cluster.runs {
        let (spec, has_gpu) = (&run.grant.spec, run.node == NodeId(2));
        assert_eq!(has_gpu, spec.needs.device == DeviceNeed::Cuda, "{run:?}");
        assert!(has_gpu || spec.kind == JobKind::Selfplay, "{run:?}");
    }
    for node in [NodeId(1), NodeId(2)] {
        let mut games = cluster.of_kind(JobKind::Selfplay).into_iter();
        let last = games.rfind(|run| run.node == node).unwrap();
        assert!((13..28).contains(&(last.length.0 / 1_000)), "{last:?}");
    }
    cluster.lose(NodeId(2));
    cluster.run(400);
    assert_eq!(cluster.state.stranded(), None);
    let trainings = cluster.of_kind(JobKind::Train);
    assert_eq!(trainings.last().unwrap().node, NodeId(1));
}

/// Returns the GPU memory that each job on `node` has reserved.
fn reserved_on(cluster: &VirtualCluster, node: u64) -> Vec<u32> {
    let row = cluster.state.roster().into_iter();
    let sessions = row.filter_map(|row| row.session);
    let held = sessions.filter(|session| session.record.node == NodeId(node));
    held.flat_map(|session| session.jobs)
        .map(|job| cluster.state.job_record(job).unwrap().terms.gpu_memory_mib)
        .collect()
}

/// Submits a long and urgent job that needs a GPU, and returns all reservations two minutes later.
fn beside_a_persons_job(gpu_memory_mib: u32) -> Vec<u32> {
    let mut cluster = VirtualCluster::new("hex8_2p").offering(gpu_offer(8, 24_000), 5.0);
    cluster.run(1);
    submit_long_games(&mut cluster, gpu_memory_mib, Vec::new());
    cluster.run(120);
    // A job may have ended in the last step.
    cluster.claim();
    reserved_on(&cluster, 1)
}

/// Submits a person's self-play of the highest priority, which needs a GPU.
pub fn submit_long_games(cluster: &mut VirtualCluster, gpu_memory_mib: u32, labels: Vec<String>) {
    let payload = r#"{"do":"selfplay","seed":7,"games":1000000,"simulations":4,"shape":"tiny"}"#;
    let spec = JobSpec {
        priority: 255,
        needs: Needs {
            slots: 1,
            device: DeviceNeed::Cuda,
        },
        ..JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), payload)
    };
    let terms = Terms {
        gpu_memory_mib,
        labels,
        ..Terms::default()
    };
    cluster.apply(Body::Submit(Submission {
        jobs: vec![NewJob {
            request: JobRequest { spec, terms },
            options: Vec::new(),
            purpose: None,
        }],
        yielding: false,
        ordered_at: None,
    }));
}

#[test]
fn the_loop_leaves_a_persons_job_what_it_has_reserved() {
    assert_eq!(beside_a_persons_job(0), [0]);
    assert_eq!(beside_a_persons_job(21_000), [21_000]);
    assert_eq!(beside_a_persons_job(20_000), [20_000, 4_000]);
}

#[test]
fn the_loops_share_of_a_gpu_suits_every_worker() {
    let mut cluster = VirtualCluster::new("hex8_2p").offering(gpu_offer(8, 24_000), 5.0);
    cluster.run(1);
    assert_eq!(reserved_on(&cluster, 1), [4_000; 4]);
    cluster.lose(NodeId(1));
    cluster = cluster.offering(gpu_offer(8, 1_800), 5.0);
    cluster.run(5);
    assert_eq!(reserved_on(&cluster, 2), [300; 4]);
    assert_eq!(cluster.state.stranded(), None);
}

#[test]
fn the_smallest_gpu_that_gets_jobs_decides_the_loops_share() {
    for (is_drained, share) in [(false, 2_000), (true, 4_000)] {
        let mut cluster = VirtualCluster::new("hex8_2p")
            .offering(gpu_offer(8, 24_000), 5.0)
            .offering(gpu_offer(8, 12_000), 5.0);
        if is_drained {
            let node = NodeId(2);
            cluster.apply(Body::DrainNode { node, grace: None });
        }
        cluster.run(1);
        assert_eq!(reserved_on(&cluster, 1)[..3], [share; 3]);
    }
}

#[test]
fn jobs_that_are_planned_during_a_drain_share_the_gpu_afterwards() {
    let mut cluster = VirtualCluster::new("hex8_2p").offering(gpu_offer(8, 24_000), 5.0);
    let node = NodeId(1);
    cluster.apply(Body::DrainNode { node, grace: None });
    cluster.run(1);
    cluster.apply(Body::UndrainNode { node });
    cluster.run(1);
    assert_eq!(reserved_on(&cluster, 1), [4_000; 4]);
}

/// Without a waiting job, another configuration would get the next turn whatever its weight.
#[test]
fn a_job_waits_while_a_gpu_plays_as_many_as_it_can() {
    let offer = gpu_offer(3, 24_000);
    let mut cluster = VirtualCluster::new("hex8_2p").offering(offer, 5.0);
    cluster.run(2);
    let jobs = [JobPhase::Leased, JobPhase::Ready].map(|phase| cluster.state.jobs_in(phase));
    assert_eq!(jobs, [3, 1]);
}

#[test]
fn a_slow_job_on_a_gpu_shrinks_no_other() {
    let mut cluster = VirtualCluster::new("hex8_2p").offering(gpu_offer(8, 24_000), 0.5);
    cluster.run(200);
    let jobs = cluster.of_kind(JobKind::Selfplay);
    assert!(jobs.len() > 4, "{jobs:?}");
    for job in jobs {
        let payload = &job.grant.spec.payload;
        assert!(payload.contains(r#""games":1024"#), "{job:?}");
    }
}

#[test]
fn the_fastest_machine_trains_until_it_is_gone() {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(2, 0.5).cpu(1, 2.0);
    cluster.run(120);
    let trainers = |cluster: &VirtualCluster| {
        let trainings = cluster.of_kind(JobKind::Train);
        Vec::from_iter(trainings.iter().map(|run| run.node.0))
    };
    let before = trainers(&cluster);
    assert!(
        before.len() > 3 && before.iter().all(|node| *node == 2),
        "{before:?}"
    );
    let is_training = |job: &StoredJob| job.spec.kind() == Some(JobKind::Train);
    while !(cluster.state.scheduled_jobs()).any(|(job, _)| is_training(job)) {
        cluster.run(1);
    }
    cluster.lose(NodeId(2));
    cluster.run(120);
    assert_eq!(trainers(&cluster).last(), Some(&1));
}

#[test]
fn a_machine_that_only_trains_adds_nothing_to_the_backlog() {
    let plays = [JobKind::Selfplay, JobKind::Evaluate];
    let mut cluster = VirtualCluster::new("hex8_2p")
        .worker(8, 1.0, 0, &[JobKind::Train])
        .worker(2, 1.0, 0, &plays);
    cluster.run(1);
    assert_eq!(cluster.state.scheduled_jobs().count(), 3);
    cluster.run(120);
    assert!(cluster.has_champion());
}

#[test]
fn verdicts_on_a_large_board_are_further_apart_and_closer_in_a_young_run() {
    let mut cluster = VirtualCluster::new("hex8_2p,hexagonal_2p").cpu(1, 1.0);
    cluster.run(30);
    let round = cluster.input();
    let thousands_at = |rows: u64| {
        let spacings = round.learning().map(|input| {
            let mut sizing = input.sizing(&round.fleet);
            sizing.ledger.games = sizing.ledger.games * rows / sizing.ledger.rows;
            sizing.ledger.rows = rows;
            (sizing.verdict_rows() + 500) / 1_000
        });
        spacings.collect::<Vec<_>>()
    };
    assert_eq!(thousands_at(30_000), [27, 46]);
    assert_eq!(thousands_at(150_000), [60, 83]);
    assert_eq!(thousands_at(660_000), [126, 175]);
}

#[test]
fn the_two_player_champion_is_offered_once_and_training_continues_from_it() {
    let mut cluster = VirtualCluster::new("hex8_2p=50,hex8_3p,hex8_4p,square8_3p").cpu(1, 1.0);
    cluster.set("hex8_4p.transfer", "off");
    assert!(due_transfers(&cluster.input()).is_empty());
    cluster.run(120);
    cluster.set("hex8_2p.state", "paused");
    let [due] = <[_; 1]>::try_from(due_transfers(&cluster.input())).unwrap();
    assert_eq!(due.to.as_str(), "hex8_3p");
    let (hash, parent) = (BlobHash([7; 32]), Some(due.source.hash));
    let model = ModelRecord {
        hash,
        parent,
        rows: 0,
        ..due.source
    };
    cluster.apply(Body::RegisterModel {
        configuration: due.to.clone(),
        model,
    });
    cluster.run(300);
    assert!(due_transfers(&cluster.input()).is_empty());
    assert_eq!(
        cluster.state.models(&due.to).nth(1).unwrap().record.parent,
        Some(hash)
    );
    assert_eq!(overview(&cluster.input())[&due.to].transferred_from, parent);
}

#[test]
fn a_window_of_many_files_is_named_as_a_list() {
    let mut cluster = VirtualCluster::new("hex8_2p").cpu(1, 1.0);
    cluster.set("games", "3");
    cluster.set("training-rows", "14000");
    cluster.run(60);
    let payload = &cluster.of_kind(JobKind::Train)[0].grant.spec.payload;
    let Ok(Payload::Train(order)) = Payload::from_json(payload) else {
        panic!("{payload}")
    };
    assert!(order.list.is_some() && order.segments.is_empty());
}

#[test]
fn a_worker_without_recipes_learns_at_level_9_and_gets_no_jobs_at_level_10() {
    for (level, learns) in [(9, true), (10, false)] {
        let mut offer = with_abilities(Offer::plain(1, false), &JobKind::ALL, 0);
        offer.labels.clear();
        let mut cluster = VirtualCluster::at_level("hex8_2p", level).offering(offer, 1.0);
        cluster.run(120);
        assert_eq!(cluster.runs.is_empty(), !learns);
        assert_eq!(cluster.has_champion(), learns);
        let mut payloads = cluster.runs.iter().map(|run| &run.grant.spec.payload);
        assert!(!payloads.any(|payload| payload.contains("recipe")));
    }
}

#[test]
fn different_device_policies_starve_nobody() {
    let mut cluster = VirtualCluster::new("hex8_2p,square8_2p")
        .cpu(1, 1.0)
        .worker(4, 1.0, 1, &JobKind::ALL);
    cluster.set("square8_2p.selfplay-device", "any");
    cluster.run(200);
    let runs = cluster.runs.iter();
    let late = runs.filter(|run| run.node == NodeId(1) && run.began > Millis::from_secs(100));
    let own = late.filter(|run| run.grant.spec.configuration.as_str() == "hex8_2p");
    assert!(own.count() > 3);
}

#[test]
fn a_small_board_teaches_the_large_one_by_default() {
    let mut cluster = VirtualCluster::new("hex8_2p=50,hexagonal_2p,square19_2p").cpu(1, 1.0);
    cluster.run(120);
    let [due] = <[_; 1]>::try_from(due_transfers(&cluster.input())).unwrap();
    assert_eq!(due.to.as_str(), "hexagonal_2p");
}

#[test]
fn the_beginner_does_not_play_while_a_given_network_is_judged() {
    let (mut cluster, hash) = (VirtualCluster::new("hex8_2p"), BlobHash::of(b"given"));
    let name = || "hex8_2p".parse().unwrap();
    let model = ModelRecord {
        steps: 10_000,
        holder: NodeId(999),
        ..network(hash, None)
    };
    cluster.apply(Body::RegisterModel {
        configuration: name(),
        model,
    });
    let mut cluster = cluster.cpu(4, 1.0);
    cluster.run(30);
    let name = name();
    let segments = cluster.state.segments(&name);
    let players: BTreeSet<_> = segments.map(|entry| entry.record.model).collect();
    assert!(players.contains(&Some(hash)) && !players.contains(&None));
}
