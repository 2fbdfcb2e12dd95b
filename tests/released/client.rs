//! The Rust client of revision 47a9616, by its paths. These tests fail by no longer compiling.

use std::error::Error;
use std::io::BufRead;

use riftmesh::answers::{self, Envelope};
use riftmesh::client::{ApiClient, AskError, CallFailure, TaskClient};
use riftmesh::history;
use riftmesh::orders::{self, Order, OrderAnswer, OrderId, OrderMark, OrderRequest};
use riftmesh_api::event_history::EventKind;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::terms::JobRequest;
use serde_json::Value;

type Answered<T> = Result<Envelope<T>, AskError>;

/// Compiles if `item` has the type `T`.
fn has_type<T>(_item: T) {}

#[test]
fn client_methods_keep_their_signatures() {
    has_type::<fn(&[String]) -> ApiClient>(ApiClient::new);
    has_type::<fn(&ApiClient, &str) -> Answered<Value>>(ApiClient::get);
    has_type::<fn(&ApiClient, &str, &Value) -> Answered<Value>>(ApiClient::post);
    has_type::<fn(&ApiClient, &str, &[u8]) -> Answered<Value>>(ApiClient::upload);
    has_type::<fn(&ApiClient, &Order) -> OrderId>(ApiClient::new_id);
    has_type::<fn(&ApiClient, OrderId, &Order) -> Answered<OrderAnswer>>(ApiClient::order);
    has_type::<fn(&ApiClient, &str, u64) -> Result<Vec<u8>, AskError>>(ApiClient::download);
    has_type(|client: &ApiClient| -> Result<Box<dyn BufRead>, AskError> {
        Ok(Box::new(client.stream("/v1/events")?))
    });
}

#[test]
fn calls_that_only_users_make_are_kept() {
    has_type((ApiClient::from_env, EventKind::ALL));
    has_type((TaskClient::wait_any, TaskClient::cancel, TaskClient::retry));
}

#[test]
fn a_failed_call_has_the_same_four_outcomes() {
    has_type::<fn(AskError) -> String>(|error| match error {
        CallFailure::Refused(text)
        | CallFailure::Unavailable(text)
        | CallFailure::Unknown(text)
        | CallFailure::Forgotten(text) => text,
    });
    has_type::<fn(Refusal) -> CallFailure>(CallFailure::Refused);
    has_type::<fn(AskError) -> Box<dyn Error + Send + Sync>>(Into::into);
}

#[test]
fn helpers_and_constants_keep_their_paths() {
    has_type::<fn(u64, &Order) -> OrderId>(OrderId::new);
    has_type::<fn(OrderId, OrderMark) -> OrderId>(OrderId::marked);
    has_type::<fn(OrderId, &Order) -> bool>(OrderId::is_of);
    has_type::<fn(OrderId, Order) -> OrderRequest>(OrderRequest::new);
    has_type::<fn(&str) -> Result<OrderId, orders::ParseOrderIdError>>(str::parse);
    has_type::<fn(&str) -> Result<history::HistoryPlace, history::ParsePlaceError>>(str::parse);
    has_type::<fn(&str) -> bool>(answers::is_confirmed);
    has_type(|jobs: &[JobRequest]| -> Result<(), String> { orders::check_jobs(jobs) });
    has_type((answers::DEVICES_MAX, answers::REPORT_EVERY));
    has_type((history::HISTORY_BATCHES, history::HISTORY_JOBS_MAX));
}
