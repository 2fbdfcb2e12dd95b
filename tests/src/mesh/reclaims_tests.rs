//! Tests that jobs are reclaimed from dead workers and never from live ones.

use riftmesh_membership::MembershipSettings;

use super::*;
use crate::mesh::trials;

const NODES: u64 = 24;
const PLAN: Pauses = Pauses {
    shortest: Millis(4_000),
    longest: Millis(16_000),
    every: Millis::from_secs(20),
};

fn half_an_hour(settings: MembershipSettings, plan: Pauses) -> FleetRecord {
    let mut world = trials::formed_with(settings, 1, NODES, 0.05);
    let mut fleet = SimulatedFleet::new(&world, 1, NODES);
    let (length, kill_every) = (Millis::from_secs(1_800), Millis::from_secs(240));
    run_pauses_and_kills(&mut world, &mut fleet, 1, plan, length, kill_every);
    let reserved = fleet.state.sessions().count();
    assert_eq!(
        reserved as u64,
        NODES - VOTERS,
        "everybody is at work again"
    );
    fleet.record
}

/// No live worker loses a job, even if it or the leader freezes for the full pause tolerance. Every killed worker loses
/// its job quickly.
#[test]
fn only_dead_workers_lose_their_jobs() {
    let record = half_an_hour(MembershipSettings::default(), PLAN);
    assert_eq!((record.false_reclaims(), record.false_verdicts), (0, 0));
    assert!(record.terms > 0, "no leader was ever frozen");
    assert!(record.kills >= 6, "{record:?}");
    assert_eq!(record.reclaims.len(), record.kills, "{record:?}");
    let (killed, silent) = (
        record.waits(FailureMode::Killed),
        record.waits(FailureMode::Silent),
    );
    assert!(
        *killed.last().unwrap() <= Millis::from_secs(8),
        "{killed:?}"
    );
    assert!(
        *silent.last().unwrap() <= Millis::from_secs(24),
        "{silent:?}"
    );
}

/// Pauses longer than the tolerance do cause false reclaims, which shows that the simulation can detect them.
#[test]
fn false_reclaims_are_found() {
    let hasty = MembershipSettings {
        pause_tolerance: Millis(2_000),
        ..MembershipSettings::default()
    };
    let long = Pauses {
        shortest: Millis(14_000),
        ..PLAN
    };
    let record = half_an_hour(hasty, long);
    assert!(
        record.false_reclaims() > 0 && record.false_verdicts > 0,
        "{record:?}"
    );
}

/// A provider takes back 40 of 100 machines at once, and their hosts are silent.
#[test]
fn jobs_of_many_silent_hosts_are_reclaimed_together() {
    let settings = MembershipSettings::default();
    let in_time = settings.pause_tolerance + Millis::from_secs(5);
    let mut world = trials::formed_with(settings, 1, 100, 0.01);
    let mut fleet = SimulatedFleet::new(&world, 1, 100);
    fleet.run(&mut world, Millis::from_secs(10));
    (0..40).for_each(|_| fleet.kill(&mut world, FailureMode::Silent));
    fleet.run(&mut world, Millis::from_secs(60));
    let waits = fleet.record.waits(FailureMode::Silent);
    assert_eq!((waits.len(), fleet.record.false_reclaims()), (40, 0));
    assert!(waits[39] <= in_time, "{waits:?}");
}
