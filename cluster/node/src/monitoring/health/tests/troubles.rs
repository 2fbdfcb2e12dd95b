//! Each trouble must be named in time and reported once, whoever leads, and so must its end.

use riftmesh_api::problem::ProblemKind as Code;
use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::NodeState;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::JobOwner;

use crate::monitoring::health::world::{HealthWorld, plant_in};
use riftmesh_httpd::certificate_files::ChainValidity;

fn plant(workers: u64, problem: (Code, &str), minutes: u64, trouble: impl Fn(&mut HealthWorld)) {
    plant_in(HealthWorld::new(workers), problem, minutes, trouble);
}

#[test]
fn troubles_of_machines() {
    plant(2, (Code::DiskFull, "n11"), 1, |world| {
        world.node(11).reading.vitals.disk_free_mib = Some(3)
    });
    plant(2, (Code::BlobsUnreadable, "n11"), 1, |world| {
        world.node(11).reading.vitals.cannot_list_blobs = true
    });
    plant(2, (Code::DiskSlow, "n2"), 1, |world| {
        world.node(2).reading.vitals.sync_median = Some(Millis(300))
    });
    plant(2, (Code::ClockSkew, "n1"), 1, |world| {
        world.node(1).reading.clock_ahead_ms = -7_200_000
    });
    plant(2, (Code::CertificateExpiring, "n12"), 1, |world| {
        world.node(12).reading.vitals.certificate = Millis(9_000_000)
    });
    plant(2, (Code::CertificateExpiring, "n2"), 1, |world| {
        let (begins, expires) = (Millis(0), Millis(1));
        world.node(2).reading.api_certificate = Some(ChainValidity { begins, expires })
    });
    plant(2, (Code::NodeCooldown, "n11"), 1, |world| {
        world.node(11).gossip.cooldown = Some("no device".to_owned())
    });
    plant(2, (Code::GpuIdle, "n11"), 11, |world| {
        world.node(11).gossip.gpu_percent = Some(0)
    });
    plant(2, (Code::LinkFlapping, "n11"), 8, |world| {
        let state = &mut world.node(11).gossip.state;
        *state = Some(match state {
            Some(NodeState::Alive) => NodeState::Suspect,
            _ => NodeState::Alive,
        });
    });
}

#[test]
fn troubles_of_the_cluster() {
    plant(2, (Code::VoterDown, "n3"), 1, |world| {
        world.node(3).gossip.state = Some(NodeState::Down)
    });
    plant(2, (Code::LeaderUnstable, "cluster"), 6, |world| {
        world.observed.term = world.observed.term.map(|term| term + 1)
    });
    plant(2, (Code::AutopilotBlocked, "cluster"), 1, |world| {
        world.observed.autopilot = Some("no standby".to_owned())
    });
    plant(2, (Code::AuthorityExpiring, "cluster"), 1, |world| {
        world.observed.authority = Some("soon".to_owned())
    });
    plant(2, (Code::SettingInvalid, "notify.after"), 1, |world| {
        world.set("notify.after", "soon")
    });
    plant(1, (Code::NoWorkers, "cluster"), 1, |world| world.drain(11));
}

#[test]
fn faulty_machines() {
    let fails =
        |world: &mut HealthWorld| world.node(11).error = Some("illegal instruction".to_owned());
    let differs = |world: &mut HealthWorld| world.node(11).miscomputes = true;
    plant(5, (Code::NodeDrained, "n11"), 20, fails);
    plant(5, (Code::NodeDrained, "n11"), 2, differs);
    plant(4, (Code::NodeFailing, "n11"), 20, fails);
    plant(4, (Code::ReplayDiffers, "n11"), 2, differs);
    plant(1, (Code::JobsDead, "hex8_2p"), 10, fails);
}

#[test]
fn at_level_9_no_error_text_passes_for_a_difference_of_replays() {
    let upgraded = || {
        let mut world = HealthWorld::new(5);
        let (level, advertised) = (9, (1..=3).map(NodeId).collect());
        world.apply(Body::UpgradeTo { level, advertised });
        world
    };
    let mut world = upgraded();
    world.node(11).error = Some("replayed games differ (1 of 9)".to_owned());
    world.run(1);
    world.repair(11);
    world.run(2);
    assert!(world.state.node_record(NodeId(11)).unwrap().failed > 0);
    assert!(!world.state.node(NodeId(11)).unwrap().draining);
    assert_eq!(world.problems, []);

    plant_in(upgraded(), (Code::NodeDrained, "n11"), 2, |world| {
        world.node(11).miscomputes = true
    });
}

#[test]
fn standing_still() {
    plant(2, (Code::JobStalled, "j"), 31, |world| {
        world.node(11).hangs = true
    });
    plant(2, (Code::JobsUnschedulable, "cluster"), 1, |world| {
        world.submit(1, |job| job.needs.slots = 64)
    });
    plant(2, (Code::QueueGrowing, "cluster"), 35, |world| {
        world.submit(2, |_| ())
    });
}

#[test]
fn named_tasks_make_the_queue_grow() {
    let mut world = HealthWorld::at_level(9, 2);
    for _ in 0..45 {
        world.submit_named(JobOwner::User);
        world.run(1);
    }
    assert!(world.problem(Code::QueueGrowing).is_some());
}
