//! Starts the program for the reaper, in its surroundings.

use std::io;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use data_encoding::HEXLOWER;
use ring::rand::{SystemRandom, generate};
use rustix::process::Pid;

#[cfg(target_os = "linux")]
use super::confine::Confinement;
use super::{Invocation, Launch, Workspace};

/// The surroundings that all starts of one program share.
pub(super) struct Starter {
    #[cfg(target_os = "linux")]
    confinement: Option<Confinement>,
    short_home: Option<ShortName>,
}

impl Starter {
    pub(super) fn new(launch: &Launch) -> Result<Self, String> {
        if launch.allowed.is_some() && !super::can_confine() {
            return Err("this system cannot confine the program".to_owned());
        }
        Ok(Self {
            #[cfg(target_os = "linux")]
            confinement: (launch.allowed.as_ref())
                .map(|allowed| Confinement::new(allowed, &launch.folder))
                .transpose()
                .map_err(|error| format!("cannot confine the program: {error}"))?,
            short_home: None,
        })
    }

    pub(super) fn start(
        &mut self,
        launch: &Launch,
        own: &Invocation,
        workspace: &Workspace,
    ) -> Result<Pid, String> {
        let (program, arguments) = launch.command.split_first().ok_or("the command is empty")?;
        let home = workspace.home();
        // The system's cleaner removes old entries of /tmp. Where that is read-only, the long name has to do.
        let kept = self.short_home.take().filter(|link| link.leads_to(&home));
        self.short_home = kept.or_else(|| ShortName::new(&home));
        let mut command = Command::new(program);
        command
            .args(arguments)
            .args(&own.arguments)
            .env_clear()
            .env("HOME", &home)
            .env("TMPDIR", self.short_home.as_ref().map_or(&home, |it| &it.0))
            .env("RIFTMESH_JOB", workspace.job())
            .env("RIFTMESH_STATE", workspace.part("state"))
            .envs(&launch.env)
            .envs(&own.env)
            .current_dir(workspace.job())
            .stdin(Stdio::null())
            .stdout(io::stderr())
            .process_group(0);
        let child = self.spawn(&mut command);
        let child = child.map_err(|error| format!("cannot start {program}: {error}"))?;
        Ok(Pid::from_child(&child))
    }

    fn spawn(&self, command: &mut Command) -> io::Result<std::process::Child> {
        #[cfg(target_os = "linux")]
        if let Some(confinement) = &self.confinement {
            return confinement.run(|| command.spawn())?;
        }
        command.spawn()
    }
}

/// A link in `/tmp`, which goes with this value. Programs make sockets in `TMPDIR`, and those take only short paths.
struct ShortName(PathBuf);

impl ShortName {
    fn new(folder: &Path) -> Option<Self> {
        let random: [u8; 5] = generate(&SystemRandom::new()).ok()?.expose();
        let link = PathBuf::from(format!("/tmp/task-{}", HEXLOWER.encode(&random)));
        symlink(folder, &link).ok()?;
        Some(Self(link))
    }

    fn leads_to(&self, folder: &Path) -> bool {
        self.0.read_link().is_ok_and(|target| target == folder)
    }
}

impl Drop for ShortName {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).ok();
    }
}
