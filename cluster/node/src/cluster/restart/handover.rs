//! Passes a node from one process to the next, and puts a new build on trial in between.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use riftmesh_api::restart::{RestartPhase, RestartReport};
use riftmesh_base::text::printable;
use riftmesh_base::{BlobHash, Millis};
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::if_present;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Child;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::runtime::config::NodeConfig;
use crate::runtime::executable::{self, BUILDS};

/// The exit code of `node run --trial` once it has reached a quorum. Success would prove nothing: `true` has it too.
pub const PROVEN_EXIT_CODE: u8 = 6;
const STATE_VARIABLE: &str = "RIFTMESH_HANDOVER";
/// Names the installed binary for a build that was sent to the node, and so runs from its data directory.
pub const INSTALLED_VARIABLE: &str = "RIFTMESH_INSTALLED";
const CHECK_MAX: Duration = Duration::from_secs(60);
const ERROR_CHARS_MAX: usize = 1_000;

/// The file with two hashes: that of the binary to run, and that of the installed one which it stands in for.
const CHOICE: &str = "chosen";

/// The facts that a node's process leaves to the next one. That may be of any later build, so fields can only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The file from which the operator started the node. It has its own variable, because it need not be UTF-8.
    #[serde(skip)]
    pub(super) installed: PathBuf,
    /// The running binary, if it was sent.
    pub(super) sent: Option<BlobHash>,
    pub(super) latest: Option<RestartReport>,
    pub(super) candidate: Option<Candidate>,
}

/// A build that awaits its trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Candidate {
    /// `None` stands for the installed file.
    pub sent: Option<BlobHash>,
    pub within: Millis,
}

impl Handover {
    /// Returns what the previous process has left, or the state of a first one.
    pub fn of_this_process() -> anyhow::Result<Self> {
        let state = std::env::var(STATE_VARIABLE).unwrap_or_else(|_| "{}".to_owned());
        let installed = match std::env::var_os(INSTALLED_VARIABLE) {
            Some(installed) => installed.into(),
            None => started_file().context("cannot find this program's own file")?,
        };
        Ok(Self {
            installed,
            ..serde_json::from_str(&state).context(STATE_VARIABLE)?
        })
    }

    pub(super) fn note(&mut self, phase: RestartPhase, error: Option<anyhow::Error>) {
        if let Some(latest) = &mut self.latest {
            latest.phase = phase;
            latest.error =
                error.map(|error| format!("{error:#}").chars().take(ERROR_CHARS_MAX).collect());
        }
    }

    /// Replaces this process if the node should run another binary. Returns false if it was told to stop meanwhile.
    pub fn choose_build(mut self, config: &NodeConfig) -> anyhow::Result<bool> {
        let builds = SentBuilds::of(&config.dir);
        if let Some(candidate) = self.candidate.take() {
            return self.try_out(candidate, &builds).map(|()| false);
        }
        let is_first = self.latest.is_none() && self.sent.is_none();
        if is_first
            && config.accept_updates
            && let Some(sent) = builds.chosen(&self.installed)?
        {
            self.sent = Some(sent);
            return Err(self.execute(&builds.path(sent)));
        }
        Ok(true)
    }

    /// Replaces this process by the same binary with the same arguments. Returns only the reason for a failure.
    pub fn start_again(&self) -> anyhow::Error {
        self.execute(&executable::running())
    }

    fn execute(&self, file: &Path) -> anyhow::Error {
        let error = match self.command(file) {
            Ok(mut command) => command.exec().into(),
            Err(error) => error,
        };
        error.context(format!("cannot execute {}", file.display()))
    }

    fn command(&self, file: &Path) -> anyhow::Result<Command> {
        let mut command = same_command(file);
        command.env(STATE_VARIABLE, serde_json::to_string(self)?);
        command.env(INSTALLED_VARIABLE, &self.installed);
        Ok(command)
    }

    /// Executes the candidate if it passes its trial, and else the running binary. Succeeds only if told to stop.
    fn try_out(mut self, candidate: Candidate, builds: &SentBuilds) -> anyhow::Result<()> {
        let file = candidate
            .sent
            .map_or_else(|| self.installed.clone(), |hash| builds.path(hash));
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let verdict = runtime.block_on(async {
            let ending = crate::asked_to_end(false)?;
            anyhow::Ok(tokio::select! {
                biased;
                _ = ending => None,
                verdict = self.trial(&file, candidate.within) => Some(verdict),
            })
        });
        let Some(verdict) = verdict? else {
            return Ok(());
        };
        let error = match verdict {
            Ok(()) => {
                builds.keep_only(&[self.sent, candidate.sent]);
                let mut next = self.clone();
                next.sent = candidate.sent;
                next.note(RestartPhase::Probation, None);
                next.execute(&file)
            }
            Err(error) => error,
        };
        builds.keep_only(&[self.sent]);
        self.note(RestartPhase::Failed, Some(error));
        Err(self.start_again())
    }

    async fn trial(&self, file: &Path, within: Millis) -> anyhow::Result<()> {
        let mut command = tokio::process::Command::from(self.command(file)?);
        command.arg("--trial").kill_on_drop(true);
        let child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.with_context(|| format!("cannot start {}", file.display()))?;
        // The child ends when this closes, and so also when this process is killed.
        let _lifeline = child.stdin.take();
        let mut reason = String::new();
        let ended = timeout(within.duration(), async {
            pass_on_log(&mut child, &mut reason).await;
            child.wait().await
        });
        let ended = ended.await;
        // The old build needs its ports and its lock.
        child.kill().await.ok();
        let late = || format!("the new build reached no quorum within {within}");
        let status = ended.ok().with_context(late)??;
        ensure!(
            status.code() == Some(PROVEN_EXIT_CODE.into()),
            "the new build ended at its start ({status}){reason}"
        );
        Ok(())
    }
}

/// Copies a child's stderr to ours, and keeps its error message or else its last line.
async fn pass_on_log(child: &mut Child, reason: &mut String) {
    let Some(log) = child.stderr.take() else {
        return;
    };
    let (mut lines, mut own) = (BufReader::new(log).split(b'\n'), tokio::io::stderr());
    while let Ok(Some(mut line)) = lines.next_segment().await {
        if !line.is_empty() && !reason.starts_with(": error: ") {
            *reason = format!(": {}", printable(&String::from_utf8_lossy(&line)));
        }
        line.push(b'\n');
        own.write_all(&line).await.ok();
    }
    own.flush().await.ok();
}

/// Checks that the running binary would start again. Its files may have been edited, and a pipe is read only once.
pub(super) async fn check_options() -> anyhow::Result<()> {
    let mut command = tokio::process::Command::from(same_command(&executable::running()));
    command.arg("--check").kill_on_drop(true);
    let output = timeout(CHECK_MAX, command.stdin(Stdio::null()).output()).await;
    let output = output.context("the node cannot read its options again")??;
    let reason = String::from_utf8_lossy(&output.stderr);
    let reason = reason.trim().trim_start_matches("error: ");
    ensure!(
        output.status.success(),
        "the node would not start again with its options: {reason}"
    );
    Ok(())
}

fn same_command(file: &Path) -> Command {
    let (mut command, mut arguments) = (Command::new(file), std::env::args_os());
    command.arg0(arguments.next().unwrap_or_default());
    command.args(arguments);
    command
}

/// Returns the path that was typed or found in `PATH`, so that an update may also consist of moving a link.
fn started_file() -> std::io::Result<PathBuf> {
    let own = std::env::current_exe()?;
    let typed = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if typed.components().count() > 1 && typed.is_file() {
        return std::path::absolute(typed);
    }
    let path: OsString = std::env::var_os("PATH").unwrap_or_default();
    let mut found = std::env::split_paths(&path).map(|folder| folder.join(&typed));
    let link =
        found.find(|file| file.is_absolute() && file.canonicalize().is_ok_and(|file| file == own));
    Ok(link.unwrap_or(own))
}

/// The folder of the sent binaries, each named by its hash. It is in the data directory, because a service can write
/// nowhere else.
pub struct SentBuilds(PathBuf);

impl SentBuilds {
    pub fn of(dir: &Path) -> Self {
        Self(dir.join(BUILDS))
    }

    pub fn path(&self, hash: BlobHash) -> PathBuf {
        self.0.join(hash.to_string())
    }

    /// Copies a download into the folder, and makes it executable.
    pub fn store(&self, hash: BlobHash, download: &Path) -> anyhow::Result<()> {
        let (path, part) = (self.path(hash), self.0.join("sent.part"));
        let stored = || {
            fs::create_dir_all(&self.0)?;
            let mut file = File::create(&part)?;
            io::copy(&mut File::open(download)?, &mut file)?;
            file.set_permissions(Permissions::from_mode(0o700))?;
            file.sync_all()?;
            ensure!(hash_of(&part)? == hash, "it is damaged");
            Ok(fs::rename(&part, &path)?)
        };
        stored().with_context(|| format!("cannot store {}", path.display()))
    }

    /// Makes later starts run `sent`, or the installed binary again.
    pub fn choose(&self, sent: Option<BlobHash>, installed: &Path) -> anyhow::Result<()> {
        let file = self.0.join(CHOICE);
        let changed = match sent {
            Some(sent) => {
                let text = format!("{sent} {}\n", hash_of(installed)?);
                write_file(&file, text.as_bytes(), Replace::AnyFile)
            }
            None if file.exists() => fs::remove_file(&file),
            None => Ok(()),
        };
        changed.with_context(|| format!("cannot change {}", file.display()))
    }

    /// Returns the chosen binary, unless the operator has installed another one since.
    pub fn chosen(&self, installed: &Path) -> anyhow::Result<Option<BlobHash>> {
        let read = || {
            let Some(text) = if_present(fs::read_to_string(self.0.join(CHOICE)))? else {
                return Ok(None);
            };
            let hashes = text.trim().split_once(' ');
            let (sent, replaced) = hashes.context("its record is damaged")?;
            if hash_of(installed)? != replaced.parse()? {
                return Ok(None);
            }
            let sent = sent.parse()?;
            ensure!(hash_of(&self.path(sent))? == sent, "it is damaged");
            Ok(Some(sent))
        };
        let folder = self.0.display();
        read().with_context(|| format!("cannot use the binary of the last rollout; delete {folder} to run the installed one"))
    }

    /// Deletes the other binaries. One that cannot be deleted only takes room until the next restart.
    pub fn keep_only(&self, kept: &[Option<BlobHash>]) {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let hash = entry.file_name().to_string_lossy().parse().ok();
            if hash.is_some() && !kept.contains(&hash) {
                fs::remove_file(entry.path()).ok();
            }
        }
    }
}

fn hash_of(path: &Path) -> anyhow::Result<BlobHash> {
    let mut hasher = blake3::Hasher::new();
    let read = File::open(path).and_then(|file| hasher.update_reader(file).map(drop));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(BlobHash(hasher.finalize().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every later build must read this.
    #[test]
    fn golden_bytes() {
        let sent = "07".repeat(32);
        let golden = format!(
            r#"{{"sent":"{sent}","latest":{{"id":5,"phase":"done","error":null}},"candidate":null}}"#
        );
        let read: Handover = serde_json::from_str(&golden).unwrap();
        assert_eq!(read.sent, Some(BlobHash([7; 32])));
        assert_eq!(serde_json::to_string(&read).unwrap(), golden);
    }

    #[test]
    fn a_sent_binary_stands_in_until_another_is_installed() {
        let dir = tempfile::tempdir().unwrap();
        let (installed, download) = (dir.path().join("installed"), dir.path().join("download"));
        fs::write(&installed, "old").unwrap();
        fs::write(&download, "new").unwrap();
        let (builds, new) = (SentBuilds::of(dir.path()), BlobHash::of(b"new"));
        assert!(builds.store(BlobHash::of(b"other"), &download).is_err());
        builds.store(new, &download).unwrap();
        assert_eq!(builds.chosen(&installed).unwrap(), None);

        builds.choose(Some(new), &installed).unwrap();
        let record = fs::read_to_string(dir.path().join("builds/chosen")).unwrap();
        assert_eq!(record, format!("{new} {}\n", BlobHash::of(b"old")));
        assert_eq!(builds.chosen(&installed).unwrap(), Some(new));

        fs::write(builds.path(new), "rotten").unwrap();
        assert!(builds.chosen(&installed).is_err());
        fs::write(&installed, "newer").unwrap();
        assert_eq!(builds.chosen(&installed).unwrap(), None);
    }
}
