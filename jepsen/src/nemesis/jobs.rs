//! Faults that hang a worker's jobs or prevent them from starting.

use std::fs;

use anyhow::Context as _;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit, test_kill_process,
};

use super::LEFT_HANGING;

/// An open-file limit below any node's usage, so that the node can neither open files nor start processes.
const FILES: u64 = 16;

/// A job process that is suspended to simulate a hang.
pub struct HungJob(Pid);

impl HungJob {
    /// Finds a job of the worker with this process id. The job keeps running until [`HungJob::begin`].
    pub fn of(worker: u32) -> Option<Self> {
        let processes = fs::read_dir("/proc").ok()?.flatten();
        let mut jobs = processes.filter_map(|process| {
            let id = process.file_name().to_str()?.parse().ok()?;
            // These reads fail if the process has exited.
            let stat = fs::read_to_string(process.path().join("stat")).ok()?;
            let arguments = fs::read(process.path().join("cmdline")).ok()?;
            // The state and parent id follow the parenthesised name, which may contain any character.
            let parent = stat.rsplit_once(") ")?.1.split(' ').nth(1)?;
            let is_job = arguments
                .split(|byte| *byte == 0)
                .any(|word| word == b"exec");
            (is_job && parent.parse() == Ok(worker))
                .then(|| Pid::from_raw(id))
                .flatten()
        });
        jobs.next().map(Self)
    }

    /// Sends SIGSTOP to the job.
    pub fn begin(&self) -> anyhow::Result<()> {
        Ok(kill_process(self.0, Signal::STOP)?)
    }

    /// Resumes the job unless its worker has killed it. Returns `what` with the outcome appended.
    pub fn end(self, what: &str) -> String {
        if test_kill_process(self.0).is_err() {
            return format!("{what}; its worker ended it");
        }
        // The job may have exited since the check.
        kill_process(self.0, Signal::CONT).ok();
        format!("{what}{LEFT_HANGING}")
    }
}

/// Sets a process's open-file limit, by default so low that it can open no more. Returns the limit that it had.
pub fn limit_files(process: u32, limit: Option<Rlimit>) -> anyhow::Result<Rlimit> {
    let low = Rlimit {
        current: Some(FILES),
        maximum: getrlimit(Resource::Nofile).maximum,
    };
    let pid = i32::try_from(process).ok().and_then(Pid::from_raw);
    let pid = pid.context("the process has no usable id")?;
    Ok(prlimit(Some(pid), Resource::Nofile, limit.unwrap_or(low))?)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::*;

    /// A job is identified by its parent and arguments, and the outcome says whether it was killed.
    #[test]
    fn a_job_is_found_and_stopped() {
        let mut job = Command::new("/bin/sh")
            .args(["-c", "echo; read line", "job", "exec"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // The arguments of a process appear in /proc only some time after it was spawned.
        job.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let found = || HungJob::of(std::process::id()).unwrap();
        found().begin().unwrap();
        assert!(found().end("stopped").ends_with(LEFT_HANGING));
        let left = found();
        job.kill().unwrap();
        job.wait().unwrap();
        assert_eq!(left.end("stopped"), "stopped; its worker ended it");
    }
}
