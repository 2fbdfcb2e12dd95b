//! The end of the tasks workload: a backup, the loss of all disks, and a restore as the manual describes it.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::Process;
use super::tasks::{PATIENCE, TaskSubmission, offer_tasks};
use crate::client::RequestFailure;
use crate::cluster::NodePlan;
use crate::edn::Edn;
use crate::nemesis::{FaultOutcome, replace};
use crate::phase::{RunPhase, join};

const BACKUP: &str = "backup";
/// The submissions right before the backup, after it, and after the restore. One of each five is late.
const SUBMISSIONS: usize = 5;

impl Process<'_> {
    /// Makes a backup with default options while jobs wait and run, and then submits jobs that it lacks.
    /// Returns the voters' ids if the backup succeeded.
    pub fn back_up(&mut self, folder: &Path) -> anyhow::Result<Option<Vec<String>>> {
        self.submit_some()?;
        // Whatever these reads return is acknowledged, and so it has to be in the backup.
        self.read_all("result", &self.accepted(), false)?;
        let voter = self.any_voter();
        let mut create =
            self.cluster()
                .command(&["backup", "create", "--addr", &voter.http.to_string()]);
        let is_made = self.run_command("backup", &voter, create.arg(folder.join(BACKUP)))?;
        self.submit_some()?;
        let id = |voter: &NodePlan| self.own_id(voter).unwrap_or_default();
        Ok(is_made.then(|| self.voters().iter().map(id).collect()))
    }

    /// Empties the disks of all nodes, which must be stopped, and restores the backup in place of the voters `lost`.
    pub fn lose_all_and_restore(&mut self, folder: &Path, lost: &[String]) -> anyhow::Result<()> {
        let (cluster, voters) = (&self.clients.cluster, self.voters());
        let first = &voters[0];
        (0..cluster.nodes().len()).try_for_each(|number| cluster.wipe(number))?;
        let mut restore =
            self.cluster()
                .command(&["backup", "restore", "--listen", &first.mesh.to_string()]);
        restore.arg("--dir").arg(folder.join(&first.name));
        if !self.run_command("restore", first, restore.arg(folder.join(BACKUP)))? {
            return Ok(());
        }
        cluster.start(0)?;
        // Each must stay caught up for ten seconds before it gets its vote, so they join side by side.
        let clients = self.clients;
        std::thread::scope(|scope| {
            let others = lost.iter().enumerate().skip(1);
            let rejoin = |(number, old)| {
                scope.spawn(move || clients.process(0).rejoin(number, String::as_str(old)))
            };
            let threads: Vec<_> = others.map(rejoin).collect();
            threads.into_iter().try_for_each(join)
        })?;
        let history = self.clients.recorder.history();
        let backup = history.events.iter().position(|event| event.f == "backup");
        let mut kept = TaskSubmission::accepted(&history);
        kept.retain(|(index, ..)| Some(*index) < backup);
        // No worker runs yet, so a lost result cannot be computed again.
        self.read_all("restored", &kept, false)?;
        self.submit_some()?;
        offer_tasks(folder, true)?;
        cluster.start_all()?;
        let new = self.accepted().into_iter();
        kept.extend(new.filter(|(index, ..)| *index >= history.events.len()));
        self.read_all("finished", &kept, true)?;
        self.examine_states()
    }

    fn rejoin(&mut self, number: usize, old: &str) -> anyhow::Result<()> {
        let cluster = &self.clients.cluster;
        let outcome = match replace(cluster, self, number, old)? {
            FaultOutcome::Installed(detail) => Ok(Edn::Str(detail)),
            FaultOutcome::Indeterminate(why) => Err(RequestFailure::Refused(why)),
        };
        let name = cluster.nodes()[number].name.as_str();
        self.operation("rejoin", name.into(), |_| outcome).map(drop)
    }

    fn accepted(&self) -> Vec<(usize, TaskSubmission, i64)> {
        TaskSubmission::accepted(&self.clients.recorder.history())
    }

    fn submit_some(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        for _ in 0..SUBMISSIONS {
            let task = self.new_task();
            while self.submit_task(task)?.is_none() && began.elapsed() < PATIENCE {
                RunPhase::default().wait(Duration::from_millis(500));
            }
        }
        Ok(())
    }

    /// Reads each job until a read succeeds and, if `until_ended`, shows its end.
    fn read_all(
        &mut self,
        f: &str,
        jobs: &[(usize, TaskSubmission, i64)],
        until_ended: bool,
    ) -> anyhow::Result<()> {
        let (mut left, mut progressed) = (jobs.to_vec(), Instant::now());
        loop {
            for (index, task, id) in std::mem::take(&mut left) {
                let has_ended = self.read_task(f, task, id)?;
                if has_ended.is_some_and(|has_ended| has_ended || !until_ended) {
                    progressed = Instant::now();
                } else {
                    left.push((index, task, id));
                }
            }
            if left.is_empty() || progressed.elapsed() > PATIENCE {
                return Ok(());
            }
            RunPhase::default().wait(Duration::from_secs(1));
        }
    }

    /// Runs a command on a node's machine, and records what it printed. Returns true if it succeeded.
    fn run_command(
        &mut self,
        f: &str,
        node: &NodePlan,
        command: &mut Command,
    ) -> anyhow::Result<bool> {
        let printed = self.operation(f, node.name.as_str().into(), |_| {
            let output = node.within(|| command.output()).flatten();
            let output = output.map_err(RequestFailure::refused)?;
            let printed = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
            if output.status.success() {
                Ok(Edn::Str(printed))
            } else {
                Err(RequestFailure::Refused(format!(
                    "{}: {printed}",
                    output.status
                )))
            }
        })?;
        Ok(printed.is_some())
    }
}
