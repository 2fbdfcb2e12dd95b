//! Executes one run: forms the cluster, injects faults, heals, reads the final state and checks the history.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::checker;
use crate::cluster::{Binaries, Cluster};
use crate::history::Recorder;
use crate::launch_mode::LaunchMode;
use crate::nemesis::{self, Fault, old_commands_still_read, reach_own_level};
use crate::node_logs;
use crate::phase::{RunPhase, join};
use crate::plan::RunPlan;
use crate::report;
use crate::site;
use crate::verdict::Finding;
use crate::workload::{Clients, Process, STORE, WorkloadKind, offer_tasks};

const FORM_MAX: Duration = Duration::from_secs(90);
/// The interval at which exited nodes are restarted while the cluster recovers from the last fault.
const SUPERVISED_EVERY: Duration = Duration::from_secs(5);
/// The time allowed for all voters to catch up after the last fault.
const HEAL_MAX: Duration = Duration::from_secs(120);
/// The time for which clients continue after the cluster has recovered.
const AFTER_HEALING: Duration = Duration::from_secs(3);
/// After the faults, a cluster that finishes no job for this long is stuck. Exceeds the sum of the session TTL, its
/// grace period and a slow job.
const STUCK_AFTER: Duration = Duration::from_secs(240);
/// The time allowed for all jobs to finish. If they are still progressing after it, the verdict is unknown.
const SETTLE_MAX: Duration = Duration::from_secs(600);

/// An error means that the harness itself failed, which says nothing about the cluster.
pub fn run(plan: &RunPlan, binaries: &Binaries, store: &Path) -> anyhow::Result<Vec<Finding>> {
    plan.check()?;
    let folder = report::make_folder(store, &title(plan))?;
    plan.write(&folder)?;
    let history_path = folder.join(report::HISTORY_FILE);
    let file = File::create(&history_path)
        .with_context(|| format!("cannot write {}", history_path.display()))?;
    let recorder = Recorder::new(Box::new(file));
    let forgetful = plan.faults.iter().any(|fault| fault.cuts_power());
    let site = site::build(plan.layout, &folder, plan.seed, forgetful)?;
    let mut cluster = Cluster::create(binaries.clone(), &folder, site, plan.seed)?;
    let counts_files = plan.workloads.contains(&WorkloadKind::Files);
    cluster.store = counts_files.then_some(STORE);
    let has_tasks = plan.workloads.contains(&WorkloadKind::Tasks);
    cluster.tasks = has_tasks.then(|| offer_tasks(&folder, false)).transpose()?;
    let upgrades = plan.faults.contains(&Fault::Upgrade);
    let old = binaries.old.as_deref().filter(|_| upgrades);
    if let Some(old) = old {
        cluster.found_with(old)?;
    }
    let last_worker = cluster.nodes().len() - 1;
    if let Some(old) = plan.old.clone().filter(|_| plan.has_old_worker()) {
        cluster.set_launch_mode(last_worker, LaunchMode::Program(old));
    }
    cluster.start_all()?;
    let clients = Clients::new(cluster, recorder, plan.configuration.clone());
    let admin = clients.process(plan.seed);
    let cluster = admin.cluster();
    if !RunPhase::default().wait_until(FORM_MAX, || admin.leader().is_some()) {
        bail!(
            "no leader within {FORM_MAX:?}; see the logs in {}",
            folder.display()
        );
    }
    tracing::info!(leader = admin.leader(), folder = %folder.display(), "the cluster has formed");
    if has_tasks {
        reach_own_level(cluster, &admin)?;
        admin.prepare_for_tasks(&plan.workloads)?;
    }
    chaos(plan, cluster, &clients)?;

    tracing::info!("healing");
    cluster.start_all()?;
    if plan.workloads.contains(&WorkloadKind::Members)
        && !clients.process(plan.seed).restore_members()?
    {
        tracing::warn!("failed to restore all voters");
    }
    let mut settled = vec![check_recovery(&admin)];
    if plan.workloads.contains(&WorkloadKind::Queue) {
        settled.push(settle(&admin));
    }
    let mut last = clients.process(plan.seed);
    last.read_finally(&plan.workloads)?;
    if old.is_some() {
        settled.push(old_commands_still_read(cluster));
    }
    if plan.has_old_worker() {
        let worker = &cluster.nodes()[last_worker];
        settled.push(node_logs::old_worker_got_jobs(&folder, worker)?);
    }
    let backed_up = has_tasks.then(|| last.back_up(&folder)).transpose()?;
    last.examine_states()?;
    if let Some(voters) = backed_up.flatten() {
        tracing::info!("losing all disks");
        last.lose_all_and_restore(&folder, &voters)?;
    }
    // Check the logs last, because the final job or read may cause a panic.
    settled.extend(node_logs::check(&folder, cluster)?);
    let history = admin.recorder().history();
    let mut findings = checker::judge(&history, &plan.faults, &plan.workloads);
    findings.extend(settled);
    report::write(&folder, plan, &history, &findings)?;
    Ok(findings)
}

/// Rechecks the history in a run's folder without changing its results file. Omits the checks that need the live
/// cluster, such as healing.
pub fn judge_again(folder: &Path) -> anyhow::Result<Vec<Finding>> {
    let plan = RunPlan::read(folder)?;
    let history = report::read_history(folder)?;
    Ok(checker::judge(&history, &plan.faults, &plan.workloads))
}

/// Returns the binary to test: `named`, or else `riftmesh` next to this program.
pub fn binary(named: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    match named {
        Some(path) => std::path::absolute(path).context("--binary"),
        None => Ok(std::env::current_exe()?.with_file_name("riftmesh")),
    }
}

fn title(plan: &RunPlan) -> String {
    let workloads: Vec<_> = plan.workloads.iter().map(ToString::to_string).collect();
    format!("{}-{}", workloads.join("-"), plan.seed)
}

/// Checks that every voter has its vote, has a leader and catches up.
fn check_recovery(admin: &Process<'_>) -> Finding {
    const PROPERTY: &str = "heals";
    let began = Instant::now();
    if admin.wait_until_caught_up(HEAL_MAX, None) {
        let seconds = began.elapsed().as_secs_f64();
        let detail = format!("every voter has caught up after {seconds:.1} s");
        return Finding::valid(PROPERTY, detail);
    }
    let detail = format!("not every voter has caught up after {HEAL_MAX:?}");
    Finding::invalid(PROPERTY, detail)
}

/// Waits until all jobs submitted by the harness have finished.
fn settle(admin: &Process<'_>) -> Finding {
    const PROPERTY: &str = "finishes its jobs";
    let (phase, began) = (RunPhase::default(), Instant::now());
    let (mut fewest, mut progressed) = (usize::MAX, began);
    while began.elapsed() < SETTLE_MAX {
        let left = admin.unfinished();
        if left == Some(0) {
            let seconds = began.elapsed().as_secs();
            return Finding::valid(PROPERTY, format!("all matches over after {seconds} s"));
        }
        if left.is_some_and(|left| left < fewest) {
            (fewest, progressed) = (left.unwrap_or(fewest), Instant::now());
        }
        if progressed.elapsed() > STUCK_AFTER {
            return Finding::invalid(
                PROPERTY,
                format!("no job finished for {STUCK_AFTER:?}; unfinished: {left:?}"),
            );
        }
        phase.wait(Duration::from_millis(500));
    }
    Finding::unknown(
        PROPERTY,
        format!("still finishing jobs {SETTLE_MAX:?} after the last fault; {fewest} left"),
    )
}

/// Runs the clients and the nemesis concurrently. The nemesis stops first, so that no fault stays active.
fn chaos(plan: &RunPlan, cluster: &Cluster, clients: &Clients) -> anyhow::Result<()> {
    let (faults_end, work_end) = (&RunPhase::default(), &RunPhase::default());
    std::thread::scope(|scope| {
        let mut workers = Vec::new();
        for work in clients.work(&plan.workloads, plan.clients) {
            let mut process = clients.process(plan.seed);
            workers.push(scope.spawn(move || work(&mut process, work_end)));
        }
        for voter in 0..cluster.voters() {
            let mut process = clients.process(plan.seed);
            workers.push(scope.spawn(move || process.probe_writes_until(voter, work_end)));
        }
        let admin = clients.process(plan.seed);
        let breaker = clients.process(plan.seed);
        let breaking = scope.spawn(move || nemesis::run(&breaker, plan.schedule(), faults_end));
        // This sleep is never cancelled.
        RunPhase::default().wait(plan.time);
        faults_end.end();
        let broken = join(breaking);
        // Keep the clients running, so that the history shows the recovery from the last fault.
        let phase = RunPhase::default();
        let (began, mut back, mut started) = (Instant::now(), false, Ok(()));
        while !back && started.is_ok() && began.elapsed() < HEAL_MAX {
            // Also restart nodes that exit after their fault was healed.
            started = cluster.start_all();
            back = admin.wait_until_caught_up(SUPERVISED_EVERY, None);
        }
        tracing::info!(back, "fault injection finished");
        phase.wait(AFTER_HEALING);
        work_end.end();
        let ended = workers.into_iter().map(join);
        ended.chain([broken, started]).collect()
    })
}
