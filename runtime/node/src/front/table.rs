//! The table of routes: the one way to add a route. Its method, path and guard are those of the operation in
//! `shardloom-api`.

use std::sync::Arc;

use axum::handler::Handler;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse;
use axum::routing::{MethodFilter, MethodRouter, any, on};
use axum::{Json, Router};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardloom_api::openapi::{self, OPENAPI};
use shardloom_api::{Endpoint, Operation, Verb};

use super::asked::Asked;
use super::auth::{Post, guarded};
use crate::problem::Problem;
use crate::server::NodeServer;

/// Routes, each with its guard before it.
pub struct Table {
    server: Arc<NodeServer>,
    router: Router<Arc<NodeServer>>,
    operations: Vec<Operation>,
}

impl Table {
    /// An empty one, for one server.
    pub fn new(server: Arc<NodeServer>) -> Table {
        Table { server, router: Router::new(), operations: Vec::new() }
    }

    /// Adds an operation whose reply is one JSON value.
    pub fn answer<Q, B, R, H, F>(self, endpoint: &'static Endpoint<Q, B, R>, handler: H) -> Table
    where
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        B: DeserializeOwned + JsonSchema + Send + 'static,
        R: Serialize + JsonSchema + Send + 'static,
        H: Fn(Arc<NodeServer>, Asked<Q, B>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<R, Problem>> + Send + 'static,
    {
        let status = StatusCode::from_u16(endpoint.status).unwrap_or_default();
        let answer = move |server: axum::extract::State<Arc<NodeServer>>, request: axum::extract::Request| {
            let handler = handler.clone();
            async move {
                let asked = Asked::of(endpoint, request).await?;
                Ok::<_, Problem>((status, Json(handler(server.0, asked).await?)))
            }
        };
        self.serve(endpoint, answer)
    }

    /// Adds an operation whose handler sees to request and response itself.
    pub fn serve<Q, B, R, H, T>(self, endpoint: &Endpoint<Q, B, R>, handler: H) -> Table
    where
        Q: JsonSchema + 'static,
        B: JsonSchema + 'static,
        R: JsonSchema + 'static,
        H: Handler<T, Arc<NodeServer>>,
        T: 'static,
    {
        self.serve_under(endpoint.path, endpoint, handler)
    }

    /// The same for a handler that takes the path apart itself: `place` is what the router goes by.
    pub fn serve_under<Q, B, R, H, T>(
        mut self,
        place: &'static str,
        endpoint: &Endpoint<Q, B, R>,
        handler: H,
    ) -> Table
    where
        Q: JsonSchema + 'static,
        B: JsonSchema + 'static,
        R: JsonSchema + 'static,
        H: Handler<T, Arc<NodeServer>>,
        T: 'static,
    {
        let route: MethodRouter<Arc<NodeServer>> = match filter(endpoint.verb) {
            Some(filter) => on(filter, handler),
            None => any(handler),
        };
        let route = match endpoint.role {
            None => route,
            Some(role) => {
                let (path, about) = (endpoint.path, endpoint.about);
                let post = Post { server: Arc::clone(&self.server), role, path, about };
                route.route_layer(from_fn_with_state(post, guarded))
            }
        };
        self.operations.push(endpoint.operation());
        Table { router: self.router.route(place, route), ..self }
    }

    /// Adds the description of everything that was added, itself included: to be called last.
    pub fn describe(self) -> Table {
        let operations: Vec<Operation> =
            self.operations.iter().copied().chain([OPENAPI.operation()]).collect();
        let description = Arc::new(openapi::description(&operations, env!("CARGO_PKG_VERSION")));
        let serve = move || {
            let description = Arc::clone(&description);
            async move { Json(&*description).into_response() }
        };
        self.serve(&OPENAPI, serve)
    }

    /// All operations.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The router that goes by it.
    pub fn into_router(self) -> (Router<Arc<NodeServer>>, Arc<NodeServer>) {
        (self.router, self.server)
    }
}

/// What the router calls a method; none for whichever.
fn filter(verb: Verb) -> Option<MethodFilter> {
    match verb {
        Verb::Get => Some(MethodFilter::GET),
        Verb::Post => Some(MethodFilter::POST),
        Verb::Put => Some(MethodFilter::PUT),
        Verb::Delete => Some(MethodFilter::DELETE),
        Verb::Any => None,
    }
}
