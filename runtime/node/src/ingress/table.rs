//! The route table, which is the only way to add a route. Each route takes its method, path and guard from
//! its endpoint in `shardloom-api`.

use std::future::ready;
use std::sync::{Arc, LazyLock};

use axum::handler::Handler;
use axum::http::{StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::routing::{MethodFilter, MethodRouter, any, on};
use axum::{Json, Router};
use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardloom::problem::Problem;
use shardloom_api::openapi::{self, OPENAPI};
use shardloom_api::{Endpoint, Operation, Verb};

use super::admin_request::AdminRequest;
use super::auth::{RouteGuard, authorize};
use crate::server::NodeServer;

/// A set of routes, each behind its authorization guard.
pub struct RouteTable {
    server: Arc<NodeServer>,
    router: Router<Arc<NodeServer>>,
    operations: Vec<Operation>,
}

impl RouteTable {
    pub fn new(server: Arc<NodeServer>) -> RouteTable {
        RouteTable { server, router: Router::new(), operations: Vec::new() }
    }

    /// Adds an endpoint whose response is a single JSON value.
    pub fn json<Q, B, R, H, F>(self, endpoint: &'static Endpoint<Q, B, R>, handler: H) -> RouteTable
    where
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        B: DeserializeOwned + JsonSchema + Send + 'static,
        R: Serialize + JsonSchema + Send + 'static,
        H: Fn(Arc<NodeServer>, AdminRequest<Q, B>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<R, Problem>> + Send + 'static,
    {
        let status = StatusCode::from_u16(endpoint.status).unwrap_or_default();
        let route_handler = move |server: axum::extract::State<Arc<NodeServer>>,
                                  request: axum::extract::Request| {
            let handler = handler.clone();
            async move {
                let admin_request = AdminRequest::parse(endpoint, request).await?;
                Ok::<_, Problem>((status, Json(handler(server.0, admin_request).await?)))
            }
        };
        self.serve(endpoint, route_handler)
    }

    /// Adds an endpoint whose handler works with the raw request and response.
    pub fn serve<Q, B, R, H, T>(self, endpoint: &Endpoint<Q, B, R>, handler: H) -> RouteTable
    where
        Q: JsonSchema + 'static,
        B: JsonSchema + 'static,
        R: JsonSchema + 'static,
        H: Handler<T, Arc<NodeServer>>,
        T: 'static,
    {
        self.serve_under(endpoint.path, endpoint, handler)
    }

    /// Like `serve`, for a handler that parses the path itself. `pattern` is the path pattern for the router.
    pub fn serve_under<Q, B, R, H, T>(
        mut self,
        pattern: &'static str,
        endpoint: &Endpoint<Q, B, R>,
        handler: H,
    ) -> RouteTable
    where
        Q: JsonSchema + 'static,
        B: JsonSchema + 'static,
        R: JsonSchema + 'static,
        H: Handler<T, Arc<NodeServer>>,
        T: 'static,
    {
        let route: MethodRouter<Arc<NodeServer>> = match method_filter(endpoint.verb) {
            Some(filter) => on(filter, handler),
            None => any(handler),
        };
        let route = match endpoint.role {
            None => route,
            Some(role) => {
                let (path, scope) = (endpoint.path, endpoint.scope);
                let guard = RouteGuard { server: Arc::clone(&self.server), role, path, about: scope };
                route.route_layer(from_fn_with_state(guard, authorize))
            }
        };
        self.operations.push(endpoint.operation());
        RouteTable { router: self.router.route(pattern, route), ..self }
    }

    /// Adds the OpenAPI description of all endpoints, including itself. Must be called last.
    pub fn with_openapi(self) -> RouteTable {
        let operations: Vec<Operation> =
            self.operations.iter().copied().chain([OPENAPI.operation()]).collect();
        // Built on first use and retained as text, because its tree takes several megabytes.
        let description = Arc::new(LazyLock::new(move || {
            Bytes::from(openapi::description(&operations, env!("CARGO_PKG_VERSION")).to_string())
        }));
        let serve = move || ready(([(header::CONTENT_TYPE, "application/json")], Bytes::clone(&description)));
        self.serve(&OPENAPI, serve)
    }

    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    pub fn into_router(self) -> (Router<Arc<NodeServer>>, Arc<NodeServer>) {
        (self.router, self.server)
    }
}

/// Returns the router's filter for a method, or `None` for any method.
fn method_filter(verb: Verb) -> Option<MethodFilter> {
    match verb {
        Verb::Get => Some(MethodFilter::GET),
        Verb::Post => Some(MethodFilter::POST),
        Verb::Put => Some(MethodFilter::PUT),
        Verb::Delete => Some(MethodFilter::DELETE),
        Verb::Any => None,
    }
}
