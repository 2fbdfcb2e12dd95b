//! Builds the OpenAPI description from the route table.

use std::sync::{Arc, LazyLock};

use axum::http::header;
use bytes::Bytes;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::error::ErrorBody;
use super::route::{Access, BodySpec, EVENT_STREAM, JSON, Route, RouteSpec};

/// Adds `/v1/openapi.json`, which describes `routes` and itself.
pub fn described(title: &'static str, mut routes: Vec<Route>) -> Vec<Route> {
    let specs = routes.iter().map(|route| route.spec.clone());
    let specs = specs
        .chain([description_route(title, Vec::new()).spec])
        .collect();
    routes.push(description_route(title, specs));
    routes
}

fn description_route(title: &'static str, specs: Vec<RouteSpec>) -> Route {
    let text = Arc::new(LazyLock::new(move || {
        Bytes::from(document(title, &specs).to_string())
    }));
    let handler = move || async move { ([(header::CONTENT_TYPE, JSON)], Bytes::clone(&text)) };
    Route::get(
        "/v1/openapi.json",
        Access::Public,
        "Describes the API in OpenAPI 3.1.",
        handler,
        (),
    )
    .answers::<Map<String, Value>>()
}

fn document(title: &str, specs: &[RouteSpec]) -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    let mut paths = json!({});
    for spec in specs {
        let method = spec.method.as_str().to_lowercase();
        paths[spec.path.replace("{*", "{")][method] = operation(spec, &mut generator);
    }
    let error = error_response(&generator.subschema_for::<ErrorBody>().to_value());
    let key = "A key from `riftmesh key create` that allows the operation's `x-scope`. Loopback needs none.";
    json!({
        "openapi": "3.1.0",
        "info": {"title": title, "version": env!("CARGO_PKG_VERSION")},
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {
            "schemas": generator.take_definitions(true),
            "responses": {"Error": error},
            "securitySchemes": {"key": {"type": "http", "scheme": "bearer", "description": key}},
        },
    })
}

fn error_response(schema: &Value) -> Value {
    json!({
        "description": "An error. It may be plain text unless the request accepts `application/json`.",
        "headers": {"Retry-After": {"description": "The seconds to wait.", "schema": {"type": "integer"}}},
        "content": {JSON: {"schema": schema}, "text/plain": {"schema": {"type": "string"}}},
    })
}

fn operation(spec: &RouteSpec, generator: &mut SchemaGenerator) -> Value {
    let (scope, security) = match spec.access {
        Access::Public => ("public".to_owned(), json!([])),
        Access::Key(scope) => (scope.to_string(), json!([{"key": []}])),
    };
    let mut operation = json!({
        "operationId": operation_id(spec),
        "summary": spec.summary,
        "x-scope": scope,
        "security": security,
        "parameters": parameters(spec, generator),
        "responses": {
            "200": {"description": "Success.", "content": content(&spec.answers, generator)},
            "default": {"$ref": "#/components/responses/Error"},
        },
    });
    if let Some(own) = spec.error {
        // Refusals of keys have the common form on every route.
        let forms = [own(generator), generator.subschema_for::<ErrorBody>()];
        operation["responses"]["default"] = error_response(&json!({"anyOf": forms}));
    }
    if let Some(body) = spec.body {
        operation["requestBody"] =
            json!({"required": true, "content": content(&[body], generator)});
    }
    operation
}

/// Returns the name of the route's method in generated clients, such as `get_jobs_by_id`.
fn operation_id(spec: &RouteSpec) -> String {
    let path = spec.path.strip_prefix("/v1").unwrap_or(spec.path);
    let path = if path == "/" {
        "index".to_owned()
    } else {
        path.replace('{', "by/")
    };
    let words = path.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    format!(
        "{}_{}",
        spec.method.as_str().to_lowercase(),
        words.join("_")
    )
}

fn parameters(spec: &RouteSpec, generator: &mut SchemaGenerator) -> Vec<Value> {
    let text = json!({"type": "string"});
    let in_path = spec.path.split('/').filter(|part| part.starts_with('{'));
    let mut parameters: Vec<_> = in_path
        .map(|part| part.trim_matches(['{', '*', '}']))
        .map(|name| json!({"name": name, "in": "path", "required": true, "schema": text}))
        .collect();
    for fields in spec.query.iter().map(|schema| schema(generator).to_value()) {
        for (name, schema) in fields["properties"].as_object().into_iter().flatten() {
            let required = fields["required"]
                .as_array()
                .is_some_and(|names| names.contains(&json!(name)));
            let mut parameter =
                json!({"name": name, "in": "query", "required": required, "schema": schema});
            if let Some(description) = schema.get("description") {
                parameter["description"] = description.clone();
            }
            parameters.push(parameter);
        }
    }
    if spec
        .answers
        .iter()
        .any(|answer| answer.content_type == EVENT_STREAM)
    {
        parameters.push(json!({"name": "Last-Event-ID", "in": "header", "schema": text}));
    }
    parameters
}

fn content(bodies: &[BodySpec], generator: &mut SchemaGenerator) -> Map<String, Value> {
    let describe = |body: &BodySpec| {
        let media = match body.schema.map(|schema| schema(generator)) {
            // Client generators reject the schema `true`, so it is written as `{}`.
            Some(mut schema) if body.content_type == JSON => {
                json!({"schema": schema.ensure_object().clone()})
            }
            // OpenAPI 3.1 has no keyword for the items of a stream.
            Some(item) => json!({"schema": {"type": "string"}, "x-item-schema": item}),
            None if body.content_type.starts_with("text/") => json!({"schema": {"type": "string"}}),
            None => json!({"schema": {"type": "string", "format": "binary"}}),
        };
        (body.content_type.to_owned(), media)
    };
    bodies.iter().map(describe).collect()
}
