//! Builds the OpenAPI description from the route table.

mod prose;
mod variants;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use axum::http::header;
use bytes::Bytes;
use riftmesh_api::tasks::Checksum;
use riftmesh_base::{BlobHash, ConfigurationName, JobId};
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::error::ErrorBody;
use super::route::{Access, BodySpec, EVENT_STREAM, JSON, Route, RouteMaker, RouteSpec};

/// The tags that group operations, each with the words that its paths start with. Any other word is its own tag.
const TAGS: [(&str, &str); 7] = [
    ("jobs", "history queue matches"),
    (
        "cluster",
        "status leader quorum members locks settings orders raft mesh",
    ),
    ("learning", "progress models data ratings curves"),
    (
        "access",
        "whoami keys tokens certificate certificates authority",
    ),
    (
        "monitoring",
        "metrics nodes events webhook internal health healthz readyz openapi.json",
    ),
    ("moves", "move predict board players"),
    ("pages", "index play assets"),
];

/// Adds `/v1/openapi.json`, which describes `routes` and itself. `names` are the configurations that the server knows.
pub fn described(
    title: &'static str,
    names: Vec<ConfigurationName>,
    mut routes: Vec<Route>,
) -> Vec<Route> {
    debug_assert!(routes.iter().all(|route| !route.spec.summary.is_empty()));
    let mut specs = Vec::from_iter(routes.iter().map(|route| route.spec.clone()));
    specs.push(description_route(Value::default).spec);
    routes.push(description_route(move || document(title, &names, &specs)));
    routes
}

/// The route calls `describe` for its first request.
fn description_route(describe: impl FnOnce() -> Value + Send + 'static) -> Route {
    let text = Arc::new(LazyLock::new(|| Bytes::from(describe().to_string())));
    let handler = move || async move { ([(header::CONTENT_TYPE, JSON)], Bytes::clone(&text)) };
    RouteMaker(())
        .get("/v1/openapi.json", Access::Public, handler)
        .summary("Describes the API in OpenAPI 3.1.")
        .answers::<Map<String, Value>>()
}

fn document(title: &str, names: &[ConfigurationName], specs: &[RouteSpec]) -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    // Client generators reject the schema `true`, so it is written as `{}`.
    let mut objects = ReplaceBoolSchemas::default();
    objects.skip_additional_properties = true;
    let mut generator = settings
        .with_transform(objects)
        .with_transform(RecursiveTransform(drop_unusable_default))
        .into_generator();
    let mut paths = json!({});
    for spec in specs {
        let method = spec.method.as_str().to_lowercase();
        paths[spec.path.replace("{*", "{")][method] = operation(spec, &mut generator);
    }
    let error = error_response(&generator.subschema_for::<ErrorBody>().to_value());
    let key = "A key from `riftmesh key create` that allows the operation's `x-scope`. Loopback needs none.";
    let tags: BTreeSet<_> = specs.iter().map(tag).collect();
    let tags: Vec<_> = tags.iter().map(|name| json!({"name": name})).collect();
    let mut schemas = generator.take_definitions(true);
    // The type's own crate does not know which configurations there are.
    if let Some(schema) = schemas.get_mut("ConfigurationName") {
        *schema = json!({"description": "A board and a number of players.", "type": "string", "enum": names});
    }
    variants::name_variants(&mut schemas);
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {"title": title, "version": env!("CARGO_PKG_VERSION")},
        "servers": [{"url": "/"}],
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": {"Error": error},
            "securitySchemes": {"key": {"type": "http", "scheme": "bearer", "description": key}},
        },
    });
    prose::rewrite_descriptions(&mut document);
    document
}

/// Client generators reject an object as a default, and `null` says no more than that the field is optional.
fn drop_unusable_default(schema: &mut Schema) {
    if matches!(schema.get("default"), Some(Value::Null | Value::Object(_))) {
        schema.remove("default");
    }
}

fn tag(spec: &RouteSpec) -> &'static str {
    let mut parts = spec.path.trim_prefix("/v1").split('/');
    let word = parts.find(|part| !part.is_empty()).unwrap_or("index");
    let is_among = |words: &str| words.split(' ').any(|listed| listed == word);
    let listed = TAGS.iter().find(|(_, words)| is_among(words));
    listed.map_or(word, |(tag, _)| tag)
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
        "tags": [tag(spec)],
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
    let path = match spec.path.trim_prefix("/v1") {
        "/" => "index".to_owned(),
        path => path.replace('{', "by/"),
    };
    let words = path.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words = Vec::from_iter(words.filter(|word| !word.is_empty())).join("_");
    format!("{}_{words}", spec.method.as_str().to_lowercase())
}

/// A parameter's name means the same in every route.
fn path_schema(name: &str, generator: &mut SchemaGenerator) -> Value {
    let text = |about: &str, example: &str| json!({"type": "string", "description": about, "examples": [example]});
    match name {
        "id" => generator.subschema_for::<JobId>().to_value(),
        "hash" => generator.subschema_for::<BlobHash>().to_value(),
        "sha256" => generator.subschema_for::<Checksum>().to_value(),
        "configuration" => generator.subschema_for::<ConfigurationName>().to_value(),
        "model" => text(
            "A number, the start of a hash, `champion` or `latest`, with `:CONFIGURATION` if several fit.",
            "champion",
        ),
        "node" => text("A node's name or id.", "gpu-1"),
        _ => json!({"type": "string"}),
    }
}

fn parameters(spec: &RouteSpec, generator: &mut SchemaGenerator) -> Vec<Value> {
    let text = json!({"type": "string"});
    let in_path = spec.path.split('/').filter(|part| part.starts_with('{'));
    let mut parameters: Vec<_> = in_path
        .map(|part| part.trim_matches(['{', '*', '}']))
        .map(|name| json!({"name": name, "in": "path", "required": true, "schema": path_schema(name, generator)}))
        .collect();
    for fields in spec.query.iter().map(|schema| schema(generator).to_value()) {
        for (name, schema) in fields["properties"].as_object().into_iter().flatten() {
            let required = fields["required"].as_array();
            let required = required.is_some_and(|names| names.contains(&json!(name)));
            let mut parameter = json!({"name": name, "in": "query", "required": required, "schema": without_null(schema)});
            if let Some(description) = schema.get("description") {
                parameter["description"] = description.clone();
            }
            parameters.push(parameter);
        }
    }
    if spec.answers.iter().any(|(kind, _)| *kind == EVENT_STREAM) {
        parameters.push(json!({"name": "Last-Event-ID", "in": "header", "schema": text}));
    }
    parameters
}

/// A query string cannot say `null`: an optional parameter is left out instead.
fn without_null(schema: &Value) -> Value {
    if schema["anyOf"][1]["type"] == "null" {
        return schema["anyOf"][0].clone();
    }
    let mut plain = schema.clone();
    if schema["type"][1] == "null" {
        plain["type"] = schema["type"][0].clone();
    }
    plain
}

fn content(bodies: &[BodySpec], generator: &mut SchemaGenerator) -> Map<String, Value> {
    let describe = |&(content_type, schema): &BodySpec| {
        let media = match schema.map(|schema| schema(generator)) {
            // Client generators reject the schema `true`, so it is written as `{}`.
            Some(mut schema) if content_type == JSON => json!({"schema": schema.ensure_object()}),
            // OpenAPI 3.1 has no keyword for the items of a stream.
            Some(item) => json!({"schema": {"type": "string"}, "x-item-schema": item}),
            None if content_type.starts_with("text/") => json!({"schema": {"type": "string"}}),
            None => json!({"schema": {"type": "string", "format": "binary"}}),
        };
        (content_type.to_owned(), media)
    };
    bodies.iter().map(describe).collect()
}
