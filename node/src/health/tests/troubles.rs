//! Each trouble must be named in time and told once, whoever leads, and so must its end.

use riftmesh_api::problem::ProblemCode as Code;
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::note::{ModelReason, Note};
use riftmesh_statemachine::query::JobFilter;

use super::world::{HealthWorld, board};
use crate::gossip::MeshState;
use crate::httpd::certificate_files::ChainValidity;
use crate::selfplay::runner::replay_check::ReplayCheck;

/// Applies `trouble` every minute, and expects `code` of `subject` within `minutes`.
fn plant(
    workers: u64,
    (code, subject): (Code, &str),
    minutes: u64,
    trouble: impl Fn(&mut HealthWorld),
) {
    let mut world = HealthWorld::new(workers);
    let go_on = |world: &mut HealthWorld, minutes| {
        for _ in 0..minutes {
            trouble(world);
            world.run(1);
        }
    };
    go_on(&mut world, minutes);
    let problem = world
        .problem(code)
        .unwrap_or_else(|| panic!("no {code} in {:?}", world.problems));
    assert!(
        problem.subject.starts_with(subject) && problem.advice.contains('`'),
        "{problem:?}"
    );
    go_on(&mut world, 3);
    assert_eq!(world.told(code), (1, 0), "{code}");
    let first = world
        .messages
        .iter()
        .flat_map(|news| &news.firing)
        .find(|problem| problem.code == code);
    assert_eq!(first.unwrap().age_ms, 120_000, "{code}");
    for restarted in [false, true] {
        world.elect(restarted);
        go_on(&mut world, if restarted { minutes + 3 } else { 3 });
    }
    assert_eq!(world.told(code), (1, 0), "{code} after two elections");
    mend(&mut world);
    world.run(25);
    assert_eq!(world.told(code), (1, 1), "{code} after its end");
    assert_eq!(world.problems, [], "{code}");
}

fn mend(world: &mut HealthWorld) {
    for n in world.nodes.clone().into_keys() {
        world.repair(n);
        world.apply(Body::UndrainNode { node: NodeId(n) });
        world.set(&format!("health.drained.{}", NodeId(n)), "trusted");
    }
    let ready = JobFilter {
        phase: Some(JobPhase::Ready),
        limit: usize::MAX,
        ..JobFilter::default()
    };
    for job in world.state.shared_jobs(&ready) {
        world.apply(Body::cancel(job.id));
    }
    (world.plans, world.trains) = (true, true);
    (world.around.authority, world.around.autopilot) = (None, None);
    world.set("notify.after", "2m");
}

#[test]
fn troubles_of_machines() {
    plant(2, (Code::DiskFull, "n11"), 1, |world| {
        world.node(11).reading.vitals.disk_free_mib = Some(3)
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
        *state = Some(if *state == Some(MeshState::Up) {
            MeshState::Suspect
        } else {
            MeshState::Up
        });
    });
}

#[test]
fn troubles_of_the_cluster() {
    plant(2, (Code::VoterDown, "n3"), 1, |world| {
        world.node(3).gossip.state = Some(MeshState::Down)
    });
    plant(2, (Code::LeaderUnstable, "cluster"), 6, |world| {
        world.around.term = world.around.term.map(|term| term + 1)
    });
    plant(2, (Code::AutopilotBlocked, "cluster"), 1, |world| {
        world.around.autopilot = Some("no standby".to_owned())
    });
    plant(2, (Code::AuthorityExpiring, "cluster"), 1, |world| {
        world.around.authority = Some("soon".to_owned())
    });
    plant(2, (Code::SettingInvalid, "notify.after"), 1, |world| {
        world.set("notify.after", "soon")
    });
    plant(1, (Code::NoWorkers, "cluster"), 1, |world| {
        world.apply(Body::DrainNode {
            node: NodeId(11),
            grace: None,
        })
    });
}

#[test]
fn faulty_machines() {
    let fails =
        |world: &mut HealthWorld| world.node(11).error = Some("illegal instruction".to_owned());
    let differs = |world: &mut HealthWorld| {
        world.node(11).error = ReplayCheck {
            games: 9,
            differed: 1,
        }
        .error()
    };
    plant(5, (Code::NodeDrained, "n11"), 20, fails);
    plant(5, (Code::NodeDrained, "n11"), 2, differs);
    plant(4, (Code::NodeFailing, "n11"), 20, fails);
    plant(4, (Code::ReplayDiffers, "n11"), 2, differs);
    plant(1, (Code::JobsDead, "hex8_2p"), 10, fails);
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
    plant(5, (Code::NothingPlanned, "hex8_2p"), 25, |world| {
        (world.plans, world.trains) = (false, false)
    });
    plant(1, (Code::NothingFinished, "hex8_2p"), 61, |world| {
        (world.node(11).job_minutes, world.trains) = (900, false)
    });
    plant(2, (Code::NothingLearned, "hex8_2p"), 61, |world| {
        world.trains = false
    });
}

#[test]
fn lost_matches_in_a_row_are_a_problem_until_learning_is_paused() {
    let mut world = HealthWorld::new(2);
    for (reason, told) in [
        (ModelReason::PassedOver, 0),
        (
            ModelReason::Tested {
                wins: 1,
                losses: 99,
            },
            1,
        ),
    ] {
        for _ in 0..20 {
            let model = world.train();
            world.apply(Body::RejectModel {
                configuration: board(),
                model,
                reason: Note::Value(reason.clone()),
            });
        }
        world.run(30);
        assert_eq!(world.told(Code::NothingLearned), (told, 0));
    }
    world.around.learning.clear();
    world.run(2);
    assert_eq!(world.told(Code::NothingLearned), (1, 1));
}
