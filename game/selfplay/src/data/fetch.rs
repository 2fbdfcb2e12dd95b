//! A node's calls about the cluster's games: queries and changes.

use riftmesh_api::answers::Query;
use riftmesh_api::client::CallFailure;
use riftmesh_api::data::DataQuery;
use riftmesh_base::ConfigurationName;
use riftmesh_httpd::answer::from_json;
use riftmesh_node::peers::client::NodeClient;
use riftmesh_node::peers::protocol::{Request, Response};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::data::DataVerb;
use serde::de::DeserializeOwned;

pub async fn ask<T: DeserializeOwned>(
    client: &NodeClient,
    query: DataQuery,
) -> Result<T, CallFailure> {
    let request = Request::Query(Query::Data(query));
    let why = match client.ask_patiently(request).await? {
        Response::Answer { json } => match from_json(&json) {
            Ok(envelope) => return Ok(envelope.answer),
            Err(error) => error.to_string(),
        },
        other => format!("unexpected answer {other:?}"),
    };
    Err(CallFailure::Unavailable(why))
}

pub async fn change(
    client: &NodeClient,
    configuration: ConfigurationName,
    verb: DataVerb,
) -> Result<(), CallFailure> {
    let body = Body::Data {
        configuration,
        verb,
    };
    client.commit(body).await
}
