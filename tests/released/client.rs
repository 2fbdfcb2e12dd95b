//! The released Rust client, by its released paths. These tests fail by no longer compiling.

use std::error::Error;
use std::io::BufRead;

use riftmesh::answers::{self, Envelope};
use riftmesh::client::{ApiClient, AskError, CallFailure};
use riftmesh::history;
use riftmesh::orders::{self, Order, OrderAnswer, OrderId, OrderMark, OrderRequest};
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::terms::JobRequest;
use serde_json::Value;

type Answered<T> = Result<Envelope<T>, AskError>;

/// Compiles if `item` has the type `T`.
fn has_type<T>(_item: T) {}

/// Compiles if each struct has these public fields.
macro_rules! fields {
    ($($name:ty: $($field:ident)+;)+) => {
        $($(has_type::<fn(&$name)>(|value| has_type(&value.$field));)+)+
    };
}

/// Compiles if each enum has these variants.
macro_rules! variants {
    ($($module:ident::$name:ident: $($variant:ident)+;)+) => {
        $($(has_type(|value| matches!(value, $module::$name::$variant { .. }));)+)+
    };
}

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

#[test]
fn structs_keep_their_public_fields() {
    fields! {
        answers::Envelope<()>: node name mode applied_index term leader_contact_ms answer;
        answers::StatusAnswer: health problems cluster leader quorum members members_up sessions slots jobs progress;
        answers::JobCounts: waiting ready running done dead;
        answers::LeaderAnswer: node name address term quorum_ack_ms confirmed;
        answers::QuorumAnswer: confirmed voters needed failure_tolerance;
        answers::VoterAnswer: node name address leader up lag contact_ms;
        answers::ModelAnswer: configuration entry rating_milli_elo champion;
        answers::ProgressAnswer: configuration phase games rows now_ms running champion verdicts last_match losses;
        answers::ModelEnteredAnswer: model configuration is_new;
        answers::RunningAnswer: job kind node done total;
        answers::ChampionAnswer: number model rating_milli_elo standard_error_milli_elo holders;
        answers::VerdictAnswer: number model promoted reason;
        answers::MatchRequest: configuration candidate opponent games key;
        answers::NodeReport: devices load;
        answers::DeviceReport: index model driver memory_mib memory_used_mib busy_percent;
        answers::LoadReport: cores cpu_percent memory_mib memory_used_mib;
        answers::ReportAnswer: age_ms report;
        answers::MemberAnswer: node name role address advertised relay http state generation version rtt_us draining
            drained_in_ms labels zone protocols report told_ms since_ms session slots jobs;
        answers::ProtocolRange: oldest newest;
        answers::PingRequest: node timeout_ms;
        answers::PingAnswer: node address rtt_us lost traffic;
        answers::TimingAnswer: pause_tolerance_ms closed_port_ms silent_down_ms silent_jobs_ms unheard_jobs_ms;
        answers::RaftAnswer: status names autopilot;
        answers::MemberRequest: order expected;
        answers::MemberChangeAnswer: done said members_index;
        answers::SnapshotAnswer: index;
        answers::CertificateAnswer: cluster role authority trusted key issued renews expires expires_in_ms
            authority_expires holds_authority refused;
        answers::CertificatesAnswer: certificates revoked;
        answers::AuthorityAnswer: trusted rotation;
        answers::RotationAnswer: next phase begun done awaited;
        history::HistoryQuery: kind state configuration job from limit;
        history::HistoryAnswer: jobs archived next broken;
        orders::OrderRequest: client order;
        orders::OrderMark: after;
        orders::OrderAnswer: said reply;
        orders::Levels: at known;
    }
}

#[test]
fn enums_keep_their_variants() {
    variants! {
        answers::Query: Status Leader Quorum Members Jobs Job Models Model Progress Queue Locks Settings
            SettingChanges Lineage Raft Tokens Certificates Authority History OrderMark;
        answers::ReadMode: Linearizable Stale Bounded Gossip;
        answers::Health: Healthy Degraded NoQuorum;
        answers::MeshLine: Seen Gap;
        answers::MeshHappening: Joined Returned Suspected Recovered Died Left Moved Forgotten;
        answers::EventLine: Applied Gap;
        answers::ReadConsistency: Newest Linearizable Bounded Stale;
        history::HistoryPlace: After Batch Within;
        orders::Order: CancelJob RetryJob TakeJobBack JudgeModel RejectModel RollBackModel WriteSetting Lock
            RaiseLevel SetTenant CreateToken RevokeToken RevokeCertificate DrainNode UndrainNode ForgetNode
            ForceRotation AbortRotation SubmitJobs;
    }
}
