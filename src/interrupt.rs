//! Graceful shutdown on Ctrl-C, SIGTERM, SIGHUP, or when the reader of stdout closes the pipe.

use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use tokio::signal::unix::{SignalKind, signal};

/// The conventional exit code after Ctrl-C.
const INTERRUPTED: i32 = 130;

/// Held during a critical section, to delay a forced exit.
static CRITICAL_SECTION: Mutex<()> = Mutex::new(());

/// Returns a channel that receives a message on Ctrl-C, SIGTERM or SIGHUP.
pub fn interrupts() -> anyhow::Result<Receiver<()>> {
    let (sender, receiver) = sync_channel(1);
    send_signals(sender)?;
    Ok(receiver)
}

/// Like [`interrupts`], but also sends a message when the reader of stdout closes the pipe.
pub fn interrupts_or_stdout_closed() -> anyhow::Result<Receiver<()>> {
    let (sender, receiver) = sync_channel(1);
    send_signals(sender.clone())?;
    on_stdout_closed(move || {
        // A full channel means that an interrupt is already pending.
        sender.try_send(()).ok();
    })?;
    Ok(receiver)
}

fn send_signals(sender: SyncSender<()>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let watch = |kind| runtime.block_on(async { signal(kind) });
    let mut interrupt = watch(SignalKind::interrupt())?;
    let mut terminate = watch(SignalKind::terminate())?;
    // Keep ignoring SIGHUP under `nohup`, so that the process outlives the terminal.
    let hangup = (!riftmesh_node::ignores_hangup()).then(|| watch(SignalKind::hangup()));
    let mut hangup = hangup.transpose()?;
    let forward = async move {
        let mut is_ending = false;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                // A closing terminal may send SIGHUP twice. Unlike a second Ctrl-C, that must not force an exit.
                Some(()) = async { hangup.as_mut()?.recv().await }, if !is_ending => {}
            }
            is_ending = true;
            // A full channel means that an interrupt is already pending.
            if let Err(TrySendError::Disconnected(())) = sender.try_send(()) {
                return;
            }
        }
    };
    in_background("signals", move || runtime.block_on(forward))
}

/// Runs `work` on a thread that nobody waits for.
pub fn in_background(name: &str, work: impl FnOnce() + Send + 'static) -> anyhow::Result<()> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(work)?;
    Ok(())
}

/// Makes the process exit successfully as soon as the reader of stdout, such as `head -1`, closes the pipe. The next
/// write, which would also detect it, may be hours away. Only for read-only commands.
pub fn exit_when_stdout_closes() -> anyhow::Result<()> {
    on_stdout_closed(|| uninterruptible(|| end(0)))
}

/// Calls `act` on a separate thread when the reader of stdout closes it. Does nothing if stdout is a file.
fn on_stdout_closed(act: impl FnOnce() + Send + 'static) -> anyhow::Result<()> {
    let mut poll = Poll::new()?;
    let stdout = std::io::stdout().as_raw_fd();
    let watched = poll
        .registry()
        .register(&mut SourceFd(&stdout), Token(0), Interest::READABLE);
    if watched.is_err() {
        return Ok(());
    }
    in_background("reader", move || {
        let mut events = Events::with_capacity(1);
        loop {
            let polled = poll.poll(&mut events, None);
            // A terminal also becomes readable on input, so react only to errors and hangups.
            let is_closed = |event: &Event| event.is_error() || event.is_write_closed();
            if events.iter().any(is_closed) {
                return act();
            }
            if polled.is_err_and(|error| error.kind() != std::io::ErrorKind::Interrupted) {
                return;
            }
        }
    })
}

/// Returns a flag that the first interrupt sets, after calling `say`. A second interrupt exits immediately with code
/// 130, in case the work does not check the flag in time. That is safe because files are written under a temporary name
/// and then renamed.
pub fn stop_flag(say: impl FnOnce() + Send + 'static) -> anyhow::Result<Arc<AtomicBool>> {
    let receiver = interrupts()?;
    let flag = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&flag);
    in_background("interrupts", move || {
        if receiver.recv().is_ok() {
            say();
            shared.store(true, Ordering::Relaxed);
        }
        if receiver.recv().is_ok() {
            uninterruptible(|| end(INTERRUPTED));
        }
    })?;
    Ok(flag)
}

/// Makes the first interrupt call `say` and exit with code 130, for a command whose work goes on elsewhere.
pub fn exit_at_interrupt(say: impl FnOnce() + Send + 'static) -> anyhow::Result<()> {
    let say_and_exit = || {
        say();
        uninterruptible(|| end(INTERRUPTED));
    };
    stop_flag(say_and_exit).map(drop)
}

/// Runs `act` without letting a second Ctrl-C interrupt it, for example to rename files that belong together. `act`
/// should be brief.
pub fn uninterruptible<T>(act: impl FnOnce() -> T) -> T {
    let _held = CRITICAL_SECTION
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    act()
}

#[expect(
    clippy::exit,
    clippy::disallowed_methods,
    reason = "the main thread is busy with the work being interrupted"
)]
fn end(code: i32) {
    std::process::exit(code)
}
