//! The admin address, which serves the dashboard and the API for it. Workloads are never served there
//! directly, every request carries a cluster token in a header, and a workload's replies to the dashboard are
//! treated as opaque data.

mod files;

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_control::TokenRole;
use tower::{Service, service_fn};

use super::auth::{PublicPaths, require_role};
use super::calls::{conformance, headers};
use super::connection::ViaTls;
use super::hosts::{authority_of, host_of};
use super::{forwarded, undeployed_host};
use crate::ingress::paths::WEB_PREFIX;
use crate::server::NodeServer;
use crate::server::admin_address::RequestOrigin;

/// Headers that stop a browser from rendering a workload's reply if it is navigated to one.
const OPAQUE_DATA_HEADERS: [(HeaderName, &str); 3] = [
    (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CONTENT_TYPE, "application/octet-stream"),
];

/// Carries the `authorization` value for the workload, since that header holds the cluster token here.
const CALLER_AUTHORIZATION: HeaderName = HeaderName::from_static("shardloom-caller-authorization");

/// Returns the routes of the admin address, built on the API's routes.
pub(crate) fn admin_router(server: Arc<NodeServer>, public_paths: PublicPaths, api: Router) -> Router {
    let rest = service_fn(move |request: Request| {
        let (server, public_paths, mut api) = (Arc::clone(&server), public_paths.clone(), api.clone());
        async move { Ok::<Response, Infallible>(handle_api(&server, &public_paths, &mut api, request).await) }
    });
    Router::new().route("/", get(files::index)).route("/page/{name}", get(files::file)).fallback_service(rest)
}

async fn handle_api(
    server: &Arc<NodeServer>,
    public_paths: &PublicPaths,
    api: &mut Router,
    mut request: Request,
) -> Response {
    if let Err(problem) = conformance::check(&request) {
        return problem.into_response();
    }
    let view = server.cluster.view();
    if host_of(&request).is_some_and(|host| view.hosts.contains_key(&host)) {
        let message =
            "this hostname belongs to a workload, and workloads are not served on the admin address\n";
        return (StatusCode::MISDIRECTED_REQUEST, message).into_response();
    }
    if request.uri().path().starts_with(WEB_PREFIX) {
        let address = client_address(&view);
        let message = format!("workloads are not served on the admin address: send the request to {address}");
        return Problem::new(Code::UnknownRoute, message).into_response();
    }
    drop(view);
    // All other routes have their own guard.
    if !public_paths.contains(request.uri().path()) {
        return call_api(api, request).await;
    }
    match require_role(server, request.headers(), TokenRole::Caller).await {
        Err(mut problem) => {
            let view = server.cluster.view();
            problem.detail +=
                &format!(". This is the admin address: applications use {}", client_address(&view));
            problem.into_response()
        }
        Ok(_) => {
            if let Some(credentials) = request.headers_mut().remove(CALLER_AUTHORIZATION) {
                request.headers_mut().insert(header::AUTHORIZATION, credentials);
            }
            let mut response = call_api(api, request).await;
            let node_headers: HeaderMap = headers::set_by_node(response.headers());
            *response.headers_mut() = node_headers;
            let opaque = OPAQUE_DATA_HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value)));
            response.headers_mut().extend(opaque);
            response
        }
    }
}

fn client_address(view: &View) -> &str {
    view.members.get(&view.this_node).map_or("the client address", |member| &member.http)
}

async fn call_api(api: &mut Router, request: Request) -> Response {
    let Ok(response) = api.call(request).await;
    response
}

/// Handles dashboard paths on the client address. Browsers are redirected to the admin address. Clients that
/// do not accept HTML, such as load balancers, get a line of text.
pub(crate) async fn redirect(State(server): State<Arc<NodeServer>>, request: Request) -> Response {
    if let Some(page) = undeployed_host::page(&server.cluster.view(), &request) {
        return page;
    }
    let headers = request.headers();
    let scheme = if request.extensions().get::<ViaTls>().is_some() { "https" } else { "http" };
    let by_proxy = forwarded::NAMES.iter().any(|name| headers.contains_key(*name));
    let authority = authority_of(&request);
    let arrival = authority.map(|authority| RequestOrigin { authority, scheme, is_proxied: by_proxy });
    let admin_url = arrival.and_then(|arrival| server.admin.url_for(arrival));
    let is_browser = undeployed_host::accepts_html(headers);
    let path = request.uri().path();
    let mut response = match admin_url {
        Some(admin_url) if is_browser => Redirect::temporary(&format!("{admin_url}{path}")).into_response(),
        _ if path != "/" && !is_browser => {
            Problem::new(Code::UnknownRoute, "the dashboard is on a separate address: GET / returns its URL")
                .into_response()
        }
        Some(admin_url) => format!("shardloom: the dashboard is at {admin_url}/\n").into_response(),
        None => {
            let message = "shardloom: the dashboard is on the admin address (--admin). Behind a proxy, start \
                the nodes with --admin-url\n";
            message.into_response()
        }
    };
    let extra_headers = [
        (header::CACHE_CONTROL, "no-store"),
        // Otherwise a workload's script could read a token from the URL fragment.
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    response.headers_mut().extend(extra_headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
