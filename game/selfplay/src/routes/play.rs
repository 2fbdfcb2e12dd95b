//! The routes for moves and predictions. A search must not compete with consensus, so a node forwards them to a
//! `riftmesh serve` child process, which it starts on demand at low priority.

use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::handler::Handler;
use axum::http::request::Parts;
use axum::http::{Method, Request, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use riftmesh_api::keys::WhoAmI;
use riftmesh_api::owner_key::{HOME_VARIABLES, local_address};
use riftmesh_api::play::{
    AnalysisAnswer, AnalysisRequest, PlayersAnswer, PredictAnswer, PredictRequest,
};
use riftmesh_base::Scope;
use riftmesh_httpd::error::ApiError;
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_play::board::{BoardRequest, BoardView, describe};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep, timeout};

/// The header with which a node passes on a key's limit on simulations. It can only lower a limit.
pub const SIMULATIONS_HEADER: &str = "riftmesh-simulations-max";
/// The body limit of `/v1/move`, several times the text of the longest game.
pub const MOVE_BYTES_MAX: usize = 256 << 10;
/// The body limit of `/v1/predict`, enough for 1,024 crowded positions of the largest board.
pub const PREDICT_BYTES_MAX: usize = 3 << 20;
/// The most requests forwarded at once. Each occupies a blocking thread.
const FORWARDED_MAX: usize = 64;
const ANSWER_BYTES_MAX: u64 = 64 << 20;
const START_DEADLINE: Duration = Duration::from_secs(20);
/// Longer than the child's own deadline, whose error is more precise.
const ANSWER_DEADLINE: Duration = Duration::from_secs(30);
/// The time without requests after which the child is stopped to free its memory.
const IDLE_MAX: Duration = Duration::from_secs(600);

const BOARD_BYTES_MAX: usize = 256 << 10;
/// The most requests for a board that look ahead at once. They run in the node's own process, beside consensus.
const BOARD_SEARCHES_MAX: usize = 2;
const BOARD_WAIT_MAX: Duration = Duration::from_secs(5);

/// Returns the routes that nodes and `riftmesh serve` share, with the given handlers.
pub fn routes_with<A: 'static, B: 'static, C: 'static, S: Clone + Send + Sync + 'static>(
    choose_move: impl Handler<A, S>,
    predict: impl Handler<B, S>,
    players: impl Handler<C, S>,
    state: S,
) -> Vec<Route> {
    let api = RouteMaker(state);
    vec![
        api.post("/v1/move", Scope::Play, choose_move)
            .summary("Chooses a move.")
            .body::<AnalysisRequest>()
            .body_limit(MOVE_BYTES_MAX)
            .answers::<AnalysisAnswer>(),
        api.post("/v1/predict", Scope::Play, predict)
            .summary("Evaluates positions without a search.")
            .body::<PredictRequest>()
            .body_limit(PREDICT_BYTES_MAX)
            .answers::<PredictAnswer>(),
        api.get("/v1/players", Scope::Play, players)
            .summary("Lists the model that plays each configuration.")
            .answers::<PlayersAnswer>(),
    ]
}

/// Returns a node's routes. The child asks for champions at `node`, the address of the node's HTTP listener.
pub fn routes(node: SocketAddr) -> Vec<Route> {
    // The child closes idle connections, and a request sent at that moment would be lost.
    let config = ureq::Agent::config_builder()
        .max_idle_age(Duration::from_secs(1))
        .http_status_as_error(false)
        .proxy(None)
        .timeout_global(Some(ANSWER_DEADLINE));
    let forwarder = Forwarder {
        node: local_address(node),
        agent: config.build().into(),
        permits: Arc::new(Semaphore::new(FORWARDED_MAX)),
        child: Mutex::new(None),
    };
    routes_with(forward, forward, forward, Arc::new(forwarder))
}

struct Forwarder {
    node: SocketAddr,
    agent: ureq::Agent,
    permits: Arc<Semaphore>,
    child: Mutex<Option<ServeChild>>,
}

/// A running child. Dropping it kills the process, and so does the end of its stdin when the node dies.
struct ServeChild {
    process: Child,
    url: String,
    last_used: Instant,
}

/// The child's first line of output.
#[derive(Deserialize)]
struct Listening {
    url: String,
}

async fn forward(
    State(forwarder): State<Arc<Forwarder>>,
    request: Parts,
    body: Bytes,
) -> Result<Response, ApiError> {
    let Ok(permit) = Arc::clone(&forwarder.permits).try_acquire_owned() else {
        let why = format!(
            "this node is working on {FORWARDED_MAX} moves; try again, or run `riftmesh serve`"
        );
        return Err(try_later("busy", why));
    };
    let answer = async {
        let url = forwarder.child_url().await?;
        let agent = forwarder.agent.clone();
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            call(&agent, &url, &request, &body)
        })
        .await?
    };
    answer.await.map_err(|error| {
        let why = format!("this node's `riftmesh serve` failed: {error:#}");
        try_later("unavailable", why)
    })
}

pub fn try_later(code: &'static str, message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, message)
        .retry_after(Duration::from_secs(1))
}

fn call(agent: &ureq::Agent, url: &str, request: &Parts, body: &[u8]) -> anyhow::Result<Response> {
    let mut onward = Request::builder()
        .method(&request.method)
        .uri(format!("{url}{}", request.uri.path()));
    for name in [header::CONTENT_TYPE, header::ACCEPT] {
        if let Some(value) = request.headers.get(&name) {
            onward = onward.header(name, value);
        }
    }
    let caller = request.extensions.get::<WhoAmI>();
    if let Some(limit) = caller.and_then(|caller| caller.simulations) {
        onward = onward.header(SIMULATIONS_HEADER, limit);
    }
    let mut answer = match request.method {
        Method::POST => agent.run(onward.body(body)?)?,
        _ => agent.run(onward.body(())?)?,
    };
    let mut response = Response::builder().status(answer.status());
    for name in [header::CONTENT_TYPE, header::RETRY_AFTER] {
        if let Some(value) = answer.headers().get(&name) {
            response = response.header(name, value);
        }
    }
    let body = answer.body_mut().with_config().limit(ANSWER_BYTES_MAX);
    Ok(response.body(Body::from(body.read_to_vec()?))?)
}

impl Forwarder {
    /// Returns the child's URL, after starting a child if none is running.
    async fn child_url(self: &Arc<Self>) -> anyhow::Result<String> {
        let url = async {
            let mut slot = self.child.lock().await;
            if let Some(child) = slot.as_mut()
                && child.process.try_wait()?.is_none()
            {
                child.last_used = Instant::now();
                return Ok(child.url.clone());
            }
            let child = ServeChild::start(self.node).await?;
            let url = child.url.clone();
            if slot.replace(child).is_none() {
                tokio::spawn(stop_when_idle(Arc::downgrade(self)));
            }
            Ok(url)
        };
        let url = timeout(START_DEADLINE, url).await;
        url.context("it did not start in time")?
    }
}

async fn stop_when_idle(forwarder: Weak<Forwarder>) {
    loop {
        sleep(IDLE_MAX / 10).await;
        let Some(forwarder) = forwarder.upgrade() else {
            return;
        };
        let mut slot = forwarder.child.lock().await;
        let idle = slot.take_if(|child| child.last_used.elapsed() >= IDLE_MAX);
        if idle.is_some() {
            return;
        }
    }
}

impl ServeChild {
    async fn start(node: SocketAddr) -> anyhow::Result<Self> {
        // The node's environment may hold a join token or a key, which the child must not use.
        // It finds the owner's key by itself.
        let variables = std::env::vars_os().filter(|(name, _)| {
            let name = name.to_string_lossy();
            name.starts_with("RIFTMESH_LOG") || HOME_VARIABLES.contains(&&*name)
        });
        let mut process = Command::new(riftmesh_node::runtime::executable::running())
            .arg0("riftmesh")
            .args(["serve", "champion", "--node-child", "--json", "--threads=1"])
            .args(["--listen=127.0.0.1:0", "--addr", &node.to_string()])
            .env_clear()
            .envs(variables)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdout = process.stdout.as_mut().context("it has no output")?;
        let line = BufReader::new(stdout).lines().next_line().await?;
        let Listening { url } =
            serde_json::from_str(&line.context("it exited; the node's log has the reason")?)?;
        Ok(Self {
            process,
            url,
            last_used: Instant::now(),
        })
    }
}

/// Returns the route from which the page at `/play` draws a game. It keeps no state.
pub(super) fn board_route() -> Route {
    RouteMaker(Arc::new(Semaphore::new(BOARD_SEARCHES_MAX)))
        .post("/v1/board", Scope::Play, board)
        .summary("Describes a game's position and legal choices.")
        .body::<BoardRequest>()
        .body_limit(BOARD_BYTES_MAX)
        .answers::<BoardView>()
}

async fn board(
    State(searches): State<Arc<Semaphore>>,
    Json(request): Json<BoardRequest>,
) -> Result<Json<BoardView>, ApiError> {
    let permit = match request.needs_search() {
        true => Some(
            timeout(BOARD_WAIT_MAX, searches.acquire_owned())
                .await
                .map_err(|_| try_later("busy", "this server is looking at other positions"))?,
        ),
        false => None,
    };
    let described = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        describe(&request)
    });
    let described = described.await;
    let status = StatusCode::INTERNAL_SERVER_ERROR;
    let described = described.map_err(|why| ApiError::new(status, "internal", why.to_string()))?;
    described.map(Json).map_err(|reason| {
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid-position", reason)
    })
}
