//! The route table. Each route states its scope and types once, for the router, the key check and the OpenAPI
//! description.

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{self, MethodRouter};
use riftmesh_base::Scope;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::error::with_json_errors;
use super::request_log::logged;

pub const EVENT_STREAM: &str = "text/event-stream";
pub const JSON: &str = "application/json";

/// The right that a route needs. The guard lists the few routes that the machine's own listener opens beyond this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The route needs no key, because it tells nothing about the cluster.
    Public,
    /// The route needs a key that allows this scope.
    Key(Scope),
}

impl From<Scope> for Access {
    fn from(scope: Scope) -> Self {
        Self::Key(scope)
    }
}

pub type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// A content type, with the schema of a JSON body or of each item of a stream.
pub type BodySpec = (&'static str, Option<SchemaFn>);

#[derive(Debug, Clone)]
pub struct RouteSpec {
    pub method: Method,
    /// The path, with parameters in braces.
    pub path: &'static str,
    pub access: Access,
    /// One sentence that says what the route does.
    pub summary: &'static str,
    /// The structs whose fields are the query parameters.
    pub query: Vec<SchemaFn>,
    pub body: Option<BodySpec>,
    pub answers: Vec<BodySpec>,
    /// The JSON form of the handler's errors, if it is not the common one.
    pub error: Option<SchemaFn>,
}

#[derive(Clone)]
#[must_use]
pub struct Route {
    pub spec: RouteSpec,
    handler: MethodRouter,
}

impl Route {
    fn new(method: Method, path: &'static str, access: Access, handler: MethodRouter) -> Self {
        let spec = RouteSpec {
            method,
            path,
            access,
            summary: "",
            query: Vec::new(),
            body: None,
            answers: Vec::new(),
            error: None,
        };
        Self { spec, handler }
    }

    pub fn summary(mut self, summary: &'static str) -> Self {
        self.spec.summary = summary;
        self
    }

    pub fn query<Q: JsonSchema>(mut self) -> Self {
        self.spec.query.push(Q::json_schema);
        self
    }

    pub fn body<B: JsonSchema>(mut self) -> Self {
        self.spec.body = Some((JSON, Some(SchemaGenerator::subschema_for::<B>)));
        self
    }

    pub fn body_with(mut self, content_type: &'static str) -> Self {
        self.spec.body = Some((content_type, None));
        self
    }

    /// Replaces the default limit of 2 MiB on the request's body.
    pub fn body_limit(mut self, bytes: usize) -> Self {
        self.handler = self.handler.layer(DefaultBodyLimit::max(bytes));
        self
    }

    pub fn answers<A: JsonSchema>(self) -> Self {
        self.streams::<A>(JSON)
    }

    /// Declares that the handler's errors are an `E`, for a route whose form another program dictates.
    pub fn fails_with<E: JsonSchema>(mut self) -> Self {
        self.spec.error = Some(SchemaGenerator::subschema_for::<E>);
        self
    }

    pub fn streams<A: JsonSchema>(mut self, content_type: &'static str) -> Self {
        let schema: SchemaFn = SchemaGenerator::subschema_for::<A>;
        self.spec.answers.push((content_type, Some(schema)));
        self
    }

    pub fn answers_with(mut self, content_type: &'static str) -> Self {
        self.spec.answers.push((content_type, None));
        self
    }
}

/// Makes routes whose handlers share a state. Each still needs its [summary](Route::summary).
pub struct RouteMaker<S>(pub S);

impl<S: Clone + Send + Sync + 'static> RouteMaker<S> {
    pub fn get<T: 'static>(
        &self,
        path: &'static str,
        access: impl Into<Access>,
        handler: impl Handler<T, S>,
    ) -> Route {
        let handler = routing::get(handler).with_state(self.0.clone());
        Route::new(Method::GET, path, access.into(), handler)
    }

    pub fn post<T: 'static>(
        &self,
        path: &'static str,
        access: impl Into<Access>,
        handler: impl Handler<T, S>,
    ) -> Route {
        let handler = routing::post(handler).with_state(self.0.clone());
        Route::new(Method::POST, path, access.into(), handler)
    }
}

/// Mounts the routes, with traces and JSON errors. `guard` wraps each handler in the checks that the listener needs.
pub fn router(
    routes: Vec<Route>,
    guard: impl Fn(&RouteSpec, MethodRouter) -> MethodRouter,
) -> Router {
    let mut router = Router::new();
    for Route { spec, handler } in routes {
        router = router.route(spec.path, logged(&spec, guard(&spec, handler)));
    }
    with_json_errors(router)
}
