//! The reaper's side. It starts the program on request, again and again, and leaves no descendant behind.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use riftmesh_base::build::uses_linux;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, kill_process_group, setsid,
    test_kill_process_group, wait,
};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::starter::Starter;
use super::{Launch, Order, Report, Workspace, line, lower_priority};

/// The reaper's name among the processes. `pkill -9 riftmesh` must leave it to clean up.
pub const NAME: &CStr = c"task-reaper";
/// The place of the parent in a process's `stat`, counted from the field after its name.
const PARENT: usize = 1;
/// The descriptor on which a program finds its channel.
const CHANNEL: i32 = 3;
const STOP_POLL: Duration = Duration::from_millis(50);

/// Serves the node until it closes this process's stdout. The streams must be those that a
/// [`ProgramSlot`](super::ProgramSlot) sets up. Call it before any thread or file is opened.
pub fn run() -> io::Result<()> {
    // Ctrl-C is for the node alone, and the session marks the program's processes if this one is killed.
    setsid()?;
    #[cfg(target_os = "linux")]
    if uses_linux() {
        rustix::thread::set_name(NAME)?;
        rustix::process::set_child_subreaper(Some(getpid()))?;
    }
    // Descriptors that the node has inherited must not reach the program.
    for inherited in CHANNEL..1_024 {
        nix::unistd::close(inherited).ok();
    }
    let channel = rustix::io::dup(io::stdin())?;
    debug_assert_eq!(channel.as_raw_fd(), CHANNEL);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let served = runtime.block_on(serve());
    kill_descendants();
    served
}

async fn serve() -> io::Result<()> {
    let control = std::os::unix::net::UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?);
    control.set_nonblocking(true)?;
    let (orders, mut reports) = UnixStream::from_std(control)?.into_split();
    let mut orders = BufReader::new(orders).lines();
    let mut children = signal(SignalKind::child())?;
    // A signal to all processes must stop the node first, and this process only through that.
    let _ignored = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    let Some(launch) = orders.next_line().await? else {
        return Ok(());
    };
    let launch: Launch = serde_json::from_str(&launch)?;
    let workspace = Workspace::at(launch.folder.clone());
    let mut starter = Starter::new(&launch);
    if let Err(error) = lower_priority(launch.oom_score) {
        let warning = format!("riftmesh: cannot lower the program's priority: {error}\n");
        io::Write::write_all(&mut io::stderr(), warning.as_bytes())?;
    }
    let mut program: Option<Program> = None;
    loop {
        // Without a subreaper, the end of a shell's command sends no signal to this process.
        let must_poll = !uses_linux() && program.as_ref().is_some_and(|it| it.is_stopping);
        let report = tokio::select! {
            () = tokio::time::sleep(STOP_POLL), if must_poll => reap(&mut program),
            order = orders.next_line() => match order? {
                None => return Ok(()),
                Some(order) => match serde_json::from_str(&order)? {
                    Order::Start(own) => {
                        let started = starter.as_mut().map_err(|why| why.clone());
                        let started = started.and_then(|it| it.start(&launch, &own, &workspace));
                        program = started.as_ref().ok().copied().map(Program::new);
                        started.err().map(Report::CannotStart)
                    }
                    Order::Terminate => send(&mut program, Signal::TERM),
                    Order::Kill => send(&mut program, Signal::KILL),
                },
            },
            _ = children.recv() => reap(&mut program),
        };
        if let Some(report) = report {
            reports.write_all(&line(&report)?).await?;
        }
    }
}

/// A program whose end has not been reported.
struct Program {
    pid: Pid,
    /// True from SIGTERM until SIGKILL.
    is_stopping: bool,
    end: Option<Report>,
}

impl Program {
    fn new(pid: Pid) -> Self {
        Self {
            pid,
            is_stopping: false,
            end: None,
        }
    }

    /// While the program stops, the crash of a process that it has left counts as its own.
    fn note_end(&mut self, child: Pid, status: WaitStatus) {
        let signal = status.terminating_signal();
        let crashes = [Signal::SEGV, Signal::ABORT, Signal::BUS, Signal::KILL];
        let is_crash = crashes.iter().any(|crash| signal == Some(crash.as_raw()));
        if child == self.pid || (is_crash && self.is_stopping && self.end.is_some()) {
            let exited = Report::Exited(status.exit_status().unwrap_or_default());
            self.end = Some(signal.map_or(exited, Report::Signalled));
        }
    }

    /// A shell dies of SIGTERM at once, while the command that it has started still saves its work.
    fn is_over(&self) -> bool {
        self.end.is_some() && !(self.is_stopping && test_kill_process_group(self.pid).is_ok())
    }
}

fn send(program: &mut Option<Program>, signal: Signal) -> Option<Report> {
    let running = program.as_mut()?;
    running.is_stopping = signal == Signal::TERM;
    // The program may have left its group, and may have ended just now.
    let has_group = kill_process_group(running.pid, signal).is_ok();
    if running.end.is_none() && (!has_group || signal == Signal::KILL) {
        kill_process(running.pid, signal).ok();
    }
    reap(program)
}

/// Collects the children that have ended. Once the program is over, it ends all others too.
fn reap(program: &mut Option<Program>) -> Option<Report> {
    while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG) {
        if let Some(program) = program {
            program.note_end(child, status);
        }
    }
    let program = program.take_if(|program| program.is_over())?;
    kill_process_group(program.pid, Signal::KILL).ok();
    kill_descendants();
    program.end
}

/// Kills what a reaper has started, except processes that have called `setsid`. The reaper may be dead.
pub(super) fn kill_session(reaper: Pid) {
    let Ok(mut system) = System::new() else {
        return;
    };
    let ids_only = ProcessRefreshKind::nothing().without_tasks();
    system.refresh_processes_specifics(ProcessesToUpdate::All, true, ids_only);
    let pid = |id: sysinfo::Pid| Pid::from_raw(id.as_u32().cast_signed());
    let members = system
        .processes()
        .values()
        .filter(|process| process.session_id().and_then(pid) == Some(reaper));
    let members = members.filter_map(|process| pid(process.pid()));
    members
        .filter(|process| *process != reaper)
        .for_each(kill_with_group);
}

fn kill_with_group(process: Pid) {
    kill_process_group(process, Signal::KILL).ok();
    kill_process(process, Signal::KILL).ok();
}

/// Kills the children until none is left. On Linux each orphan becomes a child in its turn.
fn kill_descendants() {
    if !uses_linux() {
        return kill_session(getpid());
    }
    while let Ok(ended) = wait(WaitOptions::NOHANG) {
        if ended.is_none() {
            children().for_each(kill_with_group);
            wait(WaitOptions::empty()).ok();
        }
    }
}

fn children() -> impl Iterator<Item = Pid> {
    let own = getpid().as_raw_nonzero().to_string();
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(move |entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        // The fields follow the name, which may contain anything.
        let stat = String::from_utf8_lossy(&stat);
        let found = stat.rsplit_once(')')?.1.split_whitespace().nth(PARENT)?;
        (found == own).then_some(pid)
    })
}
