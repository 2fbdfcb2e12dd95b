//! `serve`: answers requests for moves over HTTP.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{Args, value_parser};
use riftmesh_httpd::connections;
use riftmesh_httpd::guard::Guard;
use riftmesh_httpd::keys::ring::KeyRing;
use riftmesh_httpd::metrics::http::HttpMetrics;
use riftmesh_httpd::tls::ServerTls;
use riftmesh_learning::device::{DeviceFault, fault_of};
use riftmesh_learning::{Backend, DeviceChoice};
use riftmesh_node::runtime::logging::LogSettings;
use riftmesh_search::parse_budget;
use riftmesh_selfplay::runner::exec::lower_priority;
use riftmesh_selfplay::serve::champions::ChampionFollower;
use riftmesh_selfplay::serve::http;
use riftmesh_selfplay::serve::pool::{ANSWER_DEADLINE, SearchPool};
use riftmesh_selfplay::serve::ringrift::GameNotices;
use riftmesh_selfplay::serve::state::ServeState;
use rustix::process::{Signal, getpid, kill_process};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::builtin;
use crate::cli::Exit;
use crate::cli::common::access::LOCAL_NODES;
use crate::cli::common::model_files::{fill_with_builtin, load_models};
use crate::cli::common::query::AskArgs;
use crate::interrupt::{in_background, interrupts};
use crate::output::print_line;

/// The model that stands for a cluster's champions.
const CHAMPION: &str = "champion";
/// The time for the last answers to be written before the process ends.
const FLUSH_TIME: Duration = Duration::from_millis(250);
const FAULT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh serve
  riftmesh serve champion --addr 127.0.0.1:7700
  riftmesh serve runs/hex runs/square builtin
  curl 127.0.0.1:8001/v1/move --json '{\"configuration\":\"hex8_2p\",\"level\":5}'
RingRift's game server uses it with AI_SERVICE_URL=http://127.0.0.1:8001")]
pub struct ServeArgs {
    /// Models' folders, one per configuration; for all other configurations `champion`, which follows a cluster,
    /// `builtin` or `heuristic` [default: champion; with the default --addr also builtin]
    #[arg(value_name = "MODEL")]
    models: Vec<PathBuf>,
    /// Address for HTTP, where moves and metrics need no key; port 0 picks a free port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8001")]
    listen: SocketAddr,
    /// Let anyone who can reach --listen play without a key, under any host name
    #[arg(long)]
    open: bool,
    /// Address for HTTPS, where requests need a key
    #[arg(long, value_name = "ADDR", requires_all = ["api_cert", "api_cert_key"])]
    api: Option<SocketAddr>,
    /// Certificate chain for --api, in PEM; reloaded when it changes
    #[arg(long, value_name = "FILE", requires = "api")]
    api_cert: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "api")]
    api_cert_key: Option<PathBuf>,
    /// Keys from `riftmesh key create --file` [default: with `champion`, the cluster's keys]
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Threads that search [default: one per core]
    #[arg(long, value_parser = value_parser!(u16).range(1..=1_024))]
    threads: Option<u16>,
    /// Most requests waiting or running; further ones get status 503
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(1..=100_000))]
    queue: u32,
    /// Most simulations per request; a key may allow fewer
    #[arg(long, value_name = "N", default_value = "4096", value_parser = parse_budget)]
    simulations_max: u32,
    /// Device for networks: auto, cpu, cuda:<number> or wgpu:<number>
    #[arg(long, default_value = "cpu")]
    device: DeviceChoice,
    /// Run at low priority until stdin closes
    #[arg(long, hide = true)]
    node_child: bool,
    #[command(flatten)]
    ask: AskArgs,
}

impl ServeArgs {
    fn follows_cluster(&self) -> bool {
        self.models.is_empty() || self.models.iter().any(|path| path.as_os_str() == CHAMPION)
    }

    /// A server for a named cluster must not be ready before it has that cluster's champions, unless asked to.
    fn uses_builtin(&self) -> bool {
        let names_nothing = self.models.is_empty() && self.ask.addr == [LOCAL_NODES];
        names_nothing || self.models.iter().any(|path| builtin::is_named(path))
    }
}

/// Runs `serve` until it is interrupted or its GPU fails.
pub fn run(args: &ServeArgs) -> anyhow::Result<Exit> {
    LogSettings::from_environment()?.start();
    if args.node_child {
        follow_parent()?;
    }
    let interrupts = interrupts()?;
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let threads = args.threads.map_or(cores, usize::from);
    let http_threads = threads.min(cores).div_ceil(2);
    try_threads(http_threads).with_context(|| too_many(threads))?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(http_threads)
        .enable_all()
        .build()?;
    let state = start(args, threads)?;
    runtime.block_on(listen(args, &state))?;
    let fault = wait_for_end(state.pool.backend, &interrupts);
    let is_drained = drain(&state, &interrupts);
    runtime.shutdown_background();
    if let Some(fault) = fault {
        return Err(fault).context("the server has stopped; check the GPU and start it again");
    }
    Ok(Exit::of(is_drained))
}

/// Waits for an interrupt or a fault. Only a new process can use a GPU after a fault, so the server must end.
fn wait_for_end(backend: Backend, interrupts: &Receiver<()>) -> Option<DeviceFault> {
    while interrupts.recv_timeout(FAULT_CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        if let Backend::Gpu(gpu) = backend
            && let Some(fault) = fault_of(gpu)
        {
            return Some(fault);
        }
    }
    None
}

/// Checks that `count` more threads can run at once. The runtime panics and then hangs if one of its own cannot start.
fn try_threads(count: usize) -> std::io::Result<()> {
    let done = OnceLock::new();
    std::thread::scope(|scope| {
        let start = |_| std::thread::Builder::new().spawn_scoped(scope, || *done.wait());
        let started: std::io::Result<Vec<_>> = (0..count).map(start).collect();
        done.get_or_init(|| ());
        // Only a join waits until a thread has given back its stack.
        for thread in started? {
            thread.join().ok();
        }
        Ok(())
    })
}

fn too_many(threads: usize) -> String {
    format!("cannot start {threads} threads; give fewer --threads")
}

/// Must run before any thread starts, because threads inherit their priority.
fn follow_parent() -> anyhow::Result<()> {
    lower_priority();
    in_background("parent", || {
        // An error, like the end of the input, means that the node is gone.
        std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).ok();
        kill_process(getpid(), Signal::TERM).ok();
    })
}

fn start(args: &ServeArgs, threads: usize) -> anyhow::Result<Arc<ServeState>> {
    let mut paths = args.models.clone();
    paths.retain(|path| path.as_os_str() != CHAMPION && !builtin::is_named(path));
    let models = load_models(&paths)?;
    let backend = crate::cli::common::devices::tested(args.device)?;
    let pool =
        SearchPool::start(threads, args.queue, backend).with_context(|| too_many(threads))?;
    let state = Arc::new(ServeState {
        models: watch::Sender::new(None),
        pool,
        simulations_max: args.simulations_max,
        is_stopping: false.into(),
        is_stale: false.into(),
        calls: 0.into(),
        notices: GameNotices::default(),
    });
    let mut first = models.clone();
    if args.uses_builtin() {
        fill_with_builtin(&mut first)?;
    }
    if args.uses_builtin() || !args.follows_cluster() {
        state.models.send_replace(Some(Arc::new(first)));
    }
    if args.follows_cluster() {
        ChampionFollower::new(args.ask.client(), models, Arc::clone(&state)).start()?;
    }
    Ok(state)
}

async fn listen(args: &ServeArgs, state: &Arc<ServeState>) -> anyhow::Result<()> {
    ensure!(
        args.open || args.listen.ip().is_loopback(),
        "--listen {} would let anyone play without a key: add --open to allow that, or use --api",
        args.listen
    );
    let (guard, metrics) = (Guard::new(keys(args)?), HttpMetrics::default());
    let mut api_url = None;
    if let (Some(address), Some(certificate), Some(key)) =
        (args.api, &args.api_cert, &args.api_cert_key)
    {
        let tls = ServerTls::from_files(certificate, key)?;
        let listener = bind(address, "--api").await?;
        metrics.watch_certificate(&tls);
        api_url = Some(format!("https://{}", listener.local_addr()?));
        let (router, limit) = (http::router(state, &metrics, &guard), connections::limit());
        tokio::spawn(connections::serve_tls(listener, router, limit, tls));
    }
    let listener = bind(args.listen, "--listen").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let router = http::router(state, &metrics, &guard.for_this_machine(None, args.open));
    tokio::spawn(riftmesh_httpd::listener::serve(listener, router));
    announce(args, state, &url, api_url);
    Ok(())
}

fn keys(args: &ServeArgs) -> anyhow::Result<KeyRing> {
    match &args.keys {
        Some(file) => KeyRing::of_file(file),
        // A node checks keys before it forwards a request.
        None if args.follows_cluster() && !args.node_child => {
            Ok(KeyRing::of_cluster(args.ask.client()))
        }
        None => {
            ensure!(
                args.api.is_none(),
                "--api needs keys: make one with `riftmesh key create --file FILE` and add --keys FILE"
            );
            Ok(KeyRing::empty())
        }
    }
}

async fn bind(address: SocketAddr, option: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| {
        format!("cannot listen at {address}; stop what uses it or give another {option}")
    })
}

fn announce(args: &ServeArgs, state: &ServeState, url: &str, api_url: Option<String>) {
    let models = state.ready_models().unwrap_or_default();
    if args.ask.json {
        let players: Vec<_> = models.labels().collect();
        let facts = serde_json::json!({ "url": url, "api_url": api_url, "players": players });
        return print_line(&facts.to_string());
    }
    print_line(&format!("serving at {url}; play at {url}/play"));
    if let Some(url) = api_url {
        print_line(&format!("serving with keys at {url}"));
    }
    for model in models.labels() {
        if let Some(hash) = model.hash {
            let (configuration, name) = (&model.configuration, &model.name);
            print_line(&format!("  {configuration:<14}{name} ({})", hash.short()));
        }
    }
    if models.labels().any(|model| model.hash.is_none()) {
        print_line("  the heuristic plays where there is no network");
    }
}

/// Refuses new requests and waits for the accepted ones. Returns false if a second interrupt cuts that short.
fn drain(state: &ServeState, interrupts: &Receiver<()>) -> bool {
    state.is_stopping.store(true, Ordering::Relaxed);
    let start = Instant::now();
    while start.elapsed() < ANSWER_DEADLINE {
        let is_idle = state.calls.load(Ordering::Relaxed) == 0;
        if interrupts.recv_timeout(FLUSH_TIME).is_ok() {
            return is_idle;
        }
        if is_idle {
            return true;
        }
    }
    false
}
