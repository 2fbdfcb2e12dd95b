//! The reaper's side. It starts the program on request, again and again, and leaves no descendant behind.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, wait,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::confine::confine;
use super::{Launch, Order, Report, Workspace, line};

/// The descriptor on which a program finds its channel.
const CHANNEL: i32 = 3;

/// Serves the node until it closes this process's stdout. Call it before any thread or file is opened.
///
/// # Errors
/// Fails if the streams are not those that a [`ProgramSlot`](super::ProgramSlot) sets up.
pub fn run() -> io::Result<()> {
    // Descriptors that the node has inherited must not reach the program.
    for inherited in CHANNEL..1_024 {
        nix::unistd::close(inherited).ok();
    }
    let channel = rustix::io::dup(io::stdin())?;
    debug_assert_eq!(channel.as_raw_fd(), CHANNEL);
    set_child_subreaper(Some(getpid()))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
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
    // `pkill riftmesh` must stop the node first, and this process only through that.
    let _ignored = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    let Some(launch) = orders.next_line().await? else {
        return Ok(());
    };
    let launch: Launch = serde_json::from_str(&launch)?;
    let confined = confine(&launch).map_err(|error| format!("cannot confine the program: {error}"));
    let mut program = None;
    loop {
        let report = tokio::select! {
            order = orders.next_line() => match order? {
                None => return Ok(()),
                Some(order) => match serde_json::from_str(&order)? {
                    Order::Start => {
                        let started = confined.clone().and_then(|()| start(&launch));
                        program = started.as_ref().ok().copied();
                        started.err().map(Report::CannotStart)
                    }
                    Order::Terminate => send(program, Signal::TERM),
                    Order::Kill => send(program, Signal::KILL),
                },
            },
            _ = children.recv() => reap(&mut program),
        };
        if let Some(report) = report {
            reports.write_all(&line(&report)?).await?;
        }
    }
}

fn start(launch: &Launch) -> Result<Pid, String> {
    let (program, arguments) = launch.command.split_first().ok_or("the command is empty")?;
    let workspace = Workspace::at(launch.folder.clone());
    let child = Command::new(program)
        .args(arguments)
        .env_clear()
        .env("HOME", workspace.home())
        .env("TMPDIR", workspace.home())
        .envs(&launch.env)
        .current_dir(workspace.job())
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .process_group(0)
        .spawn();
    let child = child.map_err(|error| format!("cannot start {program}: {error}"))?;
    Ok(Pid::from_child(&child))
}

fn send(program: Option<Pid>, signal: Signal) -> Option<Report> {
    // The program may have left its group, and may have ended just now.
    let program = program?;
    if kill_process_group(program, signal).is_err() || signal == Signal::KILL {
        kill_process(program, signal).ok();
    }
    None
}

/// Collects the children that have ended. If the program is among them, it ends all others too.
fn reap(program: &mut Option<Pid>) -> Option<Report> {
    while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG) {
        if program.take_if(|program| *program == child).is_some() {
            kill_process_group(child, Signal::KILL).ok();
            kill_descendants();
            let exited = || Report::Exited(status.exit_status().unwrap_or_default());
            return Some(
                status
                    .terminating_signal()
                    .map_or_else(exited, Report::Signalled),
            );
        }
    }
    None
}

/// Kills the children until none is left. Each orphan becomes a child in its turn.
fn kill_descendants() {
    while let Ok(ended) = wait(WaitOptions::NOHANG) {
        if ended.is_none() {
            for child in children() {
                kill_process_group(child, Signal::KILL).ok();
                kill_process(child, Signal::KILL).ok();
            }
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
        // The state and the parent follow the name, which may contain anything.
        let stat = String::from_utf8_lossy(&stat);
        let parent = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?;
        (parent == own).then_some(pid)
    })
}
