//! Shows the output of runs as it comes, and brings their results back.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use riftmesh_api::client::TaskClient;
use riftmesh_api::tasks::{FolderKind, TaskJob, TaskRef, TaskStatus, WAIT_MAX};
use riftmesh_tasks::folder::check_name;

use super::project::RESULTS;
use crate::cli::Exit;
use crate::cli::job::task::files::FetchPlan;
use crate::cli::job::task::results::last_line;
use crate::cli::job::task::waiting_reasons;
use crate::output::{eprint_line, print_part};

/// The silence after which a run says what it waits for.
const SILENCE: Duration = Duration::from_secs(2);

pub struct RunFollower<'a> {
    pub client: &'a TaskClient,
    pub job: &'a TaskJob,
    /// Stands before each line, if there are several runs.
    pub label: Option<&'a str>,
    pub out: Option<&'a Path>,
    pub may_replace: bool,
}

impl RunFollower<'_> {
    pub fn follow(&self) -> anyhow::Result<Exit> {
        let id = TaskRef::new(self.job.id, self.job.index);
        let (exit, has_files) = if self.job.array.is_some() {
            self.print_members()?
        } else {
            self.print_log(id, self.label)?;
            let job = self.client.show(id, Duration::ZERO)?;
            let name = self.label.map_or_else(|| id.to_string(), str::to_owned);
            let has_failed = job.status != TaskStatus::Completed;
            let error = job.error.as_deref().filter(|_| has_failed);
            (report(&name, error, job.exit_code), job.has_files)
        };
        if has_files {
            self.fetch(id)?;
        }
        Ok(exit)
    }

    fn explain_silence(&self) -> anyhow::Result<()> {
        if self.client.show(self.job.id.into(), Duration::ZERO)?.status == TaskStatus::Queued {
            eprint_line(&waiting_reasons(self.client, self.job.id).join("\n  "));
        }
        Ok(())
    }

    fn print_log(&self, id: TaskRef, label: Option<&str>) -> anyhow::Result<()> {
        let mut page = self.client.log(id, None, SILENCE)?;
        if page.text.is_empty() && !page.ended {
            self.explain_silence()?;
        }
        let mut pending = String::new();
        loop {
            pending += &page.text;
            print_part(&take_lines(&mut pending, label, page.ended));
            if page.ended {
                return Ok(());
            }
            page = self.client.log(id, Some(&page), WAIT_MAX)?;
        }
    }

    /// Returns the exit of the first member that has failed, and whether any has files.
    fn print_members(&self) -> anyhow::Result<(Exit, bool)> {
        let (id, mut exit, mut has_files) = (self.job.id, Exit::Ok, false);
        let mut page = self.client.results(id, 0, SILENCE)?;
        if page.results.is_empty() && !page.ended {
            self.explain_silence()?;
        }
        loop {
            for result in &page.results {
                let member = TaskRef::new(id, Some(result.index));
                let name = member.to_string();
                if result.has_log {
                    self.print_log(member, Some(&name))?;
                }
                exit = exit.or(report(&name, result.error.as_deref(), result.exit_code));
                has_files |= result.has_files;
            }
            if page.ended {
                break;
            }
            page = self.client.results(id, page.cursor, WAIT_MAX)?;
        }
        let (done, all) = (page.array.completed, page.array.count);
        if done == all {
            return Ok((Exit::Ok, has_files));
        }
        eprint_line(&format!(
            "{done} of {all} members are done; `riftmesh job retry {id}` runs the others"
        ));
        Ok((exit.or(Exit::Failed), has_files))
    }

    fn fetch(&self, id: TaskRef) -> anyhow::Result<()> {
        let top = self.out.unwrap_or(Path::new(RESULTS));
        let out = match (self.out, self.label) {
            (Some(out), None) => out.to_owned(),
            // A worker chooses its own name.
            (Some(out), Some(label)) if check_name(label).is_ok() => out.join(label),
            _ => top.join(id.to_string()),
        };
        // This keeps the results out of git, and out of later runs. A folder that was there is the user's.
        if !top.exists() {
            let made =
                fs::create_dir_all(top).and_then(|()| fs::write(top.join(".gitignore"), "*\n"));
            made.with_context(|| format!("cannot make the folder {}", top.display()))?;
        }
        let plan = FetchPlan {
            kind: FolderKind::Output,
            names: &[],
            out: &out,
            may_replace: self.may_replace,
        };
        let (paths, bytes) = plan.fetch(self.client, id, self.job.array.is_some())?;
        eprint_line(&plan.summary(&paths, bytes));
        Ok(())
    }
}

/// Prints the cause of a failure, and returns the exit that stands for the run.
fn report(name: &str, error: Option<&str>, code: Option<i32>) -> Exit {
    let Some(error) = error else { return Exit::Ok };
    eprint_line(&format!("error: {name} has failed: {}", last_line(error)));
    let code = code.and_then(|code| u8::try_from(code).ok());
    code.filter(|code| *code > 0)
        .map_or(Exit::Failed, Exit::Command)
}

/// Takes what can be printed now. With a label that is whole lines, so that those of several runs do not mix.
fn take_lines(pending: &mut String, label: Option<&str>, is_last: bool) -> String {
    let Some(label) = label else {
        return std::mem::take(pending);
    };
    let whole = pending.rfind(['\n', '\r']).map_or(0, |end| end + 1);
    let end = if is_last { pending.len() } else { whole };
    let text = String::from_iter(pending.drain(..end));
    text.lines()
        .map(|line| format!("[{label}] {line}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_stands_only_before_whole_lines() {
        let mut pending = "a\n\nb".to_owned();
        assert_eq!(take_lines(&mut pending, Some("w"), false), "[w] a\n[w] \n");
        assert_eq!(take_lines(&mut pending, Some("w"), true), "[w] b\n");
        assert_eq!(take_lines(&mut "c".to_owned(), None, false), "c");
    }
}
