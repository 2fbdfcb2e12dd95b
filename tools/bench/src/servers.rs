//! The server processes of one turn.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process_group};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};
use tokio::time::{Instant, sleep, timeout_at};

const START_MAX: Duration = Duration::from_secs(120);

/// Processes that are killed with their children when this is dropped.
#[derive(Default)]
pub struct Servers(Vec<Child>);

#[derive(Default)]
pub struct ServerUsage {
    /// The sum over all servers.
    pub processor_seconds: f64,
    /// The memory of the largest server.
    pub megabytes: f64,
}

impl Servers {
    /// Starts a server in `folder`, which also gets its log.
    pub fn start(&mut self, command: &mut Command, folder: &Path) -> anyhow::Result<()> {
        self.0.push(spawn(self.0.len(), command, folder)?);
        Ok(())
    }

    pub fn kill(&mut self, number: usize) {
        let child = &mut self.0[number];
        kill_process_group(Pid::from_child(child), Signal::KILL).ok();
        child.wait().ok();
    }

    /// Starts a server in the place of one that was killed.
    pub fn restart(
        &mut self,
        number: usize,
        command: &mut Command,
        folder: &Path,
    ) -> anyhow::Result<()> {
        self.0[number] = spawn(number, command, folder)?;
        Ok(())
    }

    /// Returns the servers' usage. Their children count, because a script may have started the real server.
    pub fn usage(&self) -> anyhow::Result<ServerUsage> {
        let mut system = System::new()?;
        let wanted = ProcessRefreshKind::nothing()
            .with_cpu()
            .with_memory()
            .without_tasks();
        system.refresh_processes_specifics(ProcessesToUpdate::All, true, wanted);
        let mut usage = ServerUsage::default();
        for child in &self.0 {
            let (pid, mut megabytes) = (sysinfo::Pid::from_u32(child.id()), 0.0);
            for process in system.processes().values() {
                if process.pid() == pid || process.parent() == Some(pid) {
                    usage.processor_seconds += process.accumulated_cpu_time() as f64 / 1e3;
                    megabytes += process.memory() as f64 / 1e6;
                }
            }
            usage.megabytes = usage.megabytes.max(megabytes);
        }
        Ok(usage)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        (0..self.0.len()).for_each(|number| self.kill(number));
    }
}

fn spawn(number: usize, command: &mut Command, folder: &Path) -> anyhow::Result<Child> {
    let path = folder.join(format!("{number}.log"));
    let log = File::options().create(true).append(true).open(path)?;
    command.stdout(log.try_clone()?).stderr(log);
    command.current_dir(folder).process_group(0);
    let child = command.stdin(Stdio::null()).spawn();
    let name = command.get_program().display();
    child.with_context(|| format!("cannot start {name}; install it, or name other trials"))
}

pub fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Returns different ports that were free for TCP and UDP a moment ago. They lie below those that the system hands to
/// clients, because a client may start before its server.
pub fn free_ports(count: usize) -> Vec<u16> {
    let is_free = |port: &u16| {
        let address = local(*port);
        TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    (rand::random_range(20_000..30_000)..u16::MAX)
        .filter(is_free)
        .take(count)
        .collect()
}

pub async fn until<T>(
    what: &str,
    attempt: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let end = Instant::now() + START_MAX;
    loop {
        let outcome = timeout_at(end, attempt())
            .await
            .unwrap_or_else(|late| Err(late.into()));
        if outcome.is_ok() || Instant::now() >= end {
            return outcome.with_context(|| format!("waiting for {what}"));
        }
        sleep(Duration::from_millis(200)).await;
    }
}
