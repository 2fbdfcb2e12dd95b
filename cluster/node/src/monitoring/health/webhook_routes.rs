//! The routes that encrypt the webhook's address, and that send a test message, so that a wrong address, proxy or
//! certificate shows before the first real problem.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use riftmesh_api::answers::{Envelope, ReadMode};
use riftmesh_api::problem::{SealAnswer, SealRequest};
use riftmesh_base::Scope;
use riftmesh_httpd::answer::{Answer, AnswerError, Responder};
use riftmesh_httpd::route::{Route, RouteMaker};
use tokio::sync::Semaphore;

use super::seal;
use super::settings::HealthSettings;
use super::webhook::Webhook;
use crate::monitoring::inspector::Inspector;
use crate::peers::answer::invalid;

struct Sender {
    responder: Responder,
    inspector: Arc<Inspector>,
    turn: Arc<Semaphore>,
}

pub fn routes(responder: Responder, inspector: Arc<Inspector>) -> Vec<Route> {
    let api = RouteMaker(Arc::new(Sender {
        responder,
        inspector,
        turn: Arc::new(Semaphore::new(1)),
    }));
    vec![
        api.post("/v1/webhook/seal", Scope::Admin, seal_address)
            .summary("Encrypts a webhook's address for the setting notify.webhook.")
            .body::<SealRequest>()
            .answers::<Envelope<SealAnswer>>(),
        api.post("/v1/webhook/test", Scope::Admin, send)
            .summary("Sends a test message from this voter to the webhook.")
            .body::<()>()
            .answers::<Envelope<String>>(),
    ]
}

/// Tests the webhook with this node's proxy and authorities.
///
/// It asks for a JSON body, because a web page cannot send one to another origin without asking first.
async fn send(State(sender): State<Arc<Sender>>, Json(()): Json<()>) -> Answer<String> {
    let name = &sender.responder.name;
    let voter = sender.inspector.require_voter("notify the webhook")?;
    let settings = voter.raft.read(|_, state| HealthSettings::of(state));
    let unset = "no webhook is set; `riftmesh config set notify.webhook @FILE` sets one";
    let Some(setting) = &settings.webhook else {
        return Err(AnswerError::NotFound(unset.to_owned()));
    };
    let failed =
        |why: String| AnswerError::Refused(format!("{name} cannot notify the webhook: {why}"));
    let ring = sender.inspector.metrics.keeper.ring.as_ref();
    let webhook = seal::open(ring, &setting.value).map_err(failed)?;
    let turn = Arc::clone(&sender.turn).try_acquire_owned();
    let turn = turn.map_err(|_| failed("another test is still running".to_owned()))?;
    let message = webhook
        .format(settings.format)
        .render_test(&voter.health.cluster(), name);
    // A tokio task of its own keeps the turn if the caller hangs up.
    let delivery = tokio::spawn(async move {
        let _turn = turn;
        webhook.deliver(message).await
    });
    let delivered = delivery.await.map_err(|error| failed(error.to_string()))?;
    delivered.map_err(|failure| failed(failure.reason))?;
    voter.health.memory().webhook_error = None;
    let confirmation = format!("the webhook accepted a test message from {name}");
    Ok(sender.responder.answer(ReadMode::Gossip, confirmation))
}

/// Sealing is apart from the order that stores the result, so that a node of an older build fails instead of storing
/// the address in clear.
async fn seal_address(
    State(sender): State<Arc<Sender>>,
    request: Result<Json<SealRequest>, JsonRejection>,
) -> Answer<SealAnswer> {
    // The parser's own error would quote the body.
    let webhook = request.ok().and_then(|it| Webhook::parse(&it.address));
    let expected =
        "expected one address that begins with https:// or http://, of at most 2048 bytes";
    let webhook = webhook.ok_or_else(|| invalid(expected))?;
    let ring = sender.inspector.metrics.keeper.ring.as_ref();
    let sealed = ring.and_then(|ring| seal::seal(&ring.present(), &webhook));
    let why = "this node has no credential to encrypt the address with; ask a voter";
    let sealed = sealed.ok_or_else(|| invalid(why))?;
    let answer = SealAnswer { sealed };
    Ok(sender.responder.answer(ReadMode::Gossip, answer))
}
