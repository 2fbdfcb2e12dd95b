//! Tenants share time. The virtual cluster of `riftmesh-selfplay` shows the same for configurations.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use riftmesh_base::{JobId, Millis};
use riftmesh_statemachine::job::{JobKind, JobSpec, JobState, WorkGrant};
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::submission::{NewJob, Submission};
use riftmesh_statemachine::terms::{JobRequest, TenantShare, Terms};
use riftmesh_statemachine::{Body, Reply, State};

use crate::common::{apply_quickly, assert_survives_a_snapshot, claim, entry, name, state_at};

/// One worker, whose jobs take as many seconds as their payloads say.
struct Cluster {
    state: State,
    running: Vec<(Millis, WorkGrant)>,
}

impl Cluster {
    fn new(level: u32, slots: u16) -> Self {
        Self {
            state: state_at(level, &[&format!("open n1 slots={slots}")]),
            running: Vec::new(),
        }
    }

    fn apply(&mut self, body: Body) {
        let reply = apply_quickly(&mut self.state, body);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply}");
    }

    fn share(&mut self, tenant: &str, weight: u16, slots_max: Option<u32>) {
        let share = TenantShare {
            weight,
            jobs_live_max: None,
            slots_max,
        };
        self.apply(Body::SetTenant {
            tenant: tenant.to_owned(),
            share: Some(share),
        });
    }

    fn submit(&mut self, tenant: &str, seconds: u64, jobs: usize) {
        let request = JobRequest {
            spec: JobSpec::plain(JobKind::Evaluate, name(), seconds.to_string()),
            terms: Terms {
                tenant: tenant.to_owned(),
                ..Terms::default()
            },
        };
        self.apply(Body::submit_with(vec![request; jobs], false));
    }

    /// Keeps 16 jobs of each tenant unfinished, with the given length. Returns the slot-seconds that each tenant got.
    fn run<const N: usize>(&mut self, seconds: u64, tenants: [(&str, u64); N]) -> [u64; N] {
        let mut used = BTreeMap::<String, u64>::new();
        for _ in 0..seconds {
            for (tenant, length) in tenants {
                let mut rows = self.state.tenants().into_iter();
                let row = rows.find(|row| row.tenant == tenant);
                self.submit(tenant, length, 16 - row.map_or(0, |row| row.jobs as usize));
            }
            for job in claim(&mut self.state, 1, 64) {
                let length = Millis::from_secs(job.grant.spec.payload.parse().unwrap());
                self.running.push((self.state.now() + length, job.grant));
            }
            for row in self.state.tenants() {
                *used.entry(row.tenant).or_default() += row.slots;
            }
            entry(&mut self.state, Millis(1_000), Vec::new());
            let now = self.state.now();
            let ended: Vec<_> = self.running.extract_if(.., |run| run.0 <= now).collect();
            for (_, WorkGrant { job, token, .. }) in ended {
                let outputs = Vec::new();
                self.apply(Body::complete(job, token, outputs));
            }
        }
        tenants.map(|(tenant, _)| used[tenant])
    }
}

#[track_caller]
fn assert_close<const N: usize>(found: [u64; N], due: [u64; N]) {
    let is_close = |(found, due): (&u64, u64)| 10 * found.abs_diff(due) <= due;
    assert!(found.iter().zip(due).all(is_close), "{found:?}, {due:?}");
}

#[test]
fn tenants_with_short_and_long_jobs_get_equal_time() {
    for slots in [1, 2, 8] {
        let used = Cluster::new(9, slots).run(1_200, [("short", 1), ("long", 60)]);
        assert_close(used, [600 * u64::from(slots); 2]);
    }
}

/// Old logs replay by this rule.
#[test]
fn level_8_counts_grants_instead() {
    let used = Cluster::new(8, 1).run(1_220, [("short", 1), ("long", 60)]);
    assert_eq!(used, [20, 1_200]);
}

#[test]
fn weights_divide_the_time() {
    let mut cluster = Cluster::new(9, 7);
    cluster.share("b", 2, None);
    cluster.share("c", 4, None);
    let used = cluster.run(1_200, [("a", 60), ("b", 1), ("c", 17)]);
    assert_close(used, [1_200, 2_400, 4_800]);
    assert_survives_a_snapshot(&cluster.state);
}

#[test]
fn one_burst_of_claims_is_divided_by_weight() {
    let mut cluster = Cluster::new(9, 12);
    cluster.share("b", 3, None);
    assert_eq!(cluster.run(1, [("a", 60), ("b", 60)]), [3, 9]);
}

#[test]
fn an_idle_tenant_gains_no_credit() {
    let mut cluster = Cluster::new(9, 2);
    // A tenant whose job cannot run must not keep the others' debts from being counted down.
    cluster.share("stranded", 1, Some(0));
    cluster.submit("stranded", 1, 1);
    cluster.submit("late", 1, 1);
    cluster.run(1, []);
    // No claim is granted while these jobs run.
    cluster.submit("early", 1_000, 2);
    cluster.run(1_000, []);
    assert_close(cluster.run(100, [("early", 5), ("late", 5)]), [100, 100]);
}

#[test]
fn a_tenant_that_was_held_back_by_its_limit_makes_up_for_minutes_only() {
    let mut cluster = Cluster::new(9, 4);
    cluster.share("held", 1, Some(1));
    let tenants = [("free", 10), ("held", 10)];
    assert_eq!(cluster.run(3_600, tenants), [10_800, 3_600]);
    cluster.share("held", 1, None);
    assert_close(cluster.run(1_800, tenants), [3_600, 3_600]);
}

#[test]
fn a_large_weight_does_not_multiply_the_credit() {
    let mut cluster = Cluster::new(9, 4);
    cluster.share("held", 20, Some(1));
    let tenants = [("free", 10), ("held", 10)];
    cluster.run(600, tenants);
    cluster.share("held", 20, None);
    cluster.run(300, tenants);
    assert_close(cluster.run(1_050, tenants), [200, 4_000]);
}

#[test]
fn retried_jobs_of_a_configuration_without_a_share_do_not_starve() {
    let mut cluster = Cluster::new(9, 1);
    let planned = |name: &str, jobs| {
        let spec = JobSpec::plain(JobKind::Selfplay, name.parse().unwrap(), "60");
        let mut job = NewJob::from(JobRequest {
            spec,
            terms: Terms::default(),
        });
        job.purpose = Some(JobPurpose::Selfplay);
        Body::Submit(Submission {
            jobs: vec![job; jobs],
            yielding: false,
            ordered_at: None,
        })
    };
    let weights = [("hex8_2p".parse().unwrap(), NonZeroU16::MAX)].into();
    cluster.apply(Body::SetWeights { weights });
    cluster.apply(planned("hex8_3p", 2));
    for job in [JobId(1), JobId(2)] {
        cluster.apply(Body::cancel(job));
        cluster.apply(Body::requeue(job));
    }
    cluster.apply(planned("hex8_2p", 16));
    cluster.run(200, []);
    assert_eq!(
        cluster.state.job_record(JobId(2)).unwrap().state,
        JobState::Done
    );
}
