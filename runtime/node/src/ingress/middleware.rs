//! Middleware that every request on the client address passes before routing: host mapping, conformance
//! checks, origin checks, and the access log if `--access-log` is set.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, Method, header};
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use tower::Service;

use super::auth::PublicPaths;
use super::calls::error_headers::ErrorHeaders;
use super::calls::{self, conformance, gateway, grpc, headers};
use super::connection::RemoteAddr;
use super::cross_origin::{self, CorsRoutes};
use super::hosts;
use super::paths::{CALL_PREFIX, WEB_PREFIX};
use crate::server::NodeServer;

/// The service that handles all client requests. Cheap to clone.
#[derive(Clone)]
pub struct IngressService(Arc<IngressRoutes>);

struct IngressRoutes {
    server: Arc<NodeServer>,
    client_routes: Router,
    admin_routes: Router,
    cors_routes: Option<CorsRoutes>,
    public_paths: PublicPaths,
}

impl IngressService {
    pub(crate) fn new(
        server: Arc<NodeServer>,
        client_routes: Router,
        admin_routes: Router,
        public_paths: PublicPaths,
    ) -> IngressService {
        let cors_routes =
            server.http.get().and_then(|http| CorsRoutes::new(&http.origins, &public_paths, &client_routes));
        IngressService(Arc::new(IngressRoutes {
            server,
            client_routes,
            admin_routes,
            cors_routes,
            public_paths,
        }))
    }
}

impl Service<Request> for IngressService {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let routes = Arc::clone(&self.0);
        if routes.server.http.get().is_some_and(|http| http.access_log) {
            return Box::pin(log_request(request, |request| routes.handle(request)));
        }
        Box::pin(routes.handle(request))
    }
}

impl IngressRoutes {
    async fn handle(self: Arc<Self>, request: Request) -> Result<Response, Infallible> {
        let server = &self.server;
        if hosts::authority_of(&request).is_some_and(|host| server.admin.matches_authority(host)) {
            return self.admin_routes.clone().call(request).await;
        }
        let (trusted_proxies, origins) =
            server.http.get().map(|http| (&http.trusted_proxies[..], &http.origins[..])).unwrap_or_default();
        let view = server.cluster.view();
        // A workload may have its own host.
        let request = hosts::route_by_host(&view, request, trusted_proxies);
        let error_headers = ErrorHeaders::for_request(server, &view, &request);
        let cluster = view.cluster_id;
        drop(view);
        if let Some(response) =
            error_headers.as_ref().and_then(|error_headers| error_headers.preflight(&request))
        {
            return Ok(response);
        }
        let grpc_type = grpc::content_type(request.headers());
        let validation = conformance::check(&request)
            .and_then(|()| cross_origin::check(&request, &self.public_paths, origins))
            .map(|()| headers::reject_other_cluster(request.headers(), cluster));
        let cors_routes = self.cors_routes.as_ref().filter(|cors| cors.applies_to(request.uri().path()));
        let mut response = match (validation, cors_routes) {
            (Err(problem), _) if request.method() == Method::HEAD => {
                with_length(problem.into_response()).map(|_| Body::empty())
            }
            (Err(problem), _) => problem.into_response(),
            (Ok(Some(rejection)), Some(cors)) => Box::pin(cors.expose(request, rejection)).await?,
            (Ok(Some(rejection)), None) => rejection,
            (Ok(None), Some(cors)) => cors.routes.clone().call(request).await?,
            // Fast path: most requests are calls, whose handler parses the path itself, so skip the router.
            (Ok(None), None) if is_call(&request) => {
                with_length(calls::call(State(Arc::clone(server)), request).await)
            }
            (Ok(None), None) if is_web_request(&request) => {
                with_length(Box::pin(gateway::serve(State(Arc::clone(server)), request)).await)
            }
            (Ok(None), None) => self.client_routes.clone().call(request).await?,
        };
        headers::add_cluster_to_error(&mut response, cluster);
        let response = grpc::translate_error(response, grpc_type);
        Ok(match error_headers {
            Some(error_headers) => error_headers.apply(response),
            None => response,
        })
    }
}

fn is_call(request: &Request) -> bool {
    request.method() == Method::POST && request.uri().path().starts_with(CALL_PREFIX)
}

/// Excludes `HEAD`, because the router removes the body of its response.
fn is_web_request(request: &Request) -> bool {
    let rest = request.uri().path().strip_prefix(WEB_PREFIX);
    request.method() != Method::HEAD && rest.is_some_and(|rest| !rest.is_empty())
}

/// Sets `content-length`, as the router would.
fn with_length(mut response: Response) -> Response {
    if let Some(bytes) = response.body().size_hint().exact() {
        response.headers_mut().entry(header::CONTENT_LENGTH).or_insert_with(|| bytes.into());
    }
    response
}

/// Handles a request and logs it once the response head is ready. The query string is omitted because it may
/// contain secrets.
async fn log_request<F>(request: Request, handler: impl FnOnce(Request) -> F) -> Result<Response, Infallible>
where
    F: Future<Output = Result<Response, Infallible>>,
{
    let started = Instant::now();
    let from = request
        .extensions()
        .get::<RemoteAddr>()
        .map(|RemoteAddr(address)| address.ip().to_canonical().to_string());
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let host = hosts::authority_of(&request).map(str::to_owned);
    let forwarded_for = header_text(request.headers(), &HeaderName::from_static("x-forwarded-for"));
    let agent = header_text(request.headers(), &header::USER_AGENT);
    let response = handler(request).await?;
    let (status, took_ms) = (response.status().as_u16(), started.elapsed().as_micros() as f64 / 1000.0);
    tracing::info!(target: "access", from, forwarded_for, host, %method, path, status, took_ms, agent, "answered");
    Ok(response)
}

fn header_text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}
